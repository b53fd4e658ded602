package transport_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// errTunnel is how a dialer for SSH reports a dead agent. It is not a *net.OpError.
var errTunnel = errors.New("ssh: rejected: connect failed (Connection refused)")

// tunnelTransport is like plainTransport, but its dialer reports every failure as dialErr.
func tunnelTransport(dialErr error) *http.Transport {
	plain := plainTransport()
	dial := plain.DialContext
	plain.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, dialErr
		}
		return conn, nil
	}
	return plain
}

// customTransports has the two forms in which a program's http.Client can hold an http.Transport.
var customTransports = map[string]func(*http.Transport) http.RoundTripper{
	"plain":   func(plain *http.Transport) http.RoundTripper { return plain },
	"wrapped": func(plain *http.Transport) http.RoundTripper { return roundTripFunc(plain.RoundTrip) },
}

// withDeadAgent runs a subtest for each of customTransports. The agent in use has just died, and
// the Client's dialer reports that as dialErr.
func withDeadAgent(t *testing.T, name string, dialErr error, test func(*testing.T, *dispatchCluster, *nomad.Client)) {
	for form, newTransport := range customTransports {
		withDispatchCluster(t, name+"/"+form, func(t *testing.T, c *dispatchCluster) {
			client := c.connect(t, nomad.WithHTTPClient(&http.Client{Transport: newTransport(tunnelTransport(dialErr))}))
			c.first.Stop()
			synctest.Wait()
			test(t, c, client)
		})
	}
}

func TestDialerWithPlainError(t *testing.T) {
	withDeadAgent(t, "read", errTunnel, func(t *testing.T, _ *dispatchCluster, client *nomad.Client) {
		assert.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	})
	withDeadAgent(t, "idempotent write", errTunnel, func(t *testing.T, c *dispatchCluster, client *nomad.Client) {
		assert.NoError(t, dispatch(nomad.Idempotent(t.Context()), client))
		assert.EqualValues(t, 1, c.applied.Load())
	})
	// The hooks of httptrace cannot prove that the write was not sent.
	withDeadAgent(t, "write", errTunnel, func(t *testing.T, c *dispatchCluster, client *nomad.Client) {
		err := dispatch(t.Context(), client)
		assert.ErrorIs(t, err, errTunnel)
		assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Zero(t, c.applied.Load())
	})
}

// Retries that cannot connect reach no agent, so they leave the retry budget to later calls. Those
// that fail on a connection use it up.
func TestBudgetWithCustomTransport(t *testing.T) {
	for name, connects := range map[string]bool{"no connection": false, "connection": true} {
		withDispatchCluster(t, name, func(t *testing.T, c *dispatchCluster) {
			plain := plainTransport()
			var isBroken atomic.Bool
			isBroken.Store(true)
			custom := roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if !isBroken.Load() {
					return plain.RoundTrip(req)
				}
				trace := httptrace.ContextClientTrace(req.Context())
				trace.GetConn(req.URL.Host)
				if connects {
					trace.GotConn(httptrace.GotConnInfo{})
				}
				return nil, errTunnel
			})
			client := testkit.NewClient(t, nomad.WithAddress(c.first.URL()), nomad.WithHTTPClient(&http.Client{Transport: custom}))
			var calls sync.WaitGroup
			for range 100 {
				calls.Go(func() { assert.ErrorIs(t, getPath(t.Context(), client, "/v1/jobs"), errTunnel) })
			}
			calls.Wait()

			isBroken.Store(false)
			c.first.Inject(nomadtest.Status(http.StatusServiceUnavailable, ""), nomadtest.Times(nomad.DefaultRetries))
			if err := getPath(t.Context(), client, "/v1/jobs"); connects {
				assert.ErrorIs(t, err, nomad.ErrUnavailable)
			} else {
				assert.NoError(t, err)
			}
		})
	}
}

