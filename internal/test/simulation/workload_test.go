package simulation

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"testing/synctest"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
)

// A callKind is what a program asks for.
type callKind string

const (
	read        callKind = "read"
	readMissing callKind = "read of a missing job"
	staleRead   callKind = "stale read"
	events      callKind = "event stream"
	blocking    callKind = "blocking query"
	serverOnly  callKind = "server-only read"
	setting     callKind = "read of one server's settings"
	nodeRead    callKind = "read of an allocation"
	write       callKind = "write"
	idempotent  callKind = "idempotent write"
	dispatch    callKind = "dispatch with a token"
	signal      callKind = "signal to a task"
	revocation  callKind = "write to the authoritative region"
	lock        callKind = "acquisition of a lock"
	renewal     callKind = "renewal of a lock"
)

// blockingWait is how long a blocking query asks to wait.
const blockingWait = 12 * second

var tokens = [2]string{"11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"}

// A call is a call that the program makes, and what has become of it.
type call struct {
	id       int
	kind     callKind
	due      time.Duration // It begins then, or when the call before it has ended.
	timeout  time.Duration
	work     time.Duration // The leader takes this long for it.
	token    int
	official bool // It goes through HTTPClient, like the calls of Nomad's official client.
	failFast bool
	isRemote bool // It names the other region.

	began, ended time.Duration
	err          error
	answer       string
	requests     []*request
	applied      []time.Duration

	// The call of a stream ends with the first frame. The stream is then read until its timeout.
	closed    time.Duration
	hasBroken bool // It has ended before its timeout.
}

func (c *call) isWrite() bool {
	return c.kind == idempotent || c.kind == renewal || c.kind == dispatch || c.isUnrepeatable()
}

// isUnrepeatable reports whether the call is a write that must not be sent again once it may have arrived.
func (c *call) isUnrepeatable() bool {
	return c.kind == write || c.kind == lock || c.kind == signal || c.kind == revocation
}

// needsServer reports whether a client agent turns the call away.
func (c *call) needsServer() bool { return c.kind == serverOnly || c.kind == setting }

// mayHaveBeenApplied reports whether the call is a write that must not be repeated, and one of its
// attempts has left it open whether it was applied.
func (c *call) mayHaveBeenApplied() bool {
	return c.isUnrepeatable() && slices.ContainsFunc(c.requests, func(r *request) bool { return !r.hadNoEffect })
}

// document returns what a healthy cluster responds to the call.
func (c *call) document() string { return fmt.Sprintf(`{"ID":"job-%d"}`, c.id) }

// succeeded reports whether the program has got the answer that a healthy cluster gives.
func (c *call) succeeded() bool {
	return c.err == nil || c.kind == readMissing && errors.Is(c.err, nomad.ErrNotFound)
}

// drawCalls draws the workload.
func (s *scenario) drawCalls(r *rand.Rand) {
	s.load = oneOf(r, "sequential", "sequential", "steady", "steady", "bursts", "scrapes")
	count, pause := 40, oneOf(r, 200*ms, 2*second)
	hasShortTimeouts := s.load == "scrapes" || r.IntN(10) == 0
	if s.load == "scrapes" {
		count, pause = 12, oneOf(r, 0, second, 15*second)
	} else if s.load != "sequential" && !s.oneCall {
		count = oneOf(r, 100, 100, 500)
		pause = 80 * second / time.Duration(count)
	}
	kinds := []callKind{read, read, readMissing, staleRead, blocking, write, write, idempotent, dispatch}
	if r.IntN(3) == 0 {
		kinds = append(kinds, events, signal)
	}
	if s.hasOtherRegion {
		kinds = append(kinds, revocation)
	}
	if s.setup != oneAddress || s.addresses[0] != localAgent {
		kinds = append(kinds, serverOnly)
	}
	if r.IntN(3) == 0 {
		kinds = []callKind{oneOf(r, kinds...)}
	}
	if r.IntN(4) == 0 {
		kinds = append(kinds, lock, renewal)
	}
	slowShare, idleAt := oneOf(r, 0, 0, 0.1, 1), r.IntN(3*count)
	burst := oneOf(r, count/2, count/2, count)
	var due time.Duration
	for id := range count {
		c := call{
			id:       id,
			kind:     oneOf(r, kinds...),
			due:      due,
			timeout:  oneOf(r, 2*second, 5*second, 10*second, 30*second, 30*second),
			work:     2 * ms,
			token:    r.IntN(2),
			official: r.IntN(3) == 0,
			failFast: r.IntN(10) == 0,
		}
		c.official = c.official || c.kind == lock || c.kind == events
		mayBeRemote := c.kind != serverOnly && c.kind != events && c.kind != staleRead
		c.isRemote = s.hasOtherRegion && mayBeRemote && r.IntN(3) == 0
		c.failFast = c.failFast || c.kind == renewal
		if c.kind == serverOnly && id%2 == 1 {
			c.kind = setting
		}
		if c.kind == blocking {
			c.work = between(r, 0, blockingWait)
		} else if r.Float64() < slowShare {
			c.work = between(r, 300*ms, 3*second)
		}
		c.timeout = min(c.timeout+c.work, 30*second)
		if hasShortTimeouts {
			c.timeout = oneOf(r, 200*ms, 500*ms, second)
		}
		s.calls = append(s.calls, c)

		switch {
		case s.load == "scrapes":
			due += pause
		case id == idleAt:
			due += between(r, 15*second, 60*second)
		case s.load != "bursts":
			due += r.N(pause)
		case id%burst == 0:
			due += between(r, second, 20*second)
		}
	}
}

