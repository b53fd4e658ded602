package transport

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// readCloser is read from one place and closed at another.
type readCloser struct {
	io.Reader
	io.Closer
}

// closeBody closes the body of a response, if there is one.
func closeBody(res *http.Response) {
	if res != nil {
		res.Body.Close()
	}
}

// buffer reads the body of a response into memory, and returns what it has read. If the body is longer than limit or fails, the rest stays where it is. In
// any case the body can be read from its beginning afterwards.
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

// readUpTo reads up to limit bytes. A small body goes into one of buffers. A large one gets memory
// of just its size, because a buffer doubles as it grows.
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

// isBuffered reports whether the whole body of a response is in memory. It needs no connection and no context any more.
func isBuffered(res *http.Response) bool {
	_, ok := res.Body.(*bufferedBody)
	return ok
}

// bufferedBody is a body that has been read into memory.
type bufferedBody struct {
	mu     sync.Mutex
	buffer *bytes.Buffer // nil after Close
}

func (b *bufferedBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.buffer.Read(p)
}

// Close gives the buffer back, unless it is so large that it should not be kept.
func (b *bufferedBody) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer != nil && b.buffer.Cap() <= SmallResponse {
		buffers.Put(b.buffer)
	}
	b.buffer = nil
	return nil
}

// errStillOpen is what a patientBody returns, once, when it has not ended in time.
var errStillOpen = errors.New("the response has not ended yet")

// A patientBody interrupts its reader with errStillOpen after some time. Reading can go on after
// that, and nothing is lost.
type interruptibleBody struct {
	io.ReadCloser
	timeout <-chan time.Time // nil once the time is over
	pending chan chunk       // receives the result of the Read in progress; nil if there is none
	unread  chunk
	scratch []byte // what each of those Reads reads into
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

// nextScratch returns the buffer for the next Read. It starts small, because most responses are, and
// doubles with each Read.
func (b *interruptibleBody) nextScratch() []byte {
	if len(b.scratch) < 32<<10 {
		b.scratch = make([]byte, max(256, 2*len(b.scratch)))
	}
	return b.scratch
}

// readChunk reads into data in the background. The Read ends with the context of its request.
func readChunk(body io.Reader, data []byte) chan chunk {
	result := make(chan chunk, 1)
	go func() {
		n, err := body.Read(data)
		result <- chunk{data[:n], err}
	}()
	return result
}

// eventLimit is how long an event stream may be silent while it is read. Agents send something every 30 s.
const eventLimit = 75 * time.Second

// streamBody is a body that is passed on while it arrives. Its attempt ends when it is closed.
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

// Read reads what has arrived. If this library has ended the stream, the error says why.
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

// Close ends the stream. From Go 1.27 on, closing a body waits for a Read in progress, so the context ends first.
func (s *streamBody) Close() error {
	s.attempt.end()
	s.watchdog.Stop()
	return s.body.Close()
}
