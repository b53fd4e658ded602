package transport

import (
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync/atomic"
	"time"
)

// agent is an address to which requests can go, with what is known about it.
type agent struct {
	url *url.URL

	hasMark         atomic.Bool  // a response has had Nomad's mark
	hasSucceeded    atomic.Bool  // a response has had the status 200; it only matters while hasMark is false
	hasLeaderHeader atomic.Bool  // a response has had X-Nomad-KnownLeader, which fake agents for the official client send too
	respondedAt     atomic.Int64 // when it has last responded, in nanoseconds since epoch
	stoppingAt      atomic.Int64 // like heardAt, when it was last seen shutting down; 0 if it has ended since
	failedDials     atomic.Int64 // how often no connection to it could be made

	// These are guarded by monitor.mu.
	probe         probe
	status        status
	servedAt      time.Time // when a request has last succeeded
	timedOutAt    time.Time // when the last call that timed out there had begun to wait
	notFoundAt    time.Time // when its last probe has ended, if that got the status 404
	hasFailed     bool      // a request has failed since the last probe began
	seemsDown     bool      // the last failure was not a response of the agent itself
	isDiscovered  bool      // its address is that of a server in Raft, and can belong to anybody when that server has been replaced
	isBehindProxy bool      // it refuses probes without the Client's password or headers
}

// epoch lets agent.heardAt use the monotonic clock.
var epoch = time.Now()

// status is what an agent says about its region.
type status struct {
	leader        string   // empty if it sees none
	servers       []string // none if it has not joined yet
	serversErr    error
	isInRegion    bool // it names the same leader for its own region as for the one that the options name
	refusesProbes bool // without the Client's password or headers
}

// noteResponse notes that the agent has responded.
func (a *agent) noteResponse(res *http.Response) {
	header := res.Header
	a.respondedAt.Store(int64(time.Since(epoch)))
	if !a.hasMark.Load() {
		a.hasMark.CompareAndSwap(false, hasMark(header))
		a.hasSucceeded.CompareAndSwap(false, res.StatusCode == http.StatusOK)
		a.hasLeaderHeader.CompareAndSwap(false, header.Get(knownLeaderHeader) != "")
	}
}

// noteFailure notes that a request has failed at the agent. An agent that reports a failure, or that
// limits requests, is itself still there.
func (a *agent) noteFailure(err error) {
	a.hasFailed = true
	a.seemsDown = !isFromNomad(err) && !errors.Is(err, ErrTooManyRequests)
}

// silence returns how long the agent has been silent since a time.
func (a *agent) silence(since, now time.Time) time.Duration {
	respondedAt := a.respondedAt.Load()
	if respondedAt == 0 {
		return now.Sub(since)
	}
	return min(now.Sub(since), now.Sub(epoch)-time.Duration(respondedAt))
}

// patience returns how long a response of the agent can take before it is late. That grows with the
// distance to the agent, which its last probe has shown. The distance is rounded down, because a
// millisecond more would make the monitor notice a whole tick later.
func (a *agent) lateThreshold() time.Duration {
	return min(lateAfter+a.lastProbeTime().Truncate(sharedProbeWindow), longTick)
}

// isSuspect reports whether a call has timed out at the agent, which has been silent ever since.
func (a *agent) isSuspect() bool {
	now := time.Now()
	return !a.timedOutAt.IsZero() && a.silence(a.timedOutAt, now) == now.Sub(a.timedOutAt)
}

// lastProbeTime returns how long the last probe has taken, or 0 if there was none or it got no response.
func (a *agent) lastProbeTime() time.Duration {
	if a.probe.gotNoResponse() {
		return 0
	}
	return a.probe.ended.Sub(a.probe.resultBegan)
}

// probeTime returns how long the agent should take at most to respond to a probe, judging by the last one.
func (a *agent) expectedProbeTime() time.Duration {
	if a.probe.gotNoResponse() {
		return 0
	}
	return min(sharedProbeWindow+2*a.lastProbeTime(), a.lateThreshold())
}

