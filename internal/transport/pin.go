package transport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// This file handles requests that are about one particular agent, because they configure that agent
// or concern its node. Any other agent would answer about itself. Such a request is therefore
// "pinned" to the first configured address, which means that it goes only there and does not fail
// over.

// pinToFirstAddress restricts a request to the first configured address if the request configures
// an agent or concerns the agent's own node. It does nothing if the request's URL has already
// selected an agent.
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

// isSubstitute reports whether a successful response describes another agent than the first, in a way
// that an external client would mistake. Programs read "their" node ID from the official client's
// Agent.Self, and cannot see that it has failed over. They also use it as a ping, so a server without
// a node may answer, unless it stands in for what is probably a client agent.
func (s *retrier) isSubstitute(last result) bool {
	req := s.request
	if !req.route.describesAgent || req.isFromLibrary || req.pinned != nil {
		return false
	}
	first := s.monitor.region.given[0]
	if last.err != nil || last.agent == first || last.res.StatusCode != http.StatusOK {
		return false
	}
	if first.seemsClientBeside(last.agent) || !isBuffered(last.res) {
		return true
	}
	hasNode, _ := req.showsNode(last.res)
	return hasNode
}

// noteSelf records whether the first address has a node, if last is its description of itself.
func (s *retrier) noteSelf(last result) {
	first := s.monitor.region.given[0]
	if !s.request.route.describesAgent || !s.monitor.hasAlternatives || last.agent != first {
		return
	}
	if last.err != nil || !isBuffered(last.res) {
		return
	}
	switch hasNode, isValid := s.request.showsNode(last.res); {
	case hasNode:
		first.hasShownNode.Store(true)
	case isValid:
		first.wasServer.Store(true)
	}
}

// seemsClientBeside reports whether a program would take a server's description for that of its own
// agent a.
//
// An agent on this machine counts even if it is a server, because the program takes that agent's name
// for its machine's. Being no Raft peer counts only while nothing else is known. Neither counts if it
// holds for the server too, which shows only that the program reaches servers through tunnels or NAT.
func (a *agent) seemsClientBeside(server *agent) bool {
	switch {
	case a.hasShownNode.Load():
		return true
	case a.isOnThisMachine():
		return !server.isOnThisMachine()
	case a.wasServer.Load():
		return false
	}
	return a.isNoPeer.Load() && !server.isNoPeer.Load()
}

// isOnThisMachine reports whether the agent's host is localhost or a loopback address.
func (a *agent) isOnThisMachine() bool {
	return a.isLoopback() || strings.EqualFold(a.url.Hostname(), "localhost")
}

// showsNode reports whether a buffered response of /v1/agent/self has a node ID, and whether it
// describes an agent at all.
func (r *request) showsNode(res *http.Response) (hasNode, isValid bool) {
	body := res.Body.(*bufferedBody).buffer.Bytes()
	if !r.isFromLibrary { // The library's own responses are decompressed before they are buffered.
		body = plainText(res.Header, body, largeResponse)
	}
	var self struct {
		Stats *struct {
			Client struct {
				NodeID string `json:"node_id"`
			}
		}
	}
	// Rejecting malformed JSON is left to the caller.
	_ = json.Unmarshal(body, &self)
	if self.Stats == nil {
		return false, false
	}
	return self.Stats.Client.NodeID != "", true
}

// lacksRole reports whether err means that the agent has the wrong role for the request: it is a
// client where a server is needed, or the reverse.
func lacksRole(err error) bool {
	return errors.Is(err, ErrServerOnly) || errors.Is(err, ErrClientOnly)
}

