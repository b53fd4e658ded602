package transport_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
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

// seenRequest is a request as the agent received it.
type seenRequest struct {
	Method, URI, Host, From string
	Header                  http.Header
	Body                    string
}

// recordingAgent records the requests that it receives. It responds with the request as JSON, or as respond does.
type recordingAgent struct {
	*httptest.Server
	respond http.HandlerFunc
	count   *testkit.Counter

	mu   sync.Mutex
	seen []seenRequest
}

func newRecordingAgent(t *testing.T, respond http.HandlerFunc) *recordingAgent {
	a := &recordingAgent{respond: respond}
	a.Server = httptest.NewUnstartedServer(a)
	a.count = &testkit.Counter{Listener: a.Listener}
	a.Listener = a.count
	a.Start()
	t.Cleanup(a.Close)
	return a
}

func (a *recordingAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	seen := seenRequest{r.Method, r.RequestURI, r.Host, r.RemoteAddr, r.Header, string(body)}
	a.mu.Lock()
	a.seen = append(a.seen, seen)
	a.mu.Unlock()
	if a.respond != nil {
		a.respond(w, r)
		return
	}
	json.NewEncoder(w).Encode(seen)
}

// received returns all recorded requests.
func (a *recordingAgent) received() []seenRequest {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]seenRequest(nil), a.seen...)
}

// last returns the most recent request.
func (a *recordingAgent) last(t *testing.T) seenRequest {
	t.Helper()
	seen := a.received()
	require.NotEmpty(t, seen)
	return seen[len(seen)-1]
}

// client returns a client that sends its requests to the agent.
func (a *recordingAgent) client(t *testing.T, opts ...nomad.Option) *nomad.Client {
	return testkit.NewClient(t, append([]nomad.Option{nomad.WithAddress(a.URL)}, opts...)...)
}

// send sends a request and returns the response with its body, which it reads and closes.
func send(t *testing.T, h *http.Client, method, address string, body io.Reader, header http.Header) (*http.Response, string, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, address, body)
	require.NoError(t, err)
	req.Header = header
	res, err := h.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return res, string(text), err
}

// get sends a GET request, which must succeed, and returns the body.
func get(t *testing.T, h *http.Client, address string) string {
	t.Helper()
	res, text, err := send(t, h, http.MethodGet, address, nil, http.Header{})
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, res.StatusCode)
	return text
}

// identityUntil returns a workload identity that expires at a time, as far as this library reads it.
func identityUntil(expires time.Time) string {
	return "head." + base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, expires.Unix())) + ".signature"
}

// TestHTTPClientSendsReadersOnce has bodies that can be read once, and an agent that asks for another attempt.
func TestHTTPClientSendsReadersOnce(t *testing.T) {
	var got []string
	client := testkit.NewClient(t, nomad.WithRetries(2), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		text, _ := io.ReadAll(r.Body)
		got = append(got, string(text))
		return 429, nil, "later"
	}))
	res, _, err := send(t, client.HTTPClient(), http.MethodPut, client.Address()+"/v1/jobs", io.MultiReader(strings.NewReader("a job")), nil)
	require.NoError(t, err)
	assert.Equal(t, 429, res.StatusCode)
	assert.Equal(t, []string{"a job"}, got)
}

// TestHTTPClientAcceptEncoding checks the header by that of the request.
func TestHTTPClientAcceptEncoding(t *testing.T) {
	agent := newRecordingAgent(t, nil)
	for name, row := range map[string]struct {
		option nomad.Option
		want   map[string]string
	}{
		"dropped":                   {nomad.WithCompression(false), map[string]string{"": "", "gzip": "", "br": ""}},
		"unchanged WithCompression": {nomad.WithCompression(true), map[string]string{"": "", "gzip": "gzip", "br": "br"}},
		"identity WithHTTPClient, whose transport would ask for gzip": {nomad.WithHTTPClient(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}),
			map[string]string{"": "identity", "gzip": "identity"}},
	} {
		h := agent.client(t, row.option).HTTPClient()
		for given, want := range row.want {
			header := http.Header{}
			if given != "" {
				header.Set("Accept-Encoding", given)
			}
			_, _, err := send(t, h, http.MethodGet, agent.URL+"/v1/jobs", nil, header)
			require.NoError(t, err)
			assert.Equal(t, want, agent.last(t).Header.Get("Accept-Encoding"), "%s: %q", name, given)
		}
	}
}

