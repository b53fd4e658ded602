package nomad

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/show"
)

// These errors say what a failure means. Use them with errors.Is. HTTP statuses do not tell, because Nomad reports the same failure
// with different ones.
var (
	// ErrUnavailable reports a temporary failure: the agent cannot be reached, the connection was lost, the region has no leader, an
	// agent is being stopped, there was no response within WithTimeout, or the status is 408, 429, 502 or above.
	ErrUnavailable = errors.New("nomad: unavailable")

	// ErrOutcomeUnknown reports that a request which changes something has failed, but may have taken effect, or may still do so. Look at
	// the result before you repeat it. If the error of a change is not an ErrOutcomeUnknown, the change was not made and you may repeat it.
	//
	// It comes together with the reason, which is often ErrUnavailable, so test for it first. Every method except GET and HEAD counts as a
	// change. For errors of Nomad's official client, use Classify.
	ErrOutcomeUnknown = errors.New("nomad: outcome unknown")

	// ErrInvalidArgument reports an argument that this package or the agent refused, such as an ID that is cut short.
	ErrInvalidArgument = errors.New("nomad: invalid argument")

	// ErrPermissionDenied reports that the request requires another ACL token, that the agent's setting enable_debug is off
	// (Agent.Host and Agent.Profile), or that a proxy requires authentication.
	ErrPermissionDenied = errors.New("nomad: permission denied")

	// ErrInvalidToken reports an ACL token that is malformed or expired. It is also an ErrPermissionDenied. An unknown token is an
	// ErrInvalidToken before Nomad 1.11.1, and only an ErrPermissionDenied since then.
	ErrInvalidToken = errors.New("nomad: invalid ACL token")

	// ErrNotFound reports that the agent does not know the node, server, region or profile. For Client.Do it is any response with
	// status 404 and a message.
	ErrNotFound = errors.New("nomad: not found")

	// ErrServerOnly reports that only a server can answer the request, and that the agent is not a server.
	ErrServerOnly = errors.New("nomad: the agent is not a server")

	// ErrClientOnly reports that only a client agent can answer the request, and that the agent is not a client.
	ErrClientOnly = errors.New("nomad: the agent is not a client")

	// ErrNoLeader reports that the region has no leader. Servers wait 5 s for a leader before they say so, unless they are being
	// stopped. It is also an ErrUnavailable.
	ErrNoLeader = errors.New("nomad: no cluster leader")

	// ErrTooManyRequests reports that the agent has reached its connection limit for this client's IP address, or that a proxy limits
	// the rate of requests. It is also an ErrUnavailable.
	ErrTooManyRequests = errors.New("nomad: too many requests")

	// ErrUnsupported reports that the agent's version or edition of Nomad cannot do what was requested, or that only another agent
	// can, as for the stored log of another server.
	ErrUnsupported = errors.New("nomad: not supported by this agent's version")

	// ErrUnhealthy reports that an agent considers itself unhealthy, or that Autopilot considers the cluster unhealthy.
	ErrUnhealthy = errors.New("nomad: the agent is unhealthy")

	// ErrJoinFailed reports that none of the addresses could be joined.
	ErrJoinFailed = errors.New("nomad: join failed")

	// ErrResponseTooLarge reports a response that is larger than the limit of WithMaxResponseSize.
	ErrResponseTooLarge = errors.New("nomad: response too large")

	// ErrInvalidResponse reports a response that is not from Nomad's API or is damaged: it is empty, cut short, or not the JSON document
	// of the endpoint.
	ErrInvalidResponse = errors.New("nomad: invalid response")

	// ErrNotApplied reports that the agent accepted an update and did not apply it.
	ErrNotApplied = errors.New("nomad: the update was not applied")

	// ErrRedirect reports a redirect that was not followed, because it leads to another host, from https to http or to another name, it
	// changes the method, or the body is an io.Reader, which can be sent only once.
	ErrRedirect = errors.New("nomad: redirect refused")

	// ErrStreamEnded reports that a live log has ended, because the agent was stopped or the connection was lost.
	ErrStreamEnded = errors.New("nomad: the stream has ended")

	// ErrStreamStalled reports that nothing has arrived on a log for 10 s, or on an event stream for 75 s.
	ErrStreamStalled = errors.New("nomad: the stream has stalled")

	// ErrClosed reports a request on a closed Client, or a read from a closed stream.
	ErrClosed = errors.New("nomad: use of a closed client or stream")
)

// outcomeUnknown ends the message of an ErrOutcomeUnknown.
const outcomeUnknown = "it is unknown whether the agent has acted on the request"

// APIError is a response that reports a failure. Use errors.Is to find out what it means. Its fields are for people and logs.
type APIError struct {
	Method     string // the HTTP method, such as PUT
	Address    string // the agent's address, such as http://127.0.0.1:4646
	Path       string // the path below the address, without the query
	StatusCode int    // the HTTP status; it can be 200, as for ErrJoinFailed
	Message    string // the agent's message on one line, at most 1 KiB, without the Client's secrets

	body       *string // package fmt never prints what a pointer to a string points to
	hint       string
	kinds      []error
	retryAfter time.Duration // how long the response asks to wait
}

