package nomad

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// errNoRetry says that the last failure of a request is its result.
var errNoRetry = errors.New("nomad: the request is not sent again")

// awaitTurn is the one place where a request waits before it is sent, for the first time or again after a failure. If it returns nil, the request is sent.
func (a *agents) awaitTurn(ctx context.Context, r *request, last answer) error {
	if last.err == nil && !a.isHeldBack(ctx, r) {
		return nil
	}
	// The wait ends a little before the call does, so that the error tells what has failed.
	waiting, cancel := context.WithDeadline(ctx, r.deadline.Add(-10*time.Millisecond))
	defer cancel()
	defer context.AfterFunc(a.transport.open, cancel)()
	var err error
	if last.err == nil {
		err = a.holdBack(waiting, r)
	} else {
		err = a.awaitRetry(waiting, r, last)
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return causeOf(ctx)
	case a.transport.open.Err() != nil:
		return ErrClosed
	}
	return err
}

// isHeldBack reports whether a request may have to wait before its first attempt.
func (a *agents) isHeldBack(ctx context.Context, r *request) bool {
	return a.outages.mayConcern(r) && r.isRiskedByOutage() && r.waitsForCluster(ctx)
}

// isRiskedByOutage reports whether a request is a change for the leader whose outcome would be unknown if it failed on the way there.
func (r *request) isRiskedByOutage() bool { return r.repetition() != atOnce && r.isForServer() }

// holdBack waits for the end of an outage as long as all retries of a request would. After that the request is sent anyway: it may need no leader, or be what
// brings the cluster back.
func (a *agents) holdBack(ctx context.Context, r *request) error {
	for n := range r.settings.retries {
		outage := a.awaitCluster(ctx, r, n+1)
		if outage == nil {
			return nil
		}
		if ctx.Err() != nil {
			return notSent(outage)
		}
	}
	return nil
}

// notSent is the error of a request that was held back until its time was over. It has the meanings of the check's error, but is no response.
func notSent(outage error) error {
	kind := ErrUnavailable
	if errors.Is(outage, ErrNoLeader) {
		kind = ErrNoLeader
	}
	text := "the request was not sent, because the cluster is unavailable: " + strings.TrimPrefix(outage.Error(), "nomad: ")
	return failure{error: &requestError{text, kind}, unsent: true, passes: true}
}

// awaitRetry waits until a request that has failed is sent again, or returns errNoRetry.
func (a *agents) awaitRetry(ctx context.Context, r *request, last answer) error {
	waits := r.waitsForCluster(ctx)
	pause := r.pause(last)
	if r.retries >= r.settings.retries || time.Until(r.deadline) < pause || !waits && hasWaited(last.err) {
		return errNoRetry
	}
	sleep(ctx, pause)
	if ctx.Err() != nil {
		return errNoRetry
	}
	if !errors.Is(last.err, ErrUnavailable) { // there is a new token or certificate
		r.retries++
		return nil
	}
	var isGranted bool
	var budget *retryBudget
	if waits {
		budget = a.transport.budgets.get(r.budgetKey(afterWaiting))
		isGranted = a.awaitEndOfOutage(ctx, r, budget)
	} else {
		budget = a.transport.budgets.get(r.budgetKey(withoutWaiting))
		isGranted = budget.take(0)
		r.retries++
	}
	if !isGranted {
		return errNoRetry
	}
	r.budget = budget
	return nil
}

// awaitEndOfOutage takes a retry from the budget when there is no outage, and reports whether it has got one. Each retry of WithRetries can wait for some time.
// When that is over, the request is sent during the outage, because it may need no leader, or else it goes on to wait with its next retry.
func (a *agents) awaitEndOfOutage(ctx context.Context, r *request, budget *retryBudget) bool {
	const reserve = budgetSize / 2 // for the end of the outage
	for r.retries < r.settings.retries {
		r.retries++
		outage := a.awaitCluster(ctx, r, r.retries)
		switch {
		case ctx.Err() != nil:
			return false
		case outage == nil:
			return budget.await(ctx)
		case !r.isRiskedByOutage() && budget.take(reserve):
			return true
		}
	}
	return false
}

// hasWaited reports whether a failure has come after a long wait for its end, by the agent or by the pool of connections.
func hasWaited(err error) bool {
	return errors.Is(err, ErrNoLeader) || errors.Is(err, agentconn.ErrFull) || errors.Is(err, agentconn.ErrNoResponse)
}

// awaitCluster waits for the end of an outage in the region of a request, as long as retry number n may: 2 s, 4 s, and then 8 s each. It returns nil if there
// is no outage.
func (a *agents) awaitCluster(ctx context.Context, r *request, n int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second<<min(n, 3))
	defer cancel()
	check := r.question(leaderPath, nil)
	check.token = r.settings.currentToken()
	return a.outages.await(ctx, r.targetRegion(), func() error { return a.askLeader(check) })
}

// pause returns how long to wait at least before the next retry: 0.1 s at first, twice as long each time, up to 2 s, and as long as the response says.
func (r *request) pause(last answer) time.Duration {
	pause := min(100*time.Millisecond<<min(r.retries, 10), 2*time.Second)
	pause = time.Duration(float64(pause) * (.5 + rand.Float64())) // so that many clients do not come back at once
	if response, ok := errors.AsType[*APIError](last.err); ok {
		pause = max(pause, response.retryAfter)
		if response.StatusCode == http.StatusInternalServerError && errors.Is(response, ErrUnavailable) {
			pause = max(pause, 2*time.Second-last.took) // the agent may have lost a node or another region, which no check finds out
		}
	}
	if r.mayHaveActed && r.repetition() == afterPause {
		pause = max(pause, leaderWait)
	}
	return pause
}