func TestHTTPClientRequestsComeUnchanged(t *testing.T) {
	agent := newRecordingAgent(t, nil)
	h := agent.client(t, nomad.WithNamespace("clients"), nomad.WithHeader("X-A", "clients"), nomad.WithUserAgent("me/1")).HTTPClient() // they say all that themselves
	const uri = "/v1/job/web%2Ffront/plan?namespace=a+b&x=%2F"
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "LIST"} {
		for name, body := range map[string]io.Reader{
			"no body": nil, "a body with a known length": strings.NewReader("hello"), "a body that can be read once": struct{ io.Reader }{strings.NewReader("hello")},
		} {
			header := http.Header{"X-A": {"1", "2"}, "User-Agent": {"other/1"}, "Accept": {"text/plain"}, "Cache-Control": {"max-age=1"}, "Cookie": {"a=b"}}
			_, _, err := send(t, h, method, agent.URL+uri, body, header)
			require.NoError(t, err)
			got := agent.last(t)
			got.Header.Del("Content-Length")
			assert.Equal(t, []string{method, uri, agent.Listener.Addr().String()}, []string{got.Method, got.URI, got.Host})
			assert.Equal(t, header, got.Header, "%s with %s", method, name)
			assert.Equal(t, body != nil, got.Body == "hello", "%s with %s", method, name)
		}
	}
}

// TestHTTPClientResponsesComeUnchanged checks each status, and how often a GET and a POST are sent for it with two retries.
// A request to another host is sent once.
func TestHTTPClientResponsesComeUnchanged(t *testing.T) {
	for status, sent := range map[int][2]int{200: {1, 1}, 204: {1, 1}, 400: {1, 1}, 403: {1, 1}, 404: {1, 1}, 429: {3, 3}, 500: {1, 1}, 501: {1, 1}, 502: {3, 1}, 503: {3, 1}, 504: {3, 1}} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			header := http.Header{"X-A": {"1", "2"}, "Content-Encoding": {"gzip"}}
			client := testkit.NewClient(t, nomad.WithRetries(2), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				attempts++
				return status, header, fmt.Sprint("status ", status)
			}))
			for i, method := range []string{http.MethodGet, http.MethodPost, "another host"} {
				attempts = 0
				address, want := client.Address(), 1
				if i < len(sent) {
					want = sent[i]
				} else {
					method, address = http.MethodGet, "http://other.invalid"
				}
				res, text, err := send(t, client.HTTPClient(), method, address+"/v1/jobs", nil, nil)
				require.NoError(t, err)
				assert.Equal(t, status, res.StatusCode)
				assert.Equal(t, header, res.Header)
				assert.Equal(t, fmt.Sprint("status ", status), text)
				assert.Equal(t, want, attempts, "%s %s with the status %d", method, address, status)
			}
		})
	}
}

func TestHTTPClientHasNoLimitsOfCalls(t *testing.T) {
	large := strings.Repeat("x", 5<<20)
	agent := newRecordingAgent(t, func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(20 * time.Millisecond)
		io.WriteString(w, large)
	})
	client := agent.client(t, nomad.WithMaxResponseSize(1000), nomad.WithTimeout(time.Millisecond))
	assert.Len(t, get(t, client.HTTPClient(), agent.URL), len(large))

	for _, isFlushed := range []bool{false, true} {
		client := testkit.Serve(t, testkit.Stalling(t, func(w http.ResponseWriter) {
			if isFlushed {
				w.(http.Flusher).Flush()
			}
		}))
		h := client.HTTPClient()
		h.Timeout = 50 * time.Millisecond
		_, _, err := send(t, h, http.MethodGet, client.Address(), nil, nil)
		assert.ErrorIs(t, err, context.DeadlineExceeded, "headers sent: %v", isFlushed)
	}
}

