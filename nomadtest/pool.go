package nomadtest

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"
)

// isRunning reports whether the pool considers the member to be running. This includes a member
// that was forced to leave while it was alive, which keeps running with the status leaving.
func (m *member) isRunning() bool { return m.status == alive || m.status == leaving && !m.dead }

func newPool(key string) *pool {
	return &pool{members: map[string]*member{}, rafts: map[string]*raft{}, keyring: newKeyring(key), origin: new(origin)}
}

func (p *pool) raft(region string) *raft {
	if p.rafts[region] == nil {
		p.rafts[region] = &raft{nodes: map[*machine]node{}}
	}
	return p.rafts[region]
}

// add adds a server to the pool with the status alive, logs the event and updates Raft.
func (p *pool) add(a *machine) {
	p.logEverywhere("EventMemberJoin", p.addMember(a))
	p.updateRaft()
}

// addMember is like add, but does not log the event or update Raft.
func (p *pool) addMember(a *machine) *member {
	m := &member{agent: a, status: alive, tags: a.memberTags(), starts: a.starts}
	if before := p.members[a.fullName()]; before == nil || before.agent != a {
		a.missingKeys = nil
	}
	p.members[a.fullName()] = m
	return m
}

// logEverywhere writes a gossip event about a member to the log of every running server.
func (p *pool) logEverywhere(event string, about *member) {
	for _, m := range p.runningMembers() {
		m.agent.logMember(event, about.agent)
	}
}

// logMember writes a gossip event about a member to this server's log.
func (a *machine) logMember(event string, about *machine) {
	a.emit("info", "nomad", "serf: "+event, "member", about.fullName(), "address", about.serfAddr())
}

// conflict returns a member name that belongs to different servers in the two pools, or the empty
// string if there is none.
func (p *pool) conflict(other *pool) string {
	for _, name := range sortedKeys(p.members) {
		if m := other.members[name]; m != nil && m.agent != p.members[name].agent {
			return name
		}
	}
	return ""
}

// expelledPools returns the pools of the servers that were pruned while they were running. Unlike
// other pools, these keep tracking the status of servers outside the pool.
func expelledPools() (pools []*pool) {
	for _, a := range registry {
		if a.server && a.pool != nil && a.pool.expelled && !slices.Contains(pools, a.pool) {
			pools = append(pools, a.pool)
		}
	}
	return pools
}

// observeStatus records the new status of server a in p, which is the pool of a server that was
// pruned while it was running.
func (p *pool) observeStatus(a *machine, status string) {
	if m := p.members[a.fullName()]; m != nil && m.agent == a {
		m.status = status
	}
}

// observeHeal records the end of a partition in p, which is the pool of a server that was pruned
// while it was running.
func (p *pool) observeHeal() {
	for _, m := range p.members {
		if m.status == failed && m.agent.running {
			m.status = alive
		}
	}
}

// memberEvents maps each member status to the event that servers log when a member changes to it.
var memberEvents = map[string]string{alive: "EventMemberJoin", failed: "EventMemberFailed", left: "EventMemberLeave"}

// setStatus changes the status of a member, logs the event and updates Raft.
func (p *pool) setStatus(name, status string) {
	if m := p.members[name]; m != nil {
		if status == failed && m.status == leaving {
			// The other servers keep reporting the member as leaving.
			m.dead = true
			p.updateRaft()
			return
		}
		m.status = status
		p.logEverywhere(memberEvents[status], m)
		p.updateRaft()
	}
}

// removeVoter removes a server that is leaving from Raft, so that it no longer counts toward the
// quorum. It does nothing if the region has no leader or only one voter.
func (p *pool) removeVoter(a *machine) {
	r := p.raft(a.region)
	if r.leader == "" || len(r.voters) == 1 {
		return
	}
	r.voters = slices.DeleteFunc(slices.Clone(r.voters), func(name string) bool { return name == a.fullName() })
	r.index++
}

// mergePools merges two pools. It does nothing if one of them belongs to a server that was pruned
// while it was running, and has not been restarted since.
func mergePools(p, other *pool) {
	if p.expelled {
		p, other = other, p
	}
	if !other.expelled || other.restarted {
		p.merge(other)
	}
}

// merge joins two pools, and updates Raft.
func (p *pool) merge(other *pool) {
	if p == other {
		return
	}
	// The copies of other on the far side of a partition become copies of p.
	former := other.origin
	for _, a := range registry {
		if a.server && a.pool.origin == former {
			a.pool.origin = p.origin
		}
	}
	p.takeMembers(other)
	for region, r := range other.rafts {
		// Each region keeps only one Raft state. Keep this pool's state, unless it has never had an
		// election or only the other pool has a leader.
		mine := p.raft(region)
		if len(mine.voters) == 0 || mine.leader == "" && r.leader != "" {
			p.rafts[region] = r
		}
	}
	p.updateRaft()
}

// takeMembers moves the members of other into p.
func (p *pool) takeMembers(other *pool) {
	for name, m := range other.members {
		if mine := p.members[name]; mine == nil || m.supersedes(mine) {
			p.members[name] = m
		}
	}
	for _, a := range registry {
		if a.pool == other {
			a.pool = p
		}
	}
}

