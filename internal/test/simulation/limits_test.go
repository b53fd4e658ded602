package simulation

import (
	"errors"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
)

// knownLimit returns the name of the limit that excuses a broken promise, or "" if none does. Each of
// these limits has its sentence in docs/limits.md or internal/transport/README.md. The scorecard
// counts them, and they fail no test.
func (w *world) knownLimit(promise string, c *call) string {
	mayBeHeld := w.hasAny(c.began, c.ended, freeze, unplug, partition, blackout)
	isWrongNotFound := errors.Is(c.err, nomad.ErrNotFound) && (promise == "no wrong answer" || promise == "succeeds if it can")
	switch {
	case promise == "in order" && (mayBeHeld || w.lacksLeader(c)) && (c.kind == idempotent || c.kind == renewal):
		return "a server that holds an idempotent write applies it late"
	case (promise == "at most once" || promise == "in order") && mayBeHeld && c.kind == dispatch:
		return "a frozen server resumes a dispatch just as its retry arrives"
	case promise == "honest outcome" && c.hidesAttempts():
		return "the official client hides its earlier attempts to take a lock"
	case isWrongNotFound && w.setup == errorPages && w.pageStatus == 404:
		return "a proxy's 404 recurs right after a successful probe"
	case isWrongNotFound && w.setup == noRoute && !w.oneCall && !w.hasAnsweredBefore(c.began):
		return "a proxy's 404 comes before the first response from Nomad"
	case promise == "succeeds if it can" && errors.Is(c.err, nomad.ErrServerOnly) && w.setup == discovery && !w.hasLearnedServers(c):
		return "the local agent's refusal stands until a server has been discovered"
	case promise == "succeeds if it can" && w.isStuckBehindLocalAgent(c):
		return "a client agent waits for a server that hangs"
	case promise == "succeeds if it can" && c.hasTimedOut() && w.hasMissedOldLeader(c):
		return "a Client with one address has not seen the old leader's name"
	case promise == "streams last" && c.hasBroken && w.hasTimeoutInBlackout():
		return "an agent at which a call has timed out gets no head start"
	case promise == "succeeds if it can" && w.hasFailover() && w.lacksLeader(c) && c.wasAlwaysTurnedAway():
		return "a full agent hides an election from the probes"
	case promise == "succeeds if it can" && c.kind == revocation && w.hasAny(c.began, c.ended, regionDown):
		return "a write does not wait for the authoritative region"
	case promise == "succeeds if it can" && c.hasOnlyMetDeadBackends() && w.hasSoundLeader(c.ended):
		return "a load balancer sends all retries to a dead server"
	case promise == "succeeds if it can" && w.lacksBudget(c):
		return "100 retries have failed"
	case (promise == "succeeds if it can" && c.hasTimedOut() || promise == "needs no leader") && w.isInSlowBurst(c):
		return "a burst of slow requests waits for connections"
	}
	return ""
}

// isStuckBehindLocalAgent reports whether the call has timed out in its only attempt, which the local
// agent may have passed on to a server that hangs or is cut off.
func (w *world) isStuckBehindLocalAgent(c *call) bool {
	isStuck := c.hasTimedOut() && len(c.requests) == 1 && c.requests[0].to == localAgent
	return isStuck && slices.ContainsFunc(w.faults, func(f fault) bool {
		hangs := f.kind == freeze || f.kind == unplug || f.kind == partition
		return hangs && f.host.isServer() && f.from <= c.ended && c.began < f.until
	})
}

// hasMissedOldLeader reports whether a leader that hangs was replaced during the first attempt of a
// call, before a Client with one address had asked for its name.
func (w *world) hasMissedOldLeader(c *call) bool {
	if len(w.addresses) > 1 || w.setup == discovery || len(c.requests) == 0 {
		return false
	}
	first := c.requests[0]
	old := w.leaderOf(0, first.began)
	replaced := first.began
	for replaced <= first.ended && w.leaderOf(0, replaced) == old {
		replaced += tick
	}
	hasAsked := slices.ContainsFunc(w.requests, func(r *request) bool {
		isOwnProbe := r.call == nil && (r.owner == nil || r.owner == c)
		return isOwnProbe && !r.failed && replaced-20*second < r.ended && r.ended < replaced
	})
	return replaced <= first.ended && w.has(old, replaced, freeze, unplug, partition) && !hasAsked
}

