package nomad

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/show"
)

// endpoint describes an endpoint of the API.
type endpoint struct {
	name      string // of the method that calls it
	method    string
	path      string
	role      string                           // required role of the agent, if any: server or client
	acl       string                           // required ACL capability, if any
	since     string                           // the Nomad version that added it, where supported agents may be older
	limit     int64                            // default limit of a response in bytes; 0 stands for smallResponse
	once      bool                             // a request that may have reached the agent is not sent again
	secrets   *regexp.Regexp                   // what of its messages is secret, if anything
	unhealthy int                              // the status with which it sends its document if something is unhealthy
	decode    func(body []byte, out any) error // nil stands for decodeJSON

	isAnyDocument bool // the program chooses what the response is decoded into, so nothing limits its values
}

// These are the paths that the way of a request knows, whichever way it was made.
const (
	leaderPath    = "/v1/status/leader"
	peersPath     = "/v1/status/peers"
	regionsPath   = "/v1/regions"
	healthPath    = "/v1/agent/health"
	autopilotPath = "/v1/operator/autopilot/health"
	ownTokenPath  = "/v1/acl/token/self"
	eventsPath    = "/v1/event/stream"
)

// unhealthyStatus returns the status with which an endpoint that has no typed method sends its document if something is unhealthy, or 0.
func unhealthyStatus(path string) int {
	if path == autopilotPath {
		return http.StatusTooManyRequests
	}
	return 0
}

// stale is the query with which a server answers by itself, also without a leader.
var stale = url.Values{"stale": {"true"}}

// request is a request, with all that decides how it is sent and what its errors say. There is one kind: requests of other code, which come through
// HTTPClient, differ only in their template.
type request struct {
	settings *settings
	endpoint *endpoint
	template *http.Request // what is sent. next adds the agent, the token and what else the Client sends
	isLent   bool          // it comes from other code, for which a response that reports a failure is a response
	ownToken string        // the token in the template, if any

	path       string // escaped, below the address of an agent
	query      url.Values
	namespace  string                        // that the request is for, unless its query has one
	region     string                        // that the request is for, unless its query has one; empty for the agent's own
	upload     *upload                       // the body, if it can be read only once
	getBody    func() (io.ReadCloser, error) // returns the body, if it can be sent again
	idempotent bool
	wait       time.Duration // how long it may take beyond the time limit
	isBlocking bool          // it spends that time waiting for a change
	anyContent bool          // the response can be a web page
	endless    bool          // the response is a log or events: it ends when another agent is in use
	named      *url.URL      // the only agent that may get it, if a lent request names one

	// receive reads what has to arrive before an attempt has succeeded: the body, or the beginning of a stream. It is nil if the headers are enough.
	receive func(ctx context.Context, res *http.Response) error

	// What changes from one attempt to the next.
	token    string    // the Client's ACL token
	renewed  string    // the token that is sent in place of ownToken, if any
	agent    *url.URL  // that is asked; nil for a lent request to another host
	deadline time.Time // when there is no time left to send it again
	attempts int
	retries  int          // of WithRetries, that it has used or waited out
	budget   *retryBudget // that the retry under way is taken from, if any

	marks *marks // of the Client's agents; nil for other hosts, and for questions that lead to no other

	mayHaveActed bool // an attempt has succeeded, or has failed without proof that it had no effect

	hasArrived atomic.Bool // something has arrived on the stream since the last check
}

// upload is a body that can be read once. Until that has begun, the request can be sent again.
type upload struct {
	body  io.Reader
	began atomic.Bool
}

func (u *upload) hasBegun() bool { return u != nil && u.began.Load() }

func (u *upload) Read(p []byte) (int, error) {
	u.began.Store(true)
	return u.body.Read(p)
}

// Close is called by net/http at the end of each attempt.
func (u *upload) Close() error {
	if closer, ok := u.body.(io.Closer); ok && u.began.Load() {
		return closer.Close()
	}
	return nil
}

// end closes a body that no attempt has read.
func (u *upload) end() {
	if u != nil && !u.began.Swap(true) {
		u.Close()
	}
}

// newRequest makes a request to an endpoint.
func (s *settings) newRequest(ep *endpoint, query url.Values) *request {
	return &request{
		settings:   s,
		endpoint:   ep,
		template:   &http.Request{Method: ep.method, URL: &url.URL{RawQuery: query.Encode()}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}},
		path:       ep.path,
		query:      query,
		namespace:  s.namespace,
		region:     s.region,
		idempotent: !ep.once,
	}
}

// newJSONRequest makes a request with a JSON body to an endpoint.
func (s *settings) newJSONRequest(ep *endpoint, body any) (*request, error) {
	encoded, err := jsonv2.Marshal(body)
	if err != nil {
		return nil, invalidArgument(ep.name, "%v", err)
	}
	r := s.newRequest(ep, nil)
	r.setBody(encoded)
	r.template.Header.Set("Content-Type", "application/json")
	return r, nil
}