// supersedes reports whether m replaces another pool's entry for the same server. An entry from a
// later start of the server takes precedence. Otherwise the status alive does, then left, then
// failed.
func (m *member) supersedes(other *member) bool {
	if m.starts != other.starts {
		return m.starts > other.starts
	}
	return m.isRunning() || m.status == left && other.status == failed
}

// transferLeadership makes a server the leader of its region, and reports whether it succeeded. The
// region must already have a leader, and the server must be a running voter.
func (p *pool) transferLeadership(a *machine) bool {
	r := p.raft(a.region)
	if r.leader == "" || !slices.Contains(r.voters, a.fullName()) || !p.isAlive(a.fullName()) {
		return false
	}
	if r.leader != a.fullName() {
		r.startTerm(p, a.fullName())
	}
	return true
}

// startTerm starts a new term with the named server as leader.
func (r *raft) startTerm(p *pool, name string) {
	r.leader = name
	r.term++
	// The log of a new region starts with several entries for default settings, so the index is at
	// least 10.
	r.index = max(r.index+2, 10)
	p.members[name].agent.emit("info", "nomad", "cluster leadership acquired")
}

// leader returns the leader of a region as seen by the pool's servers, or nil if there is none.
func (p *pool) leader(region string) *machine {
	if m := p.members[p.raft(region).leader]; m != nil {
		return m.agent
	}
	return nil
}

// forceLeave marks a failed member as left. If prune is set, it removes the member instead.
//
// A member that is still running announces that it has not left, and stays alive if there is a
// third member to pass that message on. In a pool of two, it keeps running but has the status
// leaving until it joins again. If prune is set, a running member is moved to a pool of its own.
func (p *pool) forceLeave(name string, prune bool) {
	m := p.members[name]
	switch {
	case m == nil:
		return
	case m.isRunning() && prune && m.agent.pool == p:
		p.expel(m.agent)
	case prune:
		// The member has stopped or is in another pool, so it only has to be deleted.
	case m.isRunning() && len(p.runningMembers()) > 2:
		m.status = alive
	case m.isRunning():
		m.status = leaving
	default:
		m.status = left
	}
	if prune {
		delete(p.members, name)
	}
	p.updateRaft()
}

// expel moves a running server to a pool of its own. That pool has a copy of the member list, and
// never has a leader.
func (p *pool) expel(a *machine) {
	a.pool = p.split()
	a.pool.origin = new(origin)
	a.pool.awaitsPeer = false
	a.pool.expelled = true
	for _, r := range a.pool.rafts {
		r.leader = ""
		r.lost = time.Now()
	}
	a.pool.members[a.fullName()].status = alive
}

// updateRaft updates the Raft state of every region after the members have changed.
//
// A region that has a quorum elects a leader. The leader then removes the voters that have left and
// adds new servers.
func (p *pool) updateRaft() {
	if p.expelled {
		return
	}
	for _, region := range regions(maps.Values(p.members)) {
		r := p.raft(region)
		if len(r.voters) == 0 {
			r.voters = p.bootstrap(region)
		}
		for {
			p.elect(r)
			if r.leader == "" || !p.reconcile(region, r) {
				break
			}
		}
	}
}

// bootstrap returns the initial voters of a region, or nil if fewer servers are running than
// expected. Servers with bootstrap_expect 1 are listed first, because they do not wait for the
// others.
func (p *pool) bootstrap(region string) []string {
	var first, others []string
	expect := 0
	for _, server := range p.aliveServers(region) {
		if server.expect == 1 {
			first = append(first, server.fullName())
		} else {
			others = append(others, server.fullName())
		}
		expect = max(expect, server.expect)
	}
	servers := append(first, others...)
	if expect == 0 || len(servers) < expect {
		return nil
	}
	return servers
}

func (p *pool) isAlive(name string) bool {
	m := p.members[name]
	return m != nil && m.isRunning()
}

// elect updates the leader of r. Without a quorum there is no leader. With a quorum, the current
// leader stays if it is running, and otherwise a new one is elected.
func (p *pool) elect(r *raft) {
	var up []string
	for _, name := range r.voters {
		if p.isAlive(name) {
			up = append(up, name)
		}
	}
	switch {
	case len(up) <= len(r.voters)/2:
		if r.leader != "" {
			r.leader = ""
			r.lost = time.Now()
		}
	case !slices.Contains(up, r.leader):
		first := slices.Min(up)
		if r.term == 0 {
			first = up[0]
		}
		r.startTerm(p, first)
	}
}

// reconcile brings the voters of a region in line with the pool's members, as a real leader does.
// It reports whether the voters changed.
func (p *pool) reconcile(region string, r *raft) bool {
	voters := slices.DeleteFunc(slices.Clone(r.voters), func(name string) bool {
		m := p.members[name]
		return m == nil || m.status == left
	})
	for _, server := range p.aliveServers(region) {
		if !slices.Contains(voters, server.fullName()) {
			voters = append(voters, server.fullName())
		}
	}
	if slices.Equal(voters, r.voters) {
		return false
	}
	r.voters = voters
	r.index++
	return true
}

