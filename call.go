package nomad

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// caller sends the requests of a Client. All requests take this way, including the requests of other code through HTTPClient:
//
//	do, open         a method of a Client, or a stream
//	└─ send          waits for its turn, and goes on up to WithRetries times
//	   └─ ask        the agent in use, and then the others, once for each address
//	      └─ attempt once: http.Client, the program's wrappers, agentconn
//
// Each decision on that way has one function:
//
//   - region.admit says which agent may get a request.
//   - agents.awaitTurn says whether a request has to wait, and how long.
//   - request.after says whether it may be repeated, at another agent or after a pause.
//   - hasNotActed says whether a change was made.
//
// Below these, a request is sent again only if the agent has not acted on it: by attemptLent with a new token, by agentconn on another connection, and by
// http.Client after a redirect.
type caller struct {
	*settings
	agents    *agents
	transport *transport
}

// with returns a caller that is like c except for its settings.
func (c *caller) with(s *settings) *caller {
	other := *c
	other.settings = s
	if !slices.Equal(s.addresses, c.addresses) || s.discovery != c.discovery {
		other.agents = newAgents(s, c.transport)
	}
	return &other
}

// addressOf returns the address of the agent in use, for printing. The zero Agent and the zero Status have none.
func addressOf(c *caller) string {
	switch {
	case c == nil:
		return ""
	case c.agents.hasFailover():
		return c.agents.inUse.Load().agent.String()
	}
	return c.address()
}

// do sends a request and decodes its response into out. It has one time limit for all of that.
func (c *caller) do(ctx context.Context, r *request, out any) (*http.Response, error) {
	ctx, cancel := withLimit(ctx, c.timeout+r.wait)
	defer cancel()
	defer r.upload.end()
	r.setDeadline(ctx)
	if err := r.readJob(ctx); err != nil {
		return nil, r.withOutcome(r.error(err))
	}
	maxSize := cmp.Or(c.maxSize, r.endpoint.limit, smallResponse)
	var body *bytes.Buffer
	defer func() {
		if body != nil && body.Cap() <= smallResponse { // a larger one would hold its memory for long
			buffers.Put(body)
		}
	}()
	r.receive = func(ctx context.Context, res *http.Response) error {
		if body == nil { // not before, because thousands of requests may wait for a connection
			body = buffers.Get().(*bytes.Buffer)
		}
		body.Reset()
		return readBody(ctx, body, res.Body, maxSize)
	}
	res, err := c.send(ctx, r, c.transport.attempt)
	drop(res)
	if err == nil {
		err = r.endpoint.decodeResponse(res, body.Bytes(), maxSize, out)
	}
	if err != nil {
		return nil, r.withOutcome(r.error(err))
	}
	return res, nil
}

// get sends a request and returns its response as a T.
func get[T any](ctx context.Context, c *caller, r *request) (*T, error) {
	out := new(T)
	if _, err := c.do(ctx, r, out); err != nil {
		return nil, err
	}
	return out, nil
}

// send sends a request until it has succeeded, may not be sent again, or there is no time for that.
func (c *caller) send(ctx context.Context, r *request, once attempt) (*http.Response, error) {
	if c.transport.open.Err() != nil {
		return nil, ErrClosed
	}
	r.marks = &c.agents.marks
	var last answer // the failure of the attempt before, if there was one
	for {
		err := c.agents.awaitTurn(ctx, r, last)
		if err == errNoRetry {
			return last.res, last.err
		}
		drop(last.res)
		if err != nil {
			return nil, withEarlier(err, last.err)
		}
		next := c.sendInTurn(ctx, r, once)
		if next.res == nil && ctx.Err() != nil {
			return nil, withEarlier(next.err, last.err)
		}
		if _, again := r.after(next.err); !again {
			return next.res, next.err
		}
		if r.isBlocking && last.err == nil { // however long it has waited. Its retries do not wait again
			r.setDeadline(ctx)
		}
		last = next
	}
}

// sendInTurn sends a request whose turn has come, and notes what comes of it for the requests that wait.
func (c *caller) sendInTurn(ctx context.Context, r *request, once attempt) answer {
	r.token = c.currentToken()
	began := time.Now()
	res, err := c.agents.ask(ctx, r, once)
	took := time.Since(began)
	err = c.whyNoPath(ctx, r, err)
	c.agents.outages.note(r, res, err)
	if r.budget != nil {
		r.budget.settle(errors.Is(err, ErrUnavailable))
		r.budget = nil
	}
	return answer{r.agent, res, err, took}
}

// withEarlier adds to the error that has ended a call why the attempt before had failed, if there was one.
func withEarlier(err, earlier error) error {
	if earlier == nil {
		return err
	}
	return fmt.Errorf("%w (%w)", err, earlier)
}

// whyNoPath says of an error whether the region exists to which an agent has no path. Nomad says "No path to region" also while all its servers are down, and
// then drops it from the list of regions. The list of members still has them.
func (c *caller) whyNoPath(ctx context.Context, r *request, err error) error {
	region := r.targetRegion()
	if region == "" || !isNoPath(err) {
		return err
	}
	response, _ := errors.AsType[*APIError](err)
	pool := c.newRequest(&endpoint{name: "Members", method: http.MethodGet, path: "/v1/agent/members", limit: DefaultMaxResponseSize}, nil)
	pool.region = "" // the agent's list has the servers of all regions
	members, failed := get[struct {
		Members []struct{ Tags map[string]string }
	}](FailFast(ctx), c, pool)
	explained := *response
	switch {
	case failed != nil:
		explained.hint = "the region does not exist, or all its servers are down"
	case slices.ContainsFunc(members.Members, func(m struct{ Tags map[string]string }) bool { return m.Tags["region"] == region }):
		explained.kinds, explained.hint = []error{ErrUnavailable}, "all servers of the region are down"
	default:
		return err
	}
	return &explained
}
