package transport

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"
)

// localAgent records whether the first address is a client agent. If it is, the Client returns to
// it once it has recovered, because programs ask such an agent about its own node, and a server
// would answer about itself instead.
type localAgent struct {
	// probe asks the first address for its role. isKnown is set once it has answered.
	probe    probe
	isKnown  bool
	isClient bool
}

// mayReturn reports whether the Client has switched away from the first address, and that address
// is or may be a client agent.
func (m *monitor) mayReturn() bool {
	first := m.region.given[0]
	switch {
	case m.inUse.Load() == first:
		return false
	case m.local.isKnown:
		return m.local.isClient
	}
	return first.isLoopback() || !slices.ContainsFunc(m.region.servers, first.hasIPOf)
}

// refreshLocalAgent probes the first address at most once per probeInterval, if the Client may
// return to it.
func (m *monitor) refreshLocalAgent() {
	if m.mayReturn() {
		m.probeAgent(m.region.given[0], probeInterval)
	}
}

// returnToLocalAgent switches back to the first address if it is a client agent and a recent probe
// shows that it sees a leader. If the role is not confirmed yet, it starts a probe for the role.
func (m *monitor) returnToLocalAgent() {
	first := m.region.given[0]
	if !m.mayReturn() || first.probe.isRunning || time.Since(first.probe.ended) > probeInterval {
		return
	}
	if rank, _ := m.rankOf(first); rank < seesLeader {
		return
	}
	if m.local.isClient {
		m.switchTo(first, errLocalAgentIsBack)
	} else if m.local.probe.isDue(probeInterval) {
		m.probeRole(first)
	}
}

// probeRole asks the first address whether it is a client agent.
func (m *monitor) probeRole(first *agent) {
	probe := newProbe(m.config.withToken(""), healthPath, "type=client")
	probe.Endpoint.Unhealthy = http.StatusInternalServerError
	var health document
	m.start(&m.local.probe, func() error { return m.fetch(first, probe, &health) }, func() {
		m.local.isKnown = !errors.Is(m.local.probe.err, ErrUnavailable)
		m.local.isClient = health.Client != nil && !strings.Contains(health.Client.Message, "not enabled")
	})
}

// awaitsLocalAgent reports whether requests should wait for a probe that may lead back to the first
// address. That is worthwhile only if the probe has just started and the previous one was quick.
func (m *monitor) awaitsLocalAgent() bool {
	endsSoon := func(probe *probe) bool {
		return probe.isRunning && time.Since(probe.began) < lateAfter && probe.ended.Sub(probe.resultBegan) < lateAfter
	}
	first := m.region.given[0]
	return m.mayReturn() && !first.isSuspect() && (endsSoon(&first.probe) || endsSoon(&m.local.probe))
}
