package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Package nomad has these errors under the same names, and documents them.
var (
	ErrUnavailable      = errors.New("nomad: unavailable")
	ErrOutcomeUnknown   = errors.New("nomad: outcome unknown")
	ErrInvalidArgument  = errors.New("nomad: invalid argument")
	ErrPermissionDenied = errors.New("nomad: permission denied")
	ErrInvalidToken     = newKindOf(ErrPermissionDenied, "nomad: invalid ACL token")
	ErrNotFound         = errors.New("nomad: not found")
	ErrConflict         = errors.New("nomad: conflict")
	ErrServerOnly       = errors.New("nomad: the agent is not a server")
	ErrClientOnly       = errors.New("nomad: the agent is not a client")
	ErrNoLeader         = newKindOf(ErrUnavailable, "nomad: no cluster leader")
	ErrTooManyRequests  = newKindOf(ErrUnavailable, "nomad: too many requests")
	ErrUnsupported      = errors.New("nomad: not supported by this agent's version")
	ErrUnhealthy        = errors.New("nomad: the agent is unhealthy")
	ErrResponseTooLarge = errors.New("nomad: response too large")
	ErrInvalidResponse  = errors.New("nomad: invalid response")
	ErrRedirect         = errors.New("nomad: redirect refused")
	ErrStreamStalled    = errors.New("nomad: the stream has stalled")
	ErrClosed           = errors.New("nomad: use of a closed client or stream")
)

// A narrowError is a sentinel error that also matches a more general one.
type narrowError struct {
	text    string
	general error
}

// newKindOf returns a sentinel error that is a special case of general.
func newKindOf(general error, text string) error { return &narrowError{text, general} }

func (e *narrowError) Error() string        { return e.text }
func (e *narrowError) Is(target error) bool { return target == e.general }

// StatusError is a response that reports a failure. Programs get it as a nomad.APIError, which documents the fields.
type StatusError struct {
	Method     string
	Address    string
	Path       string
	StatusCode int
	Message    string
	Body       *string // package fmt never prints what a pointer to a string points to
	Hint       string  // explains the message
	Kinds      []error // what it means

	note        string        // what the transport has found out, and the message does not say
	hasMark     bool          // the response has Nomad's mark
	isFromProxy bool          // it is a 404 without Nomad's mark
	retryAfter  time.Duration // how long the response asks to wait
	public      func(*StatusError) error
}

// Error returns the request, the status, the message and, where it helps, an explanation.
func (e *StatusError) Error() string {
	var builder strings.Builder
	fmt.Fprintf(&builder, "nomad: %s %s%s:", e.Method, e.Address, e.Path)
	if e.StatusCode < 200 || e.StatusCode > 299 {
		fmt.Fprintf(&builder, " %d", e.StatusCode)
	}
	if text := cmp.Or(e.Message, http.StatusText(e.StatusCode)); text != "" {
		builder.WriteString(" " + text)
	}
	if e.Hint != "" {
		builder.WriteString(": " + e.Hint)
	}
	if e.Is(ErrOutcomeUnknown) && len(e.Kinds) > 1 { // The message alone would read like a refusal.
		builder.WriteString(": " + outcomeUnknown)
	}
	return builder.String()
}

// Is reports whether the response means target.
func (e *StatusError) Is(target error) bool { return slices.Contains(e.Kinds, target) }

// As finds the error of Config.PublicError.
func (e *StatusError) As(target any) bool { return e.public != nil && errors.As(e.public(e), target) }

// requestError is an error with the request in its message. The errors behind it can have secrets in theirs, so they can be
// matched but not unwrapped.
type requestError struct {
	text string
	err  error

	address, reason string // two parts of text; empty unless the error is about one request
}

func newRequestError(text string, err error) *requestError {
	return &requestError{text: text, err: err}
}

// Parts returns the agent's address and the reason for the failure, without the method and the path.
// Both are empty if the error is not about one request. nomadops words its own messages with them.
func (e *requestError) Parts() (address, reason string) { return e.address, e.reason }

func (e *requestError) Error() string        { return e.text }
func (e *requestError) Is(target error) bool { return errors.Is(e.err, target) }
func (e *requestError) As(target any) bool   { return errors.As(e.err, target) }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (e *requestError) Timeout() bool { return errors.Is(e.err, context.DeadlineExceeded) }

// failure is a request without a response.
type failure struct {
	error
	unsent    bool // the agent has not received it
	temporary bool // it is an ErrUnavailable
}

func (f failure) Is(target error) bool { return f.temporary && target == ErrUnavailable }
func (f failure) Unwrap() error        { return f.error }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (f failure) Timeout() bool { return errors.Is(f.error, context.DeadlineExceeded) }

// failures are why none of several agents has responded. The first one says what has become of the request.
type failoverErrors []error

func (f failoverErrors) Error() string {
	texts := make([]string, len(f))
	for i, err := range f {
		texts[i] = strings.TrimPrefix(err.Error(), "nomad: ")
	}
	return "nomad: none of the agents can be used: " + strings.Join(texts, "; ")
}

func (f failoverErrors) Unwrap() error { return f[0] }

// errLeft is why a request ends that waits for an agent which has been left.
var errAgentSwitched = errors.New("nomad: another agent is in use")

// errLocalAgentIsBack is why a Client leaves an agent that works.
var errLocalAgentIsBack = errors.New("nomad: the client agent at the first address works again")

// errNewLeader is why a request ends that an agent may have passed on to an old leader.
var errNewLeader = errors.New("nomad: the leader has changed before there was a response")
