package nomad

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"time"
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
	res, err := t.exchange(ctx, r)
	r.mayHaveActed = r.mayHaveActed || !hasNotActed(err)
	r.log(ctx, began, res, err)
	if err != nil && !isResponse(err) {
		drop(res)
		return nil, err
	}
	return res, err
}

// exchange sends a request, finds out what its response means, and reads the beginning of it if the request wants that.
func (t *transport) exchange(ctx context.Context, r *request) (*http.Response, error) {
	req, err := r.next(ctx)
	if err != nil {
		return nil, err
	}
	send := t.http.Do
	if r.isLent { // by an http.Client, which follows redirects itself
		send = t.http.Transport.RoundTrip
	}
	began := time.Now()
	res, err := send(req)
	if err != nil {
		return nil, transportError(ctx, began, r.wait, err)
	}
	if !t.isFromServer(ctx, r, res) {
		return res, failure{error: errMadeUp, passes: true}
	}
	err = r.check(ctx, res)
	if err == nil && r.receive != nil {
		err = r.receive(ctx, res)
	}
	return res, err
}

// isFromServer reports whether a response can be used, and asks the agent if that is in doubt. Other hosts than the Client's agents are not asked.
func (t *transport) isFromServer(ctx context.Context, r *request, res *http.Response) bool {
	trust := r.trustIn(res)
	if trust == isDoubtful && r.path != regionsPath {
		return r.agent == nil || t.isRunning(ctx, r)
	}
	return trust == isGenuine
}

// questions is how often isRunning asks. An agent that is being stopped still passes on half of all requests, by chance, so it gets through all of them
// once in 65,536 times, and only if it lives that long.
const questions = 16

// isRunning reports whether the agent that has responded to a request is not being stopped. Then it was not being stopped when it responded, either.
func (t *transport) isRunning(ctx context.Context, r *request) bool {
	for range questions {
		err := t.try(ctx, r, regionsPath, cmp.Or(r.renewed, r.ownToken, r.token))
		if response, ok := err.(*APIError); ok {
			// An agent that is being stopped reports no errors. A proxy that has lost the agent has a status above 500.
			return response.StatusCode <= http.StatusInternalServerError && !errors.Is(err, ErrTooManyRequests)
		}
		if err != nil {
			return false
		}
	}
	return true
}

// stale is the query with which an agent answers by itself, also without a leader.
var stale = url.Values{"stale": {"true"}}

// query asks an agent something about its cluster that requires no token.
func (t *transport) query(ctx context.Context, s *settings, agent *url.URL, path string, query url.Values, out any) error {
	r := s.newRequest(&endpoint{name: "WithAddresses", method: http.MethodGet, path: path}, query)
	r.agent, r.region = agent, "" // its own
	var body bytes.Buffer
	r.receive = func(ctx context.Context, res *http.Response) error {
		return readBody(ctx, &body, res.Body, smallResponse)
	}
	res, err := t.attempt(ctx, r)
	drop(res)
	if err == nil {
		err = r.endpoint.decodeResponse(res, body.Bytes(), out)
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
