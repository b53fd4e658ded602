package nomadtest

import (
	"net/http"
	"slices"
)

// This file has the rules by which agents forward requests: from a client to a server, to the leader, to another
// region, or to the agent in the request. Each agent prepends "rpc error: " to an error.

// readState passes a request on to the leader of its region, and then checks its token and reads from the region's state.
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

// tokenChecker returns the agent whose tokens count for a request that has reached a server. Each region has tokens of its own. Within
// a region, the options of the agent that received the request apply.
func (a *machine) tokenChecker(server *machine) *machine {
	if server.region != a.region {
		return server
	}
	return a
}

// callServer calls a server: the agent itself or, for an agent in client mode, the first reachable server in its list.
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

// noUpstream returns the error of a client without a reachable server.
func (a *machine) noUpstream() error {
	if len(a.servers) == 0 {
		return errorf(500, "no servers")
	}
	first := a.servers[0]
	a.servers = append(slices.Clone(a.servers[1:]), first)
	return errorf(500, "rpc error: failed to get conn: dial tcp %s: connect: connection refused", first)
}

// moveToEnd moves a server to the end of a client's list. Clients do this after any error.
func (a *machine) moveToEnd(server *machine) {
	if i := slices.Index(a.servers, server.rpcAddr()); i >= 0 && len(a.servers) > 1 {
		rest := slices.Delete(slices.Clone(a.servers), i, i+1)
		a.servers = append(rest, a.servers[i])
	}
}

// inRegion calls a server of a region.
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

// consistently calls the leader of the requested region, or any of its servers for a stale read.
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

// isLocalNode reports whether id is the agent's own node, whose requests it does not forward.
func (a *machine) isLocalNode(id string) bool { return a.client && id == a.node }

// findNode returns the node with an ID in the server's region, and the server that the node is connected to.
func (a *machine) findNode(id string) (node, server *machine, err error) {
	key, err := uuidKey(id, true)
	if err != nil {
		return nil, nil, codedErrorf(500, "node lookup failed: index error: %v", err)
	}
	for _, n := range a.pool.nodes(a.region) {
		if own, _ := uuidKey(n.machine.node, true); own == key {
			// Connections are looked up by the literal ID.
			if server := n.upstream(); n.machine.node == id && n.running && server != nil && server.pool == a.pool {
				return n.machine, server, nil
			}
			return nil, nil, codedErrorf(404, "No path to node")
		}
	}
	return nil, nil, codedErrorf(404, "Unknown node %q", id)
}

// serverNamed returns the server that a request names, which can be the agent itself.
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

// destination is the target of a request: a node, a server or neither.
type destination struct {
	node, server string
	region       string
	check        func(server *machine) error // check by each server that forwards the request, or nil
}

// allowedBy returns an error if a server's check rejects the request.
func (to destination) allowedBy(server *machine) error {
	if to.check == nil {
		return nil
	}
	return to.check(server)
}

// reach returns the target agent of a request that a server has received.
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

// mayDebug returns an error unless enable_debug or ACLs are on.
func (a *machine) checkDebugAllowed() error {
	if !a.acls && !a.debug {
		return errPermission
	}
	return nil
}
