package nomad

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
)

// buffers are for the bodies of responses. Nothing that is decoded refers to them.
var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// body is read from one place and closed at another.
type body struct {
	io.Reader
	io.Closer
}

// maxHeld is the size in bytes up to which hold reads a body. Agents send larger ones in chunks.
const maxHeld = 2 << 10

// hold reads the body of a response into memory if it is known to be small, and returns it until it is closed. In any case the body can still be read.
func hold(res *http.Response) (text []byte, isHeld bool) {
	if held, ok := res.Body.(*heldBody); ok {
		return held.buffer.Bytes(), true
	}
	if res.ContentLength <= 0 || res.ContentLength > maxHeld { // the transports of tests often leave it 0, also for a stream
		return nil, false
	}
	buffer := buffers.Get().(*bytes.Buffer)
	buffer.Reset()
	held := &heldBody{buffer: buffer, unread: io.LimitedReader{R: res.Body, N: maxHeld + 1}}
	if _, err := buffer.ReadFrom(&held.unread); err != nil || held.unread.N == 0 {
		res.Body = body{io.MultiReader(buffer, &failedReader{res.Body, err}), res.Body}
		return nil, false
	}
	res.Body.Close()
	res.Body = held
	return buffer.Bytes(), true
}

// failedReader returns the error that a reader has returned before, if there was one.
type failedReader struct {
	io.Reader
	err error
}

func (r *failedReader) Read(p []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	return r.Reader.Read(p)
}

// heldBody is a body that has been read into one of buffers. It needs no connection and no context any more.
type heldBody struct {
	unread io.LimitedReader // here, so that it needs no allocation of its own

	mu     sync.Mutex
	buffer *bytes.Buffer // nil after Close
}

func (b *heldBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.buffer.Read(p)
}

// Close gives the buffer back.
func (b *heldBody) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer != nil {
		buffers.Put(b.buffer)
		b.buffer = nil
	}
	return nil
}

// endWith ends the context of an attempt when its response is closed, or at once if there is nothing left to read.
func endWith(res *http.Response, end context.CancelCauseFunc) {
	if res == nil {
		end(nil)
		return
	}
	if _, isHeld := res.Body.(*heldBody); isHeld {
		end(nil)
	} else if res.StatusCode != http.StatusSwitchingProtocols { // whose body is the connection
		res.Body = &endingBody{res.Body, end}
	}
}

type endingBody struct {
	io.ReadCloser
	end context.CancelCauseFunc
}

func (b *endingBody) Close() error {
	defer b.end(nil)
	return b.ReadCloser.Close()
}
