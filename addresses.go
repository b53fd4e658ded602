package nomad

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// agents are the agents of a Client and its copies. One of them is in use.
type agents struct {
	given     []*url.URL
	discovery *discovery // nil without WithDiscovery
	transport *transport
	outages   outages

	inUse   atomic.Pointer[report]
	latest  atomic.Pointer[report] // what the last check has found out about the agent in use
	region  atomic.Pointer[region] // that all agents belong to; nil until one of them sees a leader
	failed  atomic.Bool            // a request has failed since the last check
	checks  chan struct{}          // holds one while the agent in use is checked
	checked time.Time              // when the last check began; guarded by checks
}

// report is what an agent says about its region.
type report struct {
	agent  *url.URL
	rank   rank
	leader string
	err    error // why the agent cannot be used, or sees no leader

	// These end requests that wait for the agent in use.
	use  period // until another agent is in use
	term period // until there is another leader, or another agent is in use
}

// isAnswered reports whether the probe got an answer that waiting would not change, or was told that there is no leader.
func (r *report) isAnswered() bool {
	return !errors.Is(r.err, ErrUnavailable) || errors.Is(r.err, ErrNoLeader)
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
	isUnusable rank = iota // it does not respond, or is of another region
	isLeaderless
	seesLeader
)

func newAgents(s *settings, t *transport) *agents {
	a := &agents{given: s.addresses, discovery: s.discovery, transport: t, checks: make(chan struct{}, 1)}
	first := &report{agent: a.given[0], use: newPeriod(context.Background())}
	first.term = newPeriod(first.use)
	a.inUse.Store(first)
	a.latest.Store(first)
	return a
}

// urls returns the agents that can be used.
func (a *agents) urls() []*url.URL {
	if known := a.region.Load(); known != nil {
		return known.urls
	}
	return a.given
}

// hasFailover reports whether there can be more than one agent.
func (a *agents) hasFailover() bool { return len(a.given) > 1 || a.discovery != nil }

