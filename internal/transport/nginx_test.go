package transport_test

import (
	"bytes"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// agentBehind returns an agent whose responses name the given servers, which commas separate.
func agentBehind(t *testing.T, server string) *recordingAgent {
	return newRecordingAgent(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Server"] = strings.Split(server, ",")
		io.WriteString(w, `{"EvalID":"1"}`)
	})
}

func TestWritesBehindNginx(t *testing.T) {
	for _, test := range []struct{ server, method, path, want string }{
		{"nginx/1.22.1", "PUT", "/v1/jobs", "POST"},
		{"nginx", "PUT", "/v1/job/a/dispatch", "POST"},
		{"nginx", "PUT", "/v1/job/a/dispatch?idempotency_token=1", "POST"},
		{"openresty/1.25.3.1", "PUT", "/v1/job/a/scale", "POST"},
		{"nginx", "PUT", "/v1/var/a?cas=7", "POST"},
		{"nginx", "PUT", "/v1/acl/token", "POST"},
		{"Caddy,nginx/1.22.1", "PUT", "/v1/acl/token", "POST"},
		{"nginx", "PUT", "/v1/node/a/drain", "POST"},
		{"nginx", "PUT", "/v1/volume/host/create", "POST"},
		{"nginx", "PUT", "/v1/job/a/plan", "PUT"},
		{"nginx", "PUT", "/v1/var/a?lock-renew=", "PUT"},
		{"nginx", "PUT", "/v1/agent/servers", "PUT"},
		{"nginx", "PUT", "/v1/volume/csi/a/create", "PUT"},
		{"nginx", "PUT", "/v1/operator/autopilot/configuration", "PUT"},
		{"nginx", "PUT", "/v1/operator/license", "PUT"},
		{"nginx", "PUT", "/v1/system/gc", "PUT"},
		{"nginx", "PUT", "/v1/system/reconcile/summaries", "PUT"},
		{"nginx", "PUT", "/login", "PUT"},
		{"nginx", "DELETE", "/v1/job/a", "DELETE"},
		{"Caddy", "PUT", "/v1/jobs", "PUT"},
		{"", "PUT", "/v1/jobs", "PUT"},
	} {
		agent := agentBehind(t, test.server)
		client := agent.client(t).HTTPClient()
		get(t, client, agent.URL+"/v1/jobs")
		_, _, err := send(t, client, test.method, agent.URL+test.path, strings.NewReader("{}"), nil)
		require.NoError(t, err)
		got := agent.last(t)
		assert.Equal(t, test.want+" "+test.path+" {}", got.Method+" "+got.URI+" "+got.Body, test.server)
	}
}

// A namedProxy names itself in each response. Like nginx, it refuses "OPTIONS *".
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
		w.Header().Set("Server", name)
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

func TestFirstWriteBehindProxy(t *testing.T) {
	for name, want := range map[string]string{"nginx": "OPTIONS POST{}", "Caddy": "OPTIONS PUT{}"} {
		for _, scheme := range []string{"http", "https"} {
			for _, closes := range []bool{true, false} {
				for _, body := range []any{[]byte("{}"), strings.NewReader("{}")} {
					proxy := startProxy(t, name, scheme, closes)
					require.NoError(t, putToken(t, proxy.client(t), body))
					assert.Equal(t, want, proxy.requests(), "%s, closes: %v, %T", scheme, closes, body)
				}
			}
		}
	}
}

func TestConcurrentFirstWritesBehindNginx(t *testing.T) {
	proxy := startProxy(t, "nginx", "http", false)
	client := proxy.client(t)
	var calls sync.WaitGroup
	for range 40 {
		calls.Go(func() { assert.NoError(t, putToken(t, client, nil)) })
	}
	calls.Wait()
	assert.Equal(t, 40, strings.Count(proxy.requests(), "POST"))
	assert.NotContains(t, proxy.requests(), "PUT")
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
		for name, later := range map[string]string{"nginx": " POST", "Caddy": " PUT"} {
			proxy := startProxy(t, name, "http", true)
			client := proxy.client(t)
			require.NoError(t, errorOf(client.Do(t.Context(), req, nil)))
			client.HTTPClient().CloseIdleConnections()
			require.NoError(t, putToken(t, client, nil))
			assert.Equal(t, req.Method+later, proxy.requests())
		}
	}
}

func TestFirstWriteBehindNginxWithWrapper(t *testing.T) {
	type wrapper = func(next http.RoundTripper, req *http.Request) (*http.Response, error)
	sign := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		req.Header.Set("Signature", "("+req.Method+")")
		return next.RoundTrip(req)
	}
	readBody := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return nil, err
		}
		req.Body = io.NopCloser(bytes.NewReader(body))
		return next.RoundTrip(req)
	}
	retry := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		if res, err := next.RoundTrip(req); err == nil {
			return res, nil
		}
		return next.RoundTrip(req)
	}
	hideError := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		if res, err := next.RoundTrip(req); err == nil {
			return res, nil
		}
		return &http.Response{StatusCode: http.StatusBadGateway, Header: http.Header{}, Body: http.NoBody}, nil
	}
	logIn := func(next http.RoundTripper, req *http.Request) (*http.Response, error) {
		login := req.Clone(req.Context())
		login.URL.Path = "/v1/login"
		res, err := next.RoundTrip(login)
		if err != nil {
			return nil, err
		}
		res.Body.Close()
		return next.RoundTrip(req)
	}
	for name, test := range map[string]struct {
		wrap wrapper
		body any
		want string
	}{
		"it signs the method":                  {sign, nil, "OPTIONS POST(POST)"},
		"it reads a body":                      {readBody, []byte("{}"), "OPTIONS POST{}"},
		"it reads a body that cannot be reset": {readBody, strings.NewReader("{}"), "OPTIONS POST{}"},
		"it retries":                           {retry, nil, "OPTIONS POST"},
		"it turns errors into responses":       {hideError, nil, "OPTIONS POST"},
		"it makes a request of its own":        {logIn, nil, "PUT POST POST"},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := startProxy(t, "nginx", "http", true)
			client := proxy.client(t, nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
				return roundTripFunc(func(req *http.Request) (*http.Response, error) { return test.wrap(next, req) })
			}))
			require.NoError(t, putToken(t, client, test.body))
			assert.Equal(t, test.want, proxy.requests())
		})
	}
}
