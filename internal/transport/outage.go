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
	lateForLeader = time.Second
)

// leaderState is what is known about a region and its leader.
type leaderState struct {
	usedAt time.Time

	ofLeader outageState // for the requests that need the leader
	ofServer outageState // for the requests that any server can answer, such as stale reads

	name     probe // which leader the agent in use names
	leader   string
	namedAt  time.Time // when an agent has last named one, or has said that there is none
	newSince time.Time // when another leader was last seen

	exists bool // the region has responded, or was in the list of members
}

// outageState is what is known about an outage, in which the leader of a region cannot be reached,
// or none of its servers.
//
// Only a probe shows an outage, and only until the next probe. Requests that fail are no more than a
// reason to probe. So an outage needs no end, and a region or a path that fails holds back no
// requests for others.
type outageState struct {
	reachable   probe
	outage      error     // what that probe has shown, or nil
	endedAt     time.Time // when the last outage ended
	isReady     bool      // there was no outage at some time
	failures    int       // of requests and probes, since the last success
	lastFailure time.Time
	reason      error // of the last failure
}

// outageOf returns the state of the kind of outage that would keep a request from succeeding.
func (m *monitor) outageOf(r *request) *outageState {
	s := m.leaderOf(r.targetRegion())
	if r.awaitsLeader() {
		return &s.ofLeader
	}
	return &s.ofServer
}

// awaitsLeader reports whether a request can only succeed when there is a leader. Agents can need
// one to check the token of a request that they would otherwise answer by themselves.
func (r *request) awaitsLeader() bool { return r.needsLeader() || r.hasLackedLeader }

// leaderOf returns the state of a region. It forgets regions that were not found and are not used any more.
func (m *monitor) leaderOf(region string) *leaderState {
	s := m.leaders[region]
	if s == nil {
		maps.DeleteFunc(m.leaders, func(name string, old *leaderState) bool {
			return name != "" && !old.exists && time.Since(old.usedAt) > 2*failureMemory
		})
		s = &leaderState{usedAt: time.Now()}
		m.leaders[region] = s
	}
	return s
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
	return s.outage != nil && !s.reachable.isDue(2*probePause)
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
func (s *leaderState) addFailure(r *request, reason error) {
	s.usedAt = time.Now()
	s.ofLeader.addFailure(reason)
	if !r.awaitsLeader() {
		s.ofServer.addFailure(reason)
	}
}

// addSuccess notes that a server has answered a request that took some time. A slow response can
// come from a leader that is gone by now.
func (s *leaderState) addSuccess(r *request, took time.Duration) {
	s.exists = true
	if took <= time.Since(s.ofServer.lastFailure) {
		s.ofServer.end()
	}
	if r.needsLeader() && took <= time.Since(s.ofLeader.lastFailure) {
		s.ofLeader.end()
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
			s.newSince = time.Now()
		}
		s.leader = leader
	}
	s.namedAt = time.Now()
}

// suspectsOutage reports whether there may be an outage in the region of a request. Requests call it.
func (m *monitor) suspectsOutage(r *request) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.outageOf(r).isInDoubt(r.config)
}

// hasRecovered reports whether an outage or an election has ended during a request. A short election
// shows only in the leader's name, because servers hold the probe until it is over. Requests call it.
func (m *monitor) hasRecovered(r *request) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.outageOf(r)
	hasNewLeader := r.began.Before(m.leaderOf(r.targetRegion()).newSince)
	return s.outage == nil && (r.began.Before(s.endedAt) || hasNewLeader)
}

// errNoProbeResult stands for the reason of an outage before there is one.
var errNoProbeResult = errors.New("the leader has not responded to a probe yet")

// awaitLeader waits up to limit while the region of a request is in an outage. It returns nil if there is none, or else what has failed last. Requests call it.
func (m *monitor) awaitLeader(ctx context.Context, r *request, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m.mu.Lock()
	defer m.mu.Unlock()
	s, asked := m.outageOf(r), time.Now()
	for s.isInDoubt(r.config) {
		isCurrent := !s.reachable.isRunning && s.reachable.ended.After(asked.Add(-probePause))
		if isCurrent && s.outage == nil {
			break
		}
		// While no server responds, there is no point in asking for the leader too.
		servers := &m.leaderOf(r.targetRegion()).ofServer
		if s != servers && servers.isBeingProbed() {
			s.outage = servers.outage
		} else if s.reachable.isDue(probePause) {
			m.probeReachable(s, r)
		}
		if m.wait(ctx, r) != nil {
			return cmp.Or(s.reason, errNoProbeResult)
		}
	}
	return nil
}

