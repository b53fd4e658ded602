package nomad

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/nomad-go/nomad/internal/transport"
)

// stallLimit is how long a read from a stream may wait for data. Agents send a heartbeat every
// second, so a longer silence means that the stream has stalled.
const stallLimit = 10 * time.Second

// A stream is a response whose body is read as it arrives, such as a log or a profile.
type stream struct {
	request  *request
	watchdog transport.Watchdog
	body     io.ReadCloser
	date     time.Time // the time in the response's Date header, or zero if there is none
}

// open sends the stream's request and returns once the response has started. The timeout also
// applies to reading the body, unless the caller clears it with s.watchdog.ClearLimit.
func (c *Client) open(ctx context.Context, s *stream) error {
	ctx = s.watchdog.Start(ctx, stallLimit)
	s.watchdog.SetLimit(c.settings.config.StreamTimeout + s.request.call.Wait)
	res, err := c.send(ctx, s.request)
	if err != nil {
		s.Close()
		return err
	}
	s.body = res.Body
	s.date, _ = http.ParseTime(res.Header.Get("Date"))
	return nil
}

// Read reads from the body of the response.
func (s *stream) Read(p []byte) (int, error) {
	if err := s.contextErr(); err != nil {
		return 0, err
	}
	s.watchdog.Await()
	defer s.watchdog.Arrived()
	n, err := s.body.Read(p)
	if err != nil && err != io.EOF {
		err = s.error(fmt.Errorf("%w: %w", ErrInvalidResponse, err))
	}
	return n, err
}

// contextErr returns the reason why the stream's context has ended, or nil if it has not. Readers
// check it first, so that they return no buffered data after the stream has ended.
func (s *stream) contextErr() error {
	if s.watchdog.Err() == nil {
		return nil
	}
	return s.error(nil)
}

// error adds a description of the request to err. If the stream's context has ended, the reason for
// that replaces err, which is then only a consequence.
func (s *stream) error(err error) error {
	if cause := s.watchdog.Err(); cause != nil {
		err = cause
	}
	return s.request.error(err)
}

// Close ends the stream and closes its connection. It can be called more than once, and from
// another goroutine.
func (s *stream) Close() error {
	// Stop the watchdog before closing the body, so that a Read in progress fails with ErrClosed.
	s.watchdog.Stop()
	if s.body != nil {
		s.body.Close()
	}
	return nil
}
