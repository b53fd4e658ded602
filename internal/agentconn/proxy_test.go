package agentconn_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// startProxy starts a proxy that connects to an agent, whatever address it is asked for. It is not an http.Server because that
// refuses an address with a zone.
func startProxy(t *testing.T, scheme string, config *tls.Config, agent string) *url.URL {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	proxy := &url.URL{Scheme: scheme, Host: listener.Addr().String()}
	if scheme == "https" {
		listener = tls.NewListener(listener, config)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer client.Close()
				answer := "HTTP/1.1 200 OK\r\n\r\n"
				if scheme == "socks5" {
					io.ReadFull(client, make([]byte, 3)) // version 5 with one method: no authentication
					io.WriteString(client, "\x05\x00")
					request := make([]byte, 5) // to connect to a host, whose name has the length of the last byte
					io.ReadFull(client, request)
					io.ReadFull(client, make([]byte, int(request[4])+2))
					answer = "\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00"
				} else {
					request := textproto.NewConn(client)
					request.ReadLine()
					request.ReadMIMEHeader()
				}
				server, err := net.Dial("tcp", agent)
				if err != nil {
					return
				}
				io.WriteString(client, answer)
				testkit.ConnectBoth(client, server)
			}()
		}
	}()
	return proxy
}

// TestCertificates connects to an agent directly and through proxies.
func TestCertificates(t *testing.T) {
	start := func(certs []tls.Certificate) *httptest.Server {
		server := httptest.NewUnstartedServer(answersAfter(0))
		server.TLS, server.Config.ErrorLog = &tls.Config{Certificates: certs}, log.New(io.Discard, "", 0)
		server.StartTLS()
		t.Cleanup(server.Close)
		return server
	}
	nomadPKI, otherPKI := testkit.NewPKI(t), testkit.NewPKI(t, "server.example.com")
	host := start(nil) // for ::1, 127.0.0.1 and example.com
	server := start([]tls.Certificate{nomadPKI.Pair})
	other := start([]tls.Certificate{otherPKI.Pair})
	roots := nomadPKI.Pool.Clone()
	roots.AddCert(host.Certificate())
	roots.AppendCertsFromPEM(otherPKI.CAPEM)
	refused := errors.New("refused by the program")

	for _, test := range []struct {
		name   string
		agent  *httptest.Server
		host   string
		config *tls.Config
		isGood func(error) bool
	}{
		{"a certificate is compared with the host, without its zone", host, "[::1%25lo]", &tls.Config{}, nil},
		{"a certificate for another host is refused", host, "agent.test", &tls.Config{}, isHostnameError},
		{"that of a server is accepted for a client", server, "agent.test", &tls.Config{ServerName: "client.global.nomad"}, nil},
		{"that of a server in another region is refused", server, "agent.test", &tls.Config{ServerName: "client.eu.nomad"}, isHostnameError},
		{"only Nomad has servers and clients", other, "agent.test", &tls.Config{ServerName: "client.example.com"}, isHostnameError},
		{"any is accepted without verification", other, "agent.test", &tls.Config{ServerName: "client.global.nomad", InsecureSkipVerify: true}, nil},
		{"the program can verify it", server, "agent.test", &tls.Config{ServerName: "client.global.nomad", InsecureSkipVerify: true,
			VerifyConnection: func(tls.ConnectionState) error { return refused }}, func(err error) bool { return errors.Is(err, refused) }},
	} {
		for _, way := range []string{"directly", "http", "https", "socks5"} {
			name, address := test.name+": "+way, test.agent.Listener.Addr().String()
			transport := &http.Transport{DialContext: new(net.Dialer).DialContext}
			if way == "directly" {
				transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, network, address)
				}
			} else {
				transport.Proxy = http.ProxyURL(startProxy(t, way, &tls.Config{Certificates: host.TLS.Certificates}, address))
			}
			var conns atomic.Int32
			dial := transport.DialContext
			transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
				conns.Add(1)
				return dial(ctx, network, address)
			}
			test.config.RootCAs = roots
			pool := agentconn.New(transport, func(string) *tls.Config { return test.config.Clone() }, 4)
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+test.host+":4646", nil)
			require.NoError(t, err)
			res, err := pool.RoundTrip(req)
			if test.isGood != nil {
				assert.True(t, test.isGood(err), "%s: %v", name, err)
			} else if assert.NoError(t, err, name) {
				assert.NotNil(t, res.TLS, name)
				assert.EqualValues(t, 1, conns.Load(), "%s: connections", name)
				io.Copy(io.Discard, res.Body)
				res.Body.Close()
			}
			pool.Close()
		}
	}
}