// runningMembers returns the running members, sorted by name.
func (p *pool) runningMembers() (members []*member) {
	for _, name := range sortedKeys(p.members) {
		if m := p.members[name]; m.isRunning() {
			members = append(members, m)
		}
	}
	return members
}

// voters returns the Raft voters of a region, including those that are not running.
func (p *pool) voters(region string) (members []*member) {
	for _, name := range p.raft(region).voters {
		if m := p.members[name]; m != nil {
			members = append(members, m)
		}
	}
	return members
}

// regions returns the sorted names of the regions that the members belong to.
func regions(members iter.Seq[*member]) []string {
	seen := map[string]bool{}
	for m := range members {
		seen[m.agent.region] = true
	}
	return sortedKeys(seen)
}

// aliveServers returns the running servers of a region, sorted by name.
func (p *pool) aliveServers(region string) (servers []*machine) {
	for _, m := range p.runningMembers() {
		if m.agent.region == region {
			servers = append(servers, m.agent)
		}
	}
	return servers
}

func newKeyring(key string) keyring {
	if key == "" {
		return keyring{}
	}
	return keyring{keys: []string{key}, primary: key}
}

// shares reports whether two servers with these keyrings can decrypt each other's gossip.
func (k keyring) shares(other keyring) bool {
	return k.primary == other.primary || slices.Contains(other.keys, k.primary) && slices.Contains(k.keys, other.primary)
}

// split returns a copy of the pool, for use by servers that are being cut off from it.
func (p *pool) split() *pool {
	part := &pool{members: map[string]*member{}, rafts: map[string]*raft{}, keyring: p.keyring, origin: p.origin,
		awaitsPeer: p.awaitsPeer, expelled: p.expelled, restarted: p.restarted}
	for name, m := range p.members {
		known := *m
		part.members[name] = &known
	}
	for region, r := range p.rafts {
		known := *r
		known.nodes = maps.Clone(r.nodes)
		part.rafts[region] = &known
	}
	part.keyring.keys = append([]string(nil), p.keyring.keys...)
	return part
}

// failUnreached marks the running members that can no longer be reached as failed.
func (p *pool) failUnreached(isUnreached func(*machine) bool) {
	for _, name := range sortedKeys(p.members) {
		if m := p.members[name]; m.isRunning() && isUnreached(m.agent) {
			m.status = failed
			p.logEverywhere("EventMemberFailed", m)
		}
	}
	p.updateRaft()
}

// member returns the agent's entry in its gossip pool, or nil if it has none.
func (a *machine) member() *member {
	if !a.server {
		return nil
	}
	return a.pool.members[a.fullName()]
}

// memberTags returns the gossip tags of a server.
func (a *machine) memberTags() map[string]string {
	tags := map[string]string{
		"role": "nomad", "region": a.region, "dc": a.dc, "id": a.id, "build": a.version, "revision": "",
		"rpc_addr": "127.0.0.1", "port": strconv.Itoa(a.rpc), "vsn": "1", "raft_vsn": "3",
	}
	if a.expect > 0 {
		tags["expect"] = strconv.Itoa(a.expect)
	}
	if a.expect == 1 {
		tags["bootstrap"] = "1"
	}
	maps.Copy(tags, a.tags)
	maps.DeleteFunc(tags, func(name, value string) bool { return value == "" && name != "revision" })
	return tags
}

// isLeader reports whether the agent is the leader of its region.
func (a *machine) isLeader() bool { return a.running && a.pool.leader(a.region) == a }

// reaches reports whether the agent can connect to another agent.
func (a *machine) reaches(other *machine) bool {
	return other.running && a.partition == other.partition
}

// countWithout returns the number of running members that lack the given gossip key.
func (p *pool) countWithout(key string) (n int) {
	for _, m := range p.runningMembers() {
		if m.agent.missingKeys[key] {
			n++
		}
	}
	return n
}

// installKey installs a gossip key on the pool's running servers, and records that its stopped
// servers lack it. Servers on the other side of a partition have a keyring of their own.
func (p *pool) installKey(key string) {
	for _, m := range p.members {
		switch {
		case m.agent.pool != p:
		case m.isRunning():
			delete(m.agent.missingKeys, key)
		default:
			m.agent.missKey(key)
		}
	}
}

// missKey records that the server lacks a gossip key.
func (a *machine) missKey(key string) {
	if a.missingKeys == nil {
		a.missingKeys = map[string]bool{}
	}
	a.missingKeys[key] = true
}

// markRunning marks the agent as running, and resets what a real agent keeps only in memory.
func (a *machine) markRunning() {
	a.running = true
	a.started = time.Now()
	a.starts++
	a.hasRegistered = false
	a.workers = newWorkers()
	a.runContext, a.cancelRun = context.WithCancel(context.Background())
}

// markStopped marks the agent as stopped, and ends its requests and log streams.
func (a *machine) markStopped() {
	a.running = false
	a.cancelRun()
	for _, listener := range a.listeners {
		close(listener.entries)
	}
	a.listeners = nil
}
