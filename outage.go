package nomad

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	checkPause    = 250 * time.Millisecond // between two checks while requests wait
	failureMemory = 30 * time.Second       // how long a failed request is a reason for a check
)

// outages finds out whether a region is in an outage: whether its leader cannot be reached, as during an election.
//
// Only a check says so, and only for the quarter of a second until the next one. Requests that fail are no more than a reason to check. So an outage needs no
// end, and a region or a path that fails holds back no requests for others.
type outages struct {
	regions    table[string, regionState] // by name; "" is the agent's own
	anyFailure atomic.Bool                // until then, requests do not touch the table
}

// regionState is what is known about a region.
type regionState struct {
	check sharedCheck[error] // why the leader cannot be reached, or nil

	mu          sync.Mutex
	failures    int // of requests, since the leader was last reached
	lastFailure time.Time
}

// note notes what has come of a request.
func (o *outages) note(r *request, res *http.Response, err error) {
	switch {
	case r.named != nil: // that agent says nothing about the one in use
	case errors.Is(err, ErrUnavailable):
		o.anyFailure.Store(true)
		o.regions.get(r.targetRegion()).addFailure()
	case err == nil && o.anyFailure.Load() && r.hasReachedLeader(res):
		o.regions.get(r.targetRegion()).forgetFailures()
	}
}

// hasReachedLeader reports whether a response comes from the leader. Only servers know an index, and they leave all but stale reads to the leader.
func (r *request) hasReachedLeader(res *http.Response) bool {
	return res.Header.Get("X-Nomad-Index") != "" && !r.isStale()
}

func (s *regionState) addFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.lastFailure) > failureMemory {
		s.failures = 0
	}
	s.failures++
	s.lastFailure = time.Now()
}

func (s *regionState) forgetFailures() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = 0
}

// needsCheck reports whether there may be an outage. A single failure, such as a lost connection, is cheaper to retry than to look into.
func (s *regionState) needsCheck() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failures > 1 && time.Since(s.lastFailure) <= failureMemory
}

// mayConcern reports whether there may be an outage in the region of a request.
func (o *outages) mayConcern(r *request) bool {
	return o.anyFailure.Load() && o.regions.get(r.targetRegion()).needsCheck()
}

// await waits while a region is in an outage. All requests that wait share their checks, for which askLeader sends a request to the leader. It returns nil if
// there is no outage any more, or else, when the context has ended, what the last check has found.
func (o *outages) await(ctx context.Context, region string, askLeader func() error) error {
	state := o.regions.get(region)
	outage := errUnchecked
	for state.needsCheck() {
		found, ok := state.check.get(ctx, youngerThan[error](checkPause), askLeader)
		if !ok {
			return outage
		}
		if !showsOutage(found) {
			state.forgetFailures()
			return nil
		}
		outage = found
		sleep(ctx, checkPause)
		if ctx.Err() != nil {
			return outage
		}
	}
	return nil
}

// errUnchecked is why a request has waited if its time was over before the first check was.
var errUnchecked error = failure{error: errors.New("other requests have failed, and the leader has not responded since"), passes: true}
