package nomad

import (
	"errors"
	"regexp"
	"sync/atomic"
	"time"
)

// outages is what a Client and its copies know about failures of their cluster.
//
// An outage begins when a request fails temporarily. It ends when a request or a check succeeds. Requests that need no leader have an outage of their own,
// so that they neither wait for an election nor make it look as if it were over.
type outages struct {
	ofLeader atomic.Pointer[outage] // nil while there is none
	ofAgents atomic.Pointer[outage]

	hasWorked atomic.Bool // an agent has responded to a request. Until then, the address may be mistyped
}

// outage is a time in which requests fail.
type outage struct {
	began  time.Time
	reason string       // the error with which it began
	turns  atomic.Int64 // how many periods of retryWait had passed when a request last took its turn
}

// retryWait is how long each retry can wait for the cluster. It is less than the 5 s for which a server waits for a leader.
const retryWait = 4 * time.Second

// isLong reports whether an outage has outlasted all retries of a request. With the default of WithRetries, that takes 16 s.
func (o *outage) isLong(r *request) bool {
	return int(time.Since(o.began)/retryWait) >= r.settings.retries
}

// takeTurn lets one of the waiting requests go every few seconds.
func (o *outage) takeTurn() bool {
	due := int64(time.Since(o.began) / retryWait)
	taken := o.turns.Load()
	return taken < due && o.turns.CompareAndSwap(taken, due)
}

// leaderless matches the paths that agents serve without a leader.
var leaderless = regexp.MustCompile(`^/v1/(agent/|client/|metrics$|regions$|event/stream$)`)

// concerning returns the outage that a request waits for, or nil if it never waits. The health of an agent is wanted as it is now, and so is the response of
// an agent that a request names.
func (o *outages) concerning(r *request) *atomic.Pointer[outage] {
	switch {
	case !o.hasWorked.Load(), r.path == "/v1/agent/health", r.named != nil:
		return nil
	case r.isStale(), leaderless.MatchString(r.path):
		return &o.ofAgents
	}
	return &o.ofLeader
}

// note begins or ends an outage, according to what has come of a request.
func (o *outages) note(r *request, err error) {
	isTemporary := errors.Is(err, ErrUnavailable)
	hasWorked := err == nil || isResponse(err) && !isTemporary
	if hasWorked {
		o.hasWorked.Store(true)
		o.ofAgents.Store(nil) // whatever the request was for
	}
	current := o.concerning(r)
	switch {
	case current == nil:
	case hasWorked:
		current.Store(nil)
	case isTemporary && current.Load() == nil:
		current.CompareAndSwap(nil, &outage{began: time.Now(), reason: r.error(err).Error()})
	}
}
