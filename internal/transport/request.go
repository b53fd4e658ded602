package transport

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/show"
)

// request is what is to be sent, and what has become of it so far. It belongs to one goroutine. The monitor reads it only during an attempt.
type request struct {
	*Options
	config   *Config
	original *http.Request // newHTTPRequest adds the agent, the token and whatever else the Client sends
	body     requestBody
	route    *route
	class    // the class of the route, unless the program calls the request idempotent

	path          string     // escaped, below the address of an agent
	query         url.Values // without the Client's namespace and region
	namespace     string     // it is added to a query that has none
	region        string     // it is added to a query that has none; empty for the agent's own region
	callerToken   string     // the token that it carries, if any
	isFromLibrary bool       // this library has made it, so its headers are secret and its response is checked
	isProbe       bool
	failsFast     bool
	blocking      time.Duration // how long a blocking query waits for a change; 0 for other requests
	began         time.Time
	deadline      time.Time // when there is no time left to send it again

	// These two describe the job in the body, if there is one.
	jobRegion     string // empty if the job names none
	isMultiregion bool   // the request registers the job in several regions

	// isAboutOneAgent says that the Transport, and not the URL, has pinned the request.
	isAboutOneAgent bool

	// These change from one attempt to the next.
	pinned            *agent // the only agent that may get it, if there is one
	agent             *agent // where it was sent last; nil for another host
	token             string // the Client's token
	renewedToken      string // it is sent in place of ownToken
	attempts          int
	mayHaveActed      bool // an agent may have carried out an attempt, also of a read
	wasNomadConfirmed bool // the Client knew that its agents are Nomad's when the attempt began
	wasDenied         bool // the last attempt has failed for lack of permission
	hasLackedLeader   bool // the last attempt has failed because there was no leader
	acceptsNotFound   bool // a 404 counts even without Nomad's mark
}

// noOptions are the Options of requests through HTTPClient.
var noOptions Options

// newRequest reads a request, whose path below the address of an agent is given. Only this library's own requests have Options.
func newRequest(config *Config, httpReq *http.Request, path string, opts *Options) *request {
	ctx := httpReq.Context()
	req := &request{
		Options: cmp.Or(opts, &noOptions), config: config, original: httpReq, body: requestBodyOf(httpReq), path: path,
		namespace: config.Namespace, isFromLibrary: opts != nil, began: time.Now(),
	}
	req.query = req.Query
	if req.query == nil && httpReq.URL.RawQuery != "" {
		req.query = httpReq.URL.Query()
	}
	if !req.OwnRegion {
		req.region = config.Region
	}
	if !req.isFromLibrary {
		_, req.callerToken = tokenIn(httpReq.Header)
	}

	req.route = routeOf(req.method(), path, req.query)
	req.class = req.route.class
	if req.repeat == never && (req.Idempotent || ctx.Value(idempotentKey{}) != nil) {
		req.repeat = always
	}
	if !req.isStream { // For the event stream, the index says where it begins.
		req.blocking = blockingWait(req.query)
	}
	if req.isFromLibrary {
		req.isStream = req.BeginStream != nil
	}
	req.failsFast = req.isUrgent || ctx.Value(failFastKey{}) != nil

	req.setDeadline()
	return req
}

// setDeadline sets when the retries end. The Wait of a profile is not added, because a retry would need all of it.
func (r *request) setDeadline() {
	r.deadline = r.began.Add(r.timeout())
	if deadline, ok := r.original.Context().Deadline(); ok && deadline.Before(r.deadline) {
		r.deadline = deadline
	}
}

// shortenWait makes a blocking query wait for at most this much longer.
func (r *request) shortenWait(left time.Duration) {
	r.blocking = min(r.blocking, time.Since(r.began)+left)
	r.setDeadline()
}

// blockingWait returns how long a query asks to wait for a change, or 0 if it is no blocking query.
func blockingWait(query url.Values) time.Duration {
	if index := query.Get("index"); index == "" || index == "0" {
		return 0
	}
	const longest = 5 * time.Minute // Agents wait no longer.
	wait, err := time.ParseDuration(query.Get("wait"))
	if err != nil || wait <= 0 || wait > longest {
		return longest
	}
	return wait
}

// BlockingWait returns how long an agent may hold a request until something changes, or 0 if it is no blocking query.
func BlockingWait(query url.Values) time.Duration { return withJitter(blockingWait(query)) }

// withJitter returns a wait with the most that agents add to it.
func withJitter(wait time.Duration) time.Duration { return wait + wait/16 }

// timeout returns how long the request and its retries may take.
func (r *request) timeout() time.Duration {
	if r.isStream {
		return r.config.StreamTimeout
	}
	return r.config.Timeout + withJitter(r.blocking)
}

func (r *request) method() string { return cmp.Or(r.original.Method, http.MethodGet) }

