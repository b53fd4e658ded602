package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// While requests wait, the monitor looks at them at these intervals. The long one is enough for blocking queries and streams.
	shortTick = 100 * time.Millisecond
	longTick  = time.Second

	lateAfter    = 200 * time.Millisecond // A response is late if it takes this much longer than a probe.
	probePause   = 250 * time.Millisecond // This much lies between two probes for the end of a failure.
	probeTimeout = 4 * time.Second        // It holds for each query of a probe.
)

// monitor knows how things are: which agent is in use, which agents belong to the region, and whether a region has a leader. It alone sends probes for that.
//
// Requests ask it where to go (pick, pickOther), tell it what they met (report), and wait on it (awaitLeader). It watches their attempts, and ends those that
// wait for an agent which it has left or for an old leader. It starts nothing while no request needs it.
//
// It probes an agent in agent.go, chooses one in failover.go, and follows the leader in outage.go. region.go says which agents may be chosen.
// local.go returns to a local agent, and members.go finds out whether a region or a server exists.
//
// Methods whose comment does not say that a request calls them need mu to be held.
type monitor struct {
	conns           *connections
	hasAlternatives bool                  // there can be more than one agent
	inUse           atomic.Pointer[agent] // it changes only under mu

	mu       sync.Mutex
	region   region
	leaders  map[string]*leaderState // by the name of the region; "" is the agents' own
	attempts map[*attempt]struct{}   // those that it watches
	demand   int                     // how many requests of the program it watches or keeps waiting

	// The probes of agents have the password and headers of the last request that has succeeded,
	// because a copy of the Client can have wrong ones. Before the first success, and once a proxy has
	// refused them, they have those of the latest request.
	config       *Config
	hasSucceeded bool

	members map[string]*membersProbe // by token; they say whether a region or a server exists

	local localAgent

	pendingWarnings int // how many warnings are being logged

	isComparing bool      // the agent in use was probed, and it is not yet decided whether it stays in use
	behindSince time.Time // since when another agent does better than the one in use

	changed  chan struct{} // closed at the next update; nil while nobody waits
	timer    *time.Timer
	nextTick time.Time // zero while the timer is not set
}

func newMonitor(config *Config, conns *connections) *monitor {
	mon := &monitor{
		conns: conns, hasAlternatives: len(config.Addresses) > 1 || config.Discovery != nil, config: config,
		region: newRegion(config, conns.config.TLSName), leaders: map[string]*leaderState{}, attempts: map[*attempt]struct{}{},
	}
	mon.inUse.Store(mon.region.given[0])
	return mon
}

// isNomad reports whether it is known that Nomad is behind the addresses. Until then a single address gets no probes, because it may be mistyped, and the
// fake agents of tests do not expect any. Requests call it.
func (m *monitor) isNomadConfirmed(config *Config) bool {
	if config.WaitForReady || config.Socket != "" || m.inUse.Load().hasMark.Load() {
		return true
	}
	for _, agent := range m.region.given {
		if agent.hasMark.Load() {
			return true
		}
	}
	return false
}

// mayWait reports whether a request waits through an outage. Requests call it.
func (m *monitor) mayWait(req *request) bool {
	return !req.failsFast && req.config.Retries > 0 && m.isNomadConfirmed(req.config)
}

// probe is the state of a probe that the monitor sends for all requests at once.
type probe struct {
	isRunning   bool
	began       time.Time // when the last run began
	ended       time.Time // when the last run ended; zero before that
	resultBegan time.Time // when the last run that has ended began
	err         error     // what that run has returned
}

// isDue reports whether the probe has to run for a result that is younger than maxAge.
func (p *probe) isDue(maxAge time.Duration) bool {
	return !p.isRunning && (p.ended.IsZero() || time.Since(p.ended) >= maxAge)
}

// hasMissed reports whether the last run of the probe has ended without a response.
func (p *probe) gotNoResponse() bool { return p.err != nil && !isResponse(p.err) }

// start runs a probe in the background, and then calls apply with mu held. The probe goes on if the requests that wait for it end, so it needs a timeout.
func (m *monitor) start(probe *probe, run func() error, apply func()) {
	if m.conns.lifetime.Err() != nil {
		return
	}
	probe.isRunning = true
	probe.began = time.Now()
	go func() {
		err := run()
		m.mu.Lock()
		defer m.mu.Unlock()
		probe.isRunning = false
		probe.ended = time.Now()
		probe.resultBegan = probe.began
		probe.err = err
		apply()
		m.update()
	}()
}

