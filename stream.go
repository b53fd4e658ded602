package nomad

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/nomad-go/nomad/internal/transport"
)

// stallLimit is how long a stream may be silent while it is read. Agents send a heartbeat every second.
const stallLimit = 10 * time.Second

// stream is a response that is read while it arrives.
type stream struct {
	request  *request
	watchdog transport.Watchdog
	body     io.ReadCloser
	date     time.Time // when the agent responded, by its own clock; zero if it does not say so
}

// open sends the request of a stream and returns when the response has begun. The timeout holds until it is cleared in the watchdog.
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

// Read reads the response as it is.
func (s *stream) Read(p []byte) (int, error) {
	if err := s.ended(); err != nil {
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

// ended returns why the context of the stream has ended, or nil. What has arrived before is not read any more then.
func (s *stream) ended() error {
	if s.watchdog.Err() == nil {
		return nil
	}
	return s.error(nil)
}

// error returns why the context of the stream has ended, or else err, with the request.
func (s *stream) error(err error) error {
	if why := s.watchdog.Err(); why != nil {
		err = why
	}
	return s.request.error(err)
}

// Close ends the stream and its connection. It can be called from another goroutine, and again.
func (s *stream) Close() error {
	s.watchdog.Stop() // first, so that a Read in progress fails with ErrClosed
	if s.body != nil {
		s.body.Close()
	}
	return nil
}