// An empty success can come from a client agent that is shutting down. If the probes after it cannot
// connect, that agent may have exited, so the write must not be reported as a success.
func TestEmptyResponseBeforeDialerFails(t *testing.T) {
	withDispatchCluster(t, "write", func(t *testing.T, c *dispatchCluster) {
		tunnel := tunnelTransport(errTunnel)
		tunnel.DisableKeepAlives = true
		var hasResponded atomic.Bool
		dial := tunnel.DialContext
		tunnel.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if hasResponded.Load() {
				return nil, errTunnel
			}
			return dial(ctx, network, address)
		}
		c.first.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			hasResponded.Store(true)
			w.Header().Set("X-Nomad-Index", "0")
		}, nomadtest.On("/v1/job/web"))
		client := c.connect(t, nomad.WithHTTPClient(&http.Client{Transport: tunnel}))
		assert.ErrorIs(t, putJob(t.Context(), client), nomad.ErrOutcomeUnknown)
		assert.True(t, hasResponded.Load())
	})
}

// The comment of WithHTTPClient recommends this form of error.
func TestDialerWithOpError(t *testing.T) {
	dialErr := &net.OpError{Op: "dial", Net: "tcp", Err: errTunnel}
	withDeadAgent(t, "write", dialErr, func(t *testing.T, c *dispatchCluster, client *nomad.Client) {
		assert.NoError(t, dispatch(t.Context(), client))
		assert.EqualValues(t, 1, c.applied.Load())
	})
}

// A wrapper may inspect the error of a failed dial with a type assertion.
func TestWrapperSeesTypeOfDialError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialErr := &net.OpError{Op: "dial", Net: "tcp", Err: errTunnel}
		var seen error
		records := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
			res, err := next.RoundTrip(req)
			seen = err
			return res, err
		}
		client := testkit.NewClient(t, nomad.WithAddress("http://"+fakeAgent), nomad.WithRetries(0),
			nomad.WithHTTPClient(&http.Client{Transport: tunnelTransport(dialErr)}), nomad.WithTransport(middleware(records).wrap))
		require.Error(t, dispatch(t.Context(), client))
		assert.Same(t, dialErr, seen)
	})
}

// These are the addresses of servers in memory.
const (
	fakeAgent = "127.0.0.1:46485"
	fakeProxy = "127.0.0.1:46486"
)

// serveTLS starts a server at fakeAgent that accepts TLS 1.3 only. It returns a transport that
// trusts the server and has no client certificate.
func serveTLS(t *testing.T, clientAuth tls.ClientAuthType) *http.Transport {
	pki := testkit.NewPKI(t)
	config := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{pki.Pair}, ClientAuth: clientAuth}
	server := &http.Server{Handler: http.NotFoundHandler(), ErrorLog: log.New(io.Discard, "", 0)}
	go server.Serve(tls.NewListener(slowListener{listenInMemory(t, fakeAgent)}, config))
	t.Cleanup(func() { server.Close() })

	plain := plainTransport()
	plain.TLSClientConfig = &tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}
	return plain
}

// A slowListener accepts connections whose writes take a moment. With TLS 1.3, a client has
// therefore written its request when an alert about its certificate arrives.
type slowListener struct{ net.Listener }

func (l slowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return slowConn{conn}, nil
}

type slowConn struct{ net.Conn }

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(p)
}

// A connectFailure starts the servers that it needs, and returns a transport that cannot connect
// to fakeAgent with https.
type connectFailure func(*testing.T) *http.Transport

// proxyAnswers returns a connectFailure in which a proxy answers CONNECT with the given status.
func proxyAnswers(status string) connectFailure {
	return func(t *testing.T) *http.Transport {
		listener := listenInMemory(t, fakeProxy)
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
					fmt.Fprintf(conn, "HTTP/1.1 %s\r\nContent-Length: 0\r\n\r\n", status)
				}
				conn.Close()
			}
		}()
		plain := plainTransport()
		plain.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: fakeProxy})
		return plain
	}
}

func handshakeTimesOut(t *testing.T) *http.Transport {
	listenInMemory(t, fakeAgent) // Nobody reads from its connections.
	plain := plainTransport()
	plain.TLSHandshakeTimeout = time.Second
	return plain
}

