package nomad

import (
	"context"
	"io"
	"runtime"
	"strings"
	"sync"
	"time"
)

// eventLimit is how long an event stream may be silent while it is read. Agents send something every 30 s.
const eventLimit = 75 * time.Second

// newLentStream returns the stream of a request of other code, or nil if it needs none, because only its own context ends it.
func newLentStream(ctx context.Context, r *request) *stream {
	switch {
	case r.path == eventsPath:
		return newStream(ctx, r, eventLimit)
	case r.endless, r.isBlocking:
		return newStream(ctx, r, 0)
	}
	return nil
}

// lentBody is the body of a response as other code expects it. Its errors are those of package http.
type lentBody struct {
	request *request
	body    io.ReadCloser
	stream  *stream    // nil if the request has none
	reads   sync.Mutex // held by a Read in progress
}

func newLentBody(r *request, body io.ReadCloser, s *stream) *lentBody {
	if s != nil {
		s.body = body
	}
	return &lentBody{request: r, body: body, stream: s}
}

func (b *lentBody) Read(p []byte) (n int, err error) {
	b.reads.Lock()
	defer b.reads.Unlock()
	if b.stream != nil {
		n, err = b.stream.read(p)
	} else {
		n, err = b.body.Read(p)
	}
	if err != nil && err != io.EOF {
		err = b.request.withOutcome(err)
	}
	return n, err
}

// Close keeps the connection if little of the response is left.
func (b *lentBody) Close() error {
	if !httpDrainsBodies && b.reads.TryLock() { // no Read is waiting
		end := time.AfterFunc(50*time.Millisecond, func() { b.body.Close() })
		io.CopyN(io.Discard, b.body, 256<<10)
		end.Stop()
		b.reads.Unlock()
	}
	err := b.body.Close()
	b.stream.Close()
	return err
}

// httpDrainsBodies says that net/http reads the rest of a body that is closed, as it does from Go 1.27 on. Before that, closing a body ends a Read in progress.
var httpDrainsBodies = !strings.HasPrefix(runtime.Version(), "go1.26")
