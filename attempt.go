package nomad

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// attempt is a way to send a request once.
type attempt func(context.Context, *request) (*http.Response, error)

// attempt sends a request to its agent once. A response that reports a failure comes with an error that says what it means, and can still be read. After
// any other error there is no response.
func (t *transport) attempt(ctx context.Context, r *request) (*http.Response, error) {
	r.attempts++
	return t.sendOnce(ctx, r)
}

// sendOnce is attempt without its count.
func (t *transport) sendOnce(ctx context.Context, r *request) (*http.Response, error) {
	began := time.Now()
	res, isFailure, err := t.exchange(ctx, r)
	r.mayHaveActed = r.mayHaveActed || !hasNotActed(err)
	r.log(ctx, began, res, err)
	if err != nil && !isFailure {
		drop(res)
		return nil, err
	}
	return res, err
}

// exchange sends a request, finds out what its response means, and reads the beginning of it if the request wants that. With isFailure, the error is what the
// response itself reports.
func (t *transport) exchange(ctx context.Context, r *request) (res *http.Response, isFailure bool, err error) {
	req, err := r.next(ctx)
	if err != nil {
		return nil, false, err
	}
	send := t.http.Do
	if r.isLent { // by an http.Client, which follows redirects itself
		send = t.http.Transport.RoundTrip
	}
	began := time.Now()
	res, err = send(req)
	if err != nil {
		return nil, false, transportError(ctx, began, r.wait, err)
	}
	r.marks.note(res.Header)
	if !t.isFromServer(ctx, r, res) {
		return res, false, failure{error: errMadeUp, passes: true}
	}
	err = r.check(ctx, res)
	if err != nil || r.receive == nil {
		return res, isResponse(err), err
	}
	return res, false, r.receive(ctx, res)
}

// isFromServer reports whether a response can be used, and asks the agent if that is in doubt.
func (t *transport) isFromServer(ctx context.Context, r *request, res *http.Response) bool {
	trust := r.trustIn(res)
	if trust != isDoubtful {
		return trust == isGenuine
	}
	return !r.marks.showServer() || !t.isBeingStopped(ctx, r)
}

// isBeingStopped reports whether the agent that has responded to a request is a client agent that is being stopped, or is gone. If it is not, it was not being
// stopped when it responded, either. Questions that are refused or dropped say nothing.
func (t *transport) isBeingStopped(ctx context.Context, r *request) bool {
	// An agent that is being stopped still passes on half of all requests, by chance. It gets through all questions once in 65,536 times, and only if it lives
	// that long.
	const questions = 16

	var health struct {
		Server *struct{} `json:"server"`
	}
	if t.ask(ctx, r, healthPath, &health) == nil && health.Server != nil {
		return false // a server needs nobody to pass its requests on
	}
	for passed, dropped := 0, 0; passed < questions && dropped < questions; {
		var regions []string
		err := t.ask(ctx, r, regionsPath, &regions)
		response, isResponse := errors.AsType[*APIError](err)
		switch {
		case err == nil && len(regions) > 0:
			passed++
		case isResponse: // An agent that is being stopped reports no errors. A proxy that has lost the agent has a status above 500.
			return response.StatusCode > http.StatusInternalServerError
		case agentconn.IsLost(err): // by a proxy, or by an agent that closes its connections one by one, and then takes no new one
			dropped++
			sleep(ctx, 10*time.Millisecond)
		default:
			return ctx.Err() != nil || showsOutage(err)
		}
	}
	return false
}

// ask asks the agent that another request was sent to about its own region.
func (t *transport) ask(ctx context.Context, other *request, path string, out any) error {
	r := other.question(path, nil)
	r.agent, r.region = other.agent, ""
	return r.fetch(ctx, t.attempt, out)
}

// fetch sends a request of the Client's own, and decodes its small response. The error names the request.
func (r *request) fetch(ctx context.Context, send attempt, out any) error {
	var body bytes.Buffer
	r.receive = func(ctx context.Context, res *http.Response) error {
		body.Reset()
		return readBody(ctx, &body, res.Body, smallResponse)
	}
	res, err := send(ctx, r)
	drop(res)
	if err == nil {
		err = r.endpoint.decodeResponse(res, body.Bytes(), smallResponse, out)
	}
	if err != nil {
		return r.error(err)
	}
	return nil
}

// try sends a GET to the agent that another request was sent to, and returns why it fails.
func (t *transport) try(ctx context.Context, other *request, path, token string) error {
	r := other.settings.newRequest(&endpoint{name: other.endpoint.name, method: http.MethodGet, path: path}, nil)
	r.agent, r.token = other.agent, token
	res, err := t.attempt(ctx, r)
	drop(res)
	return err
}

// drop closes the body of a response, if there is one.
func drop(res *http.Response) {
	if res != nil {
		res.Body.Close()
	}
}

// log logs an attempt.
func (r *request) log(ctx context.Context, began time.Time, res *http.Response, err error) {
	logger := r.settings.logger
	if !logger.Enabled(ctx, slog.LevelDebug) {
		return
	}
	attrs := []slog.Attr{slog.String("method", r.endpoint.method), slog.String("url", r.address()+r.clean(r.path)),
		slog.Int("attempt", r.attempts), slog.Duration("duration", time.Since(began))}
	if res != nil {
		attrs = append(attrs, slog.Int("status", res.StatusCode))
	}
	if err != nil {
		attrs = append(attrs, slog.String("error", r.clean(err.Error())))
	}
	logger.LogAttrs(ctx, slog.LevelDebug, "nomad request", attrs...)
}

// probeLimit is how long an agent has to answer a question that takes it a millisecond.
const probeLimit = time.Second
