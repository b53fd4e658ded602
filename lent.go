package nomad

import (
	"cmp"
	"context"
	"errors"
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
	// Each request needs a context of its own: after a lost connection, net/http leaves something in the one that it was given.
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

// eventLimit is how long an event stream may be silent while it is read. Agents send something every 30 s.
const eventLimit = 75 * time.Second
