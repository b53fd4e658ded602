package nomadtest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/show"
)

const (
	maxRequests    = 10_000  // number of requests that an agent keeps
	maxRequestBody = 4 << 20 // number of bytes kept from each request body
	maxMessage     = 200     // number of bytes kept from the body of an error response
)

// A Request is a request that an agent has received, together with the status of its response. When
// it is printed or encoded as JSON, the headers and the body are omitted, and the values of unknown
// query parameters are redacted.
type Request struct {
	Time   time.Time    `json:"time"`
	Method string       `json:"method"`
	Path   string       `json:"path"` // for example, /v1/agent/members
	Query  url.Values   `json:"query"`
	Header http.Header  // the headers, except those that carry the token
	Token  nomad.Secret // the token from X-Nomad-Token or Authorization
	Body   []byte       // the first 4 MiB of the body

	Status int  `json:"status"` // the status code of the response, or 0 if none has been sent
	Fault  bool `json:"fault"`  // whether a fault was applied to the request

	message string // the start of the body of an error response
	partial bool   // whether the response was cut short
}

// String returns the request and its response on one line, such as "GET /v1/agent/members: 500 No
// cluster leader (fault)".
func (r Request) String() string {
	u := url.URL{Path: r.Path, RawQuery: r.shownQuery()}
	text := r.Method + " " + u.String() + ": no response"
	if r.Status != 0 {
		text = strings.TrimSpace(fmt.Sprintf("%s %s: %d %s", r.Method, u.String(), r.Status, r.message))
	}
	if r.partial && r.Status != 0 {
		text += ", cut short"
	}
	if r.Fault {
		text += " (fault)"
	}
	return r.sanitize(text)
}

// shownParameters lists the query parameters whose values are safe to print. Any other parameter
// might contain a secret.
var shownParameters = []string{
	"address", "consistent", "debug", "follow", "gc", "index", "log_include_location", "log_json", "log_level", "logs_since", "namespace",
	"node", "node_id", "on_disk", "per_page", "plain", "prefix", "pretty", "prune", "region", "seconds", "server_id", "service_name",
	"stale", "topic", "type", "wait",
}

// shownQuery returns the query string, with the values redacted for all parameters that are not in
// shownParameters.
func (r Request) shownQuery() string {
	shown := url.Values{}
	for name, values := range r.Query {
		if !slices.Contains(shownParameters, name) {
			values = []string{"redacted"}
		}
		shown[name] = values
	}
	return shown.Encode()
}

// sanitize returns text as a single line, with the request's token redacted.
func (r Request) sanitize(text string) string {
	return show.Message(show.Redact(text, r.Token.Reveal()), 1<<10)
}

// Format prints the result of String, regardless of the verb.
func (r Request) Format(f fmt.State, _ rune) { io.WriteString(f, r.String()) }

// MarshalJSON encodes the request as an object, such as
//
//	{"time":"2026-11-02T15:04:05Z","method":"GET","path":"/v1/agent/members","query":"region=eu","status":500,"fault":true}
//
// Empty fields are left out.
func (r Request) MarshalJSON() ([]byte, error) {
	return show.JSON(struct {
		Time   time.Time `json:"time"`
		Method string    `json:"method"`
		Path   string    `json:"path"`
		Query  string    `json:"query,omitempty"`
		Status int       `json:"status,omitzero"`
		Fault  bool      `json:"fault,omitzero"`
	}{r.Time, r.sanitize(r.Method), r.sanitize(r.Path), r.sanitize(r.shownQuery()), r.Status, r.Fault})
}

// failed reports whether the request got an error response, an incomplete response or no response
// at all.
func (r Request) failed() bool { return r.partial || r.Status == 0 || r.Status >= 400 }

// A record holds the requests that an agent has received.
type record struct {
	mu       sync.Mutex
	requests []*Request // used as a ring buffer once it has maxRequests elements
	oldest   int
}

// Requests returns the last 10,000 requests that the agent has received, oldest first. The list
// includes requests to which a fault was applied. It does not include requests that were refused
// because of MaxConns, or the probes that a Client sends on its own behalf.
func (r *record) Requests() []Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	requests := make([]Request, 0, len(r.requests))
	for i := range r.requests {
		requests = append(requests, *r.requests[(r.oldest+i)%len(r.requests)])
	}
	return requests
}

// ForgetRequests removes all requests from the list that Requests returns.
func (r *record) ForgetRequests() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requests = nil
	r.oldest = 0
}

// isProbe reports whether r is a probe that a Client sent on its own behalf. Probes are not
// recorded, because tests want to count only the requests that their own code makes.
func isProbe(r *http.Request) bool { return r.Header.Get(agentconn.ProbeHeader) != "" }

// recordRequest adds a request and its body to the record. It returns a writer that wraps w and
// records the response.
func (r *record) recordRequest(w http.ResponseWriter, from *http.Request) *recorder {
	var body []byte
	if from.Body != nil && from.Body != http.NoBody {
		body, _ = io.ReadAll(io.LimitReader(from.Body, maxRequestBody))
		from.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), from.Body))
	}
	header := from.Header.Clone()
	header.Del("X-Nomad-Token")
	header.Del("Authorization")
	request := &Request{Time: time.Now(), Method: from.Method, Path: from.URL.Path, Query: from.URL.Query(), Header: header,
		Token: nomad.NewSecret(tokenOf(from)), Body: body}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case isProbe(from):
	case len(r.requests) < maxRequests:
		r.requests = append(r.requests, request)
	default:
		r.requests[r.oldest] = request
		r.oldest = (r.oldest + 1) % maxRequests
	}
	return &recorder{wrappedWriter: wrappedWriter{w}, mu: &r.mu, request: request}
}

// A recorder is an http.ResponseWriter that stores the outcome of a response in its Request.
type recorder struct {
	wrappedWriter
	mu      *sync.Mutex
	request *Request // guarded by mu

	// hasReachedAgent is set once the faults have passed the request on to the agent's own handler.
	hasReachedAgent bool
}

func (r *recorder) WriteHeader(status int) {
	isInjectedDenial := status == http.StatusForbidden && !r.hasReachedAgent
	if (isInjectedDenial || status == http.StatusNotFound) && r.Header().Get("Vary") == "" {
		// An injected 403 or 404 should look as if it came from the agent. Without the Vary header,
		// a Client would attribute it to a proxy.
		r.Header().Set("Vary", "Accept-Encoding")
	}
	r.recordResponse(status, nil)
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(p []byte) (int, error) {
	r.recordResponse(http.StatusOK, p)
	return r.ResponseWriter.Write(p)
}

// recordResponse stores the status code if none has been stored yet. For an error response, it also
// stores the start of the body.
func (r *recorder) recordResponse(status int, body []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.request.Status == 0 && status >= 200 {
		r.request.Status = status
	}
	if r.request.Status >= 400 && r.request.message == "" && r.Header().Get("Content-Encoding") == "" {
		r.request.message = string(body[:min(len(body), maxMessage)])
	}
}

// end records that the handler has finished, and whether the response was complete. If a handler
// returns without writing anything, net/http sends status 200, so end records that status.
func (r *recorder) end(complete bool) {
	if complete {
		r.recordResponse(http.StatusOK, nil)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.request.partial = true
}

// markFault records that a fault was applied to the request.
func (r *recorder) markFault() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.request.Fault = true
}