// isSequential reports whether each call waits for the one before it.
func (s *scenario) isSequential() bool { return s.load == "sequential" || s.load == "scrapes" }

// run makes all calls, and returns when the world has come to rest.
func (w *world) run() {
	clients := w.newClients(nil)
	var calls sync.WaitGroup
	for i := range w.calls {
		c := &w.calls[i]
		time.Sleep(c.due - w.now())
		calls.Go(func() {
			own := clients
			if w.oneCall {
				own = w.newClients(c)
				defer own[0].Close()
			}
			w.makeCall(c, own)
		})
		if w.isSequential() {
			calls.Wait()
		}
	}
	calls.Wait()
	time.Sleep(horizon)
	clients[0].Close()
	w.running.Wait()
	w.listener.Close()
	synctest.Wait() // The promises read what the probes have recorded.
}

// newClients returns a Client, its copy with the second token, and their copies with the new key.
// They are for all calls, or only for their owner.
func (w *world) newClients(owner *call) []*nomad.Client {
	scheme := "http://"
	if w.hasTLS {
		scheme = "https://"
	}
	var addresses []string
	for _, h := range w.addresses {
		addresses = append(addresses, scheme+h.ip()+":4646")
	}
	options := []nomad.Option{
		nomad.WithAddresses(addresses...),
		nomad.WithToken(tokens[0]),
		nomad.WithLogger(slog.New(slog.NewTextHandler(recorder{world: w}, nil))),
		nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper { return recorder{w, next, owner} }),
	}
	if w.hasTLS {
		// Verifying the certificate would take time, and no promise is about that.
		options = append(options, nomad.WithTLSConfig(&tls.Config{InsecureSkipVerify: true}))
	}
	if w.setup == discovery {
		options = append(options, nomad.WithDiscovery(0))
	}
	if w.setup == expiringKey {
		options = append(options, nomad.WithHeader("X-Key", "old"))
	}
	if w.oneCall {
		options = append(options, nomad.WithWaitForReady())
	}
	client := must(nomad.NewClient(options...))
	other := must(client.With(nomad.WithToken(tokens[1])))
	newKey := nomad.WithHeader("X-Key", "new")
	return []*nomad.Client{client, other, must(client.With(newKey)), must(other.With(newKey))}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

type callKey struct{}

func (w *world) makeCall(c *call, clients []*nomad.Client) {
	c.began = w.now()
	client := clients[c.token]
	if w.setup == expiringKey && c.began >= w.keyExpiry {
		client = clients[2+c.token]
	}
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), callKey{}, c), c.timeout)
	defer cancel()
	if c.failFast {
		ctx = nomad.FailFast(ctx)
	}
	req := &nomad.Request{Method: "GET", Path: fmt.Sprintf("/v1/job/job-%d", c.id)}
	if c.isWrite() {
		req.Method = "PUT"
	}
	req.Query = url.Values{}
	switch c.kind {
	case staleRead:
		req.Query.Set("stale", "true")
	case events:
		req.Path = "/v1/event/stream"
	case nodeRead:
		req.Path = "/v1/client/allocation/1/stats"
	case signal:
		req.Path = "/v1/client/allocation/1/signal"
	case revocation:
		req.Method, req.Path = "DELETE", "/v1/acl/token/1"
	case blocking:
		req.Query = url.Values{"index": {"6"}, "wait": {blockingWait.String()}}
	case idempotent:
		ctx = nomad.Idempotent(ctx)
	case dispatch:
		req.Path += "/dispatch"
		req.Query = url.Values{"idempotency_token": {strconv.Itoa(c.id)}}
	case lock, renewal:
		req.Path = "/v1/var/lock"
		req.Query = url.Values{map[callKind]string{lock: "lock-acquire", renewal: "lock-renew"}[c.kind]: {""}}
	}
	if c.isRemote {
		req.Query.Set("region", "eu")
	}
	var job struct{ ID string }
	var stream io.ReadCloser
	switch {
	case c.kind == events:
		stream, c.err = openAsOfficial(ctx, client, req, &job)
		c.err = nomad.Classify(c.err)
	case c.kind == serverOnly:
		_, c.err = client.Agent.ListKeys(ctx)
	case c.kind == setting:
		_, c.err = client.Agent.Schedulers(ctx)
	case c.official:
		c.err = nomad.Classify(callAsOfficial(ctx, client, req, &job))
	default:
		_, c.err = client.Do(ctx, req, &job)
	}
	c.ended = w.now()
	c.answer = job.ID
	if stream != nil {
		io.Copy(io.Discard, stream)
		stream.Close()
		c.hasBroken = w.now() < c.began+c.timeout
	}
	c.closed = w.now()
}

