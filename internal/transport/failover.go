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
	maxResultAge = time.Second

	// sameMoment is the time within which the requests that fail share one probe.
	sharedProbeWindow = 50 * time.Millisecond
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
func (m *monitor) rankOf(agent *agent) (rank, error) {
	isInUse := agent == m.inUse.Load()
	if agent.hasIgnoredProbe(hungAfter) {
		return unusable, unavailable(agent, "has not responded for %v", hungAfter)
	}
	if err := m.region.verify(agent, isInUse); err != nil {
		return unusable, err
	}
	switch err := agent.probe.err; {
	case err == nil && agent.status.leader != "":
		return seesLeader, nil
	case err == nil:
		return leaderless, newRequestError("nomad: "+agent.url.String()+" sees no leader", ErrNoLeader)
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
func (m *monitor) pick(ctx context.Context, req *request) (*agent, error) {
	if req.isAboutOneAgent {
		return req.pinned, m.verifyPinned(ctx, req)
	}
	if req.pinned != nil || !m.hasAlternatives {
		return cmp.Or(req.pinned, m.inUse.Load()), nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.hasSucceeded {
		m.config = req.config
	}
	calledAt := time.Now()
	for {
		if m.inUse.Load().probe.ended.Before(calledAt) {
			m.refreshAgentInUse()
			m.refreshLocalAgent()
		}
		m.compareAgents()
		current := m.inUse.Load()
		isProbed := !current.probe.isRunning && !current.probe.ended.IsZero()
		isSettled := current.isServing(req) || isProbed && !m.awaitsLocalAgent()
		if isSettled && !m.isComparing && m.pendingWarnings == 0 {
			if err := m.region.verify(current, true); err != nil {
				return current, failure{error: err, unsent: true, temporary: true}
			}
			return current, nil
		}
		if left := current.expectedProbeTime() - time.Since(current.probe.began); current.isSuspect() && left > 0 {
			m.wakeIn(left)
		}
		if err := m.wait(ctx, req); err != nil {
			return current, failure{error: err, unsent: true}
		}
	}
}

// pickOther returns another agent for a request that has failed at those in tried. That agent sees a
// leader if the request needs one. If there is none, it returns why. Requests call it.
func (m *monitor) pickOther(ctx context.Context, req *request, tried []*agent) (*agent, []error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.refreshAgentInUse()
	isCurrent := isRecentAt(time.Now())
	best, bestRank, isSettled := m.best(tried, isCurrent)
	for !isSettled || m.pendingWarnings > 0 {
		if m.wait(ctx, req) != nil {
			return nil, nil
		}
		best, bestRank, isSettled = m.best(tried, isCurrent)
	}
	if bestRank >= req.neededRank() {
		return best, nil
	}
	var reasons []error
	for _, agent := range m.region.agents {
		if _, err := m.rankOf(agent); err != nil && !slices.Contains(tried, agent) {
			reasons = append(reasons, err)
		}
	}
	return nil, reasons
}

// isRecentAt returns a function that reports whether a probe result is recent at a time. A failure
// is out of date sooner, because a request would give up on an agent that may be back.
func isRecentAt(at time.Time) func(*probe) bool {
	return func(probe *probe) bool {
		if probe.gotNoResponse() {
			return at.Sub(probe.ended) <= 2*probePause
		}
		return at.Sub(probe.ended) <= maxResultAge
	}
}

// best probes the agents, except for some, unless their result is current. It returns the most useful one, and the first of equals. Until
// the choice is settled, probes that are still running can change it.
func (m *monitor) best(except []*agent, isCurrent func(*probe) bool) (best *agent, bestRank rank, isSettled bool) {
	isSettled = true
	isWorthWaiting := false
	for _, agent := range m.region.agents {
		if slices.Contains(except, agent) {
			continue
		}
		if !isCurrent(&agent.probe) {
			m.probeAgent(agent, 0)
			isSettled = isSettled && agent.hasIgnoredProbe(hungAfter)
			isWorthWaiting = isWorthWaiting || bestRank < seesLeader && time.Since(agent.probe.began) < lateAfter
			continue
		}
		if rank, _ := m.rankOf(agent); rank > bestRank {
			best = agent
			bestRank = rank
		}
	}
	if bestRank == seesLeader && m.region.isKnown() { // Otherwise one of the others may still contradict it.
		isSettled = !isWorthWaiting
	}
	return best, bestRank, isSettled
}

// compare leaves the agent in use if another one does better: it responds or sees a leader, and this one does not.
func (m *monitor) compareAgents() {
	m.returnToLocalAgent()
	current := m.inUse.Load()
	if current.hasIgnoredProbe(current.lateThreshold()) || current.isSuspect() && current.hasIgnoredProbe(current.expectedProbeTime()) {
		m.compareSilent(current)
	} else if m.isComparing && !current.probe.isRunning {
		m.compareResult(current)
	}
}

// compareSilent probes the other agents while the probe of the agent in use is late, and leaves that
// agent if it hangs. Once it has cost a call, it is enough that an agent with a leader responds
// first, because the program's calls may all be too short to wait for hungAfter.
func (m *monitor) compareSilent(current *agent) {
	beganLater := func(probe *probe) bool { return !probe.resultBegan.Before(current.probe.began) }
	best, bestRank, isSettled := m.best([]*agent{current}, beganLater)
	switch {
	case !isSettled || best == nil:
	case current.hasIgnoredProbe(hungAfter) && time.Since(best.probe.ended) >= headStart:
		_, why := m.rankOf(current)
		m.switchTo(best, why)
	case current.isSuspect() && bestRank == seesLeader:
		m.switchTo(best, unavailable(current, "has not responded since a call timed out there"))
	}
}

// reportTimeout tells the monitor that a call has given up on an agent for which it had waited since
// some time. If the agent in use was silent for all of that time, and that was long enough for a
// response, it is probed. Requests call it.
func (m *monitor) reportTimeout(req *request, agent *agent, since time.Time) {
	if !m.hasAlternatives || req.pinned != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	waited := now.Sub(since)
	if agent == m.inUse.Load() && agent.silence(since, now) == waited && waited >= max(shortTick, agent.lastProbeTime()) {
		agent.timedOutAt = since
		m.probeAgent(agent, 0)
		m.compareAgents()
	}
}

// compareResult decides about the agent in use when its probe has ended.
func (m *monitor) compareResult(current *agent) {
	currentRank, why := m.rankOf(current)
	if currentRank == seesLeader {
		m.keepAgent()
		return
	}
	best, bestRank, isSettled := m.best([]*agent{current}, isRecentAt(current.probe.began))
	if !isSettled {
		return
	}
	if bestRank <= currentRank {
		m.keepAgent()
		return
	}
	if m.behindSince.IsZero() {
		m.behindSince = time.Now()
	}
	if grace := current.grace(currentRank); grace > 0 && current.probe.resultBegan.Sub(m.behindSince) < grace {
		m.probeAgent(current, min(grace, probePause))
		return
	}
	m.switchTo(best, why)
}

// grace returns how long an agent may do worse than another one before it is left.
func (a *agent) grace(rank rank) time.Duration {
	hasJoined := len(a.status.servers) > 0 || a.status.serversErr != nil
	switch {
	case rank == leaderless && hasJoined:
		return electionGrace
	case a.probe.err != nil && !isUnsent(a.probe.err): // A single probe can be lost, so it takes a second one.
		return sharedProbeWindow
	}
	return 0
}

func (m *monitor) keepAgent() {
	m.isComparing = false
	m.behindSince = time.Time{}
}

// move makes another agent the one in use.
func (m *monitor) switchTo(to *agent, why error) {
	from := m.inUse.Swap(to)
	m.keepAgent()
	m.learnFrom(to)
	m.warn(m.config, "nomad: another agent is in use", "from", from.url.String(), "to", to.url.String(), "error", why)
}

// learnFrom takes over what the agent in use has said, if it belongs to the region.
func (m *monitor) learnFrom(current *agent) {
	if current.probe.err == nil && m.region.verify(current, true) == nil {
		m.region.learn(current)
		m.leaderOf("").noteLeader(current.status.leader)
	}
}

// reviewAgent probes the agent of an attempt whose response is late, less often the longer that takes. It ends the attempt if the agent has been left.
func (m *monitor) reviewAgent(attempt *attempt, now time.Time) {
	req := attempt.request
	current := m.inUse.Load()
	threshold := max(attempt.agent.lateThreshold(), now.Sub(attempt.began)/2)
	if !attempt.isOpen && attempt.agent.silence(attempt.began, now) >= threshold {
		m.probeAgent(attempt.agent, threshold)
	}
	m.probeAgent(attempt.agent, probeInterval)
	if attempt.agent == current {
		return
	}

	m.probeAgent(current, probeInterval)
	attemptRank, _ := m.rankOf(attempt.agent)
	currentRank, _ := m.rankOf(current)
	switch {
	case attemptRank >= min(currentRank, req.neededRank()):
	case attempt.isOpen, req.repeat != never && !req.isForAgent, attempt.ticket.Withdraw():
		attempt.cancel(&cause{err: errAgentSwitched})
	case !now.Before(req.deadline.Add(req.Wait)): // The agent may still act on it, but a request through HTTPClient has no timeout of its own.
		attempt.cancel(&cause{context.DeadlineExceeded, req.timeout()})
	}
}

// refreshAgentInUse probes the agent in use if its result is old, or a request has failed there.
func (m *monitor) refreshAgentInUse() {
	current := m.inUse.Load()
	isNews := current.seemsDown && current.probe.err == nil // It has not failed a probe yet.
	switch {
	case current.isSuspect(), current.hasFailed && isNews:
		m.probeAgent(current, sharedProbeWindow)
	case current.hasFailed:
		m.probeAgent(current, 2*probePause)
	default:
		m.probeAgent(current, probeInterval)
	}
}