// question makes a request that the Client sends on behalf of another one. It is for the same region, and has the same token and headers, which a proxy may
// require.
func (r *request) question(path string, query url.Values) *request {
	q := r.settings.newRequest(&endpoint{name: r.endpoint.name, method: http.MethodGet, path: path}, query)
	q.namespace, q.region = "", r.targetRegion()
	q.token, q.ownToken, q.renewed = r.token, r.ownToken, r.renewed
	for name, values := range r.template.Header {
		if !aboutContent.MatchString(name) {
			q.template.Header[name] = slices.Clone(values)
		}
	}
	q.markAsCheck()
	return q
}

// markAsCheck tells a request that the program has not made from those that it has, for the logs of a proxy and for nomadtest.
func (r *request) markAsCheck() { r.template.Header.Set(agentconn.CheckHeader, "true") }

// aboutContent matches the headers that belong to one request, and not to its sender.
var aboutContent = regexp.MustCompile(`(?i)^(content-|accept|if-|range$|expect$|connection$|upgrade$|sec-websocket-|idempotency-key$)`)

// setBody sets a body that can be sent again.
func (r *request) setBody(text []byte) {
	r.upload = nil
	if r.isLent { // the request of other code must stay as it is
		r.template = new(*r.template)
	}
	r.template.ContentLength = int64(len(text))
	r.getBody = func() (io.ReadCloser, error) {
		if len(text) == 0 {
			return http.NoBody, nil
		}
		return io.NopCloser(bytes.NewReader(text)), nil
	}
}

// newBody returns the body for an attempt, or nil if the request has none.
func (r *request) newBody() (io.ReadCloser, error) {
	switch {
	case r.upload != nil:
		return r.upload, nil
	case r.getBody != nil:
		return r.getBody()
	}
	return nil, nil
}

// setDeadline sets when there is no time left to send the request again: after the limit of WithTimeout, or with the context. The wait of a profile is not
// added, because a retry would need all of it.
func (r *request) setDeadline(ctx context.Context) {
	r.deadline = time.Now().Add(r.settings.timeout)
	if callers, ok := ctx.Deadline(); ok && callers.Before(r.deadline) {
		r.deadline = callers
	}
}

// next returns the http.Request of the next attempt. It is a copy, because a wrapper may change what it gets.
func (r *request) next(ctx context.Context) (*http.Request, error) {
	body, err := r.newBody()
	if err != nil {
		return nil, err
	}
	if r.settings.serverName != "" {
		ctx = agentconn.WithName(ctx, r.settings.serverName)
	}
	req := r.template.Clone(ctx)
	req.Body, req.GetBody = body, r.getBody
	if req.Header == nil {
		req.Header = http.Header{}
	}
	r.setEncoding(req.Header)
	if r.agent != nil {
		r.direct(req)
	}
	if r.settings.httpClient != nil && r.repetition() != atOnce {
		hideIdempotencyKey(req.Header)
	}
	if r.ownToken != "" {
		value, _ := tokenIn(req.Header)
		*value = strings.Replace(strings.TrimSpace(*value), r.ownToken, cmp.Or(r.renewed, r.ownToken), 1)
	}
	return req, nil
}

// direct directs a request to the agent that is asked, and adds what the Client sends there: its headers, its token, and the namespace and region. What
// the request has itself stays.
func (r *request) direct(req *http.Request) {
	req.URL.Scheme, req.URL.Host, req.Host = r.agent.Scheme, r.agent.Host, r.agent.Host
	path := r.agent.EscapedPath() + r.path
	req.URL.Path, _ = url.PathUnescape(path)
	req.URL.RawPath = ""
	if req.URL.EscapedPath() != path { // package url sets it only then, too
		req.URL.RawPath = path
	}
	if query := r.fullQuery(); len(query) > len(r.query) { // or it stays as other code has written it
		req.URL.RawQuery = query.Encode()
	}
	if r.isBlocking && (r.attempts > 1 || r.budget != nil) { // a blocking query does not wait again: there may be no time for that
		query := req.URL.Query()
		query.Del("index")
		req.URL.RawQuery = query.Encode()
	}
	for name, values := range r.settings.header {
		if _, has := req.Header[name]; !has {
			req.Header[name] = slices.Clone(values)
		}
	}
	if r.ownToken == "" && r.token != "" {
		req.Header.Set("X-Nomad-Token", r.token)
	}
}

// setEncoding sets how the response may be compressed.
func (r *request) setEncoding(header http.Header) {
	switch {
	case r.settings.compression && !r.isLent:
		header.Set("Accept-Encoding", "gzip")
	case r.settings.compression && header["Accept-Encoding"] != nil: // other code decompresses what it has asked for
	case r.settings.httpClient != nil:
		header.Set("Accept-Encoding", "identity") // or an http.Transport asks for gzip
	default:
		header.Del("Accept-Encoding") // agents respond much faster without
	}
}

