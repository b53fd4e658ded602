package nomadtest

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"
)

// present reports whether a member is running. A member that was forced to leave while it was alive keeps running with
// the status leaving.
func (m *member) isRunning() bool { return m.status == alive || m.status == leaving && !m.dead }

func newPool(key string) *pool {
	return &pool{members: map[string]*member{}, rafts: map[string]*raft{}, keyring: newKeyring(key)}
}

func (p *pool) raft(region string) *raft {
	if p.rafts[region] == nil {
		p.rafts[region] = &raft{nodes: map[*machine]node{}}
	}
	return p.rafts[region]
}

// add makes an agent an alive member.
func (p *pool) add(a *machine) {
	p.logEverywhere("EventMemberJoin", p.addMember(a))
	p.updateRaft()
}

// admit adds a member without logging it and without settling Raft.
func (p *pool) addMember(a *machine) *member {
	m := &member{agent: a, status: alive, tags: a.memberTags()}
	if before := p.members[a.fullName()]; before != nil && before.agent == a {
		m.missingKeys = before.missingKeys
	}
	p.members[a.fullName()] = m
	return m
}

// logEverywhere logs a member event on all running servers.
func (p *pool) logEverywhere(event string, about *member) {
	for _, m := range p.runningMembers() {
		m.agent.logMember(event, about.agent)
	}
}

// logMember logs a member event on a server.
func (a *machine) logMember(event string, about *machine) {
	a.emit("info", "nomad", "serf: "+event, "member", about.fullName(), "address", about.serfAddr())
}

// conflict returns a name that different servers have in the two pools, or an empty string.
func (p *pool) conflict(other *pool) string {
	for _, name := range sortedKeys(p.members) {
		if m := other.members[name]; m != nil && m.agent != p.members[name].agent {
			return name
		}
	}
	return ""
}

// expelledPools returns the pools of servers that were pruned while they were alive. Only these pools learn the status
// of members outside of them.
func expelledPools() (pools []*pool) {
	for _, a := range registry {
		if a.server && a.pool != nil && a.pool.expelled && !slices.Contains(pools, a.pool) {
			pools = append(pools, a.pool)
		}
	}
	return pools
}

// note sets the status of another server in the pool of an expelled server.
func (p *pool) observeStatus(a *machine, status string) {
	if m := p.members[a.fullName()]; m != nil && m.agent == a {
		m.status = status
	}
}

// memberEvents has the event that servers log when a member gets a status.
var memberEvents = map[string]string{alive: "EventMemberJoin", failed: "EventMemberFailed", left: "EventMemberLeave"}

// set changes the status of a member.
func (p *pool) setStatus(name, status string) {
	if m := p.members[name]; m != nil {
		if status == failed && m.status == leaving {
			m.dead = true // its peers still report it as leaving
			p.updateRaft()
			return
		}
		m.status = status
		p.logEverywhere(memberEvents[status], m)
		p.updateRaft()
	}
}

// retire removes a leaving server from Raft, so that it does not count for the quorum.
func (p *pool) removeVoter(a *machine) {
	r := p.raft(a.region)
	if r.leader == "" || len(r.voters) == 1 {
		return
	}
	r.voters = slices.DeleteFunc(slices.Clone(r.voters), func(name string) bool { return name == a.fullName() })
	r.index++
}

// unite merges two pools, except the pool of an expelled server that was not restarted.
func mergePools(p, other *pool) {
	if p.expelled {
		p, other = other, p
	}
	if !other.expelled || other.restarted {
		p.merge(other)
	}
}

// merge adds the members of another pool.
//
// If both pools know a member, it is alive if it is running, and otherwise left if one of them has that status.
func (p *pool) merge(other *pool) {
	if p == other {
		return
	}
	for name, m := range other.members {
		mine := p.members[name]
		switch {
		case mine == nil, m.isRunning(), m.status == left && mine.status == failed:
			p.members[name] = m
		}
	}
	for _, a := range registry {
		if a.pool == other {
			a.pool = p
		}
	}
	other.mergedInto = p
	for region, r := range other.rafts {
		// A region keeps one Raft: the one with a leader, or else this pool's if it has had an election.
		mine := p.raft(region)
		if len(mine.voters) == 0 || mine.leader == "" && r.leader != "" {
			p.rafts[region] = r
		}
	}
	p.updateRaft()
}

// transfer makes another voter the leader of its region.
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

// lead starts a new term with a leader.
func (r *raft) startTerm(p *pool, name string) {
	r.leader = name
	r.term++
	r.index = max(r.index+2, 10) // a new region begins with entries for its defaults
	p.members[name].agent.emit("info", "nomad", "cluster leadership acquired")
}