// TestHTTPClientDestinations checks which requests carry the Client's token and headers.
func TestHTTPClientDestinations(t *testing.T) {
	for _, row := range []struct {
		name, base, url string
		own             bool
	}{
		{"same address without a path", "http://a.example:4646", "http://a.example:4646", true},
		{"another case", "http://A.Example:4646", "HTTP://a.example:4646/v1/jobs", true},
		{"a colon without a port", "http://a.example:", "http://a.example:/v1/jobs", true},
		{"IPv6", "http://[::1]:4646", "http://[::1]:4646/v1/jobs", true},
		{"below the path", "http://a.example/eu", "http://a.example/eu/v1/jobs", true},
		{"the path itself", "http://a.example/eu", "http://a.example/eu", true},
		{"below the escaped path", "http://a.example/eu%2F1", "http://a.example/eu%2F1/v1/jobs", true},
		{"the official client leaves out the path", "http://a.example/eu", "http://a.example/v1/jobs", true},

		{"another host", "http://a.example:4646", "http://b.example:4646/v1/jobs", false},
		{"host below the host", "http://a.example:4646", "http://b.a.example:4646/v1/jobs", false},
		{"host that begins the same", "http://a.example:4646", "http://a.example.com:4646/v1/jobs", false},
		{"host as user", "http://a.example:4646", "http://a.example:4646@b.example:4646/v1/jobs", false},
		{"another port", "http://a.example:4646", "http://a.example/v1/jobs", false},
		{"another scheme", "https://a.example:4646", "http://a.example:4646/v1/jobs", false},
		{"another path", "http://a.example/eu", "http://a.example/us/v1/jobs", false},
		{"path that begins the same", "http://a.example/eu", "http://a.example/europe/v1/jobs", false},
		{"path that leaves the Client's path", "http://a.example/eu", "http://a.example/eu/../us/v1/jobs", false},
		{"escaped path that leaves the Client's path", "http://a.example/eu", "http://a.example/eu/%2e%2e/us/v1/jobs", false},
		{"unescaped path", "http://a.example/eu%2F1", "http://a.example/eu/1/v1/jobs", false},
	} {
		var got http.Header
		client := testkit.NewClient(t, nomad.WithAddress(row.base), nomad.WithToken("clients"), nomad.WithBasicAuth("ops", "hunter2"), nomad.WithHeader("X-Team", "a"),
			testkit.WithResponses(func(r *http.Request) (int, http.Header, string) { got = r.Header; return 200, nil, "" }))
		get(t, client.HTTPClient(), row.url)
		assert.Equal(t, row.own, got.Get("X-Nomad-Token") != "", row.name)
		assert.Equal(t, row.own, got.Get("X-Team") != "", row.name)
		assert.Equal(t, row.own || row.name == "host as user", got.Get("Authorization") != "", row.name)
	}
}

// TestHTTPClientRedirects checks that a redirect takes the body and the token along, and that neither leaves the agent.
func TestHTTPClientRedirects(t *testing.T) {
	other := newRecordingAgent(t, nil)
	agent := newRecordingAgent(t, func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			http.Redirect(w, r, to, http.StatusTemporaryRedirect)
		}
	})
	client := agent.client(t, nomad.WithAddress(agent.URL+"/eu"), nomad.WithToken("clients"))
	for to, token := range map[string]string{"/eu/v1/there": "clients", "/us/v1/there": "", other.URL + "/v1/there": "no request"} {
		before := len(agent.received())
		_, _, err := send(t, client.HTTPClient(), "PUT", agent.URL+"/eu/v1/here?to="+url.QueryEscape(to), strings.NewReader("hello"), nil)
		seen := agent.received()[before:]
		if token == "no request" {
			assert.ErrorIs(t, err, nomad.ErrRedirect)
			assert.Len(t, seen, 1)
			continue
		}
		require.NoError(t, err)
		require.Len(t, seen, 2)
		assert.Equal(t, []string{"PUT", to, "hello", token}, []string{seen[1].Method, seen[1].URI, seen[1].Body, seen[1].Header.Get("X-Nomad-Token")})
	}
	assert.Empty(t, other.received())
}

