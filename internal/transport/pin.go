package transport

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file handles requests that are about one particular agent: those that configure the agent,
// and those about its own node. Any other agent would answer for itself, so such a request is pinned
// to the first address and does not fail over.

// pinToFirstAddress pins a request that is about one agent, unless its URL has already chosen one.
func (s *retrier) pinToFirstAddress(ctx context.Context) error {
	req := s.request
	if !req.route.isForOwnNode && !req.route.configuresAgent || req.pinned != nil || !s.monitor.hasAlternatives {
		return nil
	}
	if req.route.isForOwnNode {
		var sent struct{ NodeID string }
		if err := req.decodeBody(ctx, &sent); err != nil || sent.NodeID != "" {
			return err
		}
	}
	req.isAboutOneAgent = true
	req.pinned = s.monitor.region.given[0]
	return nil
}

// lacksRole reports whether an agent has answered that it is not a server, or not a client.
func lacksRole(err error) bool {
	return errors.Is(err, ErrServerOnly) || errors.Is(err, ErrClientOnly)
}

// pinToNextAddress moves a request on from an agent that has answered that it lacks the role. It
// reports whether there was another agent to move it to.
func (s *retrier) pinToNextAddress(ctx context.Context, last result) bool {
	req := s.request
	if !req.isAboutOneAgent || !lacksRole(last.err) {
		return false
	}
	s.withoutRole = append(s.withoutRole, last.agent)
	next := s.monitor.nextAddress(ctx, req, s.withoutRole)
	if next == nil {
		return false
	}
	req.pinned = next
	return true
}

// nextAddress returns the first agent that is not in except, or nil if there is none. The addresses
// that the program gave come in their order, followed by the discovered servers. It locks mu.
func (m *monitor) nextAddress(ctx context.Context, req *request, except []*agent) *agent {
	m.mu.Lock()
	defer m.mu.Unlock()

	// The probe of the agent in use shows which servers the region has. If the context ends during
	// the wait, the next attempt reports that.
	m.refreshAgentInUse()
	_ = m.awaitProbe(ctx, req, m.inUse.Load())

	for _, agent := range slices.Concat(m.region.given, m.region.agents) {
		if !slices.Contains(except, agent) {
			return agent
		}
	}
	return nil
}

// verifyPinned returns an error if a request about one agent must not be sent to the agent that it
// is pinned to. It locks mu.
//
// A discovered server has to show that it still belongs to the region, because its IP address may
// have passed to another cluster. Any other address is only refused if it names the servers of
// another region, so that a client agent which has lost all its servers can still be reached.
func (m *monitor) verifyPinned(ctx context.Context, req *request) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	agent := req.pinned
	if agent == m.region.given[0] && !agent.isDiscovered {
		return nil
	}
	if !agent.isServing(req) {
		m.probeAgent(agent, maxResultAge)
		if err := m.awaitProbe(ctx, req, agent); err != nil {
			return failure{error: err, unsent: true}
		}
	}
	namesServers := !agent.probe.isRunning && len(agent.status.servers) > 0
	if rank, why := m.rankOf(agent); rank == unusable && (agent.isDiscovered || namesServers) {
		return failure{error: why, unsent: true, temporary: true}
	}
	return nil
}

// awaitProbe waits until the running probe of an agent has ended, or the agent seems to hang.
func (m *monitor) awaitProbe(ctx context.Context, req *request, agent *agent) error {
	for agent.probe.isRunning && !agent.hasIgnoredProbe(hungAfter) {
		if err := m.wait(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// withFailoverHint adds to the error of a request about one agent why no other agent was tried.
func withFailoverHint(err error) error {
	const hint = "this call is about one agent and does not fail over; " +
		"to address another agent, use Client.With and WithAddress, or a client with only that address"
	response, ok := err.(*StatusError)
	if !ok {
		return fmt.Errorf("%w: %s", err, hint)
	}
	hinted := *response
	hinted.Hint = strings.TrimPrefix(response.Hint+": "+hint, ": ")
	return &hinted
}