// probeReachable sends a probe that takes the same way as a request. If the request needs the leader,
// so does the probe, because servers go on naming a leader for a second or two after it has died.
func (m *monitor) probeReachable(s *outageState, r *request) {
	query := stale
	if r.awaitsLeader() {
		query = ""
	}
	probe := r.newProbe(leaderPath, query)
	probe.class, probe.failsFast = read, false // It is sent again when there is a new leader.
	var body []byte
	m.start(&s.reachable, func() error {
		return m.ask(probe, leaderWait+time.Second, &body) // An agent without a leader says so within that time.
	}, func() {
		err, region := s.reachable.err, m.leaderOf(probe.targetRegion())
		region.usedAt = time.Now()

		// The monitor must learn of a new leader before it lets the waiting requests go. Otherwise it
		// would take them for requests to the old leader, and end them.
		var leader string
		if json.Unmarshal(body, &leader) == nil {
			region.noteLeader(leader)
		}
		if s.isOutage(err, probe.config, region.exists) {
			s.outage = err
			s.addFailure(err)
			return
		}
		if isDeniedByProxy(err) || isProxyNotFound(err) {
			m.warnOfRefusedProbe(probe.config, err)
		}
		s.end()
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
func (m *monitor) probeName(s *leaderState, r *request, maxAge time.Duration) {
	if !s.name.isDue(maxAge) {
		return
	}
	var leader string
	probe := r.newProbe(leaderPath, stale)
	m.start(&s.name, func() error { return m.ask(probe, probeTimeout, &leader) }, func() {
		if s.name.err == nil {
			s.noteLeader(leader)
		}
		if s.name.err == nil && leader == "" && m.hasChoice && m.demand > 0 { // The agent may be cut off.
			m.probeAgent(m.inUse.Load(), recent)
		}
	})
}

// probeNow returns nil if a probe that begins now or later shows that there is no outage. During a
// known outage it returns that at once. reason is the failure of the request that has raised the
// question, if any. Requests call it.
func (m *monitor) probeNow(ctx context.Context, r *request, reason error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, asked := m.outageOf(r), time.Now()
	s.reason = cmp.Or(reason, s.reason)
	if s.outage != nil && !s.reachable.isDue(probePause) {
		return s.outage
	}
	for s.reachable.asked.Before(asked) {
		if s.reachable.isDue(shortTick) {
			m.probeReachable(s, r)
		}
		if err := m.wait(ctx, r); err != nil {
			return err
		}
	}
	return s.reachable.err
}

// resendsAfterElection reports whether a request whose response is late is sent again when there is a new leader. The agent may have passed it on to a leader
// that hangs, and takes up to 40 s to notice that.
func (m *monitor) resendsAfterElection(r *request) bool {
	return r.repeat == always && r.needsLeader() && !r.isStream && (m.hasChoice || m.mayWait(r))
}

// reviewLeader looks for a new leader while the response to an attempt is late, and ends the attempt if there is one.
func (m *monitor) reviewLeader(a *attempt, now time.Time) {
	r := a.request
	if now.Sub(a.began) < lateForLeader || a.hasResponse.Load() || now.After(r.deadline) {
		return
	}
	s := m.leaderOf(r.targetRegion())
	if s.newSince.After(a.began) || m.leaderOf("").newSince.After(a.began) {
		a.cancel(&cause{err: errNewLeader})
	} else if r.blocking == 0 {
		m.probeName(s, r, lateForLeader/2)
	}
}

// ask sends a probe about a region to the agent in use. It is called without mu.
func (m *monitor) ask(probe *request, timeout time.Duration, out any) error {
	ctx, cancel := WithTimeout(m.conns.open, timeout)
	defer cancel()
	to, err := m.pick(ctx, probe)
	if err == nil {
		probe.knewNomad = m.isNomad(probe.config)
		a := newAttempt(ctx, probe, to)
		a.ticket.SkipsQueue = true
		m.watch(a)
		err = a.fetch(m.conns, out)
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