// isDiscovered reports whether the Client knows an agent only from other agents.
func (a *agents) isDiscovered(agent *url.URL) bool { return !slices.Contains(a.given, agent) }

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
	if !a.hasFailover() {
		r.agent = a.given[0]
	}
	if r.agent != nil {
		return send(ctx, r)
	}
	var err error
	for i := 0; i < len(a.urls()); i++ { // the first check can discover more
		var res *http.Response
		res, err = a.askInUse(ctx, r, send)
		if others, _ := r.after(err); !others || ctx.Err() != nil {
			return res, err
		}
		if !errors.Is(err, errLeft) {
			return a.askOthers(ctx, r, send, answer{r.agent, res, r.error(err)})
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
}

// askOthers sends a request to the other agents that see a leader, until one can do it. If none can, the response of the first one counts, or else all
// errors.
func (a *agents) askOthers(ctx context.Context, r *request, send attempt, first answer) (*http.Response, error) {
	errs := failures{first.err}
	for _, agent := range a.urls() {
		if agent == first.agent {
			continue
		}
		if other := a.probe(ctx, r.settings, agent); other.rank < seesLeader {
			errs = append(errs, other.err)
			continue
		}
		r.agent = agent
		res, err := send(ctx, r)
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
		maxAge = 100 * time.Millisecond // of a check that other requests have begun, because they failed too
	}
	a.check(ctx, r.settings, maxAge)
	current := a.inUse.Load()
	r.agent = current.agent
	if latest := a.latest.Load(); latest.agent == r.agent && latest.rank == isUnusable && a.isDiscovered(r.agent) {
		a.failed.Store(true)
		return nil, failure{error: latest.err, unsent: true, passes: true} // its address may belong to somebody else by now
	}
	ctx, end := context.WithCancelCause(agentconn.WithOthers(ctx))
	waiting := newPeriod(ctx)
	checks := time.AfterFunc(time.Second, func() { a.checkWhile(waiting, r, current, end) })
	res, err := send(ctx, r)
	if !r.endless { // what has begun to arrive is read to its end
		checks.Stop()
		waiting.end()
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
func (a *agents) checkWhile(waiting context.Context, r *request, current *report, end context.CancelCauseFunc) {
	left := current.use
	if r.idempotent && !r.endless { // the agent may have passed it on to the old leader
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
	if (r.idempotent || r.hasIdempotencyToken()) && waiting.Err() == nil {
		end(&cause{err: errLeft})
		return
	}
	select { // the agent may still act on it, but a request of other code has no limit of its own
	case <-time.After(time.Until(r.deadline)):
		end(&cause{context.DeadlineExceeded, r.settings.timeout})
	case <-waiting.Done():
	}
}

// checkPause is the time between two checks while requests wait for the cluster.
const checkPause = 250 * time.Millisecond

// await waits for the end of the outage that concerns a request. All requests that wait share their checks. It returns nil if the request can be sent, or else
// the outage: it is long, or there is no time left.
func (a *agents) await(ctx context.Context, r *request) *outage {
	current := a.outages.concerning(r)
	if current == nil || current.Load() == nil {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, r.deadline.Add(-checkPause/5)) // a little early, so that the error tells what has failed
	defer cancel()
	defer context.AfterFunc(a.transport.open, cancel)()
	for {
		a.check(ctx, r.settings, checkPause)
		lasting := current.Load()
		if lasting == nil || lasting.isLong(r) || ctx.Err() != nil {
			return lasting
		}
		if r.idempotent && !a.latest.Load().isAnswered() && lasting.takeTurn() {
			return nil // a proxy may forward the request, but not the check
		}
		sleep(ctx, checkPause)
	}
}

// sleep waits for some time, or until the context ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// trusted is how long an agent that sees a leader is used without another check. Servers take longer to list others as failed.
const trusted = 10 * time.Second

// check checks the agent in use, unless the last check began less than maxAge ago. It returns when it is known which agent to use.
func (a *agents) check(ctx context.Context, s *settings, maxAge time.Duration) {
	began := time.Now()
	for {
		select {
		case a.checks <- struct{}{}:
		case <-ctx.Done():
			return
		case <-a.transport.open.Done():
			return
		}
		if began.Sub(a.checked) < maxAge {
			<-a.checks
			return
		}
		a.checked = time.Now()
		go func() { // it ends after a few seconds, and not with the request: others need its result
			a.runCheck(s)
			<-a.checks
		}()
	}
}

// runCheck chooses the agent to use, and ends the outages that are over. A check that is refused, as by a proxy that forwards only some paths, ends them too:
// there is nothing to wait for.
func (a *agents) runCheck(s *settings) {
	ofAgents, ofLeader := a.outages.ofAgents.Load(), a.outages.ofLeader.Load() // it says nothing about those that begin later
	best := a.choose(s)
	if best == nil {
		return
	}
	a.latest.Store(best)
	if best.isAnswered() {
		a.outages.ofAgents.CompareAndSwap(ofAgents, nil)
	}
	err := best.err
	if err == nil && ofLeader != nil {
		err = a.reachLeader(s, best.agent)
	}
	if !errors.Is(err, ErrUnavailable) {
		a.outages.ofLeader.CompareAndSwap(ofLeader, nil)
	}
}

// reachLeader returns an error unless an agent can pass a request on to the leader. Servers go on naming a leader for a second or two after it has died.
func (a *agents) reachLeader(s *settings, agent *url.URL) error {
	ctx, cancel := withProbeLimit(a.transport.open)
	defer cancel()
	return a.transport.query(ctx, s, agent, "/v1/status/leader", nil, new(string))
}

// withProbeLimit gives an agent a second to respond.
func withProbeLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, time.Second, &cause{context.DeadlineExceeded, time.Second})
}

// choose leaves the agent in use if another one is better three times in a row. It returns the report of the agent that is in use then, or nil if the Client
// has been closed.
func (a *agents) choose(s *settings) *report {
	ctx, old := a.transport.open, a.inUse.Load()
	var own, best *report
	for n := range 3 {
		if n > 0 && own.rank > isUnusable { // after an election, not all know the leader at the same time
			select {
			case <-time.After(time.Duration(n) * time.Second):
			case <-ctx.Done():
				return nil
			}
		}
		own = a.probe(ctx, s, old.agent)
		best = own
		for _, agent := range a.urls() {
			if agent == old.agent || best.rank == seesLeader {
				continue
			}
			if other := a.probe(ctx, s, agent); other.rank > best.rank {
				best = other
			}
		}
		if best == own {
			break
		}
	}
	if best != own || own.leader != "" && own.leader != old.leader {
		a.change(old, best)
	}
	if best != own {
		s.logger.Warn("nomad: another agent is in use", "from", old.agent.String(), "to", best.agent.String(), "error", own.err)
	}
	return best
}

// probe asks an agent for the leader and the servers of its region.
func (a *agents) probe(ctx context.Context, s *settings, agent *url.URL) *report {
	ctx, cancel := withProbeLimit(ctx)
	defer cancel()
	if a.isDiscovered(agent) {
		s = s.withoutHeaders()
	}
	found := &report{agent: agent}
	isInUse := agent == a.inUse.Load().agent
	err := a.transport.query(ctx, s, agent, "/v1/status/leader", stale, &found.leader)
	if err == nil && a.hasFailover() {
		err = a.checkRegion(ctx, s, agent, found.leader != "")
	}
	if err == nil && found.leader == "" {
		err = &requestError{"nomad: " + agent.String() + " sees no leader", errors.Join(ErrNoLeader, ErrUnavailable)}
	}
	found.err = err
	switch {
	case err == nil, isInUse && errors.Is(err, ErrTooManyRequests): // a full agent serves the connections that it has
		found.rank = seesLeader
	case errors.Is(err, ErrNoLeader):
		found.rank = isLeaderless
	}
	return found
}

// checkRegion returns an error if an agent belongs to another region than the agent in use. It would answer for its own region, and may register jobs there
// even if the request names another one.
//
// All given addresses are of one region by contract, which is that of the first agent that sees a leader. Another one is refused only if it contradicts that:
// it names servers too, and none of them is the same. A server that has not joined yet names none. A discovered agent has to show each time that it belongs.
func (a *agents) checkRegion(ctx context.Context, s *settings, agent *url.URL, hasLeader bool) error {
	var servers []string
	err := a.transport.query(ctx, s, agent, "/v1/status/peers", stale, &servers)
	known := a.region.Load()
	isMember := true
	switch {
	case a.isDiscovered(agent):
		isMember = known.hasMember(agent, servers)
	case agent != a.inUse.Load().agent && known != nil && time.Since(known.at) < regionAge:
		isMember = err == nil && (len(servers) == 0 || known.hasAny(servers))
	}
	switch {
	case !isMember && err != nil: // it may be of another region
		return err
	case !isMember:
		return &requestError{fmt.Sprintf("nomad: %s belongs to another region or cluster: it names none of the servers that %s has named", agent, known.agent), ErrUnavailable}
	case !hasLeader || len(servers) == 0: // a server that has been removed still names the servers of that time
		return nil
	}
	urls := a.given
	if a.discovery != nil {
		urls = a.discovery.urlsOf(servers, a.given, a.urls())
	}
	a.region.Store(&region{agent, servers, time.Now(), urls})
	return nil
}