// hasTimeoutInBlackout reports whether a call has timed out while the program's network was down.
func (w *world) hasTimeoutInBlackout() bool {
	return slices.ContainsFunc(w.calls, func(c call) bool {
		return c.hasTimedOut() && w.hasAny(c.ended-2*tick, c.ended, blackout)
	})
}

// wasAlwaysTurnedAway reports whether a call has used up its retries at a full agent, without ever
// getting a connection.
func (c *call) wasAlwaysTurnedAway() bool {
	hasArrived := slices.ContainsFunc(c.requests, func(r *request) bool { return r.arrivals > 0 })
	return errors.Is(c.err, nomad.ErrTooManyRequests) && !hasArrived && len(c.requests) >= nomad.DefaultRetries && !c.hasTimedOut()
}

// hidesAttempts reports whether the official client has repeated the call by itself, and has returned
// only the last error.
func (c *call) hidesAttempts() bool {
	isRepeated := slices.ContainsFunc(c.requests, func(r *request) bool { return r.result == "502 Bad Gateway" })
	return c.kind == lock && isRepeated && !errors.Is(c.err, nomad.ErrConflict)
}

// lacksLeader reports whether a server had no leader at some time during a call.
func (w *world) lacksLeader(c *call) bool {
	for t := c.began; t <= c.ended; t += tick {
		if w.leaderOf(0, t) == nobody || w.leaderOf(host(w.servers-1), t) == nobody {
			return true
		}
	}
	return false
}

// lacksBudget reports whether an empty retry budget may have ended a call. That is no reason to give
// up an attempt that the Client has ended by itself, or one that has failed for lack of a leader,
// because a call that waits out an election always gets another one.
func (w *world) lacksBudget(c *call) bool {
	if len(c.requests) == 0 {
		return false
	}
	last := c.requests[len(c.requests)-1]
	return !last.wasAbandoned && w.hasSoundLeader(last.ended) && w.hasEmptyBudget(c, last.ended)
}

// hasEmptyBudget reports whether the budget of a call was empty at some time between since and the
// end of the call. It holds 100 failed retries, and regains one each second.
func (w *world) hasEmptyBudget(c *call, since time.Duration) bool {
	var failures []time.Duration
	for _, other := range w.calls {
		if len(other.requests) < 2 || other.budget() != c.budget() {
			continue
		}
		for _, r := range other.requests[1:] {
			if r.failed && !r.wasAbandoned && r.arrivals > 0 && r.ended <= c.ended {
				failures = append(failures, r.ended)
			}
		}
	}
	slices.Sort(failures)
	var fullAt time.Duration
	for _, t := range failures {
		fullAt = min(max(fullAt, t)+second, t+100*second)
		if fullAt-max(t, since) > 98*second { // The Client counts in whole seconds.
			return true
		}
	}
	return false
}

// hasOnlyMetDeadBackends reports whether a load balancer has passed the last retries of a call to a
// server that was down, while its other servers kept the Client's probes succeeding.
func (c *call) hasOnlyMetDeadBackends() bool {
	const retries = nomad.DefaultRetries
	isOther := func(r *request) bool { return r.result != "502 Bad Gateway" }
	return len(c.requests) > retries && !slices.ContainsFunc(c.requests[len(c.requests)-retries:], isOther)
}

// hasSoundLeader reports whether most servers name a leader that runs and can reach them.
func (w *world) hasSoundLeader(t time.Duration) bool {
	leader := w.leaderOf(0, t)
	return leader != nobody && w.isSound(leader, t)
}

// isInSlowBurst reports whether more than 100 requests began together with a call's first one, and
// took more than a second.
func (w *world) isInSlowBurst(c *call) bool {
	slow := 0
	for _, other := range w.calls {
		if other.began == c.began && len(other.requests) > 0 && other.requests[0].ended-other.began > second {
			slow++
		}
	}
	return slow > 100 && len(c.requests) > 0 && c.requests[0].ended-c.began > c.work+second
}
