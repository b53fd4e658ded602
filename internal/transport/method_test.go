package transport_test

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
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
		"http://example.com":           "PUT",
		"https://example.com":          "PUT",
		"http://example.com:4646":      "POST",
		"http://nomad.example.com":     "POST",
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

func TestMethodForFakeInMemory(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /v1/acl/token", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") })
	fake := httptest.NewTestServer(t, mux)
	own := fake.Client() // This also sets fake.URL.
	assert.NoError(t, putToken(t, testkit.NewClient(t, nomad.WithAddress(fake.URL), nomad.WithHTTPClient(own)), nil))
}

// In a test, only a response can show that a proxy is at an address like a fake's.
func TestMethodAfterServerHeader(t *testing.T) {
	for name, want := range map[string]string{"gateway": "PUT POST", "": "PUT PUT"} {
		proxy := startProxy(t, name)
		for _, opts := range [][]nomad.Option{nil, {nomad.WithHTTPClient(proxy.Client())}} {
			client := proxy.client(t, opts...)
			for range 2 {
				require.NoError(t, putToken(t, client, nil))
			}
			assert.Equal(t, want, proxy.takeRequests(), "name %q, %d options", name, len(opts))
		}
	}
}

// Some proxies name themselves only in the responses that they make up.
func TestServerHeaderIsRemembered(t *testing.T) {
	var methods []string
	client := testkit.NewClient(t, nomad.WithAddress("http://127.0.0.1:14646"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		methods = append(methods, r.Method)
		if len(methods) == 1 {
			return http.StatusOK, http.Header{"Server": {"gateway"}}, "[]"
		}
		return http.StatusOK, http.Header{}, `{"EvalID":"1"}`
	}))
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	require.NoError(t, putToken(t, client, nil))
	copied, err := client.With(nomad.WithToken("other"))
	require.NoError(t, err)
	require.NoError(t, putToken(t, copied, nil))
	assert.Equal(t, []string{"GET", "POST", "POST"}, methods)
}

// A tunnel has an address like a fake's, and the proxy at its end need not name itself.
func TestProgramSendsPOSTThroughTunnel(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds a program")
	}
	if _, err := exec.LookPath("go"); err != nil {
		t.Skip("it needs the go command, which a test binary on another machine may lack")
	}
	t.Parallel()
	program := filepath.Join(t.TempDir(), "write.exe") // Windows requires the extension.
	output, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", program, "./testdata/write").CombinedOutput()
	require.NoError(t, err, "%s", output)

	for _, name := range []string{"gateway", ""} {
		proxy := startProxy(t, name)
		output, err := exec.CommandContext(t.Context(), program, proxy.URL).CombinedOutput()
		require.NoError(t, err, "%s", output)
		assert.Equal(t, "POST POST", proxy.takeRequests(), "name %q", name)
	}
}

func TestErrorsAndLogsNameMethodSent(t *testing.T) {
	var log bytes.Buffer
	client := testkit.NewClient(t, nomad.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
		testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return http.StatusBadRequest, http.Header{}, "no" }))
	assert.ErrorContains(t, putToken(t, client, nil), "POST http://127.0.0.1:4646/v1/acl/token")
	assert.Contains(t, log.String(), "method=POST")
}

// A namedProxy names itself in each response, unless its name is empty.
type namedProxy struct {
	*httptest.Server

	mu   sync.Mutex
	seen []string // the method and the header Signature of each request, including pings
}

func startProxy(t *testing.T, name string) *namedProxy {
	p := new(namedProxy)
	p.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		p.seen = append(p.seen, r.Method+r.Header.Get("Signature"))
		p.mu.Unlock()
		if name != "" {
			w.Header().Set("Server", name)
		}
		io.WriteString(w, `{"EvalID":"1"}`)
	}))
	p.Config.DisableGeneralOptionsHandler = true
	p.Start()
	t.Cleanup(p.Close)
	return p
}

func (p *namedProxy) client(t *testing.T, opts ...nomad.Option) *nomad.Client {
	return testkit.NewClient(t, append(opts, nomad.WithAddress(p.URL), nomad.WithRetries(0))...)
}

// takeRequests returns the requests that have arrived since its last call.
func (p *namedProxy) takeRequests() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	seen := p.seen
	p.seen = nil
	return strings.Join(seen, " ")
}

func putToken(t *testing.T, client *nomad.Client, body any) error {
	return errorOf(client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/token", Body: body}, nil))
}

// Without TLS, a Client with one address sends nothing but the program's requests.
func TestRequestsWithoutPing(t *testing.T) {
	for _, req := range []*nomad.Request{
		{Method: http.MethodGet, Path: "/v1/jobs"},
		{Method: http.MethodPost, Path: "/v1/jobs"},
		{Method: http.MethodDelete, Path: "/v1/job/a"},
		{Method: http.MethodPut, Path: "/v1/jobs"},
		{Method: http.MethodPut, Path: "/v1/jobs", Idempotent: true},
		{Method: http.MethodPut, Path: "/v1/system/gc"},
	} {
		for name, later := range map[string]string{"gateway": " POST", "": " PUT"} {
			proxy := startProxy(t, name)
			client := proxy.client(t)
			require.NoError(t, errorOf(client.Do(t.Context(), req, nil)))
			client.HTTPClient().CloseIdleConnections()
			require.NoError(t, putToken(t, client, nil))
			assert.Equal(t, req.Method+later, proxy.takeRequests())
		}
	}
}

// A wrapper that signs requests must see the method that is sent.
func TestWrapperSeesPOST(t *testing.T) {
	proxy := startProxy(t, "gateway")
	client := proxy.client(t, nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			req.Header.Set("Signature", "("+req.Method+")")
			return next.RoundTrip(req)
		})
	}))
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	require.NoError(t, putToken(t, client, nil))
	assert.Equal(t, "GET(GET) POST(POST)", proxy.takeRequests())
}

func TestWrapperRestoresPUT(t *testing.T) {
	proxy := startProxy(t, "gateway")
	client := proxy.client(t, nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(req *http.Request) (*http.Response, error) {
			req = req.Clone(req.Context())
			if req.Method == http.MethodPost {
				req.Method = http.MethodPut
			}
			return next.RoundTrip(req)
		})
	}))
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	require.NoError(t, putToken(t, client, nil))
	assert.Equal(t, "GET PUT", proxy.takeRequests())
}
