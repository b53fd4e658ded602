package transport

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// Watchdog ends the context of a stream that does not begin in time, or on which nothing arrives while it is read.
type Watchdog struct {
	ctx    context.Context // it ends with the program's, when a limit is reached, and with Stop
	cancel context.CancelCauseFunc
	limit  *time.Timer // nil without SetLimit

	silence *time.Timer // nil if the stream may be silent
	stall   time.Duration
	reading atomic.Int32 // 0 if nobody reads, 1 if somebody does, 2 if nothing has come for nearly as long as stall
}

// Start returns the context for the request of the stream. It ends with ErrStreamStalled if Await is not followed by Arrived within stall. With 0 it does not.
func (w *Watchdog) Start(ctx context.Context, stall time.Duration) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	w.guard(ctx, cancel, stall)
	return ctx
}

// guard is Start for a context that can already be cancelled.
func (w *Watchdog) guard(ctx context.Context, cancel context.CancelCauseFunc, stall time.Duration) {
	w.ctx = ctx
	w.cancel = cancel
	if stall == 0 {
		return
	}
	w.stall = stall
	w.silence = time.AfterFunc(time.Hour, func() {
		if w.reading.CompareAndSwap(1, 2) { // if the program was suspended, what has arrived is read first
			w.silence.Reset(time.Second)
		} else if w.reading.Load() == 2 {
			w.cancel(&cause{ErrStreamStalled, stall})
		}
	})
	w.silence.Stop()
}

// Await notes that somebody reads, until Arrived is called.
func (w *Watchdog) Await() {
	w.reading.Store(1)
	if w.silence != nil {
		w.silence.Reset(w.stall - time.Second)
	}
}

// Arrived notes that a read has ended.
func (w *Watchdog) Arrived() {
	w.reading.Store(0)
	if w.silence != nil {
		w.silence.Stop()
	}
}

// SetLimit ends the stream after some time, unless ClearLimit is called.
func (w *Watchdog) SetLimit(limit time.Duration) {
	w.limit = time.AfterFunc(limit, func() { w.cancel(&cause{context.DeadlineExceeded, limit}) })
}

// ClearLimit undoes SetLimit.
func (w *Watchdog) ClearLimit() {
	if w.limit != nil {
		w.limit.Stop()
	}
}

// Err returns why the stream has ended, or nil if it has not.
func (w *Watchdog) Err() error { return Cause(w.ctx) }

// closed is why a stream has ended that was closed.
var causeClosed = &cause{err: ErrClosed}

// Stop ends the stream with ErrClosed. It can be called from another goroutine, and again.
func (w *Watchdog) Stop() {
	w.cancel(causeClosed)
	w.Arrived()
	w.ClearLimit()
}

// cause is why this library, and not the program, has ended the context of a request.
type cause struct {
	err   error         // context.DeadlineExceeded, ErrStreamStalled, ErrClosed, errLeft or errNewLeader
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

// Is reports that a timeout of this library is a temporary failure, because the agent may hang. The deadline of the program's context is none.
func (c *cause) Is(target error) bool {
	return target == ErrUnavailable && (c.err == context.DeadlineExceeded || c.err == errAgentSwitched || c.err == errNewLeader)
}

// WithTimeout returns a context that ends after a limit of this library, with a cause that is an ErrUnavailable.
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, &cause{context.DeadlineExceeded, limit})
}

// Cause returns why a context has ended, or nil if it has not.
func Cause(ctx context.Context) error {
	err := ctx.Err()
	why := context.Cause(ctx)
	if _, isFromLibrary := why.(*cause); isFromLibrary || err == why {
		return why
	}
	return fmt.Errorf("%w: %w", err, why)
}

// sleep waits for some time, or until the context ends.
func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-ctx.Done():
	}
}
