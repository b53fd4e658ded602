package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// shortTick is the interval at which the monitor checks the requests that are waiting for a
	// response. It uses longTick instead if all of them are expected to take long, as blocking
	// queries and streams are.
	shortTick = 100 * time.Millisecond
	longTick  = time.Second

	// A response is late once it has taken lateAfter longer than the agent's last probe.
	lateAfter = 200 * time.Millisecond

	// probePause is the pause between probes while the monitor waits for a failure to end.
	probePause = 250 * time.Millisecond

	// probeTimeout limits each of the requests that make up a probe.
	probeTimeout = 4 * time.Second
)

// A monitor tracks the state of the cluster on behalf of all requests: which agent is in use, which
// agents belong to the region, and whether each region has a leader. It finds these things out with
// probes, which it sends only while a request needs the results.
//
// Requests call pick and pickOther to choose an agent, report to pass on the result, and
// awaitLeader to wait for the end of an outage. The monitor also watches their attempts, and
// cancels those that are waiting for an agent that is no longer in use, or for a former leader.
//
// The methods are spread over several files. agent.go probes an agent, failover.go chooses one, and
// region.go says which agents are eligible. outage.go tracks the leader, local.go returns to a
// local client agent, and members.go finds out whether a region or a server exists.
//
// The caller of a method must hold mu, unless the method's comment says otherwise. "It locks m.mu"
// means that the method takes the lock itself, so the caller must not hold it.
type monitor struct {
	conns *connections

	// hasAlternatives is set if there are several addresses, or if discovery may find more.
	hasAlternatives bool

	// inUse is the agent that requests try first. It may be read without mu, but is changed only
	// while mu is held.
	inUse atomic.Pointer[agent]

	mu     sync.Mutex
	region region

	// leaders holds the state of each region by name. The key "" stands for the agents' own region.
	leaders map[string]*leaderState

	// attempts is the set of attempts that the monitor is watching.
	attempts map[*attempt]struct{}

	// demand counts the program's requests that are being watched or are waiting for the monitor.
	// Probes are not counted.
	demand int

	// config supplies the password and headers that probes send. Copies of a Client share the
	// monitor, and some may have wrong credentials, so config is taken from the last successful
	// request. hasSucceeded is false before the first success and after a probe has been denied.
	// While it is false, config is taken from the latest request instead.
	config       *Config
	hasSucceeded bool

	// members holds the probes that read the list of members, keyed by ACL token.
	members map[string]*membersProbe

	local localAgent

	// pendingWarnings counts the warnings that are still being written to the log.
	pendingWarnings int

	// isComparing is set from the end of a probe of the agent in use until the monitor has decided
	// whether to keep that agent.
	isComparing bool

	// behindSince is the time at which another agent was first seen to rank above the agent in use.
	behindSince time.Time

	// changed is closed by the next call to update. It is nil while no request is waiting.
	changed chan struct{}

	timer *time.Timer

	// nextTick is the time at which timer fires. It is zero while the timer is not set.
	nextTick time.Time
}

func newMonitor(config *Config, conns *connections) *monitor {
	mon := &monitor{
		conns: conns, hasAlternatives: config.HasAlternatives(), config: config,
		region: newRegion(config, conns.config.TLSName), leaders: map[string]*leaderState{}, attempts: map[*attempt]struct{}{},
	}
	mon.inUse.Store(mon.region.given[0])
	return mon
}

// isNomadConfirmed reports whether the addresses are known to lead to Nomad, either from a response
// or from the Client's options. Until then, a Client with a single address avoids probes, because
// the address may be mistyped, or may belong to a test's fake agent that does not expect them. The
// method does not need m.mu.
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

// mayWait reports whether a request is allowed to wait for the end of an outage. It does not need
// m.mu.
func (m *monitor) mayWait(req *request) bool {
	return !req.failsFast && req.config.Retries > 0 && m.isNomadConfirmed(req.config)
}

// A probe holds the state of a recurring check whose result all requests share. At most one run is
// in progress at a time.
type probe struct {
	isRunning bool

	// began is the start of the latest run, which may still be in progress.
	began time.Time

	// ended, resultBegan and err describe the last completed run: when it ended, when it began, and
	// what it returned. They are zero until a run has completed.
	ended       time.Time
	resultBegan time.Time
	err         error
}

// isDue reports whether a new run should start, because none is in progress and there is no result
// younger than maxAge.
func (p *probe) isDue(maxAge time.Duration) bool {
	return !p.isRunning && (p.ended.IsZero() || time.Since(p.ended) >= maxAge)
}

// gotNoResponse reports whether the last completed run failed for a reason other than an error
// status, such as a timeout or a refused connection.
func (p *probe) gotNoResponse() bool { return p.err != nil && !isResponse(p.err) }

// start calls run in a new goroutine, records the result in the probe, and then calls apply with
// m.mu held. run must have its own timeout, because it continues after the requests that wait for
// it have ended. start does nothing if the Client is closed.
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

// wait releases m.mu, blocks until the next update, and locks m.mu again. It returns early with an
// error if ctx ends or the Client is closed.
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

// tickIn schedules an update within the given delay, provided that a request needs the monitor.
func (m *monitor) tickIn(delay time.Duration) {
	if m.demand > 0 {
		m.wakeIn(delay)
	}
}

// wakeIn schedules an update within the given delay, unless an earlier one is already scheduled.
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

// update reconsiders the choice of agent, reviews the watched attempts, and wakes the waiting
// requests. It runs after every probe and at every tick.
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

// watch registers an attempt with the monitor, which can then cancel it after a failover or a
// change of leader. It does nothing if the attempt would not be canceled in either case.
// It locks m.mu.
func (m *monitor) watch(attempt *attempt) {
	req := attempt.request
	if attempt.agent == nil || req.pinned != nil || !m.hasAlternatives && !m.resendsAfterElection(req) {
		return
	}
	attempt.monitor = m
	m.mu.Lock()
	defer m.mu.Unlock()
	attempt.ticket.HasAlternative = len(m.region.agents) > 1 || req.isProbe
	m.attempts[attempt] = struct{}{}
	m.addDemand(req, 1)
	m.tickIn(shortTick)
}

// noteStreamOpened records that an attempt's response has started to stream. It returns an error if
// the attempt has just been canceled. Only endless streams remain watched, so that a failover does
// not cut off a download. It locks m.mu, and does nothing if m is nil.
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

// forget stops watching an attempt. It locks m.mu, and does nothing if m is nil.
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

// review checks the agent and the leader that an attempt is waiting for, and may cancel the attempt
// if the Client has switched to another agent or the leader has changed.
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

// report tells the monitor the result of an attempt. It locks m.mu.
func (m *monitor) report(req *request, last result) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if req.pinned != nil {
		// This request is restricted to one particular agent, which need not be the agent in use,
		// so its result must not influence failover. A success at a discovered server is recorded
		// only so that the next such request need not wait for that server to be verified again.
		if last.err == nil && last.agent.isDiscovered {
			last.agent.servedAt = time.Now()
		}
		return
	}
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
		// A Raft index in the response shows that a server has handled the request, so this success
		// can end an outage.
		if last.res.Header.Get(indexHeader) != "" && !req.route.isLocal {
			m.leaderOf(req.targetRegion()).addSuccess(req, last.took)
		}
	}
}