func verificationFails(t *testing.T) *http.Transport {
	plain := serveTLS(t, tls.NoClientCert)
	plain.TLSClientConfig.VerifyConnection = func(tls.ConnectionState) error { return errors.New("the key is not pinned") }
	return plain
}

func versionsDiffer(t *testing.T) *http.Transport {
	plain := serveTLS(t, tls.NoClientCert)
	plain.TLSClientConfig.MaxVersion = tls.VersionTLS12
	return plain
}

// versionsDifferInDialer makes the handshake where net/http calls no hooks for it.
func versionsDifferInDialer(t *testing.T) *http.Transport {
	plain := versionsDiffer(t)
	plain.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := plain.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		encrypted := tls.Client(conn, plain.TLSClientConfig)
		if err := encrypted.HandshakeContext(ctx); err != nil {
			conn.Close()
			return nil, err
		}
		return encrypted, nil
	}
	return plain
}

// noVersionInDialer fails on the client's side, so its error is not a TLS alert.
func noVersionInDialer(t *testing.T) *http.Transport {
	plain := versionsDifferInDialer(t)
	plain.TLSClientConfig.MinVersion = tls.VersionTLS13
	return plain
}

// readThrough reads from fakeAgent through custom, and returns the number of attempts and the error.
func readThrough(t *testing.T, custom http.RoundTripper) (int, error) {
	var attempts atomic.Int32
	counts := func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			if !nomad.IsProbe(req) {
				attempts.Add(1)
			}
			return next.RoundTrip(req)
		})
	}
	client := testkit.NewClient(t, nomad.WithAddress("https://"+fakeAgent),
		nomad.WithHTTPClient(&http.Client{Transport: custom}), nomad.WithTransport(counts))
	err := getPath(t.Context(), client, "/v1/jobs")
	return int(attempts.Load()), err
}

func TestCustomTransportThatCannotConnect(t *testing.T) {
	for _, row := range []struct {
		name        string
		start       connectFailure
		message     string
		isTemporary bool
	}{
		{"handshake timeout", handshakeTimesOut, "TLS handshake timeout", true},
		{"502", proxyAnswers("502 Bad Gateway"), "Bad Gateway", true},
		{"403", proxyAnswers("403 Forbidden"), "Forbidden", false},
		{"403 with more text", proxyAnswers("403 Forbidden by rule 7"), "rule 7", false},
		{"407", proxyAnswers("407 Proxy Authentication Required"), "Authentication Required", false},
		{"407 with more text", proxyAnswers("407 Proxy Authentication Required (no user)"), "no user", false},
		{"VerifyConnection", verificationFails, "not pinned", false},
		{"TLS versions", versionsDiffer, "protocol version", false},
		{"TLS versions in DialTLSContext", versionsDifferInDialer, "protocol version", false},
		{"no TLS version in DialTLSContext", noVersionInDialer, "no supported versions", false},
	} {
		for form, newTransport := range customTransports {
			t.Run(row.name+"/"+form, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					attempts, err := readThrough(t, newTransport(row.start(t)))
					assert.ErrorContains(t, err, row.message)
					if row.isTemporary {
						assert.ErrorIs(t, err, nomad.ErrUnavailable)
						assert.Equal(t, 1+nomad.DefaultRetries, attempts)
					} else {
						assert.NotErrorIs(t, err, nomad.ErrUnavailable)
						assert.Equal(t, 1, attempts)
					}
				})
			})
		}
	}
}

// The fake transport of a program's test fails without trying to connect.
func TestFakeTransportThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts, err := readThrough(t, roundTripFunc(func(*http.Request) (*http.Response, error) { return nil, errTunnel }))
		assert.ErrorIs(t, err, errTunnel)
		assert.NotErrorIs(t, err, nomad.ErrUnavailable)
		assert.Equal(t, 1, attempts)
	})
}

// A dialer that the program has shut down can report a canceled context.
func TestDialerThatWasCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts, err := readThrough(t, tunnelTransport(context.Canceled))
		assert.ErrorIs(t, err, nomad.ErrClosed)
		assert.NotErrorIs(t, err, nomad.ErrUnavailable)
		assert.Equal(t, 1, attempts)
	})
}