// pinToNextAddress pins a request about one agent to the next address, and reports whether it did
// so. That happens if the agent has the wrong role, such as a server where a client agent is needed.
// It also happens if a discovered server was never reached, because the program has not named that
// server. Such a server is tried again in the next round.
func (s *retrier) pinToNextAddress(ctx context.Context, last result) bool {
	req := s.request
	switch {
	case !req.isAboutOneAgent:
		return false
	case lacksRole(last.err):
		s.withoutRole = append(s.withoutRole, last.agent)
		// Go back to the skipped servers, so that the call does not end with a role error although
		// one of them may have the role.
		s.tried = nil
	case isUnsent(last.err) && !req.mayHaveActed && !slices.Contains(s.monitor.region.given, last.agent):
		s.tried = append(s.tried, last.agent)
	default:
		return false
	}
	next := s.monitor.nextAddress(ctx, req, slices.Concat(s.withoutRole, s.tried))
	if next == nil {
		return false
	}
	req.pinned = next
	if lacksRole(last.err) {
		s.roleErr = last.err
	}
	return true
}

// nextAddress returns the first agent that is not in except, or nil if there is none. It considers
// the configured addresses in order, and then the discovered servers. It locks m.mu.
func (m *monitor) nextAddress(ctx context.Context, req *request, except []*agent) *agent {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Wait until the agent in use has been probed, because that probe discovers the region's
	// servers. If ctx ends during the wait, the next attempt reports that, so ignore the error
	// here.
	m.refreshAgentInUse()
	_ = m.awaitProbe(ctx, req, m.inUse.Load())

	for _, agent := range slices.Concat(m.region.given, m.region.agents) {
		if !slices.Contains(except, agent) {
			return agent
		}
	}
	return nil
}

// verifyPinned returns an error if req.pinned, the only agent that may receive the request, is not
// trusted to receive it. It probes the agent again before it rejects it, because the last probe may
// have failed during a restart that is over.
func (m *monitor) verifyPinned(ctx context.Context, req *request) error {
	agent := req.pinned
	if agent == m.region.given[0] && !agent.isDiscovered {
		return nil
	}
	m.probeAgent(agent, probeInterval)
	if !agent.isServing(req) || m.reasonToDistrust(agent) != nil {
		m.probeAgent(agent, maxResultAge)
		if err := m.awaitProbe(ctx, req, agent); err != nil {
			return failure{error: err, unsent: true}
		}
	}
	if why := m.reasonToDistrust(agent); why != nil {
		return failure{error: why, unsent: true, temporary: true}
	}
	return nil
}

// reasonToDistrust returns why an agent may not receive a pinned request according to its last
// probe, or nil if it may.
//
// A discovered server has to show that it still belongs to the region, because its IP address may
// have been reassigned to another cluster. Any other address is rejected only if it reports the
// servers of another region, so that a client agent that has lost all its servers remains
// reachable.
func (m *monitor) reasonToDistrust(agent *agent) error {
	namesServers := !agent.probe.isRunning && len(agent.status.servers) > 0
	if rank, why := m.rankOf(agent); rank == unusable && (agent.isDiscovered || namesServers) {
		return why
	}
	return nil
}

// awaitProbe waits until an agent's running probe has ended. Once the region's servers are known, it
// also stops waiting when the agent appears to be hung. Until then, no other agent can be verified
// without the probe's result.
func (m *monitor) awaitProbe(ctx context.Context, req *request, agent *agent) error {
	for agent.probe.isRunning && !(m.region.isKnown() && agent.hasIgnoredProbe(hungAfter)) {
		if err := m.wait(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// explainNoFailover adds to the temporary failure of a request about one agent why no other agent
// was tried. If an earlier agent had the wrong role, the result also matches that error.
func (s *retrier) explainNoFailover(err error) error {
	const hint = "this call is about one agent and does not fail over; " +
		"to address another agent, use Client.With and WithAddress, or a client with only that address"
	if s.roleErr != nil {
		return fmt.Errorf("%w (%w): %s", err, s.roleErr, hint)
	}
	response, ok := err.(*StatusError)
	if !ok {
		return fmt.Errorf("%w: %s", err, hint)
	}
	hinted := *response
	hinted.Hint = strings.TrimPrefix(response.Hint+": "+hint, ": ")
	return &hinted
}
