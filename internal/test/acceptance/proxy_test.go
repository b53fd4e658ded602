package acceptance_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	agentreach "github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

const (
	proxyAddress  = "proxy.invalid:3128"
	proxyPassword = "hunter2-proxy"
	proxyVariable = "NOMAD_TEST_PROXY"
)

// TestProxies runs TestThroughProxy and TestProxyForFoundAddress in a process for each kind of proxy, because
// net/http reads the variables once.
func TestProxies(t *testing.T) {
	for _, kind := range []string{"http", "https", "socks5"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			child := exec.Command(os.Args[0], "-test.run=^Test(ThroughProxy|ProxyForFoundAddress)$")
			for _, variable := range os.Environ() {
				if name, _, _ := strings.Cut(strings.ToUpper(variable), "="); !strings.HasSuffix(name, "_PROXY") && name != "REQUEST_METHOD" {
					child.Env = append(child.Env, variable)
				}
			}
			url := kind + "://ops:" + proxyPassword + "@" + proxyAddress
			child.Env = append(child.Env, proxyVariable+"="+kind, "HTTP_PROXY="+url, "HTTPS_PROXY="+url, "NO_PROXY=direct.invalid:4646")
			output, err := child.CombinedOutput()
			assert.NoError(t, err, "%s", output)
			assert.NotContains(t, string(output), proxyPassword)
		})
	}
}

// fakeProxy connects to one agent, whatever the request says. A fault can respond in its place; n counts the requests.
type fakeProxy struct {
	agent string
	fault func(n int, w http.ResponseWriter) (done bool)

	mu       sync.Mutex
	requests []string
}

func (p *fakeProxy) record(request string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests = append(p.requests, request)
	return len(p.requests)
}

func (p *fakeProxy) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return memnet.DialContext(nil)(ctx, network, p.agent)
}

func (p *fakeProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n := p.record(r.Method + " " + r.RequestURI)
	user, password, _ := (&http.Request{Header: http.Header{"Authorization": r.Header["Proxy-Authorization"]}}).BasicAuth()
	switch {
	case p.fault != nil && p.fault(n, w):
	case user != "ops" || password != proxyPassword:
		w.WriteHeader(http.StatusProxyAuthRequired)
	case r.Method != http.MethodConnect:
		transport := &http.Transport{DisableKeepAlives: true, DialContext: p.dial}
		(&httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: transport}).ServeHTTP(w, r)
	default:
		agent, _ := p.dial(r.Context(), "tcp", "")
		client, _, _ := w.(http.Hijacker).Hijack()
		io.WriteString(client, "HTTP/1.1 200 Connection established\r\n\r\n")
		testkit.ConnectBoth(client, agent)
	}
}

// serveSOCKS serves a connection of a SOCKS5 proxy that wants a password (RFC 1928, RFC 1929).
func (p *fakeProxy) serveSOCKS(client net.Conn) {
	r := bufio.NewReader(client)
	read := func(n int) []byte { b := make([]byte, n); io.ReadFull(r, b); return b }
	text := func() string { return string(read(int(read(1)[0]))) }
	read(1)
	text() // the ways to authenticate
	client.Write([]byte{5, 2})
	read(1)
	if user, password := text(), text(); user != "ops" || password != proxyPassword {
		client.Write([]byte{1, 1})
		return
	}
	client.Write([]byte{1, 0})
	read(4) // connect to a name
	p.record(fmt.Sprintf("SOCKS %s:%d", text(), binary.BigEndian.Uint16(read(2))))
	agent, err := p.dial(context.Background(), "tcp", "")
	if err != nil {
		client.Write([]byte{5, 5, 0, 1, 0, 0, 0, 0, 0, 0})
		return
	}
	client.Write([]byte{5, 0, 0, 1, 127, 0, 0, 1, 0, 0})
	testkit.ConnectBoth(client, agent)
}

// start serves the proxy at its address.
func (p *fakeProxy) start(t *testing.T, kind string, pair tls.Certificate) {
	listener, err := memnet.Listen("tcp", proxyAddress)
	require.NoError(t, err)
	if kind == "socks5" {
		t.Cleanup(func() { listener.Close() })
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				go func() { defer conn.Close(); p.serveSOCKS(conn) }()
			}
		}()
		return
	}
	server := &http.Server{Handler: p, ErrorLog: log.New(io.Discard, "", 0)}
	t.Cleanup(func() { server.Close() })
	if kind == "https" {
		go server.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pair}}))
	} else {
		go server.Serve(listener)
	}
}

