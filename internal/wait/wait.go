// Package wait has the ways of waiting that several packages share.
package wait

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Sleep is like time.Sleep, but returns early if ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// Elapsed returns the time between two results of time.Now. It takes the larger of the monotonic
// and the wall-clock difference, because the wall clock can be set back, and the monotonic clock
// stops while the machine sleeps.
func Elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// IsClosed reports whether a channel has been closed, without waiting for that.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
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

// Concurrently calls do for each index from 0 to n-1, with at most limit calls running at a time. It
// starts the calls in order, and returns when all of them are done.
func Concurrently(n, limit int, do func(i int)) {
	next := make(chan int)
	var workers sync.WaitGroup
	for range min(limit, n) {
		workers.Go(func() {
			for i := range next {
				do(i)
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	workers.Wait()
}