// openAsOfficial opens a stream in the way of Nomad's official client, and decodes its first frame.
func openAsOfficial(ctx context.Context, client *nomad.Client, req *nomad.Request, out any) (io.ReadCloser, error) {
	res, err := client.HTTPClient().Do(must(http.NewRequestWithContext(ctx, req.Method, client.Address()+req.Path, nil)))
	if err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusOK {
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		return nil, statusError{res.StatusCode, string(body)}
	}
	return res.Body, json.NewDecoder(res.Body).Decode(out)
}

// callAsOfficial makes a call in the way of Nomad's official client, which repeats the acquisition
// of a lock by itself.
func callAsOfficial(ctx context.Context, client *nomad.Client, req *nomad.Request, out any) error {
	deadline, _ := ctx.Deadline()
	address := client.Address() + req.Path + "?" + req.Query.Encode()
	res, err := client.HTTPClient().Do(must(http.NewRequestWithContext(ctx, req.Method, address, nil)))
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	switch isLock := req.Query.Has("lock-acquire"); {
	case isLock && res.StatusCode == http.StatusBadGateway:
		time.Sleep(min(second, time.Until(deadline)))
		return callAsOfficial(ctx, client, req, out)
	case isLock && res.StatusCode == http.StatusConflict:
		return errors.New("acquire conflict conflicting operation over lock")
	case res.StatusCode != http.StatusOK:
		return statusError{res.StatusCode, string(body)}
	}
	return errors.Join(err, json.Unmarshal(body, out))
}

// A statusError is like the UnexpectedResponseError of Nomad's official client.
type statusError struct {
	status int
	body   string
}

func (e statusError) Error() string {
	return fmt.Sprintf("unexpected response %d: %s", e.status, e.body)
}
func (e statusError) StatusCode() int { return e.status }
func (e statusError) Body() string    { return e.body }

// A recorder records the requests of a Client, and numbers them so that the hosts can find them.
type recorder struct {
	*world
	next  http.RoundTripper
	owner *call
}

// Write receives the Client's warnings, and counts those about a switch to another agent.
func (w recorder) Write(warning []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes.Contains(warning, []byte("another agent is in use")) {
		w.moves++
	}
	return len(warning), nil
}

func (w recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r := &request{owner: w.owner, to: hostAt(req.URL.Host), url: req.URL.RequestURI(), began: w.now()}
	w.mu.Lock()
	var key uint64
	if c, ok := req.Context().Value(callKey{}).(*call); ok && req.Header.Get("X-Nomad-Go-Check") == "" {
		r.call = c
		c.requests = append(c.requests, r)
		key = uint64(c.id<<8 + len(c.requests))
	} else {
		instant := uint64(r.began) + uint64(r.to)<<48
		w.probesAt[instant]++ // Without latency, many probes begin at the same instant.
		key = instant + w.probesAt[instant]<<52
	}
	dice := rand.New(rand.NewPCG(w.seed, key))
	r.luck = dice.Float64()
	r.choice = dice.Int()
	req.Header.Set("X-Request", strconv.Itoa(len(w.requests)))
	w.requests = append(w.requests, r)
	w.mu.Unlock()

	res, err := w.next.RoundTrip(req)
	r.ended = w.now()
	r.failed = err != nil || res.StatusCode != http.StatusOK
	if err != nil {
		r.result = err.Error()
		r.isFromNomad = errors.Is(err, agentconn.ErrFull)
		r.hadNoEffect = agentconn.IsUnsent(err)
		r.wasAbandoned = req.Context().Err() == context.Canceled
	} else {
		r.result = res.Status
		r.isFromNomad = res.Header.Get("Vary") != ""
		r.hadNoEffect = res.Header.Get(refusalHeader) != "" && !r.is(signal)
	}
	return res, err
}
