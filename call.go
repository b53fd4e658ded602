package nomad

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// caller sends the requests of a Client. All requests take this way, including the requests of other code through HTTPClient:
//
//	do, open         a method of a Client, or a stream
//	└─ send          again when the cluster is back, up to WithRetries times
//	   └─ ask        the agent in use, and then the others, once for each address
//	      └─ attempt once: http.Client, the program's wrappers, agentconn
//
// These are all places where a request can be sent again:
//
//   - send and ask go on after a failure. In both cases request.after decides whether that is safe and can help.
//   - attemptLent sends a request with another token if the agent has refused the first one.
//   - agentconn uses another connection if the agent has received nothing, or has refused the connection of a read. The http.Transport of WithHTTPClient has a similar rule of its own.
//   - http.Client follows redirects to the same host.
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
	limit := c.timeout + r.wait
	ctx, cancel := context.WithTimeoutCause(ctx, limit, &cause{context.DeadlineExceeded, limit})
	defer cancel()
	defer r.upload.end()
	r.setDeadline(ctx, limit)
	if err := r.readJob(ctx); err != nil {
		return nil, r.withOutcome(r.error(err))
	}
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
		return readBody(ctx, body, res.Body, cmp.Or(c.maxSize, r.endpoint.limit, smallResponse))
	}
	res, err := c.send(ctx, r, c.transport.attempt)
	drop(res)
	if err == nil {
		err = r.endpoint.decodeResponse(res, body.Bytes(), out)
	}
	if err != nil {
		return nil, r.withOutcome(r.error(err))
	}
	return res, nil
}

// buffers are for the bodies of responses. Nothing that is decoded refers to them.
var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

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
	if err := c.holdBack(ctx, r); err != nil {
		return nil, err
	}
	for n := 1; ; n++ {
		r.token = c.currentToken()
		started := time.Now()
		res, err := c.agents.ask(ctx, r, once)
		took := time.Since(started)
		err = c.whyNoPath(ctx, r, err)
		c.agents.outages.note(r, err)
		if _, again := r.after(err); !again || ctx.Err() != nil || n > c.retries || took > c.tooLong(r) {
			return res, err
		}
		wait := r.pause(n, took, err)
		if time.Until(r.deadline) < wait {
			return res, err
		}
		sleep(ctx, wait)
		var lasting *outage
		if !r.hasOnlyLostConnection(n, err) {
			lasting = c.agents.await(ctx, r)
		}
		if lasting != nil && ctx.Err() == nil {
			return res, err
		}
		drop(res)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%w (%w)", causeOf(ctx), err)
		}
	}
}

// hasOnlyLostConnection reports whether a request is worth a retry without a check. One lost connection says little about the cluster, and a proxy that drops
// each connection after one request would answer all checks and no retry.
func (r *request) hasOnlyLostConnection(attempts int, err error) bool {
	return attempts == 1 && r.idempotent && agentconn.IsLost(err)
}

// holdBack lets a request that is not idempotent wait for the end of an outage. If it were sent now, its outcome could be unknown. In a long outage it is
// sent anyway, because a Client whose checks cannot succeed has no other way to find out that the cluster is back.
func (c *caller) holdBack(ctx context.Context, r *request) error {
	current := c.agents.outages.concerning(r)
	if r.idempotent || current == nil {
		return nil
	}
	if o := current.Load(); o == nil || o.isLong(r) {
		return nil
	}
	lasting := c.agents.await(ctx, r)
	switch {
	case ctx.Err() != nil:
		return causeOf(ctx)
	case c.transport.open.Err() != nil:
		return ErrClosed
	case lasting == nil || lasting.isLong(r):
		return nil
	}
	reason := strings.TrimPrefix(lasting.reason, "nomad: ")
	return failure{error: fmt.Errorf("the request was not sent, because the cluster is unavailable: %s", reason), unsent: true, passes: true}
}

