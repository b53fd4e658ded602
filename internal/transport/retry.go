package transport

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// result is what came of an attempt. A response that reports a failure comes with an error that says what it means, and can still be read. After any other
// error there is no response.
type result struct {
	agent *agent
	res   *http.Response
	err   error
	took  time.Duration
}

// retrier is the state of the retry loop for one request.
//
// A round begins at the agent in use. If the request fails there, each of the other agents gets it once. A retry is the next round, after a backoff.
type retrier struct {
	*Transport
	request     *request
	retries     int    // how many of Config.Retries it has used or waited out
	previousErr error  // why the round before has failed
	outcome     result // what the caller gets if nothing is sent any more

	hadFreeRetry    bool // whether it has had the retry that needs no budget
	waitedForBudget time.Duration
	release         func() // ends the reservation of its next attempt; nil without one

	tried  []*agent       // the agents at which it has failed in this round
	errors failoverErrors // why, beginning with the agent in use

	// withoutRole lists the agents that lack the role for a request about one agent.
	withoutRole []*agent
}

// send sends a request until it has succeeded, may not be sent again, or there is no time left for that.
func (t *Transport) send(ctx context.Context, req *request) result {
	retry := retrier{Transport: t, request: req}
	if err := retry.prepare(ctx); err != nil {
		return result{err: err}
	}
	var next *agent // nil stands for the agent in use
	for {
		last := retry.try(ctx, next)

		// Every way to another attempt leads through this switch, so no other code has to ask whether
		// that is safe.
		switch {
		case last.err == nil, ctx.Err() != nil, req.body.isSpent(), req.mayHaveActed && req.repeat == never:
			retry.setOutcome(last)
			return retry.finish(ctx)
		case req.needsPause():
			retry.setOutcome(last)
			next = nil
		case retry.shouldResend(ctx, last):
			closeBody(last.res)
			next = last.agent
		case retry.pinToNextAddress(ctx, last):
			closeBody(last.res)
			next = nil
			continue
		default:
			next = retry.failOver(ctx, last)
		}
		if next == nil && !retry.awaitRetry(ctx) {
			return retry.finish(ctx)
		}
	}
}

// prepare returns when the request can be sent for the first time.
func (s *retrier) prepare(ctx context.Context) error {
	if s.conns.lifetime.Err() != nil {
		return ErrClosed
	}
	if err := s.request.readJob(ctx); err != nil {
		return err
	}
	if err := s.pinToFirstAddress(ctx); err != nil {
		return err
	}
	return s.holdBack(ctx)
}

// try makes one attempt, and tells the monitor what came of it.
func (s *retrier) try(ctx context.Context, to *agent) result {
	defer s.releaseBudget()
	req := s.request
	began := time.Now()
	if to == nil {
		var err error
		if to, err = s.monitor.pick(ctx, req); err != nil {
			req.agent = to
			last := result{agent: to, err: err}
			s.report(ctx, last, began)
			return last
		}
	}
	last := s.attempt(ctx, req, to)
	s.report(ctx, last, began)
	if req.attempts > 1 && countsAsFailure(last.err) {
		s.budgets.charge(req)
	}
	if req.isForAgent && req.mayHaveActed && s.monitor.hasAlternatives {
		req.pinned = to
	}
	if last.took > 2*leaderWait && wasCutOff(last) {
		req.shortenWait(last.took / 3) // A proxy may end every request that is idle for so long.
	}
	return last
}

// report tells the monitor what a request has met at an agent since it began to wait for it.
func (s *retrier) report(ctx context.Context, last result, began time.Time) {
	if ctx.Err() != nil {
		s.monitor.reportTimeout(s.request, last.agent, began)
	}
	switch {
	case ctx.Err() != nil && isUnsent(last.err): // It may only have waited behind other requests.
	case last.res != nil && isProxyNotFound(last.err) && !s.request.mayHaveWritten():
		// shouldResend finds out whether it is a failure.
	default:
		s.monitor.report(s.request, last)
	}
}

// isWasted reports whether an attempt has reached an agent and failed there. It has not failed if
// Nomad has answered it, or if the monitor has ended it because there is a better way now.
func countsAsFailure(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return err != nil && !isUnsent(err) && !is(ErrNotFound) && !is(ErrConflict) && !wasAbandoned(err)
}

// wasAbandoned reports whether the monitor has ended an attempt, because another agent is in use or
// there is a new leader. Such an attempt might have succeeded, so sending it again needs no budget.
func wasAbandoned(err error) bool {
	return errors.Is(err, errAgentSwitched) || errors.Is(err, errNewLeader)
}

// wasCutOff reports whether an attempt has ended in the way in which proxies end idle requests.
func wasCutOff(last result) bool {
	return agentconn.IsLost(last.err) || last.res != nil && last.res.StatusCode == http.StatusGatewayTimeout
}

// setOutcome replaces what the caller gets.
func (s *retrier) setOutcome(last result) {
	closeBody(s.outcome.res)
	s.outcome = last
}

// finish returns what the caller gets.
func (s *retrier) finish(ctx context.Context) result {
	s.request.agent = s.outcome.agent
	if s.outcome.res == nil && ctx.Err() != nil && s.previousErr != nil {
		s.outcome.err = fmt.Errorf("%w (%w)", s.outcome.err, s.previousErr)
	}
	if s.request.isAboutOneAgent && errors.Is(s.outcome.err, ErrUnavailable) {
		s.outcome.err = withFailoverHint(s.outcome.err)
	}
	return s.outcome
}

