package transport_test

import (
	"bytes"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// methodSent returns the method that the program's own transport gets for a request.
func methodSent(t *testing.T, address, method, path string) (sent string) {
	client := testkit.NewClient(t, nomad.WithAddress(address), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		if !nomad.IsProbe(r) {
			sent = r.Method
		}
		return http.StatusOK, http.Header{}, `{"EvalID":"1"}`
	}))
	_, _, err := send(t, client.HTTPClient(), method, client.Address()+path, strings.NewReader("{}"), nil)
	require.NoError(t, err)
	return sent
}

func TestMethodByRoute(t *testing.T) {
	for request, want := range map[string]string{
		"PUT /v1/jobs":                               "POST",
		"PUT /v1/job/a/dispatch":                     "POST",
		"PUT /v1/job/a/dispatch?idempotency_token=1": "POST",
		"PUT /v1/job/a/scale":                        "POST",
		"PUT /v1/var/a?cas=7":                        "POST",
		"PUT /v1/acl/token":                          "POST",
		"PUT /v1/node/a/drain":                       "POST",
		"PUT /v1/volume/host/create":                 "POST",
		"PUT /v1/job/a/plan":                         "PUT",
		"PUT /v1/var/a?lock-renew=":                  "PUT",
		"PUT /v1/agent/servers":                      "PUT",
		"PUT /v1/volume/csi/a/create":                "PUT",
		"PUT /v1/operator/autopilot/configuration":   "PUT",
		"PUT /v1/operator/license":                   "PUT",
		"PUT /v1/system/gc":                          "PUT",
		"PUT /v1/system/reconcile/summaries":         "PUT",
		"PUT /login":                                 "PUT",
		"DELETE /v1/job/a":                           "DELETE",
	} {
		method, path, _ := strings.Cut(request, " ")
		assert.Equal(t, want, methodSent(t, "http://10.0.0.1:4646", method, path), request)
	}
}

func TestMethodByAddress(t *testing.T) {
	for address, want := range map[string]string{
		"https://nomad.test":           "POST",
		"https://nomad.test:14646/api": "POST",
		"http://10.0.0.1:14646":        "POST",
		"http://127.0.0.1":             "POST",
		"http://localhost:4646":        "POST",
		"http://127.0.0.1:9999":        "POST",
		"http://127.0.0.1:10000":       "PUT",
		"https://localhost:14646":      "PUT",
		"http://[::1]:50000":           "PUT",
	} {
		assert.Equal(t, want, methodSent(t, address, http.MethodPut, "/v1/jobs"), address)
	}
}

func TestMethodOverSocket(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the address of a socket on a drive is not a URL")
	}
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1, nomadtest.Socket())).Agent("client-1")
		agent.Inject(nomadtest.Status(200, `{"EvalID":"1"}`), nomadtest.On("POST /v1/acl/token"))
		assert.NoError(t, putToken(t, testkit.NewClient(t, nomad.WithAddress("unix://"+agent.SocketPath())), nil))
	})
}

// The program's own transport gets no ping, so only a response can show a proxy at the address of a test.
func TestMethodAfterServerHeader(t *testing.T) {
	proxy := startProxy(t, "gateway", "http", false)
	client := proxy.client(t, nomad.WithHTTPClient(proxy.Client()))
	for range 2 {
		require.NoError(t, putToken(t, client, nil))
	}
	assert.Equal(t, "PUT POST", proxy.requests())
}

func TestErrorsAndLogsNameMethodSent(t *testing.T) {
	var log bytes.Buffer
	client := testkit.NewClient(t, nomad.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
		testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return http.StatusBadRequest, http.Header{}, "no" }))
	assert.ErrorContains(t, putToken(t, client, nil), "POST http://127.0.0.1:4646/v1/acl/token")
	assert.Contains(t, log.String(), "method=POST")
}

