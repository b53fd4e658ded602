package transport

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/lenient"
)

// stale is the query with which a server answers by itself, also without a leader.
const stale = "stale=true"

// newProbe makes a GET request that the Transport sends by itself, for the agent's own region. Its header tells it from the program's requests, for the logs
// of a proxy and for nomadtest.
func newProbe(config *Config, path, query string) *request {
	httpReq := &http.Request{Method: http.MethodGet, URL: &url.URL{RawQuery: query}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}}
	httpReq.Header.Set(agentconn.ProbeHeader, "true")
	if config.Compression {
		httpReq.Header.Set("Accept-Encoding", "gzip")
	}
	probe := newRequest(config, httpReq, path, &Options{OwnRegion: true, MaxSize: SmallResponse, Endpoint: Endpoint{Path: path}})
	probe.namespace = ""
	probe.isProbe = true
	return probe
}

// newProbe makes a probe on behalf of a request. It is for the same region, and has the same token and headers, which a proxy may require.
func (r *request) newProbe(path, query string) *request {
	probe := newProbe(r.config, path, query)
	probe.region = r.targetRegion()
	probe.callerToken = r.callerToken
	for name, values := range r.original.Header {
		if !perRequestHeader.MatchString(name) {
			probe.original.Header[name] = slices.Clone(values)
		}
	}
	return probe
}

// aboutContent matches the headers that belong to one request, and not to its sender.
var perRequestHeader = regexp.MustCompile(`(?i)^(content-|accept|if-|range$|expect$|connection$|upgrade$|sec-websocket-|idempotency-key$)`)

// newTokenProbe makes a probe with a token, for the agent that has responded to a request.
func (r *request) newTokenProbe(path, token string) *request {
	probe := newProbe(r.config.withToken(token), path, "")
	probe.agent = r.agent
	probe.region = r.config.Region
	return probe
}

// fetch sends a probe to its agent once, and decodes the response into out unless that is nil.
func (r *request) fetch(ctx context.Context, conns *connections, out any) error {
	return newAttempt(ctx, r, r.agent).fetch(conns, out)
}

// fetch is request.fetch for an attempt that has begun. The error names the request.
func (a *attempt) fetch(conns *connections, out any) error {
	defer a.end()
	req := a.request
	res, err := a.exchange(conns)
	defer closeBody(res)
	a.log(res, err)
	if err == nil && req.isNeverFromServer(res.Header, req.contentOf(res)) {
		if req.route.neverSends != 0 { // For other routes, a header is the only sign.
			a.agent.noteStopping()
		}
		err = failure{error: errStopping, temporary: true}
	}
	if err != nil {
		return req.wrap(err)
	}
	body := res.Body.(*bufferedBody).buffer.Bytes()
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = slices.Clone(body)
		return nil
	}
	err = lenient.CheckValues(body, req.MaxSize)
	if err == nil {
		err = lenient.Decode(body, out)
	}
	if err != nil {
		return req.wrap(fmt.Errorf("%w: status %d, content type %q: %w", ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"), err))
	}
	return nil
}

// showsOutage reports whether the error of a probe says that the agent or its leader cannot be reached. A probe that is refused or dropped says nothing:
// a proxy may limit the rate of requests, or forward only some paths.
func showsOutage(err error) bool {
	return errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrTooManyRequests) && !agentconn.IsLost(err) && !isProxyNotFound(err)
}