// Error returns the request, the status, the message and, where it helps, an explanation.
func (e *APIError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "nomad: %s %s%s:", e.Method, e.Address, e.Path)
	if e.StatusCode < 200 || e.StatusCode > 299 {
		fmt.Fprintf(&b, " %d", e.StatusCode)
	}
	if text := cmp.Or(e.Message, http.StatusText(e.StatusCode)); text != "" {
		b.WriteString(" " + text)
	}
	if e.hint != "" {
		b.WriteString(": " + e.hint)
	}
	if e.Is(ErrOutcomeUnknown) && e.Is(ErrUnavailable) { // which would invite people to try again
		b.WriteString(": " + outcomeUnknown)
	}
	return b.String()
}

// Body returns the body of the response. For a variable that somebody else has changed at the same time (status 409), it is the current
// variable with its secrets.
func (e *APIError) Body() []byte {
	if e.body == nil {
		return nil
	}
	return []byte(*e.body)
}

// Is reports whether the response means target, one of the errors of this package.
func (e *APIError) Is(target error) bool { return slices.Contains(e.kinds, target) }

// LogValue logs what Error returns.
func (e APIError) LogValue() slog.Value { return slog.StringValue(e.Error()) }

// MarshalJSON encodes the fields and the meanings of the error. Its meanings are the errors that Is matches, without "nomad: ".
//
//	{"method":"GET","address":"http://127.0.0.1:4646","path":"/v1/agent/self","status_code":403,
//	 "message":"Permission denied","meanings":["permission denied"]}
func (e APIError) MarshalJSON() ([]byte, error) {
	var meanings []string
	for _, kind := range e.kinds {
		meanings = append(meanings, strings.TrimPrefix(kind.Error(), "nomad: "))
	}
	return show.JSON(struct {
		Method     string   `json:"method"`
		Address    string   `json:"address"`
		Path       string   `json:"path"`
		StatusCode int      `json:"status_code"`
		Message    string   `json:"message,omitempty"`
		Meanings   []string `json:"meanings"`
	}{e.Method, e.Address, e.Path, e.StatusCode, e.Message, meanings})
}

// requestError is an error with the request in its message. The errors behind it can have secrets in theirs, so they can be
// matched but not unwrapped.
type requestError struct {
	text string
	err  error
}

func (e *requestError) Error() string        { return e.text }
func (e *requestError) Is(target error) bool { return errors.Is(e.err, target) }
func (e *requestError) As(target any) bool   { return errors.As(e.err, target) }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (e *requestError) Timeout() bool { return errors.Is(e.err, context.DeadlineExceeded) }

// invalidArgument refuses an argument before a request is sent.
func invalidArgument(call, format string, args ...any) error {
	return &argumentError{"nomad: " + call + ": " + fmt.Sprintf(format, args...)}
}

type argumentError struct{ text string }

func (e *argumentError) Error() string        { return e.text }
func (e *argumentError) Is(target error) bool { return target == ErrInvalidArgument }

// namedError is an error with the name of the option, variable, field or file that it is about.
type namedError struct {
	name string
	err  error
}

func (e *namedError) Error() string { return e.name + ": " + e.err.Error() }
func (e *namedError) Unwrap() error { return e.err }

// named adds a name to an error, if there is one.
func named(name string, err error) error {
	if err == nil {
		return nil
	}
	return &namedError{name, err}
}

// failure is a request without a response.
type failure struct {
	error
	unsent bool // the agent has not received it
	passes bool // it is an ErrUnavailable
}

func (f failure) Is(target error) bool { return f.passes && target == ErrUnavailable }
func (f failure) Unwrap() error        { return f.error }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (f failure) Timeout() bool { return errors.Is(f.error, context.DeadlineExceeded) }

// failures are why none of several agents has responded. What the first says of the request counts.
type failures []error

func (f failures) Error() string {
	texts := make([]string, len(f))
	for i, err := range f {
		texts[i] = strings.TrimPrefix(err.Error(), "nomad: ")
	}
	return "nomad: none of the agents can be used: " + strings.Join(texts, "; ")
}

func (f failures) Unwrap() error { return f[0] }

// errLeft is why a request ends that waits for an agent which is no longer in use, or which may wait for an old leader.
var errLeft = errors.New("nomad: another agent is in use")

// cause is why this package, and not the program, has ended the context of a request.
type cause struct {
	err   error         // context.DeadlineExceeded, ErrStreamStalled, ErrClosed or errLeft
	limit time.Duration // that was reached, if any
}

func (c *cause) Error() string {
	switch c.err {
	case context.DeadlineExceeded:
		return fmt.Sprintf("no response within %v: %v", c.limit, c.err)
	case ErrStreamStalled:
		return fmt.Sprintf("%v: nothing whole arrived for %v", c.err, c.limit)
	}
	return c.err.Error()
}

func (c *cause) Unwrap() error { return c.err }

// Is reports that the time limit can be one of an agent that hangs. That of the program's context is not.
func (c *cause) Is(target error) bool {
	return target == ErrUnavailable && (c.err == context.DeadlineExceeded || c.err == errLeft)
}

// withLimit returns a context that ends after a limit of this package.
func withLimit(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, &cause{context.DeadlineExceeded, limit})
}

// causeOf returns why a context has ended, or nil if it has not.
func causeOf(ctx context.Context) error {
	err, why := ctx.Err(), context.Cause(ctx)
	if _, own := why.(*cause); own || err == why {
		return why
	}
	return fmt.Errorf("%w: %w", err, why)
}
