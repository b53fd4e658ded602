package nomad

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// hasNotActed reports whether the error of an attempt proves that the request has not taken effect, and never will. This one decision says both whether a
// change may be sent again and whether its error is an ErrOutcomeUnknown.
//
// It does not look into wrapped errors. The cause of a cancelled context is one of them, and is often the error of another request.
func hasNotActed(err error) bool {
	switch err := err.(type) {
	case failure:
		return err.unsent
	case *APIError:
		return isRefusal(err)
	}
	return false
}

// refusals are the meanings of responses to requests that an agent has not carried out. Nomad reports many of them with the status 500.
var refusals = []error{ErrNoLeader, ErrPermissionDenied, ErrInvalidArgument, ErrNotFound, ErrUnsupported, ErrServerOnly, ErrClientOnly}

// notPassedOn has what agents say of a request that did not reach the leader. After other words, the same text can be about a later step of the request.
var notPassedOn = regexp.MustCompile(`^(rpc error: )*(failed to (get conn|start stream)|Not ready to serve consistent reads|No path to region|[Nn]o servers$)`)

// isRefusal reports whether a response says that the request was not carried out.
func isRefusal(response *APIError) bool {
	switch status := response.StatusCode; {
	case status == http.StatusTooManyRequests:
		// With TLS, an agent can run the request on a connection that it refuses. A proxy can use TLS even if the Client does not.
		return !agentconn.IsRefusal(response.Body())
	case status == http.StatusRequestTimeout: // some proxies say so when the agent is slow
		return false
	case status < http.StatusInternalServerError:
		return true
	}
	return slices.ContainsFunc(refusals, response.Is) || notPassedOn.MatchString(response.Message)
}

// withOutcome adds to the error of a change whether it may have taken effect. Every error of a request passes through here on its way to the program.
func (r *request) withOutcome(err error) error {
	if !agentconn.IsChange(r.endpoint.method) {
		return err
	}
	response, isResponse := err.(*APIError)
	if !isResponse {
		return &changeError{err: err, isUnknown: r.mayHaveActed}
	}
	if !r.mayHaveActed {
		return response
	}
	unknown := *response
	unknown.kinds = append(slices.Clone(response.kinds), ErrOutcomeUnknown)
	return &unknown
}

// changeError is why a change has failed without a response that says so.
type changeError struct {
	err       error
	isUnknown bool
}

func (e *changeError) Error() string {
	if e.isUnknown {
		return e.err.Error() + ": " + outcomeUnknown
	}
	return e.err.Error()
}

func (e *changeError) Is(target error) bool { return e.isUnknown && target == ErrOutcomeUnknown }
func (e *changeError) Unwrap() error        { return e.err }

// Timeout is what url.Error.Timeout calls, for programs with an http.Client of ours.
func (e *changeError) Timeout() bool { return errors.Is(e.err, context.DeadlineExceeded) }

// Classify makes an error of Nomad's official client match the errors of this package, such as ErrNoLeader and ErrOutcomeUnknown.
//
//	_, _, err := official.Jobs().Dispatch("pay", meta, nil, "", nil)
//	if errors.Is(nomad.Classify(err), nomad.ErrOutcomeUnknown) {
//		// Look for the job before you dispatch it again.
//	}
//
// The official client makes its own errors of HTTP statuses, so errors.Is alone cannot tell what they mean. The result has the same message as err, and
// wraps it. If err is nil or comes from a Client, it is returned as it is.
//
// The result is an ErrOutcomeUnknown unless err proves that nothing was done. Classify cannot see which call has failed, so ignore that after a read.
func Classify(err error) error {
	if err == nil || errors.As(err, new(*changeError)) || errors.As(err, new(*argumentError)) || isResponse(err) {
		return err
	}
	var status interface { // api.UnexpectedResponseError
		StatusCode() int
		Body() string
	}
	if !errors.As(err, &status) || status.StatusCode() < http.StatusMultipleChoices {
		return &classifiedError{err, []error{ErrOutcomeUnknown}}
	}
	text := status.Body()
	kinds, _ := new(endpoint).meaningOf(status.StatusCode(), text)
	if !hasNotActed(&APIError{StatusCode: status.StatusCode(), Message: text, body: &text, kinds: kinds}) {
		kinds = append(kinds, ErrOutcomeUnknown)
	}
	return &classifiedError{err, kinds}
}

// classifiedError is an error of other code with its meanings.
type classifiedError struct {
	error
	kinds []error
}

func (e *classifiedError) Is(target error) bool { return slices.Contains(e.kinds, target) }
func (e *classifiedError) Unwrap() error        { return e.error }
