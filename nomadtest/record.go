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

// maxRecord is how many requests an agent remembers, maxRequestBody how much of each it reads, and maxNoted how much it
// remembers of a response that reports a failure.
const (
	maxRequests    = 10_000
	maxRequestBody = 4 << 20
	maxMessage     = 200
)

// Request is a request to an agent, with the status of its response. When it is printed or encoded as JSON, headers and
// body are left out. So are query parameters that Nomad does not define.
type Request struct {
	Time   time.Time
	Method string
	Path   string // such as /v1/agent/members
	Query  url.Values
	Header http.Header  // without the token
	Token  nomad.Secret // of the header X-Nomad-Token or Authorization
	Body   []byte       // at most 4 MiB

	Status int  // of the response; 0 if there is none, or none yet
	Fault  bool // it met a fault

	message string // the begin of a body that reports a failure
	partial bool   // the response was cut short
}

// String returns the request and its response on one line, such as "GET /v1/agent/members: 500 No cluster leader
// (fault)".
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

// shownParameters are those that agents know. Others may hold anything.
var shownParameters = []string{
	"address", "consistent", "debug", "follow", "gc", "index", "log_include_location", "log_json", "log_level", "logs_since", "namespace",
	"node", "node_id", "on_disk", "per_page", "plain", "prefix", "pretty", "prune", "region", "seconds", "server_id", "service_name",
	"stale", "topic", "type", "wait",
}

// shownQuery is the query without the values of other parameters.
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

// clean returns text on one line, without the secrets of the request.
func (r Request) sanitize(text string) string {
	return show.Message(show.Redact(text, r.Token.Reveal()), 1<<10)
}

// Format prints what String returns, whatever the verb.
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

// failed reports whether the test that sent the request may have failed for it.
func (r Request) failed() bool { return r.partial || r.Status == 0 || r.Status >= 400 }

// record has the requests that an agent received.
type record struct {
	mu       sync.Mutex
	requests []*Request // ring buffer once it is full
	oldest   int
}

// Requests returns the last 10,000 requests that the agent received, the oldest first. Requests with a fault are
// included. Requests that were refused because of MaxConns are not, and neither are the probes that a Client sends
// by itself.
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

// isProbe reports whether a Client has sent a request on its own behalf. Tests count the requests of their programs.
func isProbe(r *http.Request) bool { return r.Header.Get(agentconn.ProbeHeader) != "" }

// remember reads a request's body and keeps the request. What is written to the writer that it gives is noted with it.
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
	return &recorder{wrappedWriter{w}, &r.mu, request}
}

// recorder notes a response in the record of its request.
type recorder struct {
	wrappedWriter
	mu      *sync.Mutex
	request *Request // guarded by mu
}

func (r *recorder) WriteHeader(status int) {
	if status == http.StatusNotFound && r.Header().Get("Vary") == "" { // A fault's 404 stands for the agent's. Without this, it is taken for a proxy's.
		r.Header().Set("Vary", "Accept-Encoding")
	}
	r.recordResponse(status, nil)
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(p []byte) (int, error) {
	r.recordResponse(http.StatusOK, p)
	return r.ResponseWriter.Write(p)
}

// note keeps the first status, and the begin of a body that says what failed.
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

// end notes that a response has ended, and whether it was complete. Package http sends the headers of one without a body
// when the handler returns.
func (r *recorder) end(complete bool) {
	if complete {
		r.recordResponse(http.StatusOK, nil)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.request.partial = true
}

// fault notes that the request met a fault.
func (r *recorder) markFault() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.request.Fault = true
}
