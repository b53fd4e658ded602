package nomad

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// agents are the agents of a Client and its copies. One of them is in use.
type agents struct {
	region
	outages outages
	leaders leaders

	inUse  atomic.Pointer[report]
	failed atomic.Bool                         // a request has failed since the last check
	choice sharedCheck[*report]                // of the agent to use
	others table[string, sharedCheck[*report]] // by address, for requests that have failed at the agent in use
}

// report is what a probe has found out about an agent.
type report struct {
	agent      *url.URL
	isAdmitted bool
	rank       rank
	leader     string
	hasJoined  bool
	err        error // why the agent cannot be used, or sees no leader

	// These end requests that wait for the agent in use.
	use  period // until another agent is in use
	term period // until there is another leader, or another agent is in use
}

// period is a context with the function that ends it.
type period struct {
	context.Context
	end context.CancelFunc
}

func newPeriod(within context.Context) period {
	ctx, end := context.WithCancel(within)
	return period{ctx, end}
}

// rank says how useful an agent is. A higher one is better.
type rank int

const (
	isUnusable rank = iota // it does not respond, or is not admitted
	isLeaderless
	seesLeader
)

func newAgents(s *settings, t *transport) *agents {
	a := &agents{region: region{given: s.addresses, name: s.regionName(), discovery: s.discovery, transport: t}}
	first := &report{agent: a.given[0], use: newPeriod(context.Background())}
	first.term = newPeriod(first.use)
	a.inUse.Store(first)
	return a
}

// hasFailover reports whether there can be more than one agent.
func (a *agents) hasFailover() bool { return len(a.given) > 1 || a.discovery != nil }

// change replaces the report about the agent in use, because that is another agent now, or it sees another leader.
func (a *agents) change(old, next *report) {
	ended := old.term
	next.use = old.use
	if next.agent != old.agent {
		ended = old.use
		next.use = newPeriod(context.Background())
	}
	next.term = newPeriod(next.use)
	a.inUse.Store(next)
	ended.end()
}

// ask sends a request to an agent. With several addresses, that is the agent in use. If the request fails there, each of the others gets it once, as far as
// request.after allows that.
func (a *agents) ask(ctx context.Context, r *request, send attempt) (*http.Response, error) {
	r.agent = r.named
	if r.agent != nil {
		return send(ctx, r)
	}
	if !a.hasFailover() {
		r.agent = a.given[0]
		if r.mayWaitForOldLeader(ctx) {
			return a.leaders.send(ctx, a.transport, r, send)
		}
		return send(ctx, r)
	}
	var err error
	for i := 0; i < len(a.urls()); i++ { //nolint:intrange // the first check can discover more
		var res *http.Response
		res, err = a.askInUse(ctx, r, send)
		if others, _ := r.after(err); !others || ctx.Err() != nil {
			return res, err
		}
		if !errors.Is(err, errLeft) {
			return a.failOver(ctx, r, send, answer{agent: r.agent, res: res, err: r.error(err)})
		}
		// The agent was left while the request waited for it, so the request goes to the one that is in use now.
	}
	return nil, err
}

// answer is what came of sending a request to an agent.
type answer struct {
	agent *url.URL
	res   *http.Response
	err   error
	took  time.Duration
}

// failOver sends a request to the other agents. If the agent in use has got it and is in trouble, so may the others be, and that counts as a retry.
func (a *agents) failOver(ctx context.Context, r *request, send attempt, first answer) (*http.Response, error) {
	if !errors.Is(first.err, ErrUnavailable) || isUnsent(first.err) {
		return a.askOthers(ctx, r, send, first)
	}
	budget := a.transport.budgets.get(r.budgetKey(atOtherAgents))
	waiting, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	if !budget.await(waiting) {
		return first.res, first.err
	}
	res, err := a.askOthers(ctx, r, send, first)
	budget.settle(errors.Is(err, ErrUnavailable))
	return res, err
}

