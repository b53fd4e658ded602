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
func newAttempt(ctx context.Context, r *request, to *agent) *attempt {
	r.agent = to
	r.attempts++
	r.chooseToken()
	a := &attempt{request: r, agent: to, began: time.Now()}
	a.ticket.ServerName, a.ticket.FailsFast, a.ticket.SkipsQueue = r.config.ServerName, r.isUrgent, r.route.skipsQueue
	a.ticket.HasAlternative = r.isProbe // A probe does not wait for an agent that is full.
	a.ctx, a.cancel = context.WithCancelCause(agentconn.WithTicket(ctx, &a.ticket))
	return a
}

// end releases the attempt. It can be called again.
func (a *attempt) end() {
	a.monitor.forget(a)
	a.cancel(closed)
}

// attempt sends a request once, reads its response unless that is a stream, and finds out what it means.
func (t *Transport) attempt(ctx context.Context, r *request, to *agent) result {
	a := newAttempt(ctx, r, to)
	r.knewNomad = t.monitor.isNomad(r.config)
	t.monitor.watch(a)
	// The methods of package nomad have the timeout in their context. A request about one agent needs
	// it too, because the monitor does not end it when that agent hangs.
	if !r.isOwn && (r.blocking > 0 || r.isAboutOneAgent && r.route.configuresAgent) {
		left := r.timeout() - time.Since(r.began)
		defer time.AfterFunc(left, func() { a.cancel(&cause{context.DeadlineExceeded, r.timeout()}) }).Stop()
	}

	res, err := a.exchange(t.conns)
	if res != nil {
		res, err = t.examine(a, res, err)
	}
	if res == nil || isBuffered(res) {
		a.end()
	} else if err != nil { // The rest of a long message can still be read.
		a.monitor.forget(a)
	}
	r.acceptsNotFound = false
	r.wasDenied = errors.Is(err, ErrPermissionDenied)
	r.hasLackedLeader = errors.Is(err, ErrNoLeader) || isTaskAPIFailure(err)
	r.mayHaveActed = r.mayHaveActed || !r.hasNotActed(err)
	a.log(res, err)
	return result{to, res, err, time.Since(a.began)}
}

// exchange sends the request and reads the response. If there is both a response and an error, the response reports that failure.
func (a *attempt) exchange(conns *connections) (*http.Response, error) {
	r := a.request
	req, err := r.newHTTPRequest(a.ctx)
	if err != nil {
		return nil, err
	}
	res, err := conns.send(r, req)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" && a.agent != nil && a.ctx.Err() == nil {
		a.agent.failedDials.Add(1)
		a.agent.emptyAt.Store(0)
	}
	if err != nil {
		return nil, a.transportError(conns, err)
	}
	a.hasResponse.Store(true)
	if a.agent != nil {
		a.agent.noteResponse(res)
	}
	if r.reportsFailure(res) {
		err = r.readFailure(a.ctx, res)
	}
	if err == nil {
		err = r.readSuccess(a.ctx, res)
	}
	if err != nil && !isResponse(err) {
		res.Body.Close()
		return nil, err
	}
	return res, err
}

// examine looks at what a response does not say by itself, and lets a stream begin.
func (t *Transport) examine(a *attempt, res *http.Response, failed error) (*http.Response, error) {
	r := a.request
	if t.isFromStoppingAgent(a, res) {
		res.Body.Close()
		return nil, failure{error: errStopping, temporary: true}
	}
	if !isBuffered(res) && res.StatusCode != http.StatusSwitchingProtocols {
		res.Body = newStreamBody(a, res.Body)
	}
	if failed != nil {
		return res, t.explainMissing(a, failed)
	}

	var err error
	switch {
	case r.BeginStream != nil:
		err = r.BeginStream(a.ctx, res)
	case r.isStream && r.route.isEvents && res.StatusCode == http.StatusOK && a.agent != nil:
		err = t.beginEvents(a, res)
	}
	if err == nil && !isBuffered(res) {
		err = a.monitor.opened(a)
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
func (t *Transport) beginEvents(a *attempt, res *http.Response) error {
	const longest = 30 * time.Second
	events := bufio.NewReader(res.Body)
	res.Body = readCloser{events, res.Body}
	timeout := time.AfterFunc(longest, func() { a.cancel(&cause{ErrStreamStalled, longest}) })
	_, err := events.Peek(1)
	var kind error
	switch {
	case !timeout.Stop():
		kind = ErrStreamStalled
	case err == io.EOF:
		kind = ErrPermissionDenied
	case err != nil:
		return a.transportError(t.conns, err)
	default:
		return nil
	}

	r := a.request
	if r.targetRegion() != "" || t.monitor.isNomad(r.config) {
		err := t.monitor.probeNow(r.original.Context(), r, nil)
		if showsOutage(err) || isNoPath(err) {
			return t.explainMissing(a, err)
		}
	}
	return fmt.Errorf("%w: the event stream did not begin: the token may not read these topics, or the server has just started", kind)
}

// log logs an attempt.
func (a *attempt) log(res *http.Response, err error) {
	r, logger := a.request, a.request.config.Logger
	ctx := r.original.Context()
	if !logger.Enabled(ctx, slog.LevelDebug) {
		return
	}
	attrs := []slog.Attr{
		slog.String("method", r.method()), slog.String("url", r.address()+r.redact(r.path)),
		slog.Int("attempt", r.attempts), slog.Duration("duration", time.Since(a.began)),
	}
	if res != nil {
		attrs = append(attrs, slog.Int("status", res.StatusCode))
	}
	if err != nil {
		attrs = append(attrs, slog.String("error", r.redact(err.Error())))
	}
	logger.LogAttrs(ctx, slog.LevelDebug, "nomad request", attrs...)
}
