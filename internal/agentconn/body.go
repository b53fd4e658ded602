package agentconn

import (
	"context"
	"io"
)

// A serialBody is a response body that, once its request has been canceled, lets a Read in progress
// return before it closes the underlying body.
//
// If net/http notices the Close before the cancellation, it tries to drain the body for 50 ms, and
// waits for a mutex that the Read holds. That stops the clock of a synctest bubble, so the 50 ms
// never pass.
//
// Only the Pool's responses are wrapped, because their Reads are known to end with the context. The
// body of a custom transport, such as an io.Pipe, may block until it is closed.
type serialBody struct {
	body io.ReadCloser
	ctx  context.Context // the request's context

	// inUse is the lock for body. It is a channel and not a mutex, so that waiting for it does not
	// stop the clock of a synctest bubble.
	inUse chan struct{}
}

func newSerialBody(ctx context.Context, body io.ReadCloser) *serialBody {
	return &serialBody{body: body, ctx: ctx, inUse: make(chan struct{}, 1)}
}

func (b *serialBody) Read(p []byte) (int, error) {
	b.inUse <- struct{}{}
	defer func() { <-b.inUse }()
	return b.body.Read(p)
}

// Close closes the body. It waits for a Read in progress only if the request's context has ended,
// because otherwise that Read may block until the body is closed.
func (b *serialBody) Close() error {
	if b.ctx.Err() != nil {
		b.inUse <- struct{}{}
		defer func() { <-b.inUse }()
	}
	return b.body.Close()
}
