package transport

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// budgetSize is how many retries can fail in a row before the budget is empty.
const budgetSize = 100

// budgetWait is how long a call waits while other calls have reserved its budget.
const budgetWait = 2 * time.Second

// budgets keep retries from multiplying the load on a cluster that is in trouble. Every attempt but
// the first is a retry, at whichever agent. A budget allows budgetSize retries that fail, and one
// more per second. A retry that succeeds costs nothing, so any number of requests get through a
// failure that is over. A Client shares its budgets with its copies.
type budgets struct {
	mu     sync.Mutex
	fullAt map[budgetKey]time.Time // Each failed retry moves this time a second ahead.

	reserved map[budgetKey]int // It counts the retries that are under way.
}

// A budgetKey names the requests that share a budget. A region, an endpoint or a token that keeps
// failing must not take the retries of the others.
type budgetKey struct {
	address, region, resource, token string

	isDenied bool // The token may lack the right for one object only.
}

// budgetOf returns the budget of a request. Its resource is a word such as job, nodes or agent.
func budgetOf(req *request) budgetKey {
	resource, _, _ := strings.Cut(strings.TrimPrefix(req.path, "/v1/"), "/")
	token := cmp.Or(req.callerToken, req.token)
	return budgetKey{req.config.Addresses[0].Host, req.targetRegion(), resource, token, req.wasDenied}
}

// isMostlyLeft reports whether few retries have failed lately, so that those under way are likely to
// be slow rather than failing.
func (b *budgets) isMostlyUnspent(req *request) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.left(budgetOf(req)) > budgetSize/2
}

// reserve takes a place in the budget for a retry that is about to begin. Without that, all calls of a
// burst could be retried before the first of those retries has failed. The retry keeps its place until
// release is called, or until it has lasted so long that it is probably working.
//
// If release is nil, isEmpty says whether the budget is used up, or only reserved for the moment.
func (b *budgets) reserve(req *request, maxHold time.Duration) (release func(), isEmpty bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	key := budgetOf(req)
	if left := b.left(key); left <= b.reserved[key] {
		return nil, left <= 0
	}
	b.reserved[key]++
	end := sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.reserved[key]--
		if b.reserved[key] == 0 {
			delete(b.reserved, key)
		}
	})
	timer := time.AfterFunc(maxHold, end)
	return func() {
		timer.Stop()
		end()
	}, false
}

// charge notes that a retry has failed.
func (b *budgets) charge(req *request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spend(budgetOf(req))
}

// left returns how many retries can still fail. The caller holds mu.
func (b *budgets) left(key budgetKey) int {
	missing := max(time.Until(b.fullAt[key]), 0)
	return int((budgetSize*time.Second - missing) / time.Second)
}

// add takes a retry from a budget, unless it is empty. The caller holds mu.
func (b *budgets) spend(key budgetKey) {
	now := time.Now()
	if !b.fullAt[key].After(now) {
		maps.DeleteFunc(b.fullAt, func(_ budgetKey, at time.Time) bool { return at.Before(now) })
		b.fullAt[key] = now
	}
	if b.left(key) > 0 {
		b.fullAt[key] = b.fullAt[key].Add(time.Second)
	}
}

// canAffordFailover reports whether the budget allows an attempt at another agent. A request that can
// wait for a retry instead does without the attempt while the budget is reserved.
func (s *retrier) canAffordFailover(ctx context.Context, err error) bool {
	if isUnsent(err) || wasAbandoned(err) {
		return true
	}
	if !errors.Is(err, ErrUnavailable) || !s.waitsForCluster() {
		return s.awaitBudget(ctx)
	}
	maxHold := leaderWait + time.Second // An agent without a leader has said so by then.
	if s.request.mayTakeLong() {
		maxHold = time.Second
	}
	s.release, _ = s.budgets.reserve(s.request, maxHold)
	return s.release != nil
}

// canAffordRetry reports whether the budget allows a retry. A request that has outlasted an outage
// gets one in any case, because the beginning of the outage may have used up the budget.
func (s *retrier) canAffordRetry(ctx context.Context) bool {
	if wasAbandoned(s.outcome.err) {
		return true
	}
	if !s.hadFreeRetry && s.monitor.hasRecovered(s.request) {
		s.hadFreeRetry = true
		s.retries-- // It may need one more, because a load balancer can take longer to recover.
		return true
	}
	return s.awaitBudget(ctx)
}

// awaitBudget reports whether the budget allows another attempt. While other retries have reserved the
// budget, it waits for their outcome.
//
// After budgetWait, the call goes ahead if few retries have failed. Otherwise it gives up, unless it
// may wait for the cluster and nobody has asked it to send fewer requests.
func (s *retrier) awaitBudget(ctx context.Context) bool {
	mayKeepWaiting := s.waitsForCluster() && !errors.Is(s.outcome.err, ErrTooManyRequests)
	for ctx.Err() == nil {
		var isEmpty bool
		s.release, isEmpty = s.budgets.reserve(s.request, time.Second)
		switch {
		case s.release != nil, isEmpty:
			return !isEmpty
		case s.waitedForBudget < budgetWait:
		case s.budgets.isMostlyUnspent(s.request):
			return true
		case !mayKeepWaiting:
			return false
		}
		pause := firstBackoff/2 + rand.N(firstBackoff)
		s.waitedForBudget += pause
		sleep(ctx, pause)
	}
	return false
}

// releaseBudget ends the request's reservation, if it has one.
func (s *retrier) releaseBudget() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}