// A namedProxy names itself in each response, unless its name is empty. Like nginx, it refuses "OPTIONS *".
type namedProxy struct {
	*httptest.Server

	mu   sync.Mutex
	seen []string // the method, the header Signature and the body of each request
}

// startProxy starts a namedProxy. If closes is set, it closes a connection after "OPTIONS *".
func startProxy(t *testing.T, name, scheme string, closes bool) *namedProxy {
	p := new(namedProxy)
	p.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		p.mu.Lock()
		p.seen = append(p.seen, r.Method+r.Header.Get("Signature")+string(body))
		p.mu.Unlock()
		if name != "" {
			w.Header().Set("Server", name)
		}
		if r.Method == http.MethodOptions {
			if closes {
				w.Header().Set("Connection", "close")
			}
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		io.WriteString(w, `{"EvalID":"1"}`)
	}))
	p.Config.DisableGeneralOptionsHandler = true
	if scheme == "https" {
		p.StartTLS()
	} else {
		p.Start()
	}
	t.Cleanup(p.Close)
	return p
}

func (p *namedProxy) client(t *testing.T, opts ...nomad.Option) *nomad.Client {
	opts = append(opts, nomad.WithAddress(p.URL), nomad.WithRetries(0))
	if p.TLS != nil {
		roots := p.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
		opts = append(opts, nomad.WithTLSConfig(&tls.Config{RootCAs: roots}))
	}
	return testkit.NewClient(t, opts...)
}

func (p *namedProxy) requests() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return strings.Join(p.seen, " ")
}

func putToken(t *testing.T, client *nomad.Client, body any) error {
	return errorOf(client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/token", Body: body}, nil))
}

func TestFirstWriteThroughTunnel(t *testing.T) {
	for _, scheme := range []string{"http", "https"} {
		for _, closes := range []bool{true, false} {
			for _, body := range []any{[]byte("{}"), strings.NewReader("{}")} {
				proxy := startProxy(t, "gateway", scheme, closes)
				require.NoError(t, putToken(t, proxy.client(t), body))
				assert.Equal(t, "OPTIONS POST{}", proxy.requests(), "%s, closes: %v, %T", scheme, closes, body)
			}
		}
	}
}

func TestConcurrentFirstWritesWaitForPing(t *testing.T) {
	for server, method := range map[string]string{"gateway": "POST", "": "PUT"} {
		var pings, writes atomic.Int32
		synctest.Test(t, func(t *testing.T) {
			client := connectTo(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(10 * time.Millisecond)
				if server != "" {
					w.Header().Set("Server", server)
				}
				switch r.Method {
				case http.MethodOptions:
					pings.Add(1)
				case method:
					writes.Add(1)
				}
				io.WriteString(w, `{"EvalID":"1"}`)
			}), tunnelAddress)
			var calls sync.WaitGroup
			for range 40 {
				calls.Go(func() { assert.NoError(t, putToken(t, client, nil)) })
			}
			calls.Wait()
		})
		assert.NotZero(t, pings.Load(), method)
		assert.EqualValues(t, 40, writes.Load(), method)
	}
}

// tunnelAddress is like the address of a test's server.
const tunnelAddress = "127.0.0.1:14646"

// serveInMemory serves an address in the caller's bubble. The handler gets pings too.
func serveInMemory(t *testing.T, handler http.Handler, address string) {
	listener, err := memnet.Listen("tcp", address)
	require.NoError(t, err)
	server := &http.Server{Handler: handler, DisableGeneralOptionsHandler: true}
	go server.Serve(listener)
	t.Cleanup(func() {
		server.Close()
		listener.Close()
		memnet.Release(address)
	})
}

// connectTo is like serveInMemory, and returns a Client for the address.
func connectTo(t *testing.T, handler http.Handler, address string) *nomad.Client {
	serveInMemory(t, handler, address)
	return testkit.NewClient(t, nomad.WithAddress("http://"+address))
}

