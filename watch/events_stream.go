package watch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
)

const (
	eventsPath     = "/v1/event/stream"
	namespacesPath = "/v1/namespaces"
)

const (
	// heartbeatLimit is how long a stream may be silent while it is read. Agents send a heartbeat every 30 s. Since Nomad 1.11.2, its
	// absence is the only sign that a server has given up a stream.
	heartbeatLimit = 40 * time.Second

	// These are how long a stream may take to begin: before an Outage is reported, and after that. The Client gives each agent up to 30 s,
	// because since Nomad 1.11.2 a refusal can take that long, and asks them one after the other.
	firstOpenLimit = 40 * time.Second
	openLimit      = 2 * time.Minute

	// questionLimit is for requests that only improve an error.
	questionLimit = time.Second
)

// eventSource opens event streams.
type eventSource struct {
	client       *nomad.Client // without retries, so that a failure is known at once
	query        url.Values
	maxFrameSize int64
}

func newEventSource(client *nomad.Client, opts EventOptions) (*eventSource, error) {
	if client == nil {
		return nil, fmt.Errorf("%w: watch.Events: the Client is nil", nomad.ErrInvalidArgument)
	}
	if err := opts.check(); err != nil {
		return nil, fmt.Errorf("%w: watch.Events: %w", nomad.ErrInvalidArgument, err)
	}
	once, err := client.With(nomad.WithRetries(0))
	if err != nil {
		return nil, err
	}
	return &eventSource{client: once, query: opts.query(), maxFrameSize: cmp.Or(opts.MaxFrameSize, DefaultMaxFrameSize)}, nil
}

// eventStream is a stream that is open.
type eventStream struct {
	frames chan frame // closed when the stream has ended
	err    error      // why it has ended; set before frames is closed

	ctx     context.Context
	end     context.CancelCauseFunc
	running sync.WaitGroup
}

// open opens a stream that begins at an index, and returns when its first line has arrived.
func (s *eventSource) open(ctx context.Context, index uint64, limit time.Duration) (*eventStream, error) {
	stream := &eventStream{frames: make(chan frame)}
	stream.ctx, stream.end = context.WithCancelCause(ctx)
	late := time.AfterFunc(limit, func() { stream.end(stalled("the event stream has not begun within %v", limit)) })
	defer late.Stop()
	body, err := s.request(stream.ctx, index)
	if err != nil {
		return nil, stream.fail(err)
	}
	reader := newFrameReader(&liveReader{body, stream.end}, s.maxFrameSize)
	first, err := reader.next()
	if err == nil && first.err == errNoFrame { // such as a web page
		err = first.err
	}
	if err != nil {
		err = stream.fail(err)
		body.Close()
		return nil, err
	}
	stream.running.Go(func() {
		defer body.Close()
		defer close(stream.frames)
		stream.err = stream.fail(stream.forward(first, reader))
	})
	return stream, nil
}

// forward passes frames on until the stream ends. It reads the next one only when the previous one has been taken.
func (s *eventStream) forward(f frame, reader *frameReader) (err error) {
	for err == nil {
		select {
		case s.frames <- f:
			f, err = reader.next()
		case <-s.ctx.Done():
			err = s.ctx.Err()
		}
	}
	return err
}

// fail ends the stream. It returns err, or the earlier reason of which err is only a consequence.
func (s *eventStream) fail(err error) error {
	s.end(err)
	return context.Cause(s.ctx)
}

// endWith runs a function beside the stream, and ends the stream with its error.
func (s *eventStream) endWith(await func(context.Context) error) {
	s.running.Go(func() { s.end(await(s.ctx)) })
}

func (s *eventStream) close() {
	s.end(nil)
	s.running.Wait()
}

// liveReader ends a stream on which nothing arrives while it is read. The time that the loop takes does not count.
type liveReader struct {
	body io.Reader
	end  context.CancelCauseFunc
}