// wait releases mu until the next update. It returns an error if the request's context has ended or the Client is closed.
func (m *monitor) wait(ctx context.Context, req *request) error {
	if m.changed == nil {
		m.changed = make(chan struct{})
	}
	changed := m.changed
	m.addDemand(req, 1)
	m.tickIn(shortTick)
	m.mu.Unlock()
	select {
	case <-changed:
	case <-ctx.Done():
	case <-m.conns.lifetime.Done():
	}
	m.mu.Lock()
	m.addDemand(req, -1)
	if ctx.Err() == nil && m.conns.lifetime.Err() != nil {
		return ErrClosed
	}
	return Cause(ctx)
}

func (m *monitor) addDemand(req *request, delta int) {
	if !req.isProbe {
		m.demand += delta
	}
}

// tickIn makes sure that there is an update within some time, if a request needs the monitor.
func (m *monitor) tickIn(delay time.Duration) {
	if m.demand > 0 {
		m.wakeIn(delay)
	}
}

// wakeIn makes sure that there is an update within some time.
func (m *monitor) wakeIn(delay time.Duration) {
	at := time.Now().Add(delay)
	if !m.nextTick.IsZero() && !m.nextTick.After(at) {
		return
	}
	if m.timer != nil {
		m.timer.Stop()
	}
	m.nextTick = at
	m.timer = time.AfterFunc(delay, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.nextTick = time.Time{}
		m.update()
	})
}

// update acts on what is known now, and wakes the requests that wait. It runs after each probe and at each tick.
func (m *monitor) update() {
	if m.demand > 0 && m.conns.lifetime.Err() == nil {
		m.compareAgents()
		now := time.Now()
		tick := longTick
		for attempt := range m.attempts {
			m.review(attempt, now)
			if !attempt.request.mayTakeLong() || attempt.agent.probe.isRunning || m.isComparing {
				tick = shortTick
			}
		}
		m.tickIn(tick)
	}
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
}

// watch begins to watch an attempt, if the monitor can do something for it. Requests call it.
func (m *monitor) watch(attempt *attempt) {
	req := attempt.request
	if attempt.agent == nil || req.pinned != nil || !m.hasAlternatives && !m.resendsAfterElection(req) {
		return
	}
	attempt.monitor = m
	attempt.ticket.HasAlternative = m.hasAlternatives || req.isProbe
	m.mu.Lock()
	defer m.mu.Unlock()
	m.attempts[attempt] = struct{}{}
	m.addDemand(req, 1)
	m.tickIn(shortTick)
}

// opened notes that the stream of an attempt has begun, and returns an error if it has been ended just before. A stream that has an end is read to that end,
// whatever happens. Requests call it, also on a nil monitor.
func (m *monitor) noteStreamOpened(attempt *attempt) error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	attempt.isOpen = true
	if !attempt.request.route.follows {
		m.remove(attempt)
	}
	return Cause(attempt.ctx)
}

// forget stops watching an attempt. Requests call it, also on a nil monitor.
func (m *monitor) forget(attempt *attempt) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.remove(attempt)
}

func (m *monitor) remove(attempt *attempt) {
	if _, ok := m.attempts[attempt]; ok {
		delete(m.attempts, attempt)
		m.addDemand(attempt.request, -1)
	}
}

// review probes what an attempt waits for, and ends the attempt if it would wait in vain.
func (m *monitor) review(attempt *attempt, now time.Time) {
	if attempt.ctx.Err() != nil {
		m.remove(attempt)
		return
	}
	if m.hasAlternatives {
		m.reviewAgent(attempt, now)
	}
	if m.resendsAfterElection(attempt.request) {
		m.reviewLeader(attempt, now)
	}
}

// report tells the monitor what has come of an attempt. Requests call it.
func (m *monitor) report(req *request, last result) {
	if req.pinned != nil { // That agent says nothing about the one in use.
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case errors.Is(last.err, ErrUnavailable):
		last.agent.noteFailure(last.err)
		if last.agent.seemsDown {
			last.agent.servedAt = time.Time{}
		}
		m.leaderOf(req.targetRegion()).addFailure(req, req.wrap(last.err))
	case last.err == nil:
		last.agent.servedAt = time.Now()
		m.config = req.config
		m.hasSucceeded = true
		if last.res.Header.Get(indexHeader) != "" && !req.route.isLocal { // Only servers know an index.
			m.leaderOf(req.targetRegion()).addSuccess(req, last.took)
		}
	}
}
