package transport

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// isUnsent reports whether a request has failed on the way to the agent.
func isUnsent(err error) bool {
	var failed failure
	return errors.As(err, &failed) && failed.unsent
}

// hasNotActed reports whether the error of an attempt proves that the request has not taken effect, and never will. This one decision says both whether a
// write may be sent again and whether its error is an ErrOutcomeUnknown.
//
// It does not look into wrapped errors. The cause of a cancelled context is one of them, and is often the error of another request.
func (r *request) hasNotActed(err error) bool {
	switch err := err.(type) {
	case failure:
		return err.unsent
	case *StatusError:
		return isRefusal(err) && !r.mayFailAfterWriting(err)
	}
	return false
}

// mayFailAfterWriting reports whether this request can get a response that looks like a refusal
// although it has been carried out.
func (r *request) mayFailAfterWriting(response *StatusError) bool {
	if r.isMultiregion {
		// Nomad goes on to the other regions after it has stored such a job, and any of their errors
		// can come back. Agents derive the status 403 from the text of an error.
		return response.StatusCode == http.StatusForbidden || response.StatusCode == http.StatusInternalServerError
	}
	return r.route.agentsResend && response.Is(ErrUnavailable)
}

// notForwarded are the statuses with which a proxy refuses a request instead of forwarding it. Any
// other response of a proxy proves nothing, because it can stand for a failure after the request was
// forwarded. For example, nginx responds with 404 or 403 if it cannot read its page for a 502.
var notForwarded = []int{
	http.StatusBadRequest, http.StatusUnauthorized, http.StatusProxyAuthRequired,
	http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong,
}

// noRoute is what Traefik says while it has no server to forward a request to.
const noRoute = "404 page not found"

// isRefusal reports whether a response says that the request was not carried out.
func isRefusal(response *StatusError) bool {
	body := *cmp.Or(response.Body, &response.Message) // Message may be shortened or redacted.
	switch status := response.StatusCode; {
	case response.note == messageIsCut:
		return false
	case status == http.StatusTooManyRequests:
		// With TLS, an agent can run the request on a connection that it refuses. A proxy can use TLS even if the Client does not.
		return !agentconn.IsRefusal([]byte(body))
	case response.isFromProxy, strings.HasPrefix(response.Message, "<"):
		return slices.Contains(notForwarded, status) || response.Message == noRoute
	case status == http.StatusRequestTimeout: // some proxies say so when the agent is slow
		return false
	case status < http.StatusInternalServerError:
		return true
	}
	return response.note == jobIsInvalid || isRefusalMessage(body)
}

// withOutcome adds to an error whether its request is a write that may have taken effect. Every error passes through here on its way to the program.
func (r *request) withOutcome(err error) error {
	isUnknown := r.isWrite && r.mayHaveActed
	response, isResponse := err.(*StatusError)
	if !isResponse {
		return &outcomeError{err: err, isUnknown: isUnknown}
	}
	if !isUnknown {
		return response
	}
	unknown := *response
	unknown.Kinds = append(slices.Clone(response.Kinds), ErrOutcomeUnknown)
	return &unknown
}

// forOtherClients returns the result of a request through HTTPClient. Nomad's official client keeps only the status and the body of a response for Classify,
// so what they do not say is added to the body. That does not help with a 404 or a 409, which it takes for an answer. These become errors.
func (r *request) forExternalClient(last result) (*http.Response, error) {
	res := last.res
	response := &StatusError{}
	if res == nil {
		return nil, r.withOutcome(r.withAgent(last.err))
	}
	res.Request = r.original
	if !errors.As(last.err, &response) {
		return res, nil
	}
	// Classify would take such a response for a refusal, although the write may have taken effect.
	looksRefused := res.StatusCode < http.StatusInternalServerError || isRefusal(response) || response.note == messageIsCut
	isDoubtful := r.isWrite && r.mayHaveActed && looksRefused
	if response.isFromProxy || isDoubtful && res.StatusCode == http.StatusConflict {
		res.Body.Close()
		return nil, r.withOutcome(response)
	}
	var notes string
	if response.note != "" {
		notes += ": " + response.note
	}
	if isDoubtful {
		notes += ": " + outcomeUnknown
	}
	if notes != "" {
		text := strings.TrimSpace(*response.Body) + notes
		res.Body = readCloser{strings.NewReader(text), res.Body}
		res.ContentLength = int64(len(text))
		res.Header.Del("Content-Encoding")
		res.Header.Set("Content-Length", strconv.Itoa(len(text)))
	}
	return res, nil
}

// withAgent adds to an error which agent has failed, if that is not the one in the URL. http.Client names only that one.
func (r *request) withAgent(err error) error {
	if r.agent == nil || r.config.Socket != "" || hostOf(r.agent.url) == hostOf(r.original.URL) {
		return err
	}
	return r.wrap(err)
}

// outcomeError is why a request has failed without a response that says so.
type outcomeError struct {
	err       error
	isUnknown bool
}

func (e *outcomeError) Error() string {
	if e.isUnknown {
		return e.err.Error() + ": " + outcomeUnknown
	}
	return e.err.Error()
}

func (e *outcomeError) Is(target error) bool { return e.isUnknown && target == ErrOutcomeUnknown }
func (e *outcomeError) Unwrap() error        { return e.err }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (e *outcomeError) Timeout() bool { return errors.Is(e.err, context.DeadlineExceeded) }

// Classify is nomad.Classify for an error that package nomad has not made.
func Classify(err error) error {
	if errors.As(err, new(*outcomeError)) {
		return err
	}
	var status interface { // api.UnexpectedResponseError
		StatusCode() int
		Body() string
	}
	switch hasStatus := errors.As(err, &status); {
	case hasStatus && status.StatusCode() >= http.StatusMultipleChoices:
	case strings.Contains(err.Error(), "cas conflict: expected ModifyIndex"):
		return &classifiedError{err, []error{ErrConflict}}
	case strings.Contains(err.Error(), "conflicting operation over lock"):
		// The official client repeats the requests for a lock, and can conflict with its own.
		return &classifiedError{err, []error{ErrConflict, ErrOutcomeUnknown}}
	default:
		return &classifiedError{err, []error{ErrOutcomeUnknown}}
	}
	text, isUnknown := strings.CutSuffix(status.Body(), ": "+outcomeUnknown)
	kinds, _ := new(Endpoint).Classify(status.StatusCode(), text)
	if doc, _ := documentOf(text); doc.Healthy != nil { // of Autopilot, whose status 429 is no limit on requests
		kinds = []error{ErrUnhealthy}
	}
	message, note := cutNote(text)
	if isUnknown || !isRefusal(&StatusError{StatusCode: status.StatusCode(), Message: message, note: note}) {
		kinds = append(kinds, ErrOutcomeUnknown)
	}
	return &classifiedError{err, kinds}
}

// classifiedError is an error of another client with its meanings.
type classifiedError struct {
	error
	kinds []error
}

func (e *classifiedError) Is(target error) bool { return slices.Contains(e.kinds, target) }
func (e *classifiedError) Unwrap() error        { return e.error }