// askOthers sends a request to the other agents that see a leader, until one can do it. If none can, the response of the first one counts, or else all
// errors.
func (a *agents) askOthers(ctx context.Context, r *request, send attempt, first answer) (*http.Response, error) {
	errs := failures{first.err}
	for _, agent := range a.urls() {
		if agent == first.agent {
			continue
		}
		other, ok := a.probeShared(ctx, r.settings, agent)
		if !ok {
			break
		}
		if other.rank < seesLeader {
			errs = append(errs, other.err)
			continue
		}
		r.agent = agent
		res, err := send(ctx, r)
		if err == nil && r.endless && a.discovery != nil {
			go a.discoverWhile(ctx, r.settings)
		}
		if others, _ := r.after(err); !others {
			drop(first.res)
			return res, err
		}
		errs = append(errs, r.error(err))
		drop(res)
	}
	r.agent = first.agent
	if isResponse(first.err) {
		return first.res, first.err
	}
	return nil, errs
}

// askInUse sends a request to the agent in use, and checks that agent while the response does not come.
func (a *agents) askInUse(ctx context.Context, r *request, send attempt) (*http.Response, error) {
	maxAge := trusted
	if a.failed.Swap(false) {
		maxAge = 50 * time.Millisecond // of a check that other requests have begun, because they failed too
	}
	r.agent = a.inUse.Load().agent
	checked, ok := a.check(ctx, r.settings, maxAge)
	if deadline, has := ctx.Deadline(); !ok || has && !time.Now().Before(deadline) {
		<-ctx.Done() // The time was spent on the agent that was checked, so the error names that one, and not one that was never asked.
		return nil, failure{error: causeOf(ctx), unsent: true}
	}
	current := a.inUse.Load()
	r.agent = current.agent
	switch {
	case checked == nil:
		return nil, ErrClosed
	case checked.agent == r.agent && !checked.isAdmitted:
		a.failed.Store(true)
		return nil, failure{error: checked.err, unsent: true, passes: true}
	}
	ctx, end := context.WithCancelCause(agentconn.WithOthers(ctx))
	waiting := sync.OnceValue(func() period { return newPeriod(ctx) }) // few requests take long enough to need it
	deadline := r.deadline
	checks := time.AfterFunc(time.Second, func() { a.checkWhile(waiting(), r, deadline, current, end) })
	res, err := send(ctx, r)
	if !r.endless && !checks.Stop() { // what has begun to arrive is read to its end
		waiting().end()
	}
	if res == nil {
		end(nil)
	}
	if errors.Is(err, ErrUnavailable) {
		a.failed.Store(true)
	}
	return res, err
}

// checkWhile checks the agent while a request waits for it, and ends the request if another agent is in use. A stream on which something arrives needs no
// check, except to discover servers.
func (a *agents) checkWhile(waiting context.Context, r *request, deadline time.Time, current *report, end context.CancelCauseFunc) {
	left := current.use
	if r.repetition() == atOnce && !r.endless { // the agent may have passed it on to the old leader
		left = current.term
	}
	for pause := time.Second; left.Err() == nil; pause = min(2*pause, trusted) {
		if hasArrived := r.hasArrived.Swap(false); !hasArrived || a.discovery != nil {
			a.check(waiting, r.settings, time.Second)
		}
		select {
		case <-time.After(pause):
		case <-left.Done():
		case <-waiting.Done():
			return
		}
	}
	if r.repetition() != never && waiting.Err() == nil {
		end(&cause{err: errLeft})
		return
	}
	select { // the agent may still act on it, but a request of other code has no limit of its own
	case <-time.After(time.Until(deadline)):
		end(&cause{context.DeadlineExceeded, r.settings.timeout})
	case <-waiting.Done():
	}
}

// discoverWhile keeps the list of servers up to date while a stream is open at another agent than the one in use. It may be the program's only request.
func (a *agents) discoverWhile(stream context.Context, s *settings) {
	for sleep(stream, time.Second); stream.Err() == nil; sleep(stream, trusted) {
		a.check(stream, s, time.Second)
	}
}

