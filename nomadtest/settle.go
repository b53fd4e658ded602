package nomadtest

import (
	"cmp"
	"slices"
)

// This file simulates what real agents do in the background: new servers retry their join, client
// agents register and learn of servers, and the leader records the status of nodes. Simulated
// agents have no goroutines for that, so it is done whenever the cluster changes. If it were left
// to requests, the state would depend on which requests a test happens to make.

// settle does the background work for the cluster's agents.
//
// Call it after every change to the cluster. Also call it before a change that can make a server
// unreachable, because a heartbeat may have become due or a request may have changed the pool.
func (c *Cluster) settle() {
	for c.retryJoin() {
		c.regroup()
	}
	pools := map[*pool]bool{}
	for _, a := range c.agents {
		if a.server {
			pools[a.pool] = true
		}
		// The servers of a client agent can belong to another cluster.
		for _, address := range a.fallback {
			if other := registry[address]; other != nil && other.server {
				pools[other.pool] = true
			}
		}
	}
	for p := range pools {
		p.settle()
	}
}

// retryJoin looks for a server that was cut off from all peers when it was added and can reach one
// by now. It makes that server join, and reports whether there was one.
func (c *Cluster) retryJoin() bool {
	for _, a := range c.agents {
		if !a.server || !a.pool.awaitsPeer {
			continue
		}
		if peer := c.anyServer(a); peer != nil {
			peer.pool.merge(a.pool)
			return true
		}
	}
	return false
}

// settle does the background work for the client agents that are connected to the pool's servers,
// and for its nodes. As in Nomad, nodes change only while their region has a leader.
func (p *pool) settle() {
	servers := map[string][]string{} // the RPC addresses in each region that has a leader
	for region, r := range p.rafts {
		if r.leader != "" {
			servers[region] = p.rpcAddrs(region)
		}
	}
	for _, a := range registry {
		if !a.client || !a.running {
			continue
		}
		server := a.upstream()
		if server == nil || server.pool != p {
			continue
		}
		a.register(server, servers[server.region])
		if servers[a.region] != nil {
			p.raft(a.region).addNode(a)
		}
	}
	for region := range servers {
		p.updateNodes(p.raft(region))
	}
}

// register records that a client agent has reached server, and has been told the addresses of its
// peers. A list that was set with UpdateServers stays in force until a heartbeat is due or,
// without RealDelays, the peers change.
func (a *machine) register(server *machine, peers []string) {
	a.hasRegistered = true
	if len(a.servers) == 0 && !a.server {
		a.servers = []string{server.rpcAddr()}
	}
	if a.now().Before(a.pinnedUntil) {
		return
	}
	if !a.now().Before(a.nextHeartbeat) || !slices.Equal(peers, a.learned) {
		a.remember(peers...)
	}
}

// addNode adds a client agent to the nodes of the region, unless it is among them.
func (r *raft) addNode(a *machine) {
	if _, known := r.nodes[a]; !known {
		r.nodes[a] = node{machine: a}
	}
}

// updateNodes writes each node that is new, has restarted or has another status to the Raft log, in
// the order of their IDs.
func (p *pool) updateNodes(r *raft) {
	var changed []node
	for _, n := range r.nodes {
		status := "down"
		if n.running && n.isConnectedTo(p) {
			status = "ready"
		}
		if n.status != status || n.runContext != n.machine.runContext {
			n.status = status
			n.runContext = n.machine.runContext
			changed = append(changed, n)
		}
	}
	slices.SortFunc(changed, compareNodes)
	for _, n := range changed {
		r.index++
		n.create = cmp.Or(n.create, r.index)
		n.modify = r.index
		r.nodes[n.machine] = n
	}
}
