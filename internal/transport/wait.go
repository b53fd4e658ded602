package transport

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/wait"
)

const (
	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 2 * time.Second

	// routeWait limits how long a request waits for the probe that shows whether a 404 or an empty
	// response came from Nomad or from a proxy.
	routeWait = 2 * time.Second

	// leaderWait is how long a server holds a request while there is no leader. The server keeps
	// holding the request even if the connection is lost.
	leaderWait = 5 * time.Second
)

// waitingContext returns the context to use for waits between attempts. It ends when the Client is
// closed, or slightly before the request's deadline, so that the call can return the actual failure
// instead of a timeout.
func (s *retrier) waitingContext(ctx context.Context) (context.Context, func()) {
	waiting, cancel := context.WithDeadline(ctx, s.request.deadline.Add(-10*time.Millisecond))
	stop := context.AfterFunc(s.conns.lifetime, cancel)
	return waiting, func() {
		stop()
		cancel()
	}
}

// interruption returns an error if the call's context has ended or the Client has been closed.
func (s *retrier) interruption(ctx context.Context) error {
	if ctx.Err() == nil && s.conns.lifetime.Err() != nil {
		return ErrClosed
	}
	return Cause(ctx)
}

// backOff pauses before a retry. It returns false if the request has no retries left, or cannot
// wait long enough.
func (s *retrier) backOff(ctx context.Context) bool {
	req := s.request
	pause, ok := s.pause()
	if !ok || s.retries >= req.config.Retries || time.Until(req.deadline) < pause {
		return false
	}
	s.retries++
	wait.Sleep(ctx, pause)
	return ctx.Err() == nil
}

// pause returns the backoff before the next retry. The second result is false if the request should
// fail instead of waiting.
func (s *retrier) pause() (time.Duration, bool) {
	req := s.request
	failed := s.outcome
	if !s.waitsForCluster() && hasWaited(failed.err) {
		return 0, false
	}
	pause := min(firstBackoff<<min(s.retries, 10), maxBackoff)
	// Add jitter, so that many clients do not all retry at the same moment.
	pause = time.Duration(float64(pause) * (.5 + rand.Float64()))
	if response, ok := errors.AsType[*StatusError](failed.err); ok {
		if req.isUrgent {
			return pause, response.retryAfter <= pause
		}
		pause = max(pause, response.retryAfter)
		if req.hasMissedNode(response) {
			// The node needs time to reconnect to a server, and no probe can show when it has. So
			// leave maxBackoff between the starts of two attempts, if the deadline allows that.
			pause = max(pause, min(maxBackoff-failed.took, time.Until(req.deadline)/2))
		}
	}
	if req.needsPause() {
		// A server without a leader holds a request for up to leaderWait. Wait that long, so that
		// the retry cannot run at the same time as the previous attempt.
		pause = max(pause, leaderWait)
	}
	return pause, true
}

// hasMissedNode reports whether a temporary failure means that the servers cannot reach the node
// that the request is for. When a node's server dies, the node needs a few seconds to connect to
// another one. For a request that fails fast, only Nomad's own message for this situation counts.
func (r *request) hasMissedNode(response *StatusError) bool {
	if strings.Contains(response.Message, "No path to node") {
		return true
	}
	isForNode := strings.HasPrefix(r.path, nodePrefix) || r.query.Has("node_id")
	return isForNode && !r.failsFast && response.StatusCode == http.StatusInternalServerError
}

// hasWaited reports whether the agent or the connection pool already waited for recovery before it
// returned err.
func hasWaited(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, agentconn.ErrFull) || errors.Is(err, agentconn.ErrNoResponse)
}

// waitsForCluster reports whether the request waits for an outage to end instead of failing. A
// request that may go to only one agent normally does not wait. The exception is a request about
// the agent itself when WithWaitForReady is set, because programs use that option to wait for their
// agent to start. That works only until the Client has reached the region once. Afterwards such a
// request waits only while the whole region has an outage, and not for a restart of its own agent.
func (s *retrier) waitsForCluster() bool {
	req := s.request
	return (req.pinned == nil || req.isAboutOneAgent && req.config.WaitForReady) && s.monitor.mayWait(req)
}

// isHeldBack reports whether the request is a write that should be delayed until an outage is over,
// because sending it would probably leave its outcome unknown.
func (r *request) isHeldBack() bool { return r.repeat != always && r.needsLeader() }

// outageWait returns how long the given retry waits for an outage to end: 2 s for the first, 4 s
// for the second, and 8 s for each later one.
func outageWait(retry int) time.Duration { return time.Second << min(retry, 3) }

// awaitEndOfOutage waits for an outage to end, and reports whether the request should be sent
// again. If the request runs out of retries while the outage continues, it is still sent one last
// time, unless it is a write that needs the leader and is not idempotent.
func (s *retrier) awaitEndOfOutage(ctx context.Context) bool {
	if !s.waitsForCluster() || !errors.Is(s.outcome.err, ErrUnavailable) {
		return true
	}
	outage := s.waitOut(ctx)
	return ctx.Err() == nil && (outage == nil || !s.request.isHeldBack())
}

// waitOut waits until the outage is over, ctx ends, or the request has no retries left. Each period
// of waiting after the first uses up one retry. It returns nil if the outage is over, and otherwise
// the most recent failure.
func (s *retrier) waitOut(ctx context.Context) error {
	for {
		outage := s.monitor.awaitLeader(ctx, s.request, outageWait(s.retries))
		if outage == nil || ctx.Err() != nil || s.retries >= s.request.config.Retries {
			return outage
		}
		s.retries++
	}
}

// holdBack delays the first attempt of a write during an outage. It waits at most as long as all of
// the request's retries together would. If the outage outlasts that wait and the deadline has not
// passed, the write is sent anyway, because it may be the write that repairs the cluster.
func (s *retrier) holdBack(ctx context.Context) error {
	req := s.request
	if !req.isHeldBack() || !s.waitsForCluster() || !s.monitor.suspectsOutage(req) {
		return nil
	}
	waiting, cancel := s.waitingContext(ctx)
	defer cancel()
	s.retries++
	if outage := s.waitOut(waiting); outage == nil {
		// The outage is over. Give back one retry, because the attempt that follows is the
		// request's first.
		s.retries--
	} else if waiting.Err() != nil || s.interruption(ctx) != nil {
		return cmp.Or(s.interruption(ctx), notSent(outage))
	}
	return nil
}

// notSent returns the error for a write that was never sent, because an outage lasted until its
// deadline. The error matches ErrUnavailable, and also ErrNoLeader if outage does. It does not wrap
// outage, which could be mistaken for a response to the write.
func notSent(outage error) error {
	kind := ErrUnavailable
	if errors.Is(outage, ErrNoLeader) {
		kind = ErrNoLeader
	}
	text := "the request was not sent, because the cluster is unavailable: " + strings.TrimPrefix(outage.Error(), "nomad: ")
	return failure{error: newRequestError(text, kind), unsent: true, temporary: true}
}
