package transport

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// Call is what package nomad knows about one of its requests, beyond the request itself. Afterwards it makes errors that name the agent which was asked.
//
// The URL of the request begins with the first address. The Transport follows its redirects, and takes its headers for secrets and never for an ACL token.
// The caller limits its time, with the context.
type Call struct {
	Options

	transport *Transport // nil until the request is sent
	request   *request
	result    result
}

// Options say what a Transport cannot see in a request.
type Options struct {
	// Idempotent is Request.Idempotent.
	Idempotent bool

	// Wait is how long the request may take beyond Config.Timeout, as for a profile.
	Wait time.Duration

	// OwnRegion says that the request is for the agent's own region, and not for Config.Region.
	OwnRegion bool

	// MaxSize is the limit of the response's body in bytes, and AllowHTML accepts a web page. Neither is for streams.
	MaxSize   int64
	AllowHTML bool

	// BeginStream makes the response a stream, and reads what has to arrive before the attempt has succeeded. It is not called for a response that reports a
	// failure.
	BeginStream func(ctx context.Context, res *http.Response) error

	// Query is what the query of the URL was encoded from. A name without values is lost there, and keeps the Client's namespace or region from being added.
	Query url.Values

	// Endpoint says what the failures of the request mean.
	Endpoint Endpoint
}

// Endpoint has what is needed to classify and explain the failures of an endpoint. All fields are optional.
type Endpoint struct {
	Name      string         // the method that calls it
	Path      string         // the path below the address of an agent
	Role      string         // the required role of the agent: server or client
	ACL       string         // the required ACL capability
	Since     string         // the Nomad version that added it, where supported agents may be older
	Unhealthy int            // the status with which it sends its document if something is unhealthy
	Secrets   *regexp.Regexp // what is secret in its messages
}

type (
	callKey       struct{}
	failFastKey   struct{}
	idempotentKey struct{}
)

// WithCall returns a context for the request of a Call.
func WithCall(ctx context.Context, call *Call) context.Context {
	return context.WithValue(ctx, callKey{}, call)
}

// FailFast is nomad.FailFast.
func FailFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, failFastKey{}, true)
}

// Idempotent is nomad.Idempotent.
func Idempotent(ctx context.Context) context.Context {
	return context.WithValue(ctx, idempotentKey{}, true)
}

// roundTripCall sends the request of a Call.
func (t *Transport) roundTripCall(httpReq *http.Request, call *Call) (*http.Response, error) {
	path := strings.TrimPrefix(httpReq.URL.EscapedPath(), t.config.Addresses[0].EscapedPath())
	call.transport = t
	call.request = newRequest(t.config, httpReq, path, &call.Options)
	defer call.request.body.close()
	call.result = t.send(httpReq.Context(), call.request)
	if call.result.res == nil {
		return nil, call.result.err
	}
	return call.result.res, nil
}

// Failure returns what the response means if it reports a failure, and otherwise nil.
func (c *Call) Failure() error { return c.result.err }

// Body returns the decompressed body of a response that is no stream. It is valid until the response is closed.
func (c *Call) Body() []byte { return c.result.res.Body.(*bufferedBody).buffer.Bytes() }

// Address returns the address of the agent that was asked last, for people.
func (c *Call) Address() string { return c.request.address() }

// Redact returns text from the network on one line, without the secrets of the request.
func (c *Call) Redact(text string) string { return c.request.redact(text) }

// Wrap adds the request to an error and, for a write, whether it may have taken effect.
func (c *Call) Wrap(err error) error { return c.request.withOutcome(c.request.wrap(err)) }

// NewError makes an error of a response whose meaning the caller knows.
func (c *Call) NewError(status int, text string, kinds ...error) *StatusError {
	return c.request.statusError(status, text, kinds...)
}

// HasUnknownToken finds out whether the agent that was asked last does not know the token of the request.
func (c *Call) HasUnknownToken(ctx context.Context) bool {
	req := c.request
	isRefused := func(path string) bool {
		return errors.Is(req.newTokenProbe(path, req.token).fetch(ctx, c.transport.conns, nil), ErrPermissionDenied)
	}
	if req.config.Token.hasChanged(req.token) || isRefused("/v1/agent/self") {
		return true
	}
	return req.config.Region != "" && isRefused(selfTokenPath) // Another region has tokens of its own.
}