// trackedBody is a request body that records whether it was closed.
type trackedBody struct {
	io.Reader
	closed atomic.Bool
}

func (b *trackedBody) Close() error {
	b.closed.Store(true)
	return nil
}

// TestHTTPClientAfterClose reads a response that began before Client.Close, and sends requests after it.
func TestHTTPClientAfterClose(t *testing.T) {
	release := make(chan struct{})
	agent := newRecordingAgent(t, func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-release
		io.WriteString(w, "late")
	})
	client := agent.client(t)
	derived, err := client.With(nomad.WithToken("other"))
	require.NoError(t, err)
	before := client.HTTPClient()
	res, err := before.Get(agent.URL)
	require.NoError(t, err)
	require.NoError(t, client.Close())
	close(release)
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	assert.Equal(t, "late", string(text))
	require.NoError(t, res.Body.Close())
	for _, h := range []*http.Client{before, client.HTTPClient(), derived.HTTPClient()} {
		body := &trackedBody{Reader: strings.NewReader("hello")}
		_, _, err := send(t, h, http.MethodPost, agent.URL, body, nil)
		assert.ErrorIs(t, err, nomad.ErrClosed)
		assert.True(t, body.closed.Load(), "a RoundTripper must close the body")
	}
	assert.Len(t, agent.received(), 1)
}

// TestHTTPClientOfDerivedClients shares one connection, whatever the token and the case of the host are.
func TestHTTPClientOfDerivedClients(t *testing.T) {
	agent := newRecordingAgent(t, nil)
	port := agent.Listener.Addr().(*net.TCPAddr).Port
	first := testkit.NewClient(t, nomad.WithAddress(fmt.Sprintf("http://localhost:%d", port)), nomad.WithToken("first"))
	second, err := first.With(nomad.WithToken("second"))
	require.NoError(t, err)
	for client, want := range map[*nomad.Client]string{first: "first", second: "second"} {
		for _, host := range []string{"localhost", "LocalHost"} {
			get(t, client.HTTPClient(), fmt.Sprintf("http://%s:%d/v1/jobs", host, port))
			assert.Equal(t, want, agent.last(t).Header.Get("X-Nomad-Token"))
		}
	}
	assert.EqualValues(t, 1, agent.count.All.Load())
	first.HTTPClient().CloseIdleConnections()
	assert.Eventually(t, func() bool { return agent.count.Open.Load() == 0 }, 10*time.Second, time.Millisecond)
}

// TestHTTPClientWithOwnTransport uses the cookies and the transport of a program, with a wrapper.
func TestHTTPClientWithOwnTransport(t *testing.T) {
	agent := newRecordingAgent(t, func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: "session", Value: "1"})
	})
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	client := agent.client(t, nomad.WithHTTPClient(&http.Client{Transport: transport, Jar: jar, Timeout: time.Nanosecond}), nomad.WithToken("clients"),
		nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
				r = r.Clone(r.Context())
				r.Header.Add("X-Signed", r.Header.Get("X-Nomad-Token"))
				return next.RoundTrip(r)
			})
		}))
	h := client.HTTPClient()
	get(t, h, agent.URL)
	get(t, h, agent.URL)
	assert.Equal(t, "session=1", agent.last(t).Header.Get("Cookie"))
	assert.Equal(t, "clients", agent.last(t).Header.Get("X-Signed"))
	require.NoError(t, client.Close())
	for _, address := range []string{agent.URL, newRecordingAgent(t, nil).URL} {
		_, _, err = send(t, h, http.MethodGet, address, nil, http.Header{})
		assert.ErrorIs(t, err, nomad.ErrClosed)
	}
}

