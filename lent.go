package nomad

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// lentTransport sends the requests of other code in the same way as the requests of the Client.
type lentTransport struct{ caller *caller }

// RoundTrip sends a request, again if need be.
func (t *lentTransport) RoundTrip(original *http.Request) (*http.Response, error) {
	c := t.caller
	r, isForAgent := c.newLentRequest(original)
	defer r.upload.end()
	silence := time.Duration(0) // no limit
	if r.path == eventsPath {
		silence = eventLimit
	}
	s := newStream(original.Context(), r, silence)
	r.setDeadline(original.Context())
	if r.isBlocking {
		s.endAfter(c.timeout + r.wait)
		defer s.start.Stop()
	}
	var res *http.Response
	var err error
	if isForAgent {
		res, err = c.sendLent(s)
	} else {
		res, err = c.sendElsewhere(s.ctx, r)
	}
	if res == nil {
		s.Close()
		return nil, r.withOutcome(r.withAgent(err))
	}
	r.tellOutcome(res, err)
	res.Request = original // a failure is a response, as the other code expects
	if res.StatusCode == http.StatusSwitchingProtocols {
		return res, nil
	}
	if _, isHeld := hold(res); isHeld {
		s.Close()
		return res, nil
	}
	s.body = res.Body
	res.Body = &lentBody{stream: s}
	return res, nil
}

// sendLent sends a request to an agent of the Client.
func (c *caller) sendLent(s *stream) (*http.Response, error) {
	r := s.request
	if err := r.readJob(s.ctx); err != nil {
		return nil, err
	}
	if r.path == eventsPath {
		return c.send(s.ctx, r, c.attemptEvents)
	}
	return c.send(s.ctx, r, c.attemptLent)
}

// withAgent adds to an error which agent has failed, if that is not the one in the URL. http.Client names only that.
func (r *request) withAgent(err error) error {
	if r.agent == nil || r.settings.socket != "" || hostOf(r.agent) == hostOf(r.template.URL) {
		return err
	}
	return r.error(err)
}

// attemptLent sends a request once, or a second time if its token is outdated: see formerTokens.
func (c *caller) attemptLent(ctx context.Context, r *request) (*http.Response, error) {
	if strings.HasPrefix(r.path, "/v1/acl/") {
		return c.transport.attempt(ctx, r)
	}
	r.renewed = ""
	if _, isInvalid := c.former.find(r.ownToken); isInvalid {
		r.renewed = c.currentToken()
	}
	res, err := c.transport.attempt(ctx, r)
	if !errors.Is(err, ErrPermissionDenied) || r.renewed != "" || r.upload.hasBegun() {
		return res, err
	}
	isKnown := func(token string) bool { return c.transport.try(ctx, r, "/v1/acl/token/self", token) == nil }
	if !c.hasNewToken(r.ownToken) || !c.former.isOutdated(r.ownToken, c.currentToken(), isKnown) {
		return res, err
	}
	drop(res)
	r.renewed = c.currentToken()
	return c.transport.sendOnce(ctx, r) // as a part of this attempt, so that a blocking query still waits
}

// attemptEvents is attemptLent for an event stream, whose first byte belongs to the attempt.
//
// Since Nomad 1.11.2, a stream that fails begins with the status 200 too. Then it ends without a byte after up to 20 s, or stays silent if the agent of a node
// passes it on. One that works has something to read at once.
func (c *caller) attemptEvents(ctx context.Context, r *request) (*http.Response, error) {
	const longest = 30 * time.Second
	attemptCtx, end := context.WithCancelCause(ctx) // from Go 1.27 on, Close waits for a Read in progress
	r.receive = func(_ context.Context, res *http.Response) error {
		if res.StatusCode != http.StatusOK {
			return nil
		}
		began, first, events := time.Now(), make([]byte, 1), res.Body
		limit := time.AfterFunc(longest, func() { end(&cause{ErrStreamStalled, longest}) })
		_, err := io.ReadFull(events, first)
		switch {
		case !limit.Stop():
			return c.whyNoEvents(ctx, r, ErrStreamStalled)
		case err == io.EOF:
			return c.whyNoEvents(ctx, r, ErrPermissionDenied)
		case err != nil:
			return transportError(ctx, began, 0, err)
		}
		res.Body = body{io.MultiReader(bytes.NewReader(first), events), events}
		return nil
	}
	res, err := c.attemptLent(attemptCtx, r)
	if res == nil {
		end(nil)
	}
	return res, err
}

// whyNoEvents explains an event stream that did not begin. If the agent cannot reach a server of the stream's region, that is the reason. Otherwise the error
// is of the given kind.
func (c *caller) whyNoEvents(ctx context.Context, r *request, kind error) error {
	if r.targetRegion() != "" || c.agents.areNomad.Load() {
		limited, cancel := withLimit(ctx, 2*leaderWait)
		defer cancel()
		question := r.question(leaderPath, stale)
		question.agent = r.agent
		err := question.fetch(limited, c.transport.attempt, new(string))
		if showsOutage(err) || isNoPath(err) {
			return err
		}
	}
	return fmt.Errorf("%w: the event stream did not begin: the token may not read these topics, or the server has just started", kind)
}

