package transport

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// attempt is one try of a request at one agent, until its response has been read. The monitor can end it.
type attempt struct {
	request *request
	agent   *agent // nil for another host
	began   time.Time
	ctx     context.Context
	cancel  context.CancelCauseFunc
	ticket  agentconn.Ticket
	monitor *monitor // nil unless the monitor watches it

	hasResponse atomic.Bool // the headers have arrived
	isOpen      bool        // its stream has begun; guarded by monitor.mu
}

// newAttempt begins an attempt. Each needs a context of its own: after a lost connection, net/http leaves something in the one that it was given.
func newAttempt(ctx context.Context, req *request, to *agent) *attempt {
	req.agent = to
	req.attempts++
	req.chooseToken()
	attempt := &attempt{request: req, agent: to, began: time.Now()}
	attempt.ticket.ServerName = req.config.ServerName
	attempt.ticket.FailsFast = req.isUrgent
	attempt.ticket.SkipsQueue = req.route.skipsQueue
	attempt.ticket.HasAlternative = req.isProbe // A probe does not wait for an agent that is full.
	attempt.ctx, attempt.cancel = context.WithCancelCause(agentconn.WithTicket(ctx, &attempt.ticket))
	return attempt
}

// end releases the attempt. It can be called again.
func (a *attempt) end() {
	a.monitor.forget(a)
	a.cancel(causeClosed)
}

// attempt sends a request once, reads its response unless that is a stream, and finds out what it means.
func (t *Transport) attempt(ctx context.Context, req *request, to *agent) result {
	attempt := newAttempt(ctx, req, to)
	req.wasNomadConfirmed = t.monitor.isNomadConfirmed(req.config)
	t.monitor.watch(attempt)
	// The methods of package nomad have the timeout in their context. A request about one agent needs
	// it too, because the monitor does not end it when that agent hangs.
	if !req.isFromLibrary && (req.blocking > 0 || req.isAboutOneAgent && req.route.configuresAgent) {
		left := req.timeout() - time.Since(req.began)
		defer time.AfterFunc(left, func() { attempt.cancel(&cause{context.DeadlineExceeded, req.timeout()}) }).Stop()
	}

	res, err := attempt.exchange(t.conns)
	if res != nil {
		res, err = t.examine(attempt, res, err)
	}
	if res == nil || isBuffered(res) {
		attempt.end()
	} else if err != nil { // The rest of a long message can still be read.
		attempt.monitor.forget(attempt)
	}
	req.acceptsNotFound = false
	req.wasDenied = errors.Is(err, ErrPermissionDenied)
	req.hasLackedLeader = errors.Is(err, ErrNoLeader) || isTaskAPIFailure(err)
	req.mayHaveActed = req.mayHaveActed || !req.hasNotActed(err)
	attempt.log(res, err)
	return result{to, res, err, time.Since(attempt.began)}
}

// exchange sends the request and reads the response. If there is both a response and an error, the response reports that failure.
func (a *attempt) exchange(conns *connections) (*http.Response, error) {
	req := a.request
	httpReq, err := req.newHTTPRequest(a.ctx)
	if err != nil {
		return nil, err
	}
	res, err := conns.send(req, httpReq)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" && a.agent != nil && a.ctx.Err() == nil {
		a.agent.failedDials.Add(1)
		a.agent.stoppingAt.Store(0)
	}
	if err != nil {
		return nil, a.transportError(conns, err)
	}
	a.hasResponse.Store(true)
	if a.agent != nil {
		a.agent.noteResponse(res)
	}
	if req.reportsFailure(res) {
		err = req.readFailure(a.ctx, res)
	}
	if err == nil {
		err = req.readSuccess(a.ctx, res)
	}
	if err != nil && !isResponse(err) {
		res.Body.Close()
		return nil, err
	}
	return res, err
}

// examine looks at what a response does not say by itself, and lets a stream begin.
func (t *Transport) examine(attempt *attempt, res *http.Response, failed error) (*http.Response, error) {
	req := attempt.request
	if t.isFromStoppingAgent(attempt, res) {
		res.Body.Close()
		return nil, failure{error: errStopping, temporary: true}
	}
	if !isBuffered(res) && res.StatusCode != http.StatusSwitchingProtocols {
		res.Body = newStreamBody(attempt, res.Body)
	}
	if failed != nil {
		return res, t.explainMissing(attempt, failed)
	}

	var err error
	switch {
	case req.BeginStream != nil:
		err = req.BeginStream(attempt.ctx, res)
	case req.isStream && req.route.isEvents && res.StatusCode == http.StatusOK && attempt.agent != nil:
		err = t.beginEvents(attempt, res)
	}
	if err == nil && !isBuffered(res) {
		err = attempt.monitor.noteStreamOpened(attempt)
	}
	if err != nil {
		res.Body.Close()
		return nil, err
	}
	return res, nil
}

// beginEvents waits for the first byte of an event stream.
//
// Since Nomad 1.11.2, a stream that fails begins with the status 200 too. Then it ends without a byte after up to 20 s, or stays silent if a client agent
// passes it on. A stream that works has something to read at once.
func (t *Transport) beginEvents(attempt *attempt, res *http.Response) error {
	const longest = 30 * time.Second
	events := bufio.NewReader(res.Body)
	res.Body = readCloser{events, res.Body}
	timeout := time.AfterFunc(longest, func() { attempt.cancel(&cause{ErrStreamStalled, longest}) })
	_, err := events.Peek(1)
	var kind error
	switch {
	case !timeout.Stop():
		kind = ErrStreamStalled
	case err == io.EOF:
		kind = ErrPermissionDenied
	case err != nil:
		return attempt.transportError(t.conns, err)
	default:
		return nil
	}

	req := attempt.request
	if req.targetRegion() != "" || t.monitor.isNomadConfirmed(req.config) {
		err := t.monitor.probeNow(req.original.Context(), req, nil)
		if showsOutage(err) || isNoPath(err) {
			return t.explainMissing(attempt, err)
		}
	}
	return fmt.Errorf("%w: the event stream did not begin: the token may not read these topics, or the server has just started", kind)
}

// log logs an attempt.
func (a *attempt) log(res *http.Response, err error) {
	req := a.request
	logger := a.request.config.Logger
	ctx := req.original.Context()
	if !logger.Enabled(ctx, slog.LevelDebug) {
		return
	}
	attrs := []slog.Attr{
		slog.String("method", req.method()), slog.String("url", req.address()+req.redact(req.path)),
		slog.Int("attempt", req.attempts), slog.Duration("duration", time.Since(a.began)),
	}
	if res != nil {
		attrs = append(attrs, slog.Int("status", res.StatusCode))
	}
	if err != nil {
		attrs = append(attrs, slog.String("error", req.redact(err.Error())))
	}
	logger.LogAttrs(ctx, slog.LevelDebug, "nomad request", attrs...)
}
