package transport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
)

const (
	// probeInterval is how long the agent in use gets requests without another probe. Servers take longer to list others as failed.
	probeInterval = 10 * time.Second

	// hungAfter is how long an agent can be silent while it is probed before it is taken to hang.
	hungAfter = 1500 * time.Millisecond

	// headStart is how long another agent must have responded before a silent one is left. After a
	// pause in the program's own network, all agents respond again at about the same time.
	headStart = 500 * time.Millisecond

	// electionGrace is how long the agent in use may see no leader while others do. After an election, not all servers know the leader at the same time.
	electionGrace = 3 * time.Second

	// recent is how long the probe result of another agent than the one in use is good for.
	recent = time.Second

	// sameMoment is the time within which the requests that fail share one probe.
	sameMoment = 50 * time.Millisecond
)

// rank says how useful an agent is. A higher one is better.
type rank int

const (
	unusable rank = iota // it does not respond, or has not shown that it belongs to the region
	leaderless
	seesLeader
)

// neededRank returns the lowest rank of an agent that can serve the request. A stream or a blocking
// query needs a leader in any case, because an agent without one has no news.
func (r *request) neededRank() rank {
	if r.needsLeader() || r.mayTakeLong() {
		return seesLeader
	}
	return leaderless
}

// rankOf returns how useful an agent is, and why it is not better.
func (m *monitor) rankOf(a *agent) (rank, error) {
	isInUse := a == m.inUse.Load()
	if a.keepsProbeWaiting(hungAfter) {
		return unusable, unavailable(a, "has not responded for %v", hungAfter)
	}
	if err := m.region.verify(a, isInUse); err != nil {
		return unusable, err
	}
	switch err := a.probe.err; {
	case err == nil && a.status.leader != "":
		return seesLeader, nil
	case err == nil:
		return leaderless, newRequestError("nomad: "+a.url.String()+" sees no leader", ErrNoLeader)
	case errors.Is(err, ErrNoLeader):
		return leaderless, err
	case isInUse && (errors.Is(err, ErrTooManyRequests) || lacksPassword(err)): // Only the probe did not get through.
		return seesLeader, nil
	default:
		return unusable, err
	}
}

