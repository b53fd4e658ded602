package nomadtest

import (
	"net/http"
	"slices"
)

// This file simulates how agents forward requests: from a client agent to a server, to the leader,
// to another region, or to the agent that the request names. Each agent that forwards an error
// prepends "rpc error: " to it.

// readState forwards a request to the leader of the requested region, or to any of its servers for
// a stale query. It then checks the token and calls read with that server.
func (a *machine) readState(r *http.Request, need permission, read func(server *machine, q query) (any, error)) (any, error) {
	q, err := a.parse(r)
	if err != nil {
		return nil, err
	}
	return callServer(a, func(server *machine) (any, error) {
		return callLeader(server, q, func(server *machine) (any, error) {
			if a.tokenChecker(server).checkToken(r, need) != allowed {
				return nil, errPermission
			}
			return read(server, q)
		})
	})
}

// tokenChecker returns the agent whose ACL settings apply to a request that has been forwarded to
// server. Each region has its own tokens, so a request to another region is checked by that server.
// Otherwise it is checked by the agent that first received it.
func (a *machine) tokenChecker(server *machine) *machine {
	if server.region != a.region {
		return server
	}
	return a
}

// callServer runs call on a server. A server agent handles the call itself, and a client agent uses
// the first reachable server in its list.
func callServer[T any](a *machine, call func(server *machine) (T, error)) (T, error) {
	if a.server {
		return call(a)
	}
	server := a.upstream()
	if server == nil {
		var none T
		if !a.hasRegistered {
			return none, errNotRegistered
		}
		return none, a.noUpstream()
	}
	out, err := call(server)
	if err != nil {
		a.moveToEnd(server)
	}
	return out, forwardedError(err)
}

// noUpstream returns the error of a client agent that cannot reach any server. It also rotates the
// agent's list of servers, as a failed call does.
func (a *machine) noUpstream() error {
	if len(a.servers) == 0 {
		return errorf(500, "no servers")
	}
	first := a.servers[0]
	a.servers = append(slices.Clone(a.servers[1:]), first)
	return errorf(500, "rpc error: failed to get conn: dial tcp %s: connect: connection refused", first)
}

// moveToEnd moves server to the end of a client agent's list. Real client agents do this after any
// error.
func (a *machine) moveToEnd(server *machine) {
	if i := slices.Index(a.servers, server.rpcAddr()); i >= 0 && len(a.servers) > 1 {
		rest := slices.Delete(slices.Clone(a.servers), i, i+1)
		a.servers = append(rest, a.servers[i])
	}
}

// callInRegion runs call on a server in the given region. The call is forwarded only if server
// belongs to a different region.
func callInRegion[T any](server *machine, region string, call func(*machine) (T, error)) (T, error) {
	if region == server.region {
		return call(server)
	}
	var none T
	there := server.pool.aliveServers(region)
	if len(there) == 0 {
		return none, errNoRegion
	}
	out, err := call(there[0])
	return out, forwardedError(err)
}

// callLeader runs call on the leader of the requested region, or on any of that region's servers
// for a stale query.
func callLeader[T any](server *machine, q query, call func(*machine) (T, error)) (T, error) {
	return callInRegion(server, q.region, func(server *machine) (T, error) {
		if q.stale {
			return call(server)
		}
		var none T
		leader := server.pool.leader(server.region)
		switch leader {
		case nil:
			return none, errNoLeader
		case server:
			return call(server)
		}
		out, err := call(leader)
		return out, forwardedError(err)
	})
}

// isLocalNode reports whether id is the agent's own node ID. An agent handles requests for its own
// node without forwarding them.
func (a *machine) isLocalNode(id string) bool { return a.client && id == a.node }

// findNode looks up a node by ID in the server's region. It returns the node and the server that
// the node is connected to.
func (a *machine) findNode(id string) (node, server *machine, err error) {
	key, err := uuidKey(id, true)
	if err != nil {
		return nil, nil, codedErrorf(500, "node lookup failed: index error: %v", err)
	}
	for _, n := range a.pool.nodes(a.region) {
		if own, _ := uuidKey(n.machine.node, true); own == key {
			// Nomad ignores case when it looks up the node, but needs the exact ID to find the
			// node's connection.
			if server := n.upstream(); n.machine.node == id && n.running && server != nil && server.pool == a.pool {
				return n.machine, server, nil
			}
			return nil, nil, codedErrorf(404, "No path to node")
		}
	}
	return nil, nil, codedErrorf(404, "Unknown node %q", id)
}

// serverNamed returns the server that name refers to, which may be the agent itself. The name is a
// full member name, a server ID or "leader".
func (a *machine) serverNamed(name, region string) (*machine, error) {
	if name == "leader" {
		if leader := a.pool.leader(a.region); leader != nil {
			return leader, nil
		}
		return nil, errNoLeader
	}
	servers := a.pool.aliveServers(region)
	if len(servers) == 0 {
		return nil, errNoRegion
	}
	for _, s := range servers {
		if s.fullName() == name || s.id == name {
			return s, nil
		}
	}
	return nil, errorf(500, "unknown Nomad server %s", name)
}

// A destination is the agent that a request is addressed to. If node and server are both empty, any
// server in the region can handle the request.
type destination struct {
	node, server string
	region       string

	// check, if not nil, is run on each server that the request passes through.
	check func(server *machine) error
}

// allowedBy runs the destination's check, if it has one, on server.
func (to destination) allowedBy(server *machine) error {
	if to.check == nil {
		return nil
	}
	return to.check(server)
}

// findTarget follows a request from the server that received it to its destination, and returns the
// agent there.
func (a *machine) findTarget(to destination) (*machine, error) {
	if err := to.allowedBy(a); err != nil {
		return nil, err
	}
	return callInRegion(a, to.region, func(a *machine) (*machine, error) {
		if err := to.allowedBy(a); err != nil {
			return nil, err
		}
		if to.node != "" {
			node, server, err := a.findNode(to.node)
			if err == nil {
				err = to.allowedBy(server)
			}
			return node, err
		}
		if to.server == "" {
			return a, nil
		}
		server, err := a.serverNamed(to.server, to.region)
		if err != nil || server == a {
			return server, err
		}
		return server, forwardedError(to.allowedBy(server))
	})
}

// checkDebugAllowed returns a permission error unless the agent has enable_debug or ACLs turned on.
func (a *machine) checkDebugAllowed() error {
	if !a.acls && !a.debug {
		return errPermission
	}
	return nil
}
