package transport

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// A readCloser combines a Reader with the Closer of the body that it reads from.
type readCloser struct {
	io.Reader
	io.Closer
}

// closeBody closes the body of res. It does nothing if res is nil.
func closeBody(res *http.Response) {
	if res != nil {
		res.Body.Close()
	}
}

// buffer reads the body of a response into memory, and returns the bytes that it has read. It stops
// early if the body exceeds limit or a read fails. In every case it replaces res.Body with a body
// that starts at the first byte again.
func buffer(res *http.Response, limit int64) ([]byte, error) {
	start, err := readUpTo(res.Body, limit+1)
	if err != nil || int64(start.Len()) > limit {
		res.Body = readCloser{io.MultiReader(start, res.Body), res.Body}
		return start.Bytes(), err
	}
	res.Body.Close()
	res.Body = &bufferedBody{buffer: start}
	return start.Bytes(), nil
}

// buffers holds the buffers of small responses for reuse.
var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// readUpTo reads at most limit bytes. A small body is read into a pooled buffer. A large body gets
// an allocation of the right size instead, because a bytes.Buffer doubles as it grows.
func readUpTo(body io.Reader, limit int64) (*bytes.Buffer, error) {
	const small = SmallResponse / 4
	start := buffers.Get().(*bytes.Buffer)
	start.Reset()
	size, err := start.ReadFrom(io.LimitReader(body, min(limit, small)))
	if err != nil || size < small {
		return start, err
	}
	text, err := io.ReadAll(io.LimitReader(io.MultiReader(start, body), limit))
	buffers.Put(start)
	return bytes.NewBuffer(text), err
}

// isBuffered reports whether the whole body of a response is in memory. Such a response no longer
// depends on its connection or its context.
func isBuffered(res *http.Response) bool {
	_, ok := res.Body.(*bufferedBody)
	return ok
}

// A bufferedBody is a response body that has been read into memory. Its buffer is nil after Close.
type bufferedBody struct {
	mu     sync.Mutex
	buffer *bytes.Buffer
}

func (b *bufferedBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.buffer.Read(p)
}

// Close returns the buffer to the pool, unless it is too large to be worth keeping.
func (b *bufferedBody) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer != nil && b.buffer.Cap() <= SmallResponse {
		buffers.Put(b.buffer)
	}
	b.buffer = nil
	return nil
}

// errStillOpen is returned by the Read of an interruptibleBody when its timeout expires before the
// body has ended.
var errStillOpen = errors.New("the response has not ended yet")

// An interruptibleBody makes one Read return errStillOpen when a timeout expires. The caller can
// continue to read afterwards without losing any data.
type interruptibleBody struct {
	io.ReadCloser

	// timeout is set to nil after it has fired.
	timeout <-chan time.Time

	// pending receives the result of the background Read. It is nil if no Read is in progress.
	pending chan chunk

	unread chunk

	// scratch is the buffer that background Reads fill.
	scratch []byte
}

// A chunk is the result of one Read.
type chunk struct {
	data []byte
	err  error
}

func newInterruptibleBody(body io.ReadCloser, timeout time.Duration) *interruptibleBody {
	return &interruptibleBody{ReadCloser: body, timeout: time.After(timeout)}
}

func (b *interruptibleBody) Read(p []byte) (int, error) {
	if len(b.unread.data) == 0 && b.unread.err == nil {
		if b.pending == nil && b.timeout == nil {
			return b.ReadCloser.Read(p)
		}
		if b.pending == nil {
			b.pending = readChunk(b.ReadCloser, b.nextScratch())
		}
		select {
		case b.unread = <-b.pending:
			b.pending = nil
		case <-b.timeout:
			b.timeout = nil
			return 0, errStillOpen
		}
	}
	n := copy(p, b.unread.data)
	b.unread.data = b.unread.data[n:]
	if len(b.unread.data) > 0 {
		return n, nil
	}
	return n, b.unread.err
}

// nextScratch returns the buffer for the next background Read. The buffer starts small, because
// most responses are small, and doubles with each Read up to 32 KiB.
func (b *interruptibleBody) nextScratch() []byte {
	if len(b.scratch) < 32<<10 {
		b.scratch = make([]byte, max(256, 2*len(b.scratch)))
	}
	return b.scratch
}

// readChunk starts a Read into data in the background, and returns a channel for its result. The
// Read returns at the latest when the request's context ends.
func readChunk(body io.Reader, data []byte) chan chunk {
	result := make(chan chunk, 1)
	go func() {
		n, err := body.Read(data)
		result <- chunk{data[:n], err}
	}()
	return result
}

// eventLimit is how long a Read of an event stream may wait before the stream counts as stalled.
// Agents send a heartbeat at least every 30 s.
const eventLimit = 75 * time.Second

// A streamBody is a response body that is passed to the caller as it arrives. Closing it ends the
// attempt.
type streamBody struct {
	body     io.ReadCloser
	attempt  *attempt
	watchdog Watchdog
}

func newStreamBody(attempt *attempt, body io.ReadCloser) *streamBody {
	stream := &streamBody{body: body, attempt: attempt}
	var silence time.Duration
	if attempt.request.route.isEvents {
		silence = eventLimit
	}
	stream.watchdog.guard(attempt.ctx, attempt.cancel, silence)
	return stream
}

// Read reads from the stream. If this library has canceled the stream, the error gives the reason.
func (s *streamBody) Read(p []byte) (int, error) {
	s.watchdog.Await()
	defer s.watchdog.Arrived()
	n, err := s.body.Read(p)
	if err == nil {
		return n, nil
	}
	attempt := s.attempt
	attempt.monitor.forget(attempt)
	if err != io.EOF && attempt.ctx.Err() != nil {
		err = Cause(attempt.ctx)
	}
	return n, err
}

// Close ends the stream. It cancels the context first, which interrupts a Read that is in progress.
// Otherwise net/http would wait for that Read in order to drain the body.
func (s *streamBody) Close() error {
	s.attempt.end()
	s.watchdog.Stop()
	return s.body.Close()
}
