package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

const (
	// failureMemory is how long a failed request is a reason for a probe.
	failureMemory = 30 * time.Second

	// lateForLeader is how long a read waits before the monitor looks for a new leader.
	leaderCheckAfter = time.Second
)

// leaderState is what is known about a region and its leader.
type leaderState struct {
	usedAt time.Time

	leaderOutage outageState // for the requests that need the leader
	serverOutage outageState // for the requests that any server can answer, such as stale reads

	nameProbe probe // which leader the agent in use names
	leader    string
	namedAt   time.Time // when an agent has last named one, or has said that there is none
	changedAt time.Time // when another leader was last seen

	exists bool // the region has responded, or was in the list of members
}

// outageState is what is known about an outage, in which the leader of a region cannot be reached,
// or none of its servers.
//
// Only a probe shows an outage, and only until the next probe. Requests that fail are no more than a
// reason to probe. So an outage needs no end, and a region or a path that fails holds back no
// requests for others.
type outageState struct {
	probe       probe
	outage      error     // what that probe has shown, or nil
	endedAt     time.Time // when the last outage ended
	isReady     bool      // there was no outage at some time
	failures    int       // of requests and probes, since the last success
	lastFailure time.Time
	reason      error // of the last failure
}

// outageOf returns the state of the kind of outage that would keep a request from succeeding.
func (m *monitor) outageOf(req *request) *outageState {
	state := m.leaderOf(req.targetRegion())
	if req.awaitsLeader() {
		return &state.leaderOutage
	}
	return &state.serverOutage
}

// awaitsLeader reports whether a request can only succeed when there is a leader. Agents can need
// one to check the token of a request that they would otherwise answer by themselves.
func (r *request) awaitsLeader() bool { return r.needsLeader() || r.hasLackedLeader }

// leaderOf returns the state of a region. It forgets regions that were not found and are not used any more.
func (m *monitor) leaderOf(region string) *leaderState {
	state := m.leaders[region]
	if state == nil {
		maps.DeleteFunc(m.leaders, func(name string, old *leaderState) bool {
			return name != "" && !old.exists && time.Since(old.usedAt) > 2*failureMemory
		})
		state = &leaderState{usedAt: time.Now()}
		m.leaders[region] = state
	}
	return state
}

func (s *outageState) addFailure(reason error) {
	if time.Since(s.lastFailure) > failureMemory {
		s.failures = 0
	}
	s.failures++
	s.lastFailure = time.Now()
	s.reason = reason
}

// isBeingProbed reports whether there is an outage, and requests are waiting for its end.
func (s *outageState) isBeingProbed() bool {
	return s.outage != nil && !s.probe.isDue(2*probePause)
}

// end notes that there is no outage.
func (s *outageState) end() {
	if s.outage != nil {
		s.endedAt = time.Now()
	}
	s.failures = 0
	s.outage = nil
	s.isReady = true
}

// addFailure notes that a request has failed. If that is because no server could be reached, the
// leader cannot be reached either.
func (s *leaderState) addFailure(req *request, reason error) {
	s.usedAt = time.Now()
	s.leaderOutage.addFailure(reason)
	if !req.awaitsLeader() {
		s.serverOutage.addFailure(reason)
	}
}

// addSuccess notes that a server has answered a request that took some time. A slow response can
// come from a leader that is gone by now.
func (s *leaderState) addSuccess(req *request, took time.Duration) {
	s.exists = true
	if took <= time.Since(s.serverOutage.lastFailure) {
		s.serverOutage.end()
	}
	if req.needsLeader() && took <= time.Since(s.leaderOutage.lastFailure) {
		s.leaderOutage.end()
	}
}

// isInDoubt reports whether there may be an outage. A single failure, such as a lost connection, is cheaper to retry than to look into.
func (s *outageState) isInDoubt(config *Config) bool {
	return s.failures >= 2 && time.Since(s.lastFailure) <= failureMemory || config.WaitForReady && !s.isReady
}

// noteLeader notes which leader an agent names. It names none during an election. After a long pause, nobody knows when the leader has changed.
func (s *leaderState) noteLeader(leader string) {
	if leader != "" && leader != s.leader {
		if time.Since(s.namedAt) <= 2*probeInterval {
			s.changedAt = time.Now()
		}
		s.leader = leader
	}
	s.namedAt = time.Now()
}

// suspectsOutage reports whether there may be an outage in the region of a request. Requests call it.
func (m *monitor) suspectsOutage(req *request) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.outageOf(req).isInDoubt(req.config)
}

// hasRecovered reports whether an outage or an election has ended during a request. A short election
// shows only in the leader's name, because servers hold the probe until it is over. Requests call it.
func (m *monitor) hasRecovered(req *request) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	state := m.outageOf(req)
	hasNewLeader := req.began.Before(m.leaderOf(req.targetRegion()).changedAt)
	return state.outage == nil && (req.began.Before(state.endedAt) || hasNewLeader)
}

// errNoProbeResult stands for the reason of an outage before there is one.
var errNoProbeResult = errors.New("the leader has not responded to a probe yet")

// awaitLeader waits up to limit while the region of a request is in an outage. It returns nil if there is none, or else what has failed last. Requests call it.
func (m *monitor) awaitLeader(ctx context.Context, req *request, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m.mu.Lock()
	defer m.mu.Unlock()
	state := m.outageOf(req)
	calledAt := time.Now()
	for state.isInDoubt(req.config) {
		isCurrent := !state.probe.isRunning && state.probe.ended.After(calledAt.Add(-probePause))
		if isCurrent && state.outage == nil {
			break
		}
		// While no server responds, there is no point in asking for the leader too.
		servers := &m.leaderOf(req.targetRegion()).serverOutage
		if state != servers && servers.isBeingProbed() {
			state.outage = servers.outage
		} else if state.probe.isDue(probePause) {
			m.probeReachable(state, req)
		}
		if m.wait(ctx, req) != nil {
			return cmp.Or(state.reason, errNoProbeResult)
		}
	}
	return nil
}