// targetRegion returns the region that the request is for, or "" for the agent's own.
func (r *request) targetRegion() string {
	if r.query.Has("region") {
		return r.query.Get("region")
	}
	return r.region
}

// isStale reports whether a server may answer the request from its own state.
func (r *request) isStale() bool {
	return !r.isWrite && r.query.Has("stale") && r.query.Get("stale") != "false"
}

// needsLeader reports whether an agent passes the request on to the leader.
func (r *request) needsLeader() bool { return !r.route.isLocal && !r.isStale() }

// mayTakeLong reports whether a healthy agent may keep the request waiting.
func (r *request) mayTakeLong() bool { return r.blocking > 0 || r.Wait > 0 || r.isStream }

// lacksCredential reports whether the Client has a token, a password or a header that the request does not carry itself.
func (r *request) lacksCredential() bool {
	for name := range r.config.Header {
		if name != "User-Agent" && r.original.Header[name] == nil {
			return true
		}
	}
	return r.callerToken == "" && r.config.Token.current() != ""
}

// newHTTPRequest returns what is sent to r.agent. It is a copy, because a wrapper may change what it gets.
func (r *request) newHTTPRequest(ctx context.Context) (*http.Request, error) {
	body, err := r.body.open()
	if err != nil {
		return nil, err
	}
	httpReq := r.original.Clone(ctx)
	httpReq.Body = body
	httpReq.GetBody = r.body.get
	httpReq.ContentLength = r.body.length
	httpReq.RequestURI = ""
	if httpReq.Header == nil {
		httpReq.Header = http.Header{}
	}
	if r.callerToken != "" {
		value, _ := tokenIn(httpReq.Header)
		*value = strings.Replace(strings.TrimSpace(*value), r.callerToken, cmp.Or(r.renewedToken, r.callerToken), 1)
	}
	if r.agent == nil {
		return httpReq, nil
	}

	address := r.agent.url
	httpReq.URL.Scheme = address.Scheme
	httpReq.URL.Host = address.Host
	httpReq.Host = address.Host
	SetPath(httpReq.URL, address.EscapedPath()+r.path)
	if query := withDefault(withDefault(r.query, "namespace", r.namespace), "region", r.region); len(query) > len(r.query) {
		httpReq.URL.RawQuery = query.Encode()
	}
	if r.blocking > 0 && r.attempts > 1 {
		query := httpReq.URL.Query()
		left := max(r.blocking-time.Since(r.began), time.Millisecond) // With 0, an agent would wait for five minutes.
		query.Set("wait", fmt.Sprintf("%dms", left.Milliseconds()))
		httpReq.URL.RawQuery = query.Encode()
	}
	for name, values := range r.config.Header {
		if _, has := httpReq.Header[name]; !has {
			httpReq.Header[name] = slices.Clone(values)
		}
	}
	if r.callerToken == "" && r.token != "" {
		httpReq.Header["X-Nomad-Token"] = []string{r.token}
	}
	return httpReq, nil
}

// SetPath sets the path of a URL to an escaped one.
func SetPath(u *url.URL, path string) {
	u.Path, _ = url.PathUnescape(path)
	u.RawPath = ""
	if u.EscapedPath() != path { // Package url sets it only then, too.
		u.RawPath = path
	}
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
func (r *request) address() string { return r.config.display(r.agent) }

// wrap adds the request to an error that does not have it.
func (r *request) wrap(err error) error {
	switch err.(type) {
	case *StatusError, *requestError, failoverErrors:
		return err
	}
	text := strings.TrimPrefix(r.redact(err.Error()), "nomad: ")
	return &requestError{
		text: fmt.Sprintf("nomad: %s %s%s: %s", r.method(), r.address(), r.redact(r.path), text), err: err,
		address: r.address(), reason: text,
	}
}

// statusError makes an error of a response whose meaning is known.
func (r *request) statusError(status int, text string, kinds ...error) *StatusError {
	return &StatusError{
		Method: r.method(), Address: r.address(), Path: r.redact(r.path), StatusCode: status, Message: r.redact(text), Kinds: kinds,
		public: r.config.PublicError,
	}
}

// maxMessage is how many bytes of an agent's message an error has.
const maxMessage = 1 << 10

// redact returns text from the network on one line, without the secrets of the request.
func (r *request) redact(text string) string {
	if text == "" {
		return ""
	}
	if r.Endpoint.Secrets != nil {
		text = r.Endpoint.Secrets.ReplaceAllString(text, show.Mark)
	}
	secrets := slices.Concat([]string{r.token, r.callerToken}, secretsOf(r.config.Header))
	if r.isFromLibrary {
		secrets = append(secrets, secretsOf(r.original.Header)...)
	}
	return show.Message(show.Redact(text, secrets...), maxMessage)
}
