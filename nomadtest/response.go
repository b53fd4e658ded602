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

// refusal is an error response in plain text, as agents send it.
type responseError struct {
	status int
	text   string
	kind   errorKind
}

func (f *responseError) Error() string { return f.text }

// refusalKind is how an error changes when agents forward it.
type errorKind int

const (
	plainKind errorKind = iota // each agent that forwards it adds a prefix
	codedKind                  // keeps its status and message
)

func errorf(status int, format string, args ...any) error {
	return &responseError{status: status, text: fmt.Sprintf(format, args...)}
}

// codedf returns an error that keeps its status and message when agents forward it.
func codedErrorf(status int, format string, args ...any) error {
	return &responseError{status: status, text: fmt.Sprintf(format, args...), kind: codedKind}
}

// invalidMethod is the response to a wrong HTTP method (405). Agents send the same message when the agent has the wrong
// role (501).
func invalidMethod(status int) error { return errorf(status, "Invalid method") }

const (
	permissionDenied = "Permission denied"
	tokenNotFound    = "ACL token not found"
	badJWT           = "failed to parse signed token: go-jose/go-jose: compact JWS format must have three parts"
	tokenExpired     = "ACL token expired"
	badUUID          = "acl token lookup failed: index error: UUID must be 36 characters"
)

const noLeader = "No cluster leader"

// noRegion is the message for a region without a server in the pool.
const noRegion = "No path to region"

// errNoEndpoint is the response to a path that the agent's version does not have.
var errNoEndpoint = errorf(404, "")

// notImitated is the response to a request that real agents know. It is not 404: a program could take that for the absence
// of what it asked for.
func notImitated(r *http.Request) error {
	return errorf(http.StatusNotImplemented, "nomadtest does not imitate %s %s. Give the agent a response: "+
		"agent.Inject(nomadtest.Status(200, `{}`), nomadtest.On(%q))", r.Method, r.URL.Path, r.URL.Path)
}

var (
	errPermission = errorf(403, permissionDenied)
	errNoACLs     = errorf(400, "ACL support disabled")
	errNoLeader   = errorf(500, noLeader)
	errNoRegion   = errorf(500, noRegion)

	// errNotRegistered is no response: until a client has registered with a server, it does not respond to what it
	// would ask one for.
	errNotRegistered = errors.New("the client has not registered")
)

// errEnded is the response of a log stream to an invalid token: status 200 and no data.
var errEmptyStream = errorf(http.StatusOK, "")

var errTwoTargets = errorf(400, "Cannot target node and server simultaneously")

// remote returns an error from another agent as this agent reports it.
func forwardedError(err error) error {
	f, ok := errors.AsType[*responseError](err)
	if !ok || f.kind == codedKind || f.text == permissionDenied {
		return err
	}
	return &responseError{status: f.status, text: "rpc error: " + f.text}
}

// writeError writes an error response.
//
// An error that other agents passed on has a prefix. Agents recognize a permission error by the end of its message.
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

// handler returns a value to send as JSON, nil for an empty body, or an error. It is called with the lock held.
type handler func(a *machine, r *http.Request) (any, error)

// decide calls a handler with the lock held. It aborts the request if the agent is stopped.
func (a *machine) callLocked(serve handler, r *http.Request) (any, error) {
	mu.Lock()
	defer mu.Unlock()
	if !a.running {
		panic(http.ErrAbortHandler)
	}
	return serve(a, r)
}

// withMeta is a response with the index and leader headers.
type withMeta struct {
	body    any
	status  int // 0 for 200
	index   int
	server  *machine
	next    string // token of the next page, if any
	message string // replaces the body if status is set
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
	h.Set("X-Nomad-Index", strconv.Itoa(m.index))
	h.Set("X-Nomad-Knownleader", strconv.FormatBool(known))
	h.Set("X-Nomad-Lastcontact", strconv.FormatInt(contact.Milliseconds(), 10))
}

// Indexes in the state of a cluster without jobs.
const (
	firstIndex     = 1 // initial state
	schedulerIndex = 5
)

// writeJSON writes a JSON response, indented if the request has the parameter pretty.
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

// encoded is JSON as agents write it. Only after indented JSON there is a line break.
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

// contentLength sets Content-Length for short bodies, as package http does.
func contentLength(w http.ResponseWriter, body []byte) {
	if len(body) <= 2048 {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
}
