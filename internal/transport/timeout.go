package transport

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// A Watchdog cancels the context of a stream that does not start in time, or that stalls while it
// is being read.
type Watchdog struct {
	// ctx ends when the program's context ends, when a timeout expires, or when Stop is called.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// limit is the timer that SetLimit starts. It is nil until then.
	limit *time.Timer

	// silence is the timer that fires when a read has been blocked for too long, and stall is the
	// limit for that. silence is nil if the stream may stay silent indefinitely.
	silence *time.Timer
	stall   time.Duration

	// reading is 0 while no read is in progress, 1 during a read, and 2 once that read has been
	// blocked for almost as long as stall.
	reading atomic.Int32
}

// Start returns the context for the stream's request. The context is canceled with ErrStreamStalled
// if a call to Await is not followed by Arrived within stall. A stall of 0 disables that check.
func (w *Watchdog) Start(ctx context.Context, stall time.Duration) context.Context {
	ctx, cancel := context.WithCancelCause(ctx)
	w.guard(ctx, cancel, stall)
	return ctx
}

// guard is like Start, but uses an existing context and its cancel function.
func (w *Watchdog) guard(ctx context.Context, cancel context.CancelCauseFunc, stall time.Duration) {
	w.ctx = ctx
	w.cancel = cancel
	if stall == 0 {
		return
	}
	w.stall = stall
	w.silence = time.AfterFunc(time.Hour, func() {
		// Allow one more second before giving up. If the program was suspended, data may have
		// arrived that it has not been able to read yet.
		if w.reading.CompareAndSwap(1, 2) {
			w.silence.Reset(time.Second)
		} else if w.reading.Load() == 2 {
			w.cancel(&cause{err: ErrStreamStalled, limit: stall})
		}
	})
	w.silence.Stop()
}

// Await marks the start of a read. The stall timer runs until Arrived is called.
func (w *Watchdog) Await() {
	w.reading.Store(1)
	if w.silence != nil {
		w.silence.Reset(w.stall - time.Second)
	}
}

// Arrived marks the end of a read, and stops the stall timer.
func (w *Watchdog) Arrived() {
	w.reading.Store(0)
	if w.silence != nil {
		w.silence.Stop()
	}
}

// SetLimit cancels the stream after limit, unless ClearLimit is called first.
func (w *Watchdog) SetLimit(limit time.Duration) {
	w.limit = time.AfterFunc(limit, func() { w.cancel(&cause{err: context.DeadlineExceeded, limit: limit}) })
}

// ClearLimit stops the timer that SetLimit started, if any.
func (w *Watchdog) ClearLimit() {
	if w.limit != nil {
		w.limit.Stop()
	}
}

// Err returns the reason why the stream was canceled, or nil if it has not been canceled.
func (w *Watchdog) Err() error { return Cause(w.ctx) }

// causeClosed is the cause with which the context of a closed stream or a finished attempt is
// canceled.
var causeClosed = &cause{err: ErrClosed}

// Stop cancels the stream with ErrClosed. It is safe to call more than once, and from any
// goroutine.
func (w *Watchdog) Stop() {
	w.cancel(causeClosed)
	w.Arrived()
	w.ClearLimit()
}

// A cause is the reason why this library, as opposed to the program, canceled a request's context.
type cause struct {
	// err is context.DeadlineExceeded, ErrStreamStalled, ErrClosed, errAgentSwitched, errNewLeader,
	// or the refusal of monitor.withCluster.
	err error

	// limit is the timeout that expired, if any.
	limit time.Duration

	// isUncounted is set for a timeout from WithUncountedTimeout.
	isUncounted bool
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

// Is makes this library's own timeouts, and cancellations by the monitor, match ErrUnavailable,
// because the agent or the leader may be hung. An expired deadline of the program's own context
// does not have this type, and so does not match.
func (c *cause) Is(target error) bool {
	return target == ErrUnavailable && (c.err == context.DeadlineExceeded || c.err == errAgentSwitched || c.err == errNewLeader)
}

// WithTimeout is like context.WithTimeout, but for this library's own timeouts. When the timeout
// expires, the context's cause matches ErrUnavailable and context.DeadlineExceeded. The pool needs
// the second match to report that a request was waiting for a full agent.
func WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, &cause{err: context.DeadlineExceeded, limit: limit})
}

// WithUncountedTimeout is like WithTimeout, and gives the same error, but the monitor does not count
// that error as a sign of an outage. Package survey uses it for deadlines that a slow but working
// agent can miss. They would otherwise make the caller's Client hold back its next write.
func WithUncountedTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, limit, &cause{err: context.DeadlineExceeded, limit: limit, isUncounted: true})
}

// isUncountedTimeout reports whether err was caused by a timeout from WithUncountedTimeout.
func isUncountedTimeout(err error) bool {
	why, ok := errors.AsType[*cause](err)
	return ok && why.isUncounted
}

// Cause returns the reason why ctx has ended, or nil if it has not. If the program supplied a
// cause, the result wraps both that cause and ctx.Err().
func Cause(ctx context.Context) error {
	err := ctx.Err()
	why := context.Cause(ctx)
	if _, isFromLibrary := why.(*cause); isFromLibrary || err == why {
		return why
	}
	return fmt.Errorf("%w: %w", err, why)
}
