package nomad_test

import (
	"errors"
	"fmt"

	"github.com/nomad-go/nomad"
)

// responseError stands in for api.UnexpectedResponseError, which the official client returns for a
// failed request. A real program passes that client's errors to Classify as they are.
type responseError struct {
	status int
	body   string
}

func (e responseError) Error() string   { return fmt.Sprint(e.status, " ", e.body) }
func (e responseError) StatusCode() int { return e.status }
func (e responseError) Body() string    { return e.body }

// A program decides what to do after a write through the official client has failed.
func ExampleClassify() {
	for _, failure := range []error{
		responseError{403, "Permission denied"},
		responseError{502, "Bad Gateway"},
	} {
		switch err := nomad.Classify(failure); {
		case errors.Is(err, nomad.ErrOutcomeUnknown):
			fmt.Printf("%v: check whether the write was applied before you repeat it\n", err)
		case errors.Is(err, nomad.ErrPermissionDenied):
			fmt.Printf("%v: nothing was written, so try another token\n", err)
		default:
			fmt.Printf("%v: nothing was written\n", err)
		}
	}
	// Output:
	// 403 Permission denied: nothing was written, so try another token
	// 502 Bad Gateway: check whether the write was applied before you repeat it
}