// responds is a fault of the first requests: a status, or the end of the connection.
func responds(status, times int) func(int, http.ResponseWriter) bool {
	return func(n int, w http.ResponseWriter) bool {
		switch {
		case n > times:
			return false
		case status == 0:
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(status)
		return true
	}
}

// TestThroughProxy calls an agent that can be reached only through the proxy.
func TestThroughProxy(t *testing.T) {
	kind := os.Getenv(proxyVariable)
	if kind == "" {
		t.Skip("TestProxies runs it in processes of their own")
	}
	agents, proxys := testkit.NewPKI(t), testkit.NewPKI(t, "proxy.invalid")
	const always = 1 << 30
	for _, test := range []struct {
		name         string
		address      string // default agent.invalid:4646
		fault        func(int, http.ResponseWriter) bool
		http, https  string // the outcome for agents with either scheme
		says, sayTLS string
		requests     int // that the proxy got
	}{
		{name: "a call", http: "ok", https: "ok", requests: 1},
		{name: "an address in NO_PROXY", address: "direct.invalid:4646", http: "ok", https: "ok"},
		{name: "502 for a moment", fault: responds(502, 2), http: "ok", https: "ok", requests: 3},
		{name: "closed connections for a moment", fault: responds(0, 2), http: "ok", https: "ok", requests: 3},
		{name: "503", fault: responds(503, always), http: "unavailable", https: "unavailable", says: "503 Service Unavailable", sayTLS: `the proxy could not connect to the agent: "503 Service Unavailable"`, requests: 3},
		{name: "429", fault: responds(429, always), http: "ErrTooManyRequests", https: "unavailable", says: "429 Too Many Requests", sayTLS: `the proxy could not connect to the agent: "429`, requests: 3},
		{name: "403", fault: responds(403, always), http: "ErrPermissionDenied", https: "other", says: "403", sayTLS: `the proxy could not connect to the agent: "403`, requests: 1},
		{name: "another password", fault: responds(407, always), http: "ErrPermissionDenied", https: "other", says: "requires another user or password", sayTLS: "the proxy wants another user or password", requests: 1},
	} {
		for _, scheme := range []string{"http", "https"} {
			if kind == "socks5" && test.fault != nil {
				continue
			}
			t.Run(scheme+"/"+test.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					address := "agent.invalid:4646"
					if test.address != "" {
						address = test.address
					}
					listener, err := memnet.Listen("tcp", "direct.invalid:4646")
					require.NoError(t, err)
					server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						assert.NotContains(t, r.Header, "Proxy-Authorization")
						io.WriteString(w, members)
					})}
					t.Cleanup(func() { server.Close() })
					if scheme == "https" {
						go server.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{agents.Pair}}))
					} else {
						go server.Serve(listener)
					}
					proxy := &fakeProxy{agent: "direct.invalid:4646", fault: test.fault}
					proxy.start(t, kind, proxys.Pair)
					client := testkit.NewClient(t, nomad.WithAddress(scheme+"://"+address), nomad.WithRetries(2),
						nomad.WithTLS(nomad.TLS{CAPEM: append(agents.CAPEM, proxys.CAPEM...), ServerName: "server.global.nomad"}))
					err = callNamed("Members")(t.Context(), client)
					want, says, request := test.http, test.says, "GET http://agent.invalid:4646/v1/agent/members"
					if scheme == "https" {
						want, says, request = test.https, test.sayTLS, "CONNECT agent.invalid:4646"
					}
					if kind == "socks5" {
						request = "SOCKS agent.invalid:4646"
					}
					assert.Equal(t, want, outcome(err), "%v", err)
					if err != nil {
						assert.ErrorContains(t, err, says)
					}
					assert.Len(t, proxy.requests, test.requests)
					for _, got := range proxy.requests {
						assert.Equal(t, request, got)
					}
				})
			})
		}
	}
	for name, test := range map[string]struct {
		start func(*testing.T)
		says  string
	}{
		"no proxy there": {func(t *testing.T) {
			listener, err := memnet.Listen("tcp", proxyAddress)
			require.NoError(t, err)
			listener.Close()
		}, "proxyconnect tcp: dial tcp " + proxyAddress + ": connect: connection refused"},
		"a proxy that hangs": {func(t *testing.T) {
			listener, err := memnet.Listen("tcp", proxyAddress)
			require.NoError(t, err)
			t.Cleanup(func() { listener.Close() })
		}, "deadline exceeded"},
		"the certificate of another name": {func(t *testing.T) { new(fakeProxy).start(t, "https", agents.Pair) }, "not proxy.invalid"},
		"a full agent": {func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.MaxConns(1)).Agent("server-1")
			_, err := agent.Client().Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			require.NoError(t, err)
			(&fakeProxy{agent: strings.TrimPrefix(agent.URL(), "http://")}).start(t, kind, proxys.Pair)
		}, "the agent accepts no more connections from this address"},
	} {
		if name == "the certificate of another name" && kind != "https" || name == "a full agent" && kind != "socks5" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test.start(t)
				client := testkit.NewClient(t, nomad.WithAddress("http://agent.invalid:4646"), nomad.WithTimeout(5*time.Second), nomad.WithTLS(nomad.TLS{CAPEM: append(agents.CAPEM, proxys.CAPEM...)}))
				assert.ErrorContains(t, callNamed("Members")(t.Context(), client), test.says)
			})
		})
	}
}

