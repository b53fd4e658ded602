package transport

import (
	"bytes"
	"io"
	"net/http"
	"sync/atomic"
)

// A requestBody is the body of a request. At most one of upload and get is set, and the zero value
// means that there is no body.
type requestBody struct {
	// upload is set for a body that can be read only once.
	upload *upload

	// get is set for a body that can be sent repeatedly. Each call returns a new reader.
	get func() (io.ReadCloser, error)

	length int64
}

// requestBodyOf returns the body of req, and takes over the responsibility for closing it.
func requestBodyOf(req *http.Request) requestBody {
	switch {
	case req.Body == nil:
		return requestBody{}
	case req.Body == http.NoBody:
		return bodyOf(nil)
	case req.GetBody == nil:
		return requestBody{upload: &upload{body: req.Body}, length: req.ContentLength}
	}
	// Each attempt gets a new reader from GetBody, so this one is not needed.
	req.Body.Close()
	return requestBody{get: req.GetBody, length: req.ContentLength}
}

// bodyOf returns a body with the given content that can be sent any number of times.
func bodyOf(text []byte) requestBody {
	get := func() (io.ReadCloser, error) {
		if len(text) == 0 {
			return http.NoBody, nil
		}
		return io.NopCloser(bytes.NewReader(text)), nil
	}
	return requestBody{get: get, length: int64(len(text))}
}

// open returns the body for an attempt, or nil if there is none.
func (b requestBody) open() (io.ReadCloser, error) {
	switch {
	case b.upload != nil:
		return b.upload, nil
	case b.get != nil:
		return b.get()
	}
	return nil, nil
}

// isSpent reports whether the body cannot be sent again, because it can be read only once and
// reading has begun.
func (b requestBody) isSpent() bool { return b.upload != nil && b.upload.began.Load() }

// close closes a read-once body if no attempt has started to read it. Otherwise net/http closes it.
func (b requestBody) close() {
	if b.upload != nil && !b.upload.began.Swap(true) {
		b.upload.Close()
	}
}

// An upload is a body that can be read only once. Its request can be retried as long as reading has
// not begun.
type upload struct {
	body  io.ReadCloser
	began atomic.Bool
}

func (u *upload) Read(p []byte) (int, error) {
	u.began.Store(true)
	return u.body.Read(p)
}

// Close closes the underlying body only if reading has begun. net/http calls Close after every
// attempt, and an unread body must stay open for the next one.
func (u *upload) Close() error {
	if u.began.Load() {
		return u.body.Close()
	}
	return nil
}