// leader returns the leader of a region as the pool's servers know it, or nil.
func (p *pool) leader(region string) *machine {
	if m := p.members[p.raft(region).leader]; m != nil {
		return m.agent
	}
	return nil
}

// forceLeave marks a failed member as left, or removes it with prune.
//
// A running member refutes this: it stays alive if a third member can pass that on. In a pool of two it has the status
// leaving until it joins again, but keeps running. With prune, a running member is expelled.
func (p *pool) forceLeave(name string, prune bool) {
	m := p.members[name]
	switch {
	case m == nil:
		return
	case m.isRunning() && prune && m.agent.pool == p:
		p.expel(m.agent)
	case prune: // not running, or not in this pool any more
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

// expel moves a running server to its own pool with a copy of the members and without Raft.
func (p *pool) expel(a *machine) {
	a.pool = p.split()
	a.pool.cutFrom = nil
	a.pool.expelled = true
	for _, r := range a.pool.rafts {
		r.leader = ""
		r.lost = time.Now()
	}
	a.pool.members[a.fullName()].status = alive
}

// settle updates Raft in each region after a change of members.
//
// Where there is a quorum, a leader is elected. A leader removes voters that have left and adds new servers.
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

// bootstrap returns the first voters of a region once the expected number of servers is running. Servers with
// bootstrap_expect 1 come first, because they do not wait for others.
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

// elect keeps a leader that is alive and has a quorum, and otherwise elects another.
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

// reconcile updates the voters of a region to its members, as a leader does. It reports whether they changed.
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

// up returns the running members, by name.
func (p *pool) runningMembers() (members []*member) {
	for _, name := range sortedKeys(p.members) {
		if m := p.members[name]; m.isRunning() {
			members = append(members, m)
		}
	}
	return members
}

// voters returns the voters of a region's Raft, also those that do not run.
func (p *pool) voters(region string) (members []*member) {
	for _, name := range p.raft(region).voters {
		if m := p.members[name]; m != nil {
			members = append(members, m)
		}
	}
	return members
}

// regions returns the regions of members, by name.
func regions(members iter.Seq[*member]) []string {
	seen := map[string]bool{}
	for m := range members {
		seen[m.agent.region] = true
	}
	return sortedKeys(seen)
}

// aliveServers returns the running servers of a region, by name.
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
	return keyring{[]string{key}, key}
}

// shares reports whether servers with the two keyrings can communicate.
func (k keyring) shares(other keyring) bool {
	return k.primary == other.primary || slices.Contains(other.keys, k.primary) && slices.Contains(k.keys, other.primary)
}

// split returns a copy of the pool for members that are cut off from it.
func (p *pool) split() *pool {
	part := &pool{members: map[string]*member{}, rafts: map[string]*raft{}, keyring: p.keyring, cutFrom: p,
		expelled: p.expelled, restarted: p.restarted}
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

// mergedPool returns the pool that this one was merged into, or this one if it was not.
func (p *pool) mergedPool() *pool {
	for p.mergedInto != nil {
		p = p.mergedInto
	}
	return p
}

// member returns the agent's entry in its pool, or nil.
func (a *machine) member() *member {
	if !a.server {
		return nil
	}
	return a.pool.members[a.fullName()]
}

// memberTags returns the tags of a server's member.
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

// isLeader reports whether the agent leads its region.
func (a *machine) isLeader() bool { return a.running && a.pool.leader(a.region) == a }

// reaches reports whether the agent can connect to another agent.
func (a *machine) reaches(other *machine) bool {
	return other.running && a.partition == other.partition
}

// countWithout returns the number of running members that do not have a key.
func (p *pool) countWithout(key string) (n int) {
	for _, m := range p.runningMembers() {
		if m.missingKeys[key] {
			n++
		}
	}
	return n
}

// installKey installs a key on the running members.
func (p *pool) installKey(key string) {
	for _, m := range p.members {
		if m.isRunning() {
			delete(m.missingKeys, key)
			continue
		}
		if m.missingKeys == nil {
			m.missingKeys = map[string]bool{}
		}
		m.missingKeys[key] = true
	}
}

// live marks the agent as running.
func (a *machine) markRunning() {
	a.running = true
	a.started = time.Now()
	a.hasRegistered = false
	a.runContext, a.cancelRun = context.WithCancel(context.Background())
}

// die marks the agent as stopped and ends its log streams.
func (a *machine) markStopped() {
	a.running = false
	a.cancelRun()
	for _, listener := range a.listeners {
		close(listener.entries)
	}
	a.listeners = nil
}