// errAskServer ends a request to a node that would need the Client's token. That is only for the agents of the Client. Nomad's official
// client then sends the request to a server, as after any error of the network.
var errAskServer = errors.New("nomad: the Client's token is not sent to other hosts: ask the Client's agent")

// sendElsewhere sends a request to another host than the agents, such as a node that has the log of an allocation.
func (c *caller) sendElsewhere(ctx context.Context, r *request) (*http.Response, error) {
	isForNode := strings.HasPrefix(r.path, "/v1/client/")
	if isForNode && r.ownToken == "" && c.currentToken() != "" {
		return nil, errAskServer
	}
	res, err := c.transport.attempt(context.WithValue(ctx, nodeKey{}, true), r)
	isFormer, _ := c.former.find(r.ownToken)
	if isForNode && isFormer && errors.Is(err, ErrPermissionDenied) && c.hasNewToken(r.ownToken) {
		drop(res)
		return nil, errAskServer
	}
	return res, err
}

// CloseIdleConnections is what http.Client.CloseIdleConnections calls.
func (t *lentTransport) CloseIdleConnections() { t.caller.transport.CloseIdleConnections() }

// newLentRequest makes a request of one from other code, and reports whether it is for an agent of the Client.
func (c *caller) newLentRequest(original *http.Request) (r *request, isForAgent bool) {
	agent, path := c.agentOf(original)
	r = &request{
		settings: c.settings, endpoint: lentEndpoint(original.Method, path), template: original, isLent: true,
		path: path, namespace: c.namespace, region: c.region, idempotent: !agentconn.IsChange(original.Method),
	}
	if original.URL.RawQuery != "" {
		r.query = original.URL.Query()
	}
	switch {
	case original.Body == nil, original.Body == http.NoBody:
	case original.GetBody == nil:
		r.upload = &upload{body: original.Body}
	default:
		r.getBody = original.GetBody
		original.Body.Close() // each attempt has its own
	}
	if agent != c.addresses[0] { // which stands for the agent in use
		r.named = agent
	}
	_, r.ownToken = tokenIn(original.Header)
	r.endless = path == eventsPath || path == "/v1/agent/monitor"
	if path != eventsPath { // there, the index is where it begins
		r.setBlocking()
	}
	return r, agent != nil
}

// lentRead is the endpoint of most requests of other code.
var lentRead = &endpoint{name: "HTTPClient", method: http.MethodGet}

// lentEndpoint returns the endpoint of a request of other code.
func lentEndpoint(method, path string) *endpoint {
	method = cmp.Or(method, http.MethodGet)
	if method == http.MethodGet && unhealthyStatus(path) == 0 {
		return lentRead
	}
	return &endpoint{name: lentRead.name, method: method, unhealthy: unhealthyStatus(path)}
}

// agentOf returns the agent that a request is for, and the path below its address; or nil if it is for another host. A proxy forwards
// it to its Host. Nomad's official client leaves out the path of an address.
func (c *caller) agentOf(req *http.Request) (*url.URL, string) {
	path := req.URL.EscapedPath()
	if strings.Contains(req.URL.Path+"/", "/../") { // it leads out of the path of an address
		return nil, path
	}
	for _, agent := range c.addresses {
		below, ok := strings.CutPrefix(path, agent.EscapedPath())
		if !ok || below != "" && below[0] != '/' {
			below, ok = path, strings.HasPrefix(path, "/v1/")
		}
		isHost := req.URL.Scheme == agent.Scheme && hostOf(req.URL) == hostOf(agent) && (req.Host == "" || strings.EqualFold(req.Host, req.URL.Host))
		if ok && (isHost || c.socket != "") {
			return agent, below
		}
	}
	return nil, path
}

// eventLimit is how long an event stream may be silent while it is read. Agents send something every 30 s.
const eventLimit = 75 * time.Second

// lentBody is a stream as other code expects the body of a response. Its errors are those of package http.
type lentBody struct {
	*stream
	reads sync.Mutex // held by a Read in progress
}

func (b *lentBody) Read(p []byte) (int, error) {
	b.reads.Lock()
	defer b.reads.Unlock()
	n, err := b.read(p)
	if err != nil && err != io.EOF {
		err = b.request.withOutcome(err)
	}
	return n, err
}

// Close keeps the connection if little of the response is left. From Go 1.27 on, net/http does that by itself.
func (b *lentBody) Close() error {
	if b.reads.TryLock() { // no Read is waiting
		end := time.AfterFunc(50*time.Millisecond, func() { b.stream.Close() })
		io.CopyN(io.Discard, b.body, 256<<10)
		end.Stop()
		b.reads.Unlock()
	}
	err := b.body.Close()
	b.stream.Close()
	return err
}