// whyNoPath says of an error whether the region exists to which an agent has no path. Nomad says "No path to region" also while all its servers are down, and
// then drops it from the list of regions. The list of members still has them.
func (c *caller) whyNoPath(ctx context.Context, r *request, err error) error {
	var response *APIError
	if !errors.As(err, &response) || !strings.Contains(response.Message, "No path to region") {
		return err
	}
	region := r.fullQuery().Get("region")
	if region == "" {
		return err
	}
	pool := c.newRequest(&endpoint{name: "Members", method: http.MethodGet, path: "/v1/agent/members", limit: DefaultMaxResponseSize}, nil)
	pool.region = "" // the agent's list has the servers of all regions
	members, failed := get[struct {
		Members []struct{ Tags map[string]string }
	}](ctx, c, pool)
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

// tooLong returns how long an attempt can take and still be repeated.
func (c *caller) tooLong(r *request) time.Duration {
	if c.agents.outages.concerning(r) == nil {
		return retryWait // the request does not wait for the cluster, and so it does not let an agent wait again either
	}
	return 30 * time.Second // a load balancer would end the next attempt as well
}

// leaderWait is how long a server holds a request while there is no leader. It goes on doing so when the connection has been lost.
const leaderWait = 5 * time.Second

// pause returns how long to wait after n attempts: 0.1 s at first, twice as long each time, up to 2 s, and at least as long as the response says.
func (r *request) pause(n int, took time.Duration, err error) time.Duration {
	wait := min(100*time.Millisecond<<min(n-1, 10), 2*time.Second)
	wait = time.Duration(float64(wait) * (.5 + rand.Float64())) // so that many clients do not come back at once
	if response := (*APIError)(nil); errors.As(err, &response) {
		wait = max(wait, response.retryAfter)
		if response.StatusCode == http.StatusInternalServerError && errors.Is(err, ErrUnavailable) {
			wait = max(wait, 2*time.Second-took) // the agent may have lost a node or another region, which no check finds out
		}
	}
	if r.mayHaveActed && r.hasIdempotencyToken() {
		wait = max(wait, leaderWait) // so that the earlier attempt has ended
	}
	return wait
}

// stallLimit is how long a stream may be silent while it is read. Agents send a heartbeat every second.
const stallLimit = 10 * time.Second

// stream is a response that is read while it arrives.
type stream struct {
	request *request
	ctx     context.Context // it ends with the program's, when a limit is reached, and with Close
	cancel  context.CancelCauseFunc
	start   *time.Timer // ends the stream if it does not begin in time; nil if it has no limit for that
	body    io.ReadCloser
	date    time.Time // when the agent responded, by its own clock; zero if it does not say so

	// silence ends the stream if nothing arrives for stall while it is read. Without a stall it may be silent.
	silence *time.Timer
	stall   time.Duration
	reading atomic.Int32 // 0 if nobody reads, 1 if somebody does, 2 if nothing has come for nearly as long as stall
}

func newStream(ctx context.Context, r *request, stall time.Duration) *stream {
	s := &stream{request: r, stall: stall}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	if stall == 0 {
		return s
	}
	s.silence = time.AfterFunc(time.Hour, func() {
		if s.reading.CompareAndSwap(1, 2) { // if the program was suspended, what has arrived is read first
			s.silence.Reset(time.Second)
		} else if s.reading.Load() == 2 {
			s.cancel(&cause{ErrStreamStalled, stall})
		}
	})
	s.silence.Stop()
	return s
}

// await notes that somebody reads, until arrived is called.
func (s *stream) await() {
	s.reading.Store(1)
	if s.silence != nil {
		s.silence.Reset(s.stall - time.Second)
	}
}

func (s *stream) arrived() {
	s.reading.Store(0)
	if s.silence != nil {
		s.silence.Stop()
	}
}

// endAfter ends the stream after some time, unless start is stopped.
func (s *stream) endAfter(limit time.Duration) {
	s.start = time.AfterFunc(limit, func() { s.cancel(&cause{context.DeadlineExceeded, limit}) })
}

// open sends the request of a stream and returns when the response has begun. The limit holds until start is stopped.
func (c *caller) open(s *stream, limit time.Duration) error {
	s.endAfter(limit)
	s.request.setDeadline(s.ctx, limit)
	res, err := c.send(s.ctx, s.request, c.transport.attempt)
	if err != nil {
		drop(res)
		s.Close()
		return s.request.error(err)
	}
	s.body = res.Body
	s.date, _ = http.ParseTime(res.Header.Get("Date"))
	return nil
}

// read reads what has arrived. If the stream has ended by itself, the error says why.
func (s *stream) read(p []byte) (int, error) {
	s.await()
	defer s.arrived()
	n, err := s.body.Read(p)
	s.request.hasArrived.Store(n > 0)
	if why := causeOf(s.ctx); err != nil && err != io.EOF && why != nil {
		err = why
	}
	return n, err
}

// Read reads the response as it is.
func (s *stream) Read(p []byte) (int, error) {
	if s.ctx.Err() != nil { // what has arrived before is not read any more
		return 0, s.error(nil)
	}
	n, err := s.read(p)
	if err != nil && err != io.EOF {
		err = s.error(fmt.Errorf("%w: %w", ErrInvalidResponse, err))
	}
	return n, err
}

// error returns why the context of the stream has ended, or else err, with the request.
func (s *stream) error(err error) error {
	if why := causeOf(s.ctx); why != nil {
		err = why
	}
	return s.request.error(err)
}

// Close ends the stream and its connection. It can be called from another goroutine, and again.
func (s *stream) Close() error {
	s.cancel(&cause{err: ErrClosed}) // first, so that a Read in progress fails with it
	s.arrived()
	if s.start != nil {
		s.start.Stop()
	}
	if s.body != nil {
		s.body.Close()
	}
	return nil
}
