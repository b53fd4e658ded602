// Package wait has what the loops that wait for a cluster have in common.
package wait

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Sleep is like time.Sleep, but returns early if ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// Ended returns the error for a wait whose context has ended. It wraps the context's error, its cause,
// and the last reason for waiting.
func Ended(ctx context.Context, reason error) error {
	return fmt.Errorf("%w: %w", endedError{errors.Join(ctx.Err(), context.Cause(ctx))}, reason)
}

// An endedError words the error of a context for people.
type endedError struct{ err error }

func (e endedError) Unwrap() error { return e.err }

func (e endedError) Error() string {
	if errors.Is(e.err, context.DeadlineExceeded) {
		return "timed out"
	}
	return "canceled"
}
