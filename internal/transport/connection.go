package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"path"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-cleanhttp"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// connections sends requests through the program's wrappers and the connection pool. A Transport shares it with its copies.
type connections struct {
	config         ConnConfig
	client         http.Client     // its Transport is the outermost wrapper
	externalClient http.Client     // the same for requests through HTTPClient, whose own http.Client has the cookies and follows most redirects
	pool           *agentconn.Pool // nil with WithHTTPClient
	lifetime       context.Context // until the Client is closed
	close          context.CancelFunc

	warnings warnings
}

func newConnections(config ConnConfig, socket string) (*connections, error) {
	conns := &connections{config: config}
	conns.lifetime, conns.close = context.WithCancel(context.Background())
	if config.HTTPClient != nil {
		conns.client.Jar = config.HTTPClient.Jar
	} else {
		base := cleanhttp.DefaultPooledTransport()
		base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if socket != "" {
				network = "unix"
				address = socket
			}
			return dial(ctx, network, address)
		}
		base.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, res *http.Response) error {
			if res.StatusCode != http.StatusOK {
				return &proxyError{res.StatusCode, res.Status}
			}
			return nil
		}
		base.DisableCompression = true
		base.ForceAttemptHTTP2 = false // agents speak HTTP/1.1
		base.MaxResponseHeaderBytes = 1 << 20
		if socket != "" {
			base.Proxy = nil
		}
		conns.pool = agentconn.New(base, conns.tlsConfig, config.MaxConns)
	}
	conns.client.Transport = conns
	conns.client.CheckRedirect = checkRedirect
	for _, wrap := range config.Wrappers {
		conns.client.Transport = wrap(conns.client.Transport)
		if conns.client.Transport == nil {
			return nil, errors.New("WithTransport: the function returned nil")
		}
	}
	conns.externalClient = http.Client{Transport: conns.client.Transport, CheckRedirect: followOnlyToHTTPS}
	return conns, nil
}

// send sends a request once. It sets how the response may be compressed, and keeps the program's own transport from changing that or repeating a write.
func (c *connections) send(req *request, httpReq *http.Request) (*http.Response, error) {
	hasCustomTransport := c.config.HTTPClient != nil
	switch {
	case req.config.Compression && httpReq.Header["Accept-Encoding"] != nil: // Whoever has asked for it decompresses it.
	case hasCustomTransport:
		httpReq.Header.Set("Accept-Encoding", "identity") // Otherwise an http.Transport asks for gzip.
	default:
		delete(httpReq.Header, "Accept-Encoding") // Agents respond much faster without.
	}
	if hasCustomTransport && req.repeat != always {
		hideIdempotencyKey(httpReq.Header)
	}
	if req.isFromLibrary {
		return c.client.Do(httpReq)
	}
	return c.externalClient.Do(httpReq)
}

// dial connects to an agent.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	if ctx.Value(otherHostKey{}) != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	// The agent's system has to answer within half a minute, or the connection ends.
	dialer := net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}
	if memory := agentconn.Memory.Load(); memory != nil {
		return (*memory)(dialer.DialContext)(ctx, network, address)
	}
	return dialer.DialContext(ctx, network, address)
}

// nodeKey marks a request to another host than the agents. Nomad's official client sends it to a server if no connection can
// be made soon.
type otherHostKey struct{}

// tlsConfig returns the TLS configuration of a connection to an agent whose certificate has a name.
func (c *connections) tlsConfig(name string) *tls.Config {
	config := c.config.TLS().Clone()
	config.MinVersion = max(config.MinVersion, tls.VersionTLS12)
	config.NextProtos = nil // agents speak HTTP/1.1
	if name != "" && nomadName.MatchString(config.ServerName) {
		config.ServerName = name
	}
	return config
}

// nomadName is a name in a certificate that Nomad issues. Another region or role has another one.
var nomadName = regexp.MustCompile(`^(server|client)\.[^.]+\.nomad$`)