// askLeader sends a request for the leader that only the leader answers. Servers go on naming one for a second or two after it has died.
func (a *agents) askLeader(r *request) error {
	ctx, cancel := withLimit(a.transport.open, leaderWait+probeLimit) // a slow agent is no outage, and one without a leader says so by itself
	defer cancel()
	ask := func(ctx context.Context, r *request) (*http.Response, error) {
		return a.ask(ctx, r, a.transport.attempt)
	}
	return r.fetch(ctx, ask, new(string))
}

// trusted is how long an agent that sees a leader is used without another check. Servers take longer to list others as failed.
const trusted = 10 * time.Second

// check checks the agent in use, unless the last check began less than maxAge ago. It returns what choose does, or false if the context ends first.
func (a *agents) check(ctx context.Context, s *settings, maxAge time.Duration) (*report, bool) {
	return a.choice.get(ctx, youngerThan[*report](maxAge), func() *report { return a.choose(s) })
}

// choose leaves the agent in use if another one is better three times in a row. It returns the report of the agent that is in use then, or nil if the Client
// has been closed.
func (a *agents) choose(s *settings) *report {
	ctx, old := a.transport.open, a.inUse.Load()
	var own, best *report
	for n := range 3 {
		if n > 0 && own.rank == isLeaderless && own.hasJoined { // after an election, not all know the leader at the same time
			sleep(ctx, time.Duration(n)*time.Second)
		}
		if ctx.Err() != nil {
			return nil
		}
		own = a.probe(ctx, s, old.agent, probeLimit)
		best = own
		for _, agent := range a.urls() {
			if agent == old.agent || best.rank == seesLeader {
				continue
			}
			if other := a.probe(ctx, s, agent, probeLimit); other.rank > best.rank {
				best = other
			}
		}
		if best == own {
			break
		}
	}
	if !best.isAdmitted && errors.Is(best.err, context.DeadlineExceeded) { // no agent is better, so this one may take longer to show that it belongs
		own = a.probe(ctx, s, old.agent, 5*probeLimit)
		best = own
	}
	if best != own || own.leader != "" && own.leader != old.leader {
		a.change(old, best)
	}
	if best != own {
		s.logger.Warn("nomad: another agent is in use", "from", old.agent.String(), "to", best.agent.String(), "error", own.err)
	}
	return best
}

// probeShared probes an agent for all requests that want to fail over to it. If it can be used, that holds for a second.
func (a *agents) probeShared(ctx context.Context, s *settings, agent *url.URL) (*report, bool) {
	isFresh := func(found *report, age time.Duration) bool { return found.rank == seesLeader && age < time.Second }
	return a.others.get(agent.String()).get(ctx, isFresh, func() *report { return a.probe(a.transport.open, s, agent, probeLimit) })
}

// probe finds out whether an agent may get requests, and then how useful it is.
func (a *agents) probe(ctx context.Context, s *settings, agent *url.URL, limit time.Duration) *report {
	isInUse := agent == a.inUse.Load().agent
	said := a.hear(ctx, s, agent, limit)
	if err := a.admit(ctx, s, said, isInUse); err != nil {
		return &report{agent: agent, err: err}
	}
	found := &report{agent: agent, isAdmitted: true, leader: said.leader, err: said.leaderErr}
	found.hasJoined = len(said.servers) > 0 || said.serversErr != nil
	if found.err == nil && said.leader == "" {
		found.err = &requestError{"nomad: " + agent.String() + " sees no leader", errors.Join(ErrNoLeader, ErrUnavailable)}
	}
	switch {
	case found.err == nil, isInUse && errors.Is(found.err, ErrTooManyRequests): // a full agent serves the connections that it has
		found.rank = seesLeader
	case errors.Is(found.err, ErrNoLeader):
		found.rank = isLeaderless
	}
	return found
}
