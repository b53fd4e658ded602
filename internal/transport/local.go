package transport

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"
)

// localAgent is what the monitor knows about the role of the first address. If that is a client
// agent, the Client returns to it when it works again, because programs ask it about its own node,
// and a server would answer for itself.
type localAgent struct {
	probe    probe // the question for its role
	isKnown  bool
	isClient bool
}

// mayReturn reports whether the Client has left a first address that may be a client agent.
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

// refreshLocalAgent probes the first address now and then, if the Client may return to it.
func (m *monitor) refreshLocalAgent() {
	if m.mayReturn() {
		m.probeAgent(m.region.given[0], probeInterval)
	}
}

// returnToLocalAgent makes the first address the one in use again, if it is a client agent and its
// last probe has shown a leader.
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

// awaitsLocalAgent reports whether a probe that may lead back to the first address has just begun,
// and is likely to end soon because the last one did.
func (m *monitor) awaitsLocalAgent() bool {
	endsSoon := func(probe *probe) bool {
		return probe.isRunning && time.Since(probe.began) < lateAfter && probe.ended.Sub(probe.resultBegan) < lateAfter
	}
	first := m.region.given[0]
	return m.mayReturn() && !first.isSuspect() && (endsSoon(&first.probe) || endsSoon(&m.local.probe))
}