// RoundTrip sends a request. net/http has words and no types for some errors, which another transport may use otherwise.
func (c *connections) RoundTrip(req *http.Request) (*http.Response, error) {
	conns := c.base()
	var hadConn *atomic.Bool // nil for the pool
	if c.pool == nil {
		hadConn = new(atomic.Bool)
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hadConn.Store(true) }}
		req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	}
	res, err := conns.RoundTrip(req)
	if err == nil || agentconn.IsLost(err) {
		return res, err
	}
	_, isStandard := conns.(*http.Transport)
	switch text := err.Error(); {
	case !isStandard && c.pool == nil:
	case errors.Is(err, context.Canceled) && req.Context().Err() == nil:
		err = failure{error: ErrClosed, unsent: agentconn.IsUnsent(err)}
	case text == "http: server closed idle connection", strings.HasPrefix(text, "readLoopPeekFailLocked:"):
		err = fmt.Errorf("%w: %w", io.EOF, err)
	case strings.Contains(text, "response headers exceeded"):
		err = fmt.Errorf("%w: its headers: %w", ErrResponseTooLarge, err)
	case strings.Contains(text, "malformed"), strings.Contains(text, "HTTP/1.x transport connection broken"),
		strings.Contains(text, "1xx informational"):
		err = fmt.Errorf("%w: %w", ErrInvalidResponse, err)
	}
	if hadConn != nil && hadConn.Load() {
		err = connectionError{err}
	}
	return nil, err
}

// connectionError is an error of the program's own transport after that has got a connection. It is temporary unless it is known to be permanent, so that
// HTTP/2 and other protocols need no list.
type connectionError struct{ error }

func (e connectionError) Unwrap() error { return e.error }

// base returns the pool, or the transport that the program's http.Client has at the moment: a test may replace it.
func (c *connections) base() http.RoundTripper {
	if c.pool != nil {
		return c.pool
	}
	return cmp.Or(c.config.HTTPClient.Transport, http.DefaultTransport)
}

// CloseIdleConnections closes the connections that carry no request.
func (c *connections) CloseIdleConnections() {
	if conns, ok := c.base().(interface{ CloseIdleConnections() }); ok {
		conns.CloseIdleConnections()
	}
}

// Close closes the idle connections, and ends what waits for a retry.
func (c *connections) Close() {
	c.close()
	if c.pool != nil {
		c.pool.Close()
	}
}

// checkRedirect decides whether to follow a redirect. Package http would send X-Nomad-Token to any host, and turn a PUT
// into a GET.
func checkRedirect(req *http.Request, via []*http.Request) error {
	from := via[len(via)-1]
	switch {
	case hostOf(req.URL) != hostOf(from.URL), from.URL.Scheme == "https" && req.URL.Scheme != "https":
		return fmt.Errorf("%w: it leads to %s://%s", ErrRedirect, req.URL.Scheme, req.URL.Host)
	case strings.Contains(req.URL.Path+"/", "/ui/"):
		return fmt.Errorf("%w: it redirects to its web interface", ErrUnsupported)
	case path.Clean(from.URL.Path) == strings.TrimSuffix(req.URL.Path, "/") && path.Clean(from.URL.Path) != strings.TrimSuffix(from.URL.Path, "/"):
		return fmt.Errorf("%w: the agent takes a name with // or .. in it for another one", ErrRedirect)
	case req.Method != from.Method:
		return fmt.Errorf("%w: it would turn the %s into a %s", ErrRedirect, from.Method, req.Method)
	case len(via) > 5:
		return fmt.Errorf("%w: more than 5 in a row", ErrRedirect)
	}
	return nil
}

// followOnlyToHTTPS follows a redirect from http to https that changes nothing else, so that the request keeps the Client's credentials.
func followOnlyToHTTPS(req *http.Request, via []*http.Request) error {
	from := via[len(via)-1].URL
	if from.Scheme == req.URL.Scheme || from.Path != req.URL.Path || checkRedirect(req, via) != nil {
		return http.ErrUseLastResponse
	}
	return nil
}

// hostOf returns the host of a URL, with its port if that is not the default.
func hostOf(u *url.URL) string {
	host := strings.ToLower(u.Host)
	switch u.Scheme {
	case "http":
		return strings.TrimSuffix(host, ":80")
	case "https":
		return strings.TrimSuffix(host, ":443")
	}
	return host
}
