package nomad

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// stallLimit is how long a stream may be silent while it is read. Agents send a heartbeat every second.
const stallLimit = 10 * time.Second

// stream is a response that is read while it arrives.
type stream struct {
	request *request
	ctx     context.Context // it ends with the program's, when a limit is reached, and with Close
	cancel  context.CancelCauseFunc
	start   *time.Timer // ends the stream if it does not begin in time; nil if it has no limit for that
	body    io.ReadCloser
	date    time.Time // when the agent responded, by its own clock; zero if it does not say so

	// silence ends the stream if nothing arrives for stall while it is read. Without a stall it may be silent.
	silence *time.Timer
	stall   time.Duration
	reading atomic.Int32 // 0 if nobody reads, 1 if somebody does, 2 if nothing has come for nearly as long as stall
}

func newStream(ctx context.Context, r *request, stall time.Duration) *stream {
	s := &stream{request: r, stall: stall}
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	if stall == 0 {
		return s
	}
	s.silence = time.AfterFunc(time.Hour, func() {
		if s.reading.CompareAndSwap(1, 2) { // if the program was suspended, what has arrived is read first
			s.silence.Reset(time.Second)
		} else if s.reading.Load() == 2 {
			s.cancel(&cause{ErrStreamStalled, stall})
		}
	})
	s.silence.Stop()
	return s
}

// await notes that somebody reads, until arrived is called.
func (s *stream) await() {
	s.reading.Store(1)
	if s.silence != nil {
		s.silence.Reset(s.stall - time.Second)
	}
}

func (s *stream) arrived() {
	s.reading.Store(0)
	if s.silence != nil {
		s.silence.Stop()
	}
}

// endAfter ends the stream after some time, unless start is stopped.
func (s *stream) endAfter(limit time.Duration) {
	s.start = time.AfterFunc(limit, func() { s.cancel(&cause{context.DeadlineExceeded, limit}) })
}

// open sends the request of a stream and returns when the response has begun. The limit holds until start is stopped.
func (c *caller) open(s *stream, limit time.Duration) error {
	s.endAfter(limit)
	s.request.setDeadline(s.ctx)
	res, err := c.send(s.ctx, s.request, c.transport.attempt)
	if err != nil {
		drop(res)
		s.Close()
		return s.request.error(err)
	}
	s.body = res.Body
	s.date, _ = http.ParseTime(res.Header.Get("Date"))
	return nil
}

// read reads what has arrived. If the stream has ended by itself, the error says why.
func (s *stream) read(p []byte) (int, error) {
	s.await()
	defer s.arrived()
	n, err := s.body.Read(p)
	s.request.hasArrived.Store(n > 0)
	if why := causeOf(s.ctx); err != nil && err != io.EOF && why != nil {
		err = why
	}
	return n, err
}

// Read reads the response as it is.
func (s *stream) Read(p []byte) (int, error) {
	if s.ctx.Err() != nil { // what has arrived before is not read any more
		return 0, s.error(nil)
	}
	n, err := s.read(p)
	if err != nil && err != io.EOF {
		err = s.error(fmt.Errorf("%w: %w", ErrInvalidResponse, err))
	}
	return n, err
}

// error returns why the context of the stream has ended, or else err, with the request.
func (s *stream) error(err error) error {
	if why := causeOf(s.ctx); why != nil {
		err = why
	}
	return s.request.error(err)
}

// closed is why a stream has ended that was closed.
var closed = &cause{err: ErrClosed}

// Close ends the stream and its connection. It can be called from another goroutine, again, and on nil.
func (s *stream) Close() error {
	if s == nil {
		return nil
	}
	s.cancel(closed) // first, so that a Read in progress fails with it
	s.arrived()
	if s.start != nil {
		s.start.Stop()
	}
	if s.body != nil {
		s.body.Close()
	}
	return nil
}