func isHostnameError(err error) bool { return errors.As(err, new(x509.HostnameError)) }

// TestFullAgentBehindProxy has an agent that refuses the first connection, and a SOCKS proxy, which sends something itself before that.
func TestFullAgentBehindProxy(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := &http.Server{Handler: answersAfter(0)}
	defer server.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			io.WriteString(conn, tooMany)
			conn.Close()
		}
		server.Serve(listener)
	}()
	proxy := startProxy(t, "socks5", nil, listener.Addr().String())
	pool := agentconn.New(&http.Transport{Proxy: http.ProxyURL(proxy), DialContext: new(net.Dialer).DialContext},
		func(string) *tls.Config { return new(tls.Config) }, 4)
	defer pool.Close()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://agent.test:4646", strings.NewReader("{}"))
	require.NoError(t, err)
	res, err := pool.RoundTrip(req)
	require.NoError(t, err)
	defer res.Body.Close()
	assert.Equal(t, http.StatusOK, res.StatusCode)
}

// TestProxyThatFails has a proxy that cannot be reached, or that closes each connection.
func TestProxyThatFails(t *testing.T) {
	refuse := func(_ context.Context, network, _ string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	closing := startProxy(t, "http", nil, "127.0.0.1:0") // no agent has this port
	for _, test := range []struct {
		name  string
		agent string
		dial  agentconn.Dial
	}{
		{"a proxy for http that cannot be reached", "http://agent.test:4646", refuse},
		{"a proxy for https that cannot be reached", "https://agent.test:4646", refuse},
		{"a proxy that closes the connection", "https://agent.test:4646", new(net.Dialer).DialContext},
	} {
		var asked string
		pool := agentconn.New(&http.Transport{DialContext: test.dial, Proxy: func(req *http.Request) (*url.URL, error) {
			asked = req.URL.Host
			return closing, nil
		}}, func(string) *tls.Config { return new(tls.Config) }, 4)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, test.agent, strings.NewReader("{}"))
		require.NoError(t, err)
		_, err = pool.RoundTrip(req)
		var dial *net.OpError
		assert.True(t, errors.As(err, &dial) && dial.Op == "dial", "%s: the agent has not received the request: %v", test.name, err)
		assert.False(t, agentconn.IsLost(err), "%s: %v", test.name, err)
		assert.Equal(t, "agent.test:4646", asked, "NO_PROXY can name a port")
		pool.Close()
	}
}

// TestIdleTimeoutOfProxy has a proxy that closes connections without a request after 10 s, as HAProxy does with "timeout http-request 10s".
// A request that is sent at that moment is lost.
func TestIdleTimeoutOfProxy(t *testing.T) {
	for _, every := range []time.Duration{time.Second, 5 * time.Second, 7900 * ms, 9700 * ms, 10 * time.Second, 15 * time.Second} {
		inBubble(t, "no POST every "+every.String()+" is lost", func(t *testing.T) {
			serve(t, &agent{limit: 100, idle: 10 * time.Second}, answersAfter(ms))
			client := connect(t, nomad.WithRetries(0))
			for began := time.Now(); time.Since(began) < 5*time.Minute; time.Sleep(every) {
				_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPost, Path: "/v1/jobs"}, nil)
				assert.NoError(t, err)
			}
		})
	}
}

func TestNoPingAtForwardProxy(t *testing.T) {
	methods := make(chan string, 2)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { methods <- r.Method }))
	server.Config.DisableGeneralOptionsHandler = true
	server.Start()
	defer server.Close()
	address := server.Listener.Addr().String()

	for proxy, want := range map[*url.URL]string{nil: "OPTIONS", {Scheme: "http", Host: address}: "PUT"} {
		transport := &http.Transport{DialContext: new(net.Dialer).DialContext, Proxy: http.ProxyURL(proxy)}
		pool := agentconn.New(transport, func(string) *tls.Config { return new(tls.Config) }, 4)
		target := server.URL
		if proxy != nil {
			target = "http://agent.test:4646"
		}
		ctx := agentconn.WithTicket(t.Context(), &agentconn.Ticket{WantsPing: true})
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, target+"/v1/jobs", nil)
		require.NoError(t, err)
		res, err := pool.RoundTrip(req)
		require.NoError(t, err)
		res.Body.Close()
		pool.Close()
		assert.Equal(t, want, <-methods, "the first request with the proxy %v", proxy)
		if len(methods) > 0 {
			<-methods
		}
	}
}
