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
)

const (
	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 2 * time.Second

	// routeWait is how long a request waits for the probe that shows whether a 404 is Nomad's.
	routeWait = 2 * time.Second

	// leaderWait is how long a server holds a request while there is no leader. It goes on doing so when the connection has been lost.
	leaderWait = 5 * time.Second
)

// waitingContext returns the context in which the request waits. It ends a little before the call does, so that the error can say what has failed.
func (s *retrier) waitingContext(ctx context.Context) (context.Context, func()) {
	waiting, cancel := context.WithDeadline(ctx, s.request.deadline.Add(-10*time.Millisecond))
	stop := context.AfterFunc(s.conns.lifetime, cancel)
	return waiting, func() {
		stop()
		cancel()
	}
}

// interruption returns an error if the program has ended the call or closed the Client.
func (s *retrier) interruption(ctx context.Context) error {
	if ctx.Err() == nil && s.conns.lifetime.Err() != nil {
		return ErrClosed
	}
	return Cause(ctx)
}

// backOff pauses before a retry. It returns false if the request has no retry or no time left.
func (s *retrier) backOff(ctx context.Context) bool {
	req := s.request
	pause, ok := s.pause()
	if !ok || s.retries >= req.config.Retries || time.Until(req.deadline) < pause {
		return false
	}
	s.retries++
	sleep(ctx, pause)
	return ctx.Err() == nil
}

// pause returns how long to pause before the next retry, or false if the request must not wait that long.
func (s *retrier) pause() (time.Duration, bool) {
	req := s.request
	failed := s.outcome
	if !s.waitsForCluster() && hasWaited(failed.err) {
		return 0, false
	}
	pause := min(firstBackoff<<min(s.retries, 10), maxBackoff)
	pause = time.Duration(float64(pause) * (.5 + rand.Float64())) // The jitter keeps many clients from coming back at once.
	if response, ok := errors.AsType[*StatusError](failed.err); ok {
		if req.isUrgent {
			return pause, response.retryAfter <= pause
		}
		pause = max(pause, response.retryAfter)
		if req.hasMissedNode(response) { // No probe shows when the node is back.
			pause = max(pause, maxBackoff-failed.took)
		}
	}
	if req.needsPause() {
		pause = max(pause, leaderWait) // The attempt before has ended by then.
	}
	return pause, true
}

// hasMissedNode reports whether a temporary failure means that the servers cannot reach the node that
// a request is for. After its server has died, a node takes some seconds to connect to another one.
func (r *request) hasMissedNode(response *StatusError) bool {
	isForNode := strings.HasPrefix(r.path, nodePrefix) || r.query.Has("node_id")
	return isForNode && response.StatusCode == http.StatusInternalServerError ||
		strings.Contains(response.Message, "No path to node")
}

// hasWaited reports whether the agent or the connection pool has already waited for the end of a failure.
func hasWaited(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, agentconn.ErrFull) || errors.Is(err, agentconn.ErrNoResponse)
}

// waitsForCluster reports whether the request waits through an outage.
func (s *retrier) waitsForCluster() bool {
	return s.request.pinned == nil && s.monitor.mayWait(s.request)
}

// isHeldBack reports whether the request is a write whose outcome would become unknown if it were sent during an outage.
func (r *request) isHeldBack() bool { return r.repeat != always && r.needsLeader() }

// outageWait returns how long retry number n waits for the end of an outage: 2 s, 4 s, and then 8 s each.
func outageWait(retry int) time.Duration { return time.Second << min(retry, 3) }

// awaitEndOfOutage waits for the end of an outage, and reports whether the request is sent again.
// If the outage lasts, a request that is not held back gets one more attempt.
func (s *retrier) awaitEndOfOutage(ctx context.Context) bool {
	if !s.waitsForCluster() || !errors.Is(s.outcome.err, ErrUnavailable) {
		return true
	}
	outage := s.waitOut(ctx)
	return ctx.Err() == nil && (outage == nil || !s.request.isHeldBack())
}

// waitOut waits until an outage is over or the request has no retries left, because each further wait
// uses up one of them. It returns what has failed last, or nil if there is no outage any more.
func (s *retrier) waitOut(ctx context.Context) error {
	for {
		outage := s.monitor.awaitLeader(ctx, s.request, outageWait(s.retries))
		if outage == nil || ctx.Err() != nil || s.retries >= s.request.config.Retries {
			return outage
		}
		s.retries++
	}
}

// holdBack makes a new write wait for the end of an outage, as long as all of its retries would. After that it is sent anyway: it may be what brings the
// cluster back.
func (s *retrier) holdBack(ctx context.Context) error {
	req := s.request
	if !req.isHeldBack() || !s.waitsForCluster() || !s.monitor.suspectsOutage(req) {
		return nil
	}
	waiting, cancel := s.waitingContext(ctx)
	defer cancel()
	s.retries++
	if outage := s.waitOut(waiting); outage == nil {
		s.retries-- // The last wait has led to the first attempt, and not to a retry.
	} else if waiting.Err() != nil || s.interruption(ctx) != nil {
		return cmp.Or(s.interruption(ctx), notSent(outage))
	}
	return nil
}

// notSent is the error of a write that was held back until its time was over. It has the meanings of the probe's error, but is no response.
func notSent(outage error) error {
	kind := ErrUnavailable
	if errors.Is(outage, ErrNoLeader) {
		kind = ErrNoLeader
	}
	text := "the request was not sent, because the cluster is unavailable: " + strings.TrimPrefix(outage.Error(), "nomad: ")
	return failure{error: newRequestError(text, kind), unsent: true, temporary: true}
}
