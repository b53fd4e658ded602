package nomadtest

import (
	"cmp"
	"slices"
)

// regroup brings the pools in line with the partitions. Afterward the servers of a gossip pool that
// are on one side share one copy of it, in which the servers on other sides have failed.
func (c *Cluster) regroup() {
	type side struct {
		origin    *origin
		partition *partition
	}
	var sides []side
	pools := map[side]*pool{}
	for _, a := range c.gossipPeers() {
		s := side{a.pool.origin, a.partition}
		switch p := pools[s]; {
		case p == nil:
			sides = append(sides, s)
			pools[s] = a.pool
		case p != a.pool:
			p.reunite(a.pool)
		}
	}
	for _, s := range sides {
		pools[s].failUnreached(func(other *machine) bool { return other.partition != s.partition })
	}
}

// gossipPeers returns the cluster's servers, followed by the servers of other clusters that have
// joined them.
func (c *Cluster) gossipPeers() []*machine {
	var own, others []*machine
	origins := map[*origin]bool{}
	for _, a := range c.agents {
		if a.server && !a.closed {
			own = append(own, &a.machine)
			origins[a.pool.origin] = true
		}
	}
	for _, a := range registry {
		if a.server && origins[a.pool.origin] && !slices.Contains(own, a) {
			others = append(others, a)
		}
	}
	slices.SortFunc(others, func(a, b *machine) int { return cmp.Compare(a.serf, b.serf) })
	return append(own, slices.Compact(others)...)
}

// reunite merges another copy of the same gossip pool into p. It does not update Raft.
func (p *pool) reunite(other *pool) {
	p.addKeysOf(other)
	other.addKeysOf(p)
	if other.keyring.uses > p.keyring.uses {
		p.keyring = other.keyring
	}
	p.queries = max(p.queries, other.queries)
	p.awaitsPeer = p.awaitsPeer && other.awaitsPeer
	p.takeMembers(other)
	for region, r := range other.rafts {
		if r.isAheadOf(p.raft(region)) {
			p.rafts[region] = r
		}
	}
}

// addKeysOf adds the keys that only other has to p's keyring, and records that p's servers lack
// them.
func (p *pool) addKeysOf(other *pool) {
	for _, key := range other.keyring.keys {
		if slices.Contains(p.keyring.keys, key) {
			continue
		}
		p.keyring.keys = append(p.keyring.keys, key)
		for _, m := range p.members {
			if m.agent.pool == p {
				m.agent.missKey(key)
			}
		}
	}
}

// isAheadOf reports whether r is more recent than another copy of the region's Raft state. Only a
// side with a leader writes, so the most recent copy has everything that the others have.
func (r *raft) isAheadOf(other *raft) bool {
	if (r.leader == "") != (other.leader == "") {
		return r.leader != ""
	}
	return r.index > other.index
}