func TestHTTPClientThroughUnixSocket(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1, nomadtest.Socket()))
	client := testkit.NewClient(t, nomad.WithAddress("unix://"+cluster.Agent("client-1").SocketPath()), nomad.WithToken(nomadtest.ManagementToken))
	for _, address := range []string{"http://127.0.0.1", "http://localhost"} { // the hosts that clients of the socket use
		assert.Contains(t, get(t, client.HTTPClient(), address+"/v1/agent/members"), "server-1.global")
	}
}

func TestHTTPClientFieldsBelongToTheCaller(t *testing.T) {
	client := testkit.NewClient(t, testkit.WithResponse(200, "[]"))
	h := client.HTTPClient()
	h.Timeout = time.Nanosecond
	h.Transport = testkit.RoundTripper(func(*http.Request) (*http.Response, error) { return nil, errors.New("not this one") })
	_, err := client.Agent.Servers(t.Context())
	assert.NoError(t, err)
	get(t, client.HTTPClient(), client.Address())
}

// TestHTTPClientWithOddRequests sends requests that http.NewRequest does not make, and some that cannot be sent.
func TestHTTPClientWithOddRequests(t *testing.T) {
	agent := newRecordingAgent(t, nil)
	h := agent.client(t, nomad.WithToken("clients")).HTTPClient()
	address, err := url.Parse(agent.URL)
	require.NoError(t, err)
	req := &http.Request{URL: address}
	res, err := h.Transport.RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	assert.Equal(t, http.MethodGet, agent.last(t).Method)
	assert.Equal(t, "clients", agent.last(t).Header.Get("X-Nomad-Token"))
	assert.Nil(t, req.Header)
	assert.Same(t, req, res.Request)

	req = &http.Request{URL: address, Method: "POST", GetBody: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("hello")), nil }}
	res, err = h.Transport.RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	assert.Empty(t, agent.last(t).Body, "a request without a body")
	_, err = h.Transport.RoundTrip(&http.Request{URL: address, Method: "not a method"})
	assert.ErrorContains(t, err, "invalid method")

	broken := errors.New("broken")
	_, _, err = send(t, h, http.MethodPost, agent.URL, io.MultiReader(strings.NewReader("hello"), brokenReader{broken}), nil)
	assert.ErrorIs(t, err, broken)
	for address, header := range map[string]http.Header{"ftp://127.0.0.1/": nil, "http:///v1/jobs": nil, agent.URL: {"a b": {"c"}}, agent.URL + "/": {"A": {"b\r\nc"}}} {
		body := &trackedBody{Reader: strings.NewReader("hello")}
		_, _, err := send(t, h, http.MethodPost, address, body, header)
		assert.Error(t, err, address)
		assert.True(t, body.closed.Load(), address)
	}
	assert.Len(t, agent.received(), 2)
}

// brokenReader is a reader that fails.
type brokenReader struct{ err error }

func (r brokenReader) Read([]byte) (int, error) { return 0, r.err }

func TestHTTPClientSwitchesProtocols(t *testing.T) {
	agent := newRecordingAgent(t, func(w http.ResponseWriter, r *http.Request) {
		conn, rw, err := w.(http.Hijacker).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		io.Copy(conn, rw)
	})
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, agent.URL, nil)
	require.NoError(t, err)
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
	res, err := agent.client(t).HTTPClient().Do(req)
	require.NoError(t, err)
	defer res.Body.Close()
	stream, ok := res.Body.(io.ReadWriter)
	require.True(t, ok)
	for _, text := range []string{"hello", "again"} {
		_, err = io.WriteString(stream, text)
		require.NoError(t, err)
		got := make([]byte, len(text))
		_, err = io.ReadFull(stream, got)
		require.NoError(t, err)
		assert.Equal(t, text, string(got))
	}
}