// shouldResend reports whether the agent has refused the request for a reason that does not hold for a second try: the request's token has been renewed, or
// a 404 may have come from a proxy that had no route for a moment.
func (s *retrier) shouldResend(ctx context.Context, last result) bool {
	req := s.request
	if last.res == nil {
		return false
	}
	if isProxyNotFound(last.err) {
		req.acceptsNotFound = s.hasRoute(ctx, last)
		if !req.acceptsNotFound {
			s.monitor.report(req, last)
		}
		return req.acceptsNotFound
	}
	return errors.Is(last.err, ErrPermissionDenied) && req.hasOutdatedToken(ctx, s.conns)
}

// hasRoute reports whether a proxy that has responded with 404 forwards a probe to Nomad. It does not
// wait while an agent without a leader holds that probe. A call that fails fast is over by then.
func (s *retrier) hasRoute(ctx context.Context, last result) bool {
	req := s.request
	ctx, cancel := context.WithTimeout(ctx, routeWait)
	defer cancel()
	if req.pinned != nil { // The monitor would probe the agent in use instead.
		err := newAttempt(ctx, req.newProbe(leaderPath, stale), req.pinned).fetch(s.conns, nil)
		return err == nil || isFromNomad(err)
	}
	err := s.monitor.probeNow(ctx, req, req.wrap(last.err))
	if ctx.Err() != nil && req.failsFast {
		s.retries = req.config.Retries
	}
	return err == nil && last.agent == s.monitor.inUse.Load() // The probe goes to that agent.
}

// mayHaveWritten reports whether the request is a write that may have been applied, and that cannot
// simply be sent again.
func (r *request) mayHaveWritten() bool { return r.mayHaveActed && r.repeat != always }

// needsPause reports whether the request may be sent again only when its last attempt has ended.
func (r *request) needsPause() bool { return r.mayHaveActed && r.repeat == afterPause }

// mayFailOver reports whether another agent may get a request after an error, and might do better.
func (r *request) mayFailOver(err error) bool {
	switch {
	case r.pinned != nil:
		return false
	case errors.Is(err, ErrUnavailable), isUnsent(err), lacksRole(err):
		return true
	case r.route.isEvents: // Agents do not say why an event stream does not begin.
		return true
	}
	return errors.Is(err, ErrPermissionDenied) && r.token+r.callerToken != "" // A server that has just started does not know the tokens yet.
}

// mayRetry reports whether a request may be sent again after a backoff, and might succeed then.
func (r *request) mayRetry(err error) bool {
	switch {
	case errors.Is(err, ErrUnavailable):
		return true
	case errors.Is(err, ErrPermissionDenied):
		return r.config.Token.hasChanged(r.token)
	}
	return isCertificate(err) && r.config.HasCertFiles // They may be being replaced right now.
}

// failOver notes a failure, and returns the agent that gets the request next in this round, if any.
func (s *retrier) failOver(ctx context.Context, last result) *agent {
	req := s.request
	if !s.monitor.hasAlternatives || !req.mayFailOver(last.err) {
		s.setOutcome(last)
		return nil
	}
	last.err = req.wrap(last.err)
	if len(s.tried) == 0 || last.agent == s.monitor.inUse.Load() {
		s.setOutcome(last)
		s.errors = slices.Insert(s.errors, 0, last.err)
	} else {
		closeBody(last.res)
		s.errors = append(s.errors, last.err)
	}
	s.tried = append(s.tried, last.agent)

	// The budget comes second, because a reservation would run out while pickOther waits for probes.
	next, reasons := s.monitor.pickOther(ctx, req, s.tried)
	if next != nil && s.canAffordFailover(ctx, last.err) {
		return next
	}
	if s.outcome.res == nil {
		s.outcome.err = append(s.errors, reasons...)
	} else if errors.Is(errors.Join(reasons...), ErrUnavailable) {
		s.outcome.err = asTemporaryRoleError(s.outcome.err)
	}
	return nil
}

// whileOthersAreDown makes an agent's refusal for its role a temporary failure, because an agent with
// the right role may be among those that cannot be reached. It returns any other error as it is.
func asTemporaryRoleError(err error) error {
	response, ok := err.(*StatusError)
	if !ok || !lacksRole(err) {
		return err
	}
	temporary := *response
	temporary.Kinds = append(slices.Clone(response.Kinds), ErrUnavailable)
	temporary.Hint += ", and other agents cannot be reached"
	return &temporary
}

// awaitRetry ends a round that has failed. It reports whether there is another one, and waits until that can begin.
func (s *retrier) awaitRetry(ctx context.Context) bool {
	req := s.request
	failed := s.outcome
	s.tried = nil
	s.errors = nil
	if !req.mayRetry(failed.err) {
		return false
	}

	waiting, cancel := s.waitingContext(ctx)
	defer cancel()
	isDue := s.backOff(waiting) && s.awaitEndOfOutage(waiting)
	if isDue && s.interruption(ctx) == nil && s.canAffordRetry(waiting) {
		s.previousErr = failed.err
		s.setOutcome(result{})
		return true
	}
	if err := s.interruption(ctx); err != nil {
		s.previousErr = nil
		s.setOutcome(result{agent: failed.agent, err: fmt.Errorf("%w (%w)", err, failed.err)})
	}
	return false
}