// TestProxyForFoundAddress asks an address that the Client was not given, in each way that the library
// has. All addresses are in memory.
func TestProxyForFoundAddress(t *testing.T) {
	if os.Getenv(proxyVariable) != "http" {
		t.Skip("TestProxies runs it in a process of its own")
	}
	const (
		direct = "http://direct.invalid:4646"
		found  = "http://192.0.2.2:4646"
	)
	pki := testkit.NewPKI(t)
	for name, test := range map[string]struct {
		addresses, found string
		isProxied        bool
	}{
		"a name in NO_PROXY":       {direct, found, false},
		"the local agent":          {"http://127.0.0.1:4646", found, false},
		"localhost in capitals":    {"http://LOCALHOST:4646", found, false},
		"IPv6":                     {direct, "http://[2001:db8::2]:4646", false},
		"an address with a proxy":  {"http://agent.invalid:4646", found, true},
		"a server is listed too":   {direct + ",http://192.0.2.1:4646", found, true},
		"a found name":             {direct, "http://other.invalid:4646", true},
		"a found address with TLS": {direct, "https://192.0.2.2:4646", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				scheme, host, _ := strings.Cut(test.found, "://")
				listener, err := memnet.Listen("tcp", host)
				require.NoError(t, err)
				server := &http.Server{Handler: testkit.Responding(http.StatusOK, "application/json", members)}
				t.Cleanup(func() { server.Close() })
				if scheme == "https" {
					go server.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pki.Pair}}))
				} else {
					go server.Serve(listener)
				}
				proxy := &fakeProxy{agent: host}
				proxy.start(t, "http", pki.Pair)

				client := testkit.NewClient(t, nomad.WithAddresses(test.addresses), nomad.WithToken("token"),
					nomad.WithTLS(nomad.TLS{CAPEM: pki.CAPEM, ServerName: "server.global.nomad"}))
				anonymous, err := agentreach.NewAnonymous(client, nomad.RoleServer, "global")
				require.NoError(t, err)
				defer anonymous.Close()
				for _, original := range []*nomad.Client{client, anonymous} {
					copied, err := original.With(nomad.WithAddress(test.found))
					require.NoError(t, err)
					require.NoError(t, callNamed("Members")(t.Context(), copied))
					synctest.Wait()
					assert.Equal(t, test.isProxied, len(proxy.requests) > 0, "the proxy got %q", proxy.requests)
					proxy.requests = nil
					client.HTTPClient().CloseIdleConnections()
				}
			})
		})
	}

	t.Run("discovery", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var servers []*http.Server
			for _, host := range []string{"direct.invalid:4646", "192.0.2.2:4646"} {
				listener, err := memnet.Listen("tcp", host)
				require.NoError(t, err)
				server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case "/v1/status/leader":
						io.WriteString(w, `"192.0.2.2:4647"`)
					case "/v1/status/peers":
						io.WriteString(w, `["192.0.2.2:4647"]`)
					default:
						io.WriteString(w, members)
					}
				})}
				t.Cleanup(func() { server.Close() })
				go server.Serve(listener)
				servers = append(servers, server)
			}
			proxy := &fakeProxy{agent: "192.0.2.2:4646"}
			proxy.start(t, "http", pki.Pair)
			client := testkit.NewClient(t, nomad.WithAddress(direct), nomad.WithDiscovery(0), nomad.WithToken("token"))
			require.NoError(t, callNamed("Members")(t.Context(), client))

			synctest.Wait()
			servers[0].Close()
			time.Sleep(time.Minute)
			require.NoError(t, callNamed("Members")(t.Context(), client))
			assert.Equal(t, found, client.CurrentAddress())
			assert.Empty(t, proxy.requests)
		})
	})
}
