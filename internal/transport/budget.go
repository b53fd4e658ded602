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

// budgetSize is the number of failed retries that a full budget allows.
const budgetSize = 100

// budgetWait is how long a call waits for a budget that other calls have reserved, before
// awaitBudget decides whether the call may be retried without a reservation.
const budgetWait = 2 * time.Second

// budgets holds the retry budgets, which keep retries from multiplying the load on a struggling
// cluster. Every attempt after the first counts as a retry, whichever agent it goes to. A budget
// allows budgetSize failed retries, and regains one per second. Successful retries are free, so any
// number of requests can get through once a failure is over. A Client shares its budgets with its
// copies.
type budgets struct {
	mu sync.Mutex

	// fullAt holds the time at which each budget will be full again. Every failed retry moves that
	// time one second ahead.
	fullAt map[budgetKey]time.Time

	// reserved counts the retries in progress for each budget.
	reserved map[budgetKey]int
}

// A budgetKey identifies the requests that share a budget. Budgets are separate so that one failing
// region, endpoint or token cannot use up the retries of the others.
type budgetKey struct {
	address, region, resource, token string

	// isDenied gives denied requests their own budget, because a token may lack permission for just
	// one object.
	isDenied bool
}

// budgetOf returns the key of a request's budget. The resource is the first path segment after
// /v1/, such as "job", "nodes" or "agent".
func budgetOf(req *request) budgetKey {
	resource, _, _ := strings.Cut(strings.TrimPrefix(req.path, "/v1/"), "/")
	token := cmp.Or(req.callerToken, req.token)
	return budgetKey{req.config.Addresses[0].Host, req.targetRegion(), resource, token, req.wasDenied}
}

// isMostlyUnspent reports whether more than half of the request's budget is left. In that case, the
// retries in progress are more likely to be slow than to be failing.
func (b *budgets) isMostlyUnspent(req *request) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.left(budgetOf(req)) > budgetSize/2
}

// reserve sets aside one retry of the request's budget. Without reservations, every call in a burst
// could be retried before the first of those retries has failed and been charged. The reservation
// lasts until release is called, or at most for maxHold, because a retry that has not failed by
// then will probably succeed.
//
// If no reservation is possible, release is nil, and isEmpty reports whether the budget is used up
// rather than temporarily reserved by other calls.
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

// charge deducts a failed retry from the request's budget.
func (b *budgets) charge(req *request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spend(budgetOf(req))
}

// left returns how many more failed retries a budget allows. The caller must hold b.mu.
func (b *budgets) left(key budgetKey) int {
	missing := max(time.Until(b.fullAt[key]), 0)
	return int((budgetSize*time.Second - missing) / time.Second)
}

// spend deducts one retry from a budget, unless the budget is empty. The caller must hold b.mu.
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

// canAffordFailover reports whether the budget allows an attempt at another agent. If other calls
// have reserved the budget, a request that can be retried after a backoff skips the failover
// instead of waiting for the budget.
func (s *retrier) canAffordFailover(ctx context.Context, err error) bool {
	if isUnsent(err) || wasAbandoned(err) {
		return true
	}
	if !errors.Is(err, ErrUnavailable) || !s.waitsForCluster() {
		return s.awaitBudget(ctx)
	}
	// An agent without a leader reports its error within this time.
	maxHold := leaderWait + time.Second
	if s.request.mayTakeLong() {
		maxHold = time.Second
	}
	s.release, _ = s.budgets.reserve(s.request, maxHold)
	return s.release != nil
}

// canAffordRetry reports whether the budget allows a retry. A request gets one retry without budget
// if an outage or an election has ended since it began, because failures at the start of the outage
// may have emptied the budget.
func (s *retrier) canAffordRetry(ctx context.Context) bool {
	if wasAbandoned(s.outcome.err) {
		return true
	}
	if !s.hadFreeRetry && s.monitor.hasRecovered(s.request) {
		s.hadFreeRetry = true
		// This retry does not count toward Config.Retries either. The request may need another one,
		// because a load balancer can take longer to recover than the cluster.
		s.retries--
		return true
	}
	return s.awaitBudget(ctx)
}

// awaitBudget reports whether the budget allows another attempt. While other retries have reserved
// the budget, it waits for them to finish.
//
// After budgetWait, the call goes ahead if most of the budget is left. Otherwise it gives up,
// unless it is allowed to wait for the cluster and has not been rate limited.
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

// releaseBudget releases the request's reservation in the retry budget, if it has one.
func (s *retrier) releaseBudget() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}