// probeReachable sends a probe that takes the same way as a request. If the request needs the leader,
// so does the probe, because servers go on naming a leader for a second or two after it has died.
func (m *monitor) probeReachable(state *outageState, req *request) {
	query := stale
	if req.awaitsLeader() {
		query = ""
	}
	probe := req.newProbe(leaderPath, query)
	probe.class = read
	probe.failsFast = false // It is sent again when there is a new leader.
	var body []byte
	m.start(&state.probe, func() error {
		return m.fetchFromAgentInUse(probe, leaderWait+time.Second, &body) // An agent without a leader says so within that time.
	}, func() {
		err := state.probe.err
		region := m.leaderOf(probe.targetRegion())
		region.usedAt = time.Now()

		// The monitor must learn of a new leader before it lets the waiting requests go. Otherwise it
		// would take them for requests to the old leader, and end them.
		var leader string
		if json.Unmarshal(body, &leader) == nil {
			region.noteLeader(leader)
		}
		if state.isOutage(err, probe.config, region.exists) {
			state.outage = err
			state.addFailure(err)
			return
		}
		if isDeniedByProxy(err) || isProxyNotFound(err) {
			m.warnOfRefusedProbe(probe.config, err)
		}
		state.end()
	})
}

// isOutage reports whether the error of a probe shows an outage. A load balancer without a server
// closes connections or says 404, but so does a proxy that forwards only some paths. These errors
// therefore continue an outage, and begin one only if requests have got no other response, or if a
// Client with WithWaitForReady has yet to reach Nomad. A probe that is rate limited changes nothing.
func (s *outageState) isOutage(err error, config *Config, regionExists bool) bool {
	switch {
	case config.WaitForReady && !s.isReady && (isProxyNotFound(err) || isErrorPage(err)):
		return true
	case agentconn.IsLost(err):
		return s.outage != nil || !isResponse(s.reason)
	case isProxyNotFound(err):
		return s.outage != nil || isProxyNotFound(s.reason)
	case errors.Is(err, ErrTooManyRequests):
		return s.outage != nil
	case isNoPath(err):
		return regionExists
	}
	return showsOutage(err)
}

// probeName asks the agent in use which leader it names, unless the result is younger than maxAge.
func (m *monitor) probeName(state *leaderState, req *request, maxAge time.Duration) {
	if !state.nameProbe.isDue(maxAge) {
		return
	}
	var leader string
	probe := req.newProbe(leaderPath, stale)
	m.start(&state.nameProbe, func() error { return m.fetchFromAgentInUse(probe, probeTimeout, &leader) }, func() {
		if state.nameProbe.err == nil {
			state.noteLeader(leader)
		}
		if state.nameProbe.err == nil && leader == "" && m.hasAlternatives && m.demand > 0 { // The agent may be cut off.
			m.probeAgent(m.inUse.Load(), maxResultAge)
		}
	})
}

// probeNow returns nil if a probe that begins now or later shows that there is no outage. During a
// known outage it returns that at once. reason is the failure of the request that has raised the
// question, if any. Requests call it.
func (m *monitor) probeNow(ctx context.Context, req *request, reason error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	state := m.outageOf(req)
	calledAt := time.Now()
	state.reason = cmp.Or(reason, state.reason)
	if state.outage != nil && !state.probe.isDue(probePause) {
		return state.outage
	}
	for state.probe.resultBegan.Before(calledAt) {
		if state.probe.isDue(shortTick) {
			m.probeReachable(state, req)
		}
		if err := m.wait(ctx, req); err != nil {
			return err
		}
	}
	return state.probe.err
}

// resendsAfterElection reports whether a request whose response is late is sent again when there is a new leader. The agent may have passed it on to a leader
// that hangs, and takes up to 40 s to notice that.
func (m *monitor) resendsAfterElection(req *request) bool {
	return req.repeat == always && req.needsLeader() && !req.isStream && (m.hasAlternatives || m.mayWait(req))
}

// reviewLeader looks for a new leader while the response to an attempt is late, and ends the attempt if there is one.
func (m *monitor) reviewLeader(attempt *attempt, now time.Time) {
	req := attempt.request
	if now.Sub(attempt.began) < leaderCheckAfter || attempt.hasResponse.Load() || now.After(req.deadline) {
		return
	}
	state := m.leaderOf(req.targetRegion())
	if state.changedAt.After(attempt.began) || m.leaderOf("").changedAt.After(attempt.began) {
		attempt.cancel(&cause{err: errNewLeader})
	} else if req.blocking == 0 {
		m.probeName(state, req, leaderCheckAfter/2)
	}
}

// ask sends a probe about a region to the agent in use. It is called without mu.
func (m *monitor) fetchFromAgentInUse(probe *request, timeout time.Duration, out any) error {
	ctx, cancel := WithTimeout(m.conns.lifetime, timeout)
	defer cancel()
	to, err := m.pick(ctx, probe)
	if err == nil {
		probe.wasNomadConfirmed = m.isNomadConfirmed(probe.config)
		attempt := newAttempt(ctx, probe, to)
		attempt.ticket.SkipsQueue = true
		m.watch(attempt)
		err = attempt.fetch(m.conns, out)
	}
	if err == nil && to.wasStopping() { // Such an agent still passes on half of all requests.
		err = probe.wrap(failure{error: errStopping, temporary: true})
	}
	if errors.Is(err, ErrUnavailable) {
		m.mu.Lock()
		defer m.mu.Unlock()
		to.noteFailure(err)
	}
	return err
}
