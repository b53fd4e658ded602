package nomad

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// lentTransport sends the requests of other code in the same way as the requests of the Client.
type lentTransport struct{ caller *caller }

// RoundTrip sends a request, again if need be.
func (t *lentTransport) RoundTrip(original *http.Request) (*http.Response, error) {
	r, isForAgent := t.caller.newLentRequest(original)
	defer r.upload.end()
	ctx := original.Context()
	r.setDeadline(ctx)
	s := newLentStream(ctx, r)
	if s != nil {
		ctx = s.ctx
	}
	if r.isBlocking {
		s.endAfter(r.settings.timeout + r.wait)
		defer s.start.Stop()
	}
	res, err := t.caller.sendLent(ctx, r, isForAgent)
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
	res.Body = newLentBody(r, res.Body, s)
	return res, nil
}

// sendLent sends a request of other code.
func (c *caller) sendLent(ctx context.Context, r *request, isForAgent bool) (*http.Response, error) {
	if !isForAgent {
		return c.sendElsewhere(ctx, r)
	}
	if err := r.readJob(ctx); err != nil {
		return nil, err
	}
	if r.path == eventsPath {
		return c.send(ctx, r, c.attemptEvents)
	}
	return c.send(ctx, r, c.attemptLent)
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
