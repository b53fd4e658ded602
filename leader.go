package nomad

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// leaders finds out which leader a single agent names. With several agents, their checks do that.
type leaders struct {
	regions table[string, sharedCheck[namedLeader]]
}

// namedLeader is the address of a leader, or empty during an election.
type namedLeader struct {
	address string
	isKnown bool // the agent has answered
}

// mayWaitForOldLeader reports whether a request is worth sending again when there is a new leader. The agent may have passed it on to one that hangs, and takes
// up to 40 s to notice that. A blocking query has that much time.
func (r *request) mayWaitForOldLeader(ctx context.Context) bool {
	isPlainRead := r.repetition() == atOnce && r.wait == 0 && !r.endless
	return isPlainRead && r.isForServer() && r.settings.retries > 0 && r.waitsForCluster(ctx)
}

// send sends a request, and ends it if the leader changes while its response is late.
func (l *leaders) send(ctx context.Context, t *transport, r *request, send attempt) (*http.Response, error) {
	ctx, end := context.WithCancelCause(ctx)
	var isSettled atomic.Bool // by the response or by a new leader, whichever comes first
	late := time.AfterFunc(time.Second, func() {
		if l.awaitChange(ctx, t, r, &isSettled) && isSettled.CompareAndSwap(false, true) {
			end(&cause{err: errNewLeader})
		}
	})
	res, err := send(ctx, r)
	late.Stop()
	if !isSettled.CompareAndSwap(false, true) { // a response could not be read any more
		drop(res)
		return nil, &cause{err: errNewLeader}
	}
	endWith(res, end)
	return res, err
}

// awaitChange asks for the leader each second, and reports whether there is another one before the request is settled.
func (l *leaders) awaitChange(ctx context.Context, t *transport, r *request, isSettled *atomic.Bool) bool {
	ask := func() namedLeader {
		limited, cancel := withLimit(t.open, probeLimit)
		defer cancel()
		check := r.settings.newRequest(&endpoint{name: r.endpoint.name, method: http.MethodGet, path: leaderPath}, stale)
		check.agent, check.region, check.token = r.settings.addresses[0], r.targetRegion(), r.settings.currentToken()
		check.markAsCheck()
		var named namedLeader
		named.isKnown = check.fetch(limited, t.attempt, &named.address) == nil
		return named
	}
	var first namedLeader
	for !isSettled.Load() && ctx.Err() == nil {
		current, _ := l.regions.get(r.targetRegion()).get(ctx, youngerThan[namedLeader](time.Second), ask)
		if !first.isKnown {
			first = current
		}
		if current.address != "" && current != first {
			return true
		}
		sleep(ctx, time.Second)
	}
	return false
}
