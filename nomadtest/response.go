package nomadtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A responseError is an error response with a plain-text body, as agents send it.
type responseError struct {
	status int
	text   string
	kind   errorKind
}

func (f *responseError) Error() string { return f.text }

// An errorKind determines what happens to an error when an agent forwards it.
type errorKind int

const (
	plainKind errorKind = iota // each agent that forwards the error adds a prefix
	codedKind                  // the error is forwarded unchanged
)

func errorf(status int, format string, args ...any) error {
	return &responseError{status: status, text: fmt.Sprintf(format, args...)}
}

// codedErrorf is like errorf, but the error keeps its status and message when an agent forwards it.
func codedErrorf(status int, format string, args ...any) error {
	return &responseError{status: status, text: fmt.Sprintf(format, args...), kind: codedKind}
}

// invalidMethod returns the error "Invalid method" with the given status. Agents send it with 405
// for the wrong HTTP method, and with 501 if they have the wrong role for the endpoint.
func invalidMethod(status int) error { return errorf(status, "Invalid method") }

const (
	permissionDenied = "Permission denied"
	tokenNotFound    = "ACL token not found"
	badJWT           = "failed to parse signed token: go-jose/go-jose: compact JWS format must have three parts"
	tokenExpired     = "ACL token expired"
	badUUID          = "acl token lookup failed: index error: UUID must be 36 characters"
)

const noLeader = "No cluster leader"

// noRegion is the error message for a region that has no running server in the gossip pool.
const noRegion = "No path to region"

// errNoEndpoint is the response to a path that does not exist in the agent's version.
var errNoEndpoint = errorf(404, "")

// notImitated returns the response to a request that this package does not simulate. The status is
// 501 rather than 404, because a program would take 404 to mean that the requested object does not
// exist. The advice includes the method, so that a response for a write does not replace the list that
// has the same path.
func notImitated(r *http.Request) error {
	request := r.Method + " " + r.URL.Path
	return errorf(http.StatusNotImplemented, "nomadtest does not imitate %s. Give the agent a response: "+
		"agent.Inject(nomadtest.Status(200, `{}`), nomadtest.On(%q))", request, request)
}

var (
	errPermission = errorf(403, permissionDenied)
	errNoACLs     = errorf(400, "ACL support disabled")
	errNoLeader   = errorf(500, noLeader)
	errNoRegion   = errorf(500, noRegion)

	// errNotRegistered is never sent as a response. It signals that the request needs a server and
	// has to wait until the client agent has registered with one.
	errNotRegistered = errors.New("the client has not registered")
)

// errEmptyStream is the response of a log stream to an invalid token. It has status 200 and an
// empty body.
var errEmptyStream = errorf(http.StatusOK, "")

var errTwoTargets = errorf(400, "Cannot target node and server simultaneously")

// forwardedError returns err as an agent reports it after receiving it from another agent. Most
// errors get the prefix "rpc error: ".
func forwardedError(err error) error {
	f, ok := errors.AsType[*responseError](err)
	if !ok || f.kind == codedKind || f.text == permissionDenied {
		return err
	}
	return &responseError{status: f.status, text: "rpc error: " + f.text}
}

// writeError writes an error response.
//
// Like a real agent, writeError turns a 500 into a 403 if the message ends in "Permission denied".
// It checks only the end, because a forwarded error can start with "rpc error: ".
func (a *machine) writeError(w http.ResponseWriter, err error) {
	status := http.StatusInternalServerError
	text := err.Error()
	if f, ok := err.(*responseError); ok {
		status = f.status
	}
	if status == http.StatusInternalServerError && strings.HasSuffix(text, permissionDenied) {
		status = http.StatusForbidden
		text = permissionDenied
	}
	if w.Header().Get("Content-Type") == "" || a.atLeast(1, 9, 4) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	}
	w.WriteHeader(status)
	fmt.Fprint(w, text)
}

// A handler returns a value to send as JSON, nil for an empty body, or an error. It is called with
// mu held.
type handler func(a *machine, r *http.Request) (any, error)

// callLocked calls serve with mu held. It aborts the request if the agent is stopped.
func (a *machine) callLocked(serve handler, r *http.Request) (any, error) {
	mu.Lock()
	defer mu.Unlock()
	if !a.running {
		panic(http.ErrAbortHandler)
	}
	return serve(a, r)
}

// A withMeta is a handler's result together with the metadata for the index, leader and pagination
// headers.
type withMeta struct {
	body    any
	status  int // status code of an error response; 0 for success
	index   int
	server  *machine
	next    string // token for the next page; empty on the last page
	message string // sent instead of body if status is set
}

// writeHeaders writes the index, leader and pagination headers.
func (m withMeta) writeHeaders(h http.Header) {
	if m.server == nil {
		return
	}
	mu.Lock()
	defer mu.Unlock()
	known := m.server.pool.leader(m.server.region) != nil
	contact := time.Duration(0)
	if !known {
		contact = 1<<63 - 1
		if lost := m.server.pool.raft(m.server.region).lost; !lost.IsZero() {
			contact = time.Since(lost)
		}
	}
	if m.next != "" {
		h.Set("X-Nomad-Nexttoken", m.next)
	}
	m.server.events.reported = max(m.server.events.reported, uint64(m.index))
	h.Set("X-Nomad-Index", strconv.Itoa(m.index))
	h.Set("X-Nomad-Knownleader", strconv.FormatBool(known))
	h.Set("X-Nomad-Lastcontact", strconv.FormatInt(contact.Milliseconds(), 10))
}

// These are the Raft indexes that a cluster without jobs reports.
const (
	firstIndex     = 1 // index of the initial state
	schedulerIndex = 5
)

// writeJSON writes result as JSON. The output is indented if the request has the query parameter
// "pretty".
func writeJSON(w http.ResponseWriter, r *http.Request, result any) {
	indent := ""
	if pretty, ok := r.URL.Query()["pretty"]; ok && pretty[0] != "0" {
		indent = "    "
	}
	body, err := encoded(result, indent)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	contentLength(w, body)
	w.Write(body)
}

// encoded returns the JSON encoding of value as agents write it. The output ends with a newline
// only if it is indented.
func encoded(value any, indent string) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", indent)
	err := encoder.Encode(value)
	if indent == "" && err == nil {
		text.Truncate(text.Len() - 1)
	}
	return text.Bytes(), err
}

// contentLength sets the Content-Length header if the body is short, as net/http does.
func contentLength(w http.ResponseWriter, body []byte) {
	if len(body) <= 2048 {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
}