func TestFirstWriteAtOrdinaryAddressHasNoPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var methods []string
		client := connectTo(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			methods = append(methods, r.Method)
			io.WriteString(w, `{"EvalID":"1"}`)
		}), "127.0.0.1:4646")
		require.NoError(t, putToken(t, client, nil))
		assert.Equal(t, []string{"POST"}, methods)
	})
}

// A ping that has failed shows nothing, so the write's retry must not rely on it.
func TestFirstWriteThroughTunnelThatOpensLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, err := memnet.Listen("tcp", tunnelAddress)
		require.NoError(t, err)
		listener.Close() // The address stays in memory, and refuses connections.
		client := testkit.NewClient(t, nomad.WithAddress("http://"+tunnelAddress), nomad.WithRetries(0))
		require.ErrorIs(t, putToken(t, client, nil), nomad.ErrUnavailable)

		var methods []string
		serveInMemory(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			methods = append(methods, r.Method)
			w.Header().Set("Server", "gateway")
			io.WriteString(w, `{"EvalID":"1"}`)
		}), tunnelAddress)
		require.NoError(t, putToken(t, client, nil))
		assert.Equal(t, []string{"OPTIONS", "POST"}, methods)
	})
}

// Without TLS, only a first write that could become a POST is worth a ping.
func TestRequestsWithoutPing(t *testing.T) {
	for _, req := range []*nomad.Request{
		{Method: http.MethodGet, Path: "/v1/jobs"},
		{Method: http.MethodPost, Path: "/v1/jobs"},
		{Method: http.MethodDelete, Path: "/v1/job/a"},
		{Method: http.MethodPut, Path: "/v1/jobs", Idempotent: true},
		{Method: http.MethodPut, Path: "/v1/system/gc"},
	} {
		for name, later := range map[string]string{"gateway": " POST", "": " PUT"} {
			proxy := startProxy(t, name, "http", true)
			client := proxy.client(t)
			require.NoError(t, errorOf(client.Do(t.Context(), req, nil)))
			client.HTTPClient().CloseIdleConnections()
			require.NoError(t, putToken(t, client, nil))
			assert.Equal(t, req.Method+later, proxy.requests())
		}
	}
}

func TestWrapperAndTraceSeeOnlyTheWrite(t *testing.T) {
	proxy := startProxy(t, "gateway", "http", true)
	var wrapped, traced atomic.Int32
	client := proxy.client(t, nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			wrapped.Add(1)
			req.Header.Set("Signature", "("+req.Method+")")
			return next.RoundTrip(req)
		})
	}))
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { traced.Add(1) }})
	require.NoError(t, errorOf(client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/token"}, nil)))
	assert.Equal(t, "OPTIONS POST(POST)", proxy.requests())
	assert.EqualValues(t, 1, wrapped.Load())
	assert.EqualValues(t, 1, traced.Load())
}

func TestWrapperRestoresPUT(t *testing.T) {
	proxy := startProxy(t, "gateway", "http", true)
	client := proxy.client(t, nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			req = req.Clone(req.Context())
			req.Method = http.MethodPut
			return next.RoundTrip(req)
		})
	}))
	require.NoError(t, putToken(t, client, nil))
	assert.Equal(t, "OPTIONS PUT", proxy.requests())
}

// An agent answers a ping without Nomad's mark, as a fake agent answers everything.
func TestFileIsCheckedAfterPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &fileAgent{content: "the error", replies: []statReply{{status: 404, body: "no such file"}}}
		client := connectTo(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.Method {
			case http.MethodGet:
				file.ServeHTTP(w, r)
			case http.MethodPut:
				panic(http.ErrAbortHandler)
			}
		}), tunnelAddress)
		require.ErrorIs(t, putToken(t, client, nil), nomad.ErrOutcomeUnknown)
		assert.ErrorContains(t, errorOf(readAsOfficial(t, client, catPath, nil)), "no such file")
	})
}