// TestHTTPClientInManyGoroutines sends requests of two Clients over shared connections. Each gets its own response.
func TestHTTPClientInManyGoroutines(t *testing.T) {
	agent := newRecordingAgent(t, nil)
	first := agent.client(t, nomad.WithToken("first"))
	second, err := first.With(nomad.WithToken("second"))
	require.NoError(t, err)
	var group sync.WaitGroup
	for i := range 32 {
		group.Go(func() {
			h, token := first.HTTPClient(), "first"
			if i%2 == 1 {
				h, token = second.HTTPClient(), "second"
			}
			for n := range 25 {
				text := fmt.Sprint(i, " ", n)
				_, response, err := send(t, h, http.MethodPost, agent.URL+"/v1/jobs", strings.NewReader(text), nil)
				if !assert.NoError(t, err) {
					return
				}
				var seen seenRequest
				assert.NoError(t, json.Unmarshal([]byte(response), &seen))
				assert.Equal(t, text+token, seen.Body+seen.Header.Get("X-Nomad-Token"))
				if n%12 == 0 {
					h.CloseIdleConnections()
				}
			}
		})
	}
	group.Wait()
}

// TestTransportThatIsReplaced has a program replace the transport of its http.Client, or the default one, as tests do.
func TestTransportThatIsReplaced(t *testing.T) {
	own := new(http.Client)
	client := testkit.NewClient(t, nomad.WithAddress("http://agent.invalid"), nomad.WithHTTPClient(own))
	fake := testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("[]")), Request: r}, nil
	})
	before := http.DefaultTransport
	http.DefaultTransport = fake
	_, err := client.Agent.Servers(t.Context())
	http.DefaultTransport = before
	assert.NoError(t, err)
	own.Transport = fake
	_, err = client.Agent.Servers(t.Context())
	assert.NoError(t, err)
}

// TestHTTPClientAutopilotHealth has the status 429 that means unhealthy. It is a response, and no reason to retry.
func TestHTTPClientAutopilotHealth(t *testing.T) {
	const unhealthy = `{"Healthy":false,"Leader":"a"}`
	requests := 0
	client := testkit.NewClient(t, testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
		requests++
		return http.StatusTooManyRequests, nil, unhealthy
	}))
	res, err := client.HTTPClient().Get(client.Address() + "/v1/operator/autopilot/health")
	require.NoError(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	assert.Equal(t, []any{429, unhealthy, 1}, []any{res.StatusCode, string(text), requests})

	classified := nomad.Classify(statusError{res.StatusCode, string(text)})
	assert.ErrorIs(t, classified, nomad.ErrUnhealthy)
	assert.NotErrorIs(t, classified, nomad.ErrTooManyRequests)
}

// TestHTTPClientErrorNamesAgent has a write that fails at another agent than the one in its URL.
func TestHTTPClientErrorNamesAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Inject(nomadtest.Reset(), nomadtest.On("/v1/jobs"))
		err := postAsOthers(client)
		assert.ErrorContains(t, err, "POST "+cluster.URL("server-2")+"/v1/jobs")
		assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
	})
}

// A proxy's error page can quote the headers of the request, including a token that only the other
// client knows.
func TestHTTPClientTokenIsNotLogged(t *testing.T) {
	const token = "5f6ca7d8-9be8-4d2a-8b26-0d5a2c6f9e9c"
	for name, value := range map[string]string{"X-Nomad-Token": token, "Authorization": "Bearer " + token} {
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		client := testkit.NewClient(t, testkit.WithResponse(http.StatusBadRequest, "bad header: "+token), nomad.WithLogger(logger))
		_, _, err := send(t, client.HTTPClient(), http.MethodGet, client.Address()+"/v1/jobs", nil, http.Header{name: {value}})
		require.NoError(t, err)
		assert.Contains(t, log.String(), "bad header")
		assert.NotContains(t, log.String(), token, name)
	}
}