// fullQuery returns the query with the namespace and the region that the request is for.
func (r *request) fullQuery() url.Values {
	return withDefault(withDefault(r.query, "namespace", r.namespace), "region", r.region)
}

// targetRegion returns the region that the request is for, or "" for the agent's own.
func (r *request) targetRegion() string {
	if r.query.Has("region") {
		return r.query.Get("region")
	}
	return r.region
}

// dispatchPath matches the endpoints that dispatch a job.
var dispatchPath = regexp.MustCompile(`^/v1/job/.+/dispatch(/payload)?$`)

// isAboutHealth reports whether the request asks if the cluster works. Such a request must not wait until it does.
func (r *request) isAboutHealth() bool {
	return r.path == healthPath || r.path == leaderPath || r.path == autopilotPath
}

// isForServer reports whether a request is passed on to the leader. Those below /v1/agent/ and /v1/client/ are for an agent itself.
func (r *request) isForServer() bool {
	return !strings.HasPrefix(r.path, "/v1/agent/") && !strings.HasPrefix(r.path, "/v1/client/")
}

// isStale reports whether a server may answer the request from its own state, without the leader.
func (r *request) isStale() bool { return r.query.Has("stale") && r.query.Get("stale") != "false" }

// setBlocking notes whether the request is a blocking query, and how long an agent may hold it until something changes.
func (r *request) setBlocking() {
	if index := r.query.Get("index"); index == "" || index == "0" {
		return
	}
	const longest = 5 * time.Minute // for agents, which add up to a sixteenth
	wait, err := time.ParseDuration(r.query.Get("wait"))
	if err != nil || wait <= 0 || wait > longest {
		wait = longest
	}
	r.isBlocking, r.wait = true, wait+wait/16
}

// withDefault returns query with a value for name, unless it has one or the value is empty. It does not change query.
func withDefault(query url.Values, name, value string) url.Values {
	if value == "" || query.Has(name) {
		return query
	}
	query = maps.Clone(query)
	if query == nil {
		query = url.Values{}
	}
	query.Set(name, value)
	return query
}

// address returns the address of the agent that was asked last, for people.
func (r *request) address() string {
	if r.agent == nil || r.settings.socket != "" {
		return r.settings.address()
	}
	return r.agent.String()
}

// error adds the request to an error that does not have it.
func (r *request) error(err error) error {
	switch err.(type) {
	case *APIError, *argumentError, *requestError, failures:
		return err
	}
	text := strings.TrimPrefix(r.clean(err.Error()), "nomad: ")
	return &requestError{fmt.Sprintf("nomad: %s %s%s: %s", r.endpoint.method, r.address(), r.clean(r.path), text), err}
}

// apiError makes an error of a response whose meaning is known.
func (r *request) apiError(status int, text string, kinds ...error) *APIError {
	return &APIError{Method: r.endpoint.method, Address: r.address(), Path: r.clean(r.path), StatusCode: status, Message: r.clean(text), kinds: kinds}
}

// maxMessage is how many bytes of an agent's message an error has.
const maxMessage = 1 << 10

// clean returns text from the network on one line, without the secrets of the request.
func (r *request) clean(text string) string {
	if text == "" {
		return ""
	}
	if r.endpoint.secrets != nil {
		text = r.endpoint.secrets.ReplaceAllString(text, show.Mark)
	}
	secrets := slices.Concat([]string{r.token, r.ownToken}, secretsOf(r.settings.header))
	if !r.isLent {
		secrets = append(secrets, secretsOf(r.template.Header)...)
	}
	return show.Message(show.Redact(text, secrets...), maxMessage)
}

// budgetKey returns the key of a request. Its resource is a word such as job, nodes or agent.
func (r *request) budgetKey(use budgetUse) budgetKey {
	resource, _, _ := strings.Cut(strings.TrimPrefix(r.path, "/v1/"), "/")
	return budgetKey{r.settings.addresses[0].Host, r.targetRegion(), resource, use}
}

// repetition says when a request may be sent again if an agent may have acted on it.
type repetition int

const (
	never repetition = iota
	afterPause
	atOnce
)

// repetition returns the class of a request. Nomad recognizes a dispatch by its idempotency token, but only once the earlier attempt has ended. Two at the same
// moment make two jobs, or from Nomad 1.11.2 on name a job that does not exist. That holds also if the program calls the request idempotent.
func (r *request) repetition() repetition {
	switch {
	case r.query.Get("idempotency_token") != "" && dispatchPath.MatchString(r.path):
		return afterPause
	case r.idempotent:
		return atOnce
	}
	return never
}