// pick returns the agent that gets a request first. While it is open whether the agent in use stays so, it waits. An error says why the agent did not get the
// request. Requests call it.
func (m *monitor) pick(ctx context.Context, r *request) (*agent, error) {
	if r.isAboutOneAgent {
		return r.pinned, m.verifyPinned(ctx, r)
	}
	if r.pinned != nil || !m.hasChoice {
		return cmp.Or(r.pinned, m.inUse.Load()), nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.hasSucceeded {
		m.config = r.config
	}
	asked := time.Now()
	for {
		if m.inUse.Load().probe.ended.Before(asked) {
			m.refreshAgentInUse()
			m.refreshLocalAgent()
		}
		m.compare()
		own := m.inUse.Load()
		isProbed := !own.probe.isRunning && !own.probe.ended.IsZero()
		isSettled := own.isServing(r) || isProbed && !m.awaitsLocalAgent()
		if isSettled && !m.isComparing && m.logging == 0 {
			if err := m.region.verify(own, true); err != nil {
				return own, failure{error: err, unsent: true, temporary: true}
			}
			return own, nil
		}
		if left := own.probeTime() - time.Since(own.probe.began); own.isSuspect() && left > 0 {
			m.wakeIn(left)
		}
		if err := m.wait(ctx, r); err != nil {
			return own, failure{error: err, unsent: true}
		}
	}
}

// pickOther returns another agent for a request that has failed at those in tried. That agent sees a
// leader if the request needs one. If there is none, it returns why. Requests call it.
func (m *monitor) pickOther(ctx context.Context, r *request, tried []*agent) (*agent, []error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refreshAgentInUse()
	isCurrent := isRecentAt(time.Now())
	best, bestRank, isSettled := m.best(tried, isCurrent)
	for !isSettled || m.logging > 0 {
		if m.wait(ctx, r) != nil {
			return nil, nil
		}
		best, bestRank, isSettled = m.best(tried, isCurrent)
	}
	if bestRank >= r.neededRank() {
		return best, nil
	}
	var reasons []error
	for _, a := range m.region.agents {
		if _, err := m.rankOf(a); err != nil && !slices.Contains(tried, a) {
			reasons = append(reasons, err)
		}
	}
	return nil, reasons
}

// isRecentAt returns a function that reports whether a probe result is recent at a time. A failure
// is out of date sooner, because a request would give up on an agent that may be back.
func isRecentAt(t time.Time) func(*probe) bool {
	return func(p *probe) bool {
		if p.hasMissed() {
			return t.Sub(p.ended) <= 2*probePause
		}
		return t.Sub(p.ended) <= recent
	}
}

// best probes the agents, except for some, unless their result is current. It returns the most useful one, and the first of equals. Until
// the choice is settled, probes that are still running can change it.
func (m *monitor) best(except []*agent, isCurrent func(*probe) bool) (best *agent, bestRank rank, isSettled bool) {
	isSettled = true
	isWorthWaiting := false
	for _, a := range m.region.agents {
		if slices.Contains(except, a) {
			continue
		}
		if !isCurrent(&a.probe) {
			m.probeAgent(a, 0)
			isSettled = isSettled && a.keepsProbeWaiting(hungAfter)
			isWorthWaiting = isWorthWaiting || bestRank < seesLeader && time.Since(a.probe.began) < lateAfter
			continue
		}
		if rank, _ := m.rankOf(a); rank > bestRank {
			best, bestRank = a, rank
		}
	}
	if bestRank == seesLeader && m.region.isKnown() { // Otherwise one of the others may still contradict it.
		isSettled = !isWorthWaiting
	}
	return best, bestRank, isSettled
}

// compare leaves the agent in use if another one does better: it responds or sees a leader, and this one does not.
func (m *monitor) compare() {
	m.returnToLocalAgent()
	own := m.inUse.Load()
	if own.keepsProbeWaiting(own.patience()) || own.isSuspect() && own.keepsProbeWaiting(own.probeTime()) {
		m.compareSilent(own)
	} else if m.isComparing && !own.probe.isRunning {
		m.compareResult(own)
	}
}

// compareSilent probes the other agents while the probe of the agent in use is late, and leaves that
// agent if it hangs. Once it has cost a call, it is enough that an agent with a leader responds
// first, because the program's calls may all be too short to wait for hungAfter.
func (m *monitor) compareSilent(own *agent) {
	beganLater := func(p *probe) bool { return !p.asked.Before(own.probe.began) }
	best, bestRank, isSettled := m.best([]*agent{own}, beganLater)
	switch {
	case !isSettled || best == nil:
	case own.keepsProbeWaiting(hungAfter) && time.Since(best.probe.ended) >= headStart:
		_, why := m.rankOf(own)
		m.move(best, why)
	case own.isSuspect() && bestRank == seesLeader:
		m.move(best, unavailable(own, "has not responded since a call timed out there"))
	}
}

// reportTimeout tells the monitor that a call has given up on an agent for which it had waited since
// some time. If the agent in use was silent for all of that time, and that was long enough for a
// response, it is probed. Requests call it.
func (m *monitor) reportTimeout(r *request, a *agent, since time.Time) {
	if !m.hasChoice || r.pinned != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	waited := now.Sub(since)
	if a == m.inUse.Load() && a.silence(since, now) == waited && waited >= max(shortTick, a.lastProbeTime()) {
		a.timedOutAt = since
		m.probeAgent(a, 0)
		m.compare()
	}
}

// compareResult decides about the agent in use when its probe has ended.
func (m *monitor) compareResult(own *agent) {
	ownRank, why := m.rankOf(own)
	if ownRank == seesLeader {
		m.stay()
		return
	}
	best, bestRank, isSettled := m.best([]*agent{own}, isRecentAt(own.probe.began))
	if !isSettled {
		return
	}
	if bestRank <= ownRank {
		m.stay()
		return
	}
	if m.behindSince.IsZero() {
		m.behindSince = time.Now()
	}
	if grace := own.grace(ownRank); grace > 0 && own.probe.asked.Sub(m.behindSince) < grace {
		m.probeAgent(own, min(grace, probePause))
		return
	}
	m.move(best, why)
}

// grace returns how long an agent may do worse than another one before it is left.
func (a *agent) grace(r rank) time.Duration {
	hasJoined := len(a.status.servers) > 0 || a.status.serversErr != nil
	switch {
	case r == leaderless && hasJoined:
		return electionGrace
	case a.probe.err != nil && !isUnsent(a.probe.err): // A single probe can be lost, so it takes a second one.
		return sameMoment
	}
	return 0
}

func (m *monitor) stay() { m.isComparing, m.behindSince = false, time.Time{} }

// move makes another agent the one in use.
func (m *monitor) move(to *agent, why error) {
	from := m.inUse.Swap(to)
	m.stay()
	m.learnFrom(to)
	m.warn(m.config, "nomad: another agent is in use", "from", from.url.String(), "to", to.url.String(), "error", why)
}

// learnFrom takes over what the agent in use has said, if it belongs to the region.
func (m *monitor) learnFrom(own *agent) {
	if own.probe.err == nil && m.region.verify(own, true) == nil {
		m.region.learn(own)
		m.leaderOf("").noteLeader(own.status.leader)
	}
}

// reviewAgent probes the agent of an attempt whose response is late, less often the longer that takes. It ends the attempt if the agent has been left.
func (m *monitor) reviewAgent(a *attempt, now time.Time) {
	r, own := a.request, m.inUse.Load()
	patience := max(a.agent.patience(), now.Sub(a.began)/2)
	if !a.isOpen && a.agent.silence(a.began, now) >= patience {
		m.probeAgent(a.agent, patience)
	}
	m.probeAgent(a.agent, probeInterval)
	if a.agent == own {
		return
	}

	m.probeAgent(own, probeInterval)
	itsRank, _ := m.rankOf(a.agent)
	ownRank, _ := m.rankOf(own)
	switch {
	case itsRank >= min(ownRank, r.neededRank()):
	case a.isOpen, r.repeat != never && !r.isForAgent, a.ticket.Withdraw():
		a.cancel(&cause{err: errLeft})
	case !now.Before(r.deadline.Add(r.Wait)): // The agent may still act on it, but a request through HTTPClient has no timeout of its own.
		a.cancel(&cause{context.DeadlineExceeded, r.timeout()})
	}
}

// refreshAgentInUse probes the agent in use if its result is old, or a request has failed there.
func (m *monitor) refreshAgentInUse() {
	own := m.inUse.Load()
	isNews := own.isLost && own.probe.err == nil // It has not failed a probe yet.
	switch {
	case own.isSuspect(), own.hasFailed && isNews:
		m.probeAgent(own, sameMoment)
	case own.hasFailed:
		m.probeAgent(own, 2*probePause)
	default:
		m.probeAgent(own, probeInterval)
	}
}