// isServing reports whether a request can go to the agent without waiting for a probe that is under
// way. The agent must have served another request recently, and the probe must not be late. A request
// that would have no time left after the probe trusts an address of the program for longer.
func (a *agent) isServing(req *request) bool {
	if a.isSuspect() || a.hasIgnoredProbe(a.expectedProbeTime()) {
		return false
	}
	isShortOfTime := !a.isDiscovered && time.Until(req.deadline) < 2*a.lastProbeTime()
	return isShortOfTime || time.Since(a.servedAt) <= probeInterval
}

// keepsProbeWaiting reports whether the agent has been silent for some time while it is probed.
func (a *agent) hasIgnoredProbe(duration time.Duration) bool {
	return a.probe.isRunning && a.silence(a.probe.began, time.Now()) >= duration
}

// probeAgent asks an agent for its leader and its servers, unless its result is younger than maxAge. That requires no token and no leader.
func (m *monitor) probeAgent(agent *agent, maxAge time.Duration) {
	if !agent.probe.isDue(maxAge) {
		return
	}
	agent.hasFailed = false
	config := m.config.withToken("")
	if agent.isDiscovered && !agent.isBehindProxy {
		config = config.withoutHeaders()
	}
	var name string
	if !m.region.isKnown() && agent != m.region.given[0] {
		name = m.region.name
	}
	mayBeDiscovered := m.region.discovery != nil && !agent.isDiscovered && agent.probe.ended.IsZero() && config.hasHeaders()

	var reported status
	m.start(&agent.probe, func() error {
		if err := m.query(agent, config, leaderPath, "", &reported.leader); err != nil {
			reported.serversErr = err
			return err
		}
		reported.serversErr = m.query(agent, config, peersPath, "", &reported.servers)
		if name != "" {
			var leader string
			reported.isInRegion = m.query(agent, config, leaderPath, name, &leader) == nil && leader == reported.leader
		}
		if mayBeDiscovered && slices.ContainsFunc(reported.servers, agent.hasIPOf) {
			reported.refusesProbes = isResponse(m.query(agent, config.withoutHeaders(), leaderPath, "", nil))
		}
		return nil
	}, func() {
		agent.status = reported
		m.checkForRefusal(agent)
		m.hasSucceeded = m.hasSucceeded && !errors.Is(agent.probe.err, ErrPermissionDenied)
		agent.isBehindProxy = agent.isBehindProxy || reported.refusesProbes
		if agent == m.inUse.Load() {
			m.learnFrom(agent)
			m.isComparing = true
			if rank, _ := m.rankOf(agent); rank == seesLeader {
				m.keepAgent()
			}
		}
	})
}

// checkForRefusal warns if a proxy refuses the probes of an agent. A proxy without a healthy server
// also responds with 404, so that status counts only if a request got through between two of them.
func (m *monitor) checkForRefusal(agent *agent) {
	err := agent.probe.err
	servedBetween := !agent.notFoundAt.IsZero() && agent.servedAt.After(agent.notFoundAt)
	if isDeniedByProxy(err) || isProxyNotFound(err) && servedBetween {
		m.warnOfRefusedProbe(m.config, err)
	}
	agent.notFoundAt = time.Time{}
	if response, ok := errors.AsType[*StatusError](err); ok && response.StatusCode == http.StatusNotFound {
		agent.notFoundAt = time.Now()
	}
}

// hasIPOf reports whether the agent has the IP address of a server in Raft.
func (a *agent) hasIPOf(server string) bool { return ipOf(server) == a.url.Hostname() }

// isLoopback reports whether the agent has a loopback address.
func (a *agent) isLoopback() bool {
	ip, err := netip.ParseAddr(a.url.Hostname())
	return err == nil && ip.IsLoopback()
}

// query asks an agent what it knows by itself about a region, by default its own. It is called without mu.
func (m *monitor) query(to *agent, config *Config, path, region string, out any) error {
	probe := newProbe(config, path, stale)
	probe.region = region
	return m.fetch(to, probe, out)
}

// fetch sends a probe to an agent once. It is called without mu.
func (m *monitor) fetch(to *agent, probe *request, out any) error {
	ctx, cancel := WithTimeout(m.conns.lifetime, probeTimeout)
	defer cancel()
	attempt := newAttempt(ctx, probe, to)
	attempt.ticket.SkipsQueue = true
	return attempt.fetch(m.conns, out)
}