func (r *liveReader) Read(p []byte) (int, error) {
	silence := time.AfterFunc(heartbeatLimit, func() { r.end(stalled("the event stream has had no heartbeat for %v", heartbeatLimit)) })
	defer silence.Stop()
	return r.body.Read(p)
}

func stalled(format string, limit time.Duration) error {
	return withMeanings(fmt.Errorf(format, limit), nomad.ErrStreamStalled, nomad.ErrUnavailable)
}

// request returns the body of a stream.
func (s *eventSource) request(ctx context.Context, index uint64) (io.ReadCloser, error) {
	address := s.client.Address()
	if strings.HasPrefix(address, "unix:") {
		address = "http://localhost"
	}
	query := maps.Clone(s.query)
	query.Set("index", strconv.FormatUint(index, 10))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address+eventsPath+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	res, err := s.client.HTTPClient().Do(req)
	if failed, ok := err.(*url.Error); ok { // it names the first address, whichever agent was asked
		err = failed.Err
	}
	if errors.Is(err, nomad.ErrStreamStalled) {
		return nil, s.whySilent(ctx, err)
	}
	if err != nil {
		return nil, fmt.Errorf("the event stream cannot be opened: %w", err)
	}
	if res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil, s.whyRefused(ctx, res.StatusCode)
	}
	return res.Body, nil
}

// whySilent explains a stream that has a status but no first heartbeat. Since Nomad 1.11.2 that is how an agent refuses a stream, until it
// happens to close the connection. It is a temporary failure only if other requests fail too.
func (s *eventSource) whySilent(ctx context.Context, err error) error {
	if s.ask(ctx, &nomad.Request{Path: namespacesPath}) != nil {
		return withMeanings(fmt.Errorf("the event stream cannot be opened: %w", err), nomad.ErrUnavailable)
	}
	const text = "the event stream has not begun, although the agent responds: the token may not read these topics, or a proxy buffers the stream"
	return withMeanings(errors.New(text), nomad.ErrStreamStalled, nomad.ErrPermissionDenied)
}

// whyRefused repeats a request for a stream with Do, whose error says what a status means and has no secrets. If it is not refused a
// second time, the failure was temporary.
func (s *eventSource) whyRefused(ctx context.Context, status int) error {
	err := s.ask(ctx, &nomad.Request{Path: eventsPath, Query: s.query})
	refusal, ok := errors.AsType[*nomad.APIError](err)
	switch {
	case !ok:
		return withMeanings(fmt.Errorf("the event stream cannot be opened: status %d", status), nomad.ErrUnavailable)
	case strings.Contains(refusal.Message, "EventBroker not configured"):
		return withMeanings(fmt.Errorf("%w: the server's setting enable_event_broker is off", err), nomad.ErrUnsupported)
	}
	return err
}

// explain returns the leader's refusal of the token if that is why a stream has ended, and otherwise err. A stream ends in the same way for
// a token that was deleted as for other reasons. Every valid token may list namespaces.
func (s *eventSource) explain(ctx context.Context, err error) error {
	hasEnded := errors.Is(err, nomad.ErrStreamEnded) || errors.Is(err, nomad.ErrStreamStalled)
	if !hasEnded || errors.Is(err, nomad.ErrPermissionDenied) {
		return err
	}
	refusal, ok := errors.AsType[*nomad.APIError](s.ask(ctx, &nomad.Request{Path: namespacesPath}))
	if !ok {
		return err
	}
	isFromNomad := refusal.Is(nomad.ErrInvalidToken) || strings.HasSuffix(refusal.Message, "Permission denied") // a proxy may refuse the path
	if !isFromNomad {
		return err
	}
	return fmt.Errorf("the event stream has ended, and the ACL token is no longer valid: %w", refusal)
}

// ask sends a request for the sake of its error.
func (s *eventSource) ask(ctx context.Context, req *nomad.Request) error {
	ctx, cancel := context.WithTimeout(ctx, questionLimit)
	defer cancel()
	_, err := s.client.Do(ctx, req, nil)
	return err
}
