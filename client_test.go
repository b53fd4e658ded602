package nomad_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// zip returns body, compressed with gzip.
func zip(body string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, body)
	w.Close()
	return b.String()
}

// TestDeadAgent checks the error when nothing listens at the address.
func TestDeadAgent(t *testing.T) {
	server := httptest.NewServer(nil)
	address := server.Listener.Addr().String()
	server.Close()
	client, err := nomad.NewClient(nomad.WithAddress(address), nomad.WithRetries(1))
	require.NoError(t, err)
	_, err = client.Agent.Members(t.Context())
	var netErr net.Error
	assert.ErrorAs(t, err, &netErr)
	assert.ErrorContains(t, err, "nomad: GET http://"+address+"/v1/agent/members: dial tcp "+address+": connect")
	assert.Equal(t, "", testkit.Meaning(err))
}

// TestLongestTimeout uses the largest time.Duration as the time limit, which overflows a time.Time.
func TestLongestTimeout(t *testing.T) {
	client := testkit.Serve(t, testkit.Responding(200, "application/json", `["a:1"]`), nomad.WithTimeout(1<<63-1))
	_, err := client.Agent.Servers(t.Context())
	assert.NoError(t, err)
	profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileCPU, Duration: time.Second})
	if assert.NoError(t, err) {
		profile.Close()
	}
}

// TestTime checks that every wait ends at the client's time limit or with the caller's context,
// whichever is first, and that the error reports which one.
func TestTime(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(http.ResponseWriter){
		"no headers": func(http.ResponseWriter) {},
		"no body":    func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
		"half a body": func(w http.ResponseWriter) {
			io.WriteString(w, `["a`)
			w.(http.Flusher).Flush()
		},
		"half an error": func(w http.ResponseWriter) {
			w.WriteHeader(500)
			io.WriteString(w, `oops`)
			w.(http.Flusher).Flush()
		},
	} {
		t.Run(name, func(t *testing.T) {
			client := testkit.Serve(t, testkit.Stalling(t, before), nomad.WithTimeout(50*time.Millisecond))
			_, err := client.Agent.Servers(t.Context())
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			assert.ErrorContains(t, err, "/v1/agent/servers: no response within 50ms: context deadline exceeded")

			patient, err := client.With(nomad.WithTimeout(time.Hour))
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			_, err = patient.Agent.Servers(ctx)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			assert.NotContains(t, err.Error(), "no response within")

			ctx, cancelCause := context.WithCancelCause(t.Context())
			time.AfterFunc(20*time.Millisecond, func() { cancelCause(errors.New("the operator went home")) })
			_, err = patient.Agent.Servers(ctx)
			assert.ErrorIs(t, err, context.Canceled)
			assert.ErrorContains(t, err, "context canceled: the operator went home")
		})
	}
	t.Run("context that has ended before the call", func(t *testing.T) {
		sent := false
		client := testkit.Serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { sent = true }))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := client.Agent.Servers(ctx)
		assert.ErrorIs(t, err, context.Canceled)
		assert.False(t, sent)
	})
}

func TestClose(t *testing.T) {
	client := testkit.Serve(t, testkit.Responding(200, "application/json", "[]"))
	derived, err := client.With(nomad.WithToken("x"))
	require.NoError(t, err)
	_, err = client.Agent.Servers(t.Context())
	require.NoError(t, err)
	require.NoError(t, client.Close())
	require.NoError(t, client.Close())
	for _, c := range []*nomad.Client{client, derived} {
		_, err = c.Agent.Servers(t.Context())
		assert.ErrorIs(t, err, nomad.ErrClosed)
	}
}

// TestInformational sends 1xx responses before the final one. A few are skipped, endless ones are an error.
func TestInformational(t *testing.T) {
	for _, n := range []int{3, 1 << 16} {
		responses := strings.Repeat("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n", n) + "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]"
		_, err := testkit.NewClient(t, nomad.WithAddress(testkit.RawAgent(t, responses)), nomad.WithRetries(0)).Agent.Servers(t.Context())
		assert.Equal(t, n == 3, err == nil, "%v", err)
	}
}

// TestWrongPaths checks that a path that would reach something else than it says is refused, and that the error does not
// repeat it, as it can have a secret in it.
func TestWrongPaths(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Error("sent: " + r.URL.String()) }))
	for path, want := range map[string]string{
		"": "want one such as /v1/jobs", "v1/x": "want one such as /v1/jobs", "//evil/v1": "want one such as /v1/jobs", "@evil/v1": "want one such as /v1/jobs",
		"/v1/job/web#2": "it has a query or fragment in it", "/v1/jobs?token=hunter2": "it has a query or fragment in it",
		"/v1/var/a//b": "it has // in it: use %2F for a slash in a name", "/v1/job//": "it has // in it",
		"/v1/../x": "it has . or ..", "/v1/%2e%2e/x": "it has . or ..", "/v1/./x": "it has . or ..", "/v1/%zz": "it has . or .. or an invalid escape",
	} {
		for _, method := range []string{"GET", "DELETE"} {
			err := testkit.Call(t.Context(), client, method, path, nil, nil, nil)
			assert.ErrorIs(t, err, nomad.ErrInvalidArgument, path)
			assert.ErrorContains(t, err, "nomad: Do: Path: "+want, path)
			assert.NotContains(t, err.Error(), "hunter2")
		}
	}
}

// TestEscapedPaths uses partly escaped paths. Escaped characters must stay escaped, or the request
// reaches another endpoint.
func TestEscapedPaths(t *testing.T) {
	var got string
	agent := testkit.WithResponses(func(r *http.Request) (int, http.Header, string) { got = r.URL.RequestURI(); return 200, nil, "" })
	for _, test := range []struct{ base, path, want string }{
		{"", "/v1/job/web%2Ffront", "/v1/job/web%2Ffront"},
		{"", "/v1/job/web%2Ffront b", "/v1/job/web%2Ffront%20b"},
		{"", "/v1/job/web%2Fé", "/v1/job/web%2F%C3%A9"},
		{"", `/v1/job/web%2F"x"|^`, "/v1/job/web%2F%22x%22%7C%5E"},
		{"", "/v1/job/a%252Fb%3F c", "/v1/job/a%252Fb%3F%20c"},
		{"", "/v1/var/a%2F%2Fb", "/v1/var/a%2F%2Fb"},
		{"", "/v1/job/é", "/v1/job/%C3%A9"},
		{"/eu%2F1", "/v1/job/ü", "/eu%2F1/v1/job/%C3%BC"},
		{"/eu%2F1 x", "/v1/jobs", "/eu%2F1%20x/v1/jobs"},
	} {
		client := testkit.NewClient(t, nomad.WithAddress("http://agent.invalid"+test.base), agent)
		require.NoError(t, testkit.Call(t.Context(), client, http.MethodGet, test.path, nil, nil, nil), test.path)
		assert.Equal(t, test.want, got, "%s %s", test.base, test.path)
	}
}

// TestResponsesWithoutFields sends a JSON object that is not the document of the endpoint.
func TestResponsesWithoutFields(t *testing.T) {
	ctx, agent := t.Context(), testkit.NewClient(t, testkit.WithResponse(200, "{}")).Agent
	result := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"Members": result(agent.Members(ctx)), "Servers": result(agent.Servers(ctx)), "Self": result(agent.Self(ctx)),
		"Join": result(agent.Join(ctx, "a:1")), "Health": result(agent.Health(ctx)),
	} {
		assert.ErrorIs(t, err, nomad.ErrInvalidResponse, call)
	}
}

// TestWrongUse checks that calls with invalid arguments return an error and send no request.
func TestWrongUse(t *testing.T) {
	sent := false
	client := testkit.Serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { sent = true }))
	ctx, agent := t.Context(), client.Agent
	result := func(_ any, err error) error { return err }
	const badKey = "the key is not the base64 of 16, 24 or 32 bytes"
	for want, err := range map[string]error{
		"Join: no address: want at least one host:port":                                               result(agent.Join(ctx)),
		`Join: address "": want host:port or host`:                                                    result(agent.Join(ctx, "a:1", "")),
		`Join: address "http://a:1": want host:port or host`:                                          result(agent.Join(ctx, "http://a:1")),
		"UpdateServers: no address: want at least one host:port":                                      agent.UpdateServers(ctx),
		`UpdateServers: address "a b": want host:port or host`:                                        agent.UpdateServers(ctx, "a b"),
		`ForceLeave: node "": want name and region, such as server-2.global`:                          agent.ForceLeave(ctx, ""),
		`ForceLeave: node "server-5": want name and region, such as server-2.global`:                  agent.ForceLeave(ctx, "server-5"),
		`Health: role "leader": want "server" or "client"`:                                            result(agent.Health(ctx, nomad.RoleServer, "leader")),
		`Do: Method: "G T" is not an HTTP method`:                                                     testkit.Call(ctx, client, "G T", "/v1/x", nil, nil, nil),
		"Do: Body: it cannot be encoded as JSON: json: unsupported type: func()":                      testkit.Call(ctx, client, "PUT", "/v1/x", nil, func() {}, nil),
		"Do: Body: it is a nil *bytes.Buffer":                                                         testkit.Call(ctx, client, "PUT", "/v1/x", nil, (*bytes.Buffer)(nil), nil),
		"Do: Body: it is a nil *os.File":                                                              testkit.Call(ctx, client, "PUT", "/v1/x", nil, (*os.File)(nil), nil),
		`Host: Target: the server_id is empty: want the name or ID of a server, or the ID of a node`:  result(agent.Host(ctx, nomad.OnServer(""))),
		`ParseLogLevel: "loud": want trace, debug, info, warn or error`:                               result(agent.Monitor(ctx, nomad.MonitorOptions{Level: "loud"})),
		`Monitor: Target: the node_id is empty: want the name or ID of a server, or the ID of a node`: result(agent.Monitor(ctx, nomad.MonitorOptions{Target: nomad.OnNode("")})),
		"MonitorExport: want OnDisk or Service":                                                       result(agent.MonitorExport(ctx, nomad.MonitorExportOptions{})),
		"MonitorExport: OnDisk and Service contradict each other":                                     result(agent.MonitorExport(ctx, nomad.MonitorExportOptions{OnDisk: true, Service: "nomad"})),
		"MonitorExport: OnDisk and Follow contradict each other":                                      result(agent.MonitorExport(ctx, nomad.MonitorExportOptions{OnDisk: true, Follow: true})),
		`MonitorExport: Service: "sshd": want the name of a systemd service that contains nomad`:      result(agent.MonitorExport(ctx, nomad.MonitorExportOptions{Service: "sshd"})),
		"MonitorExport: Since: 1.5s: want whole seconds, 0 or more":                                   result(agent.MonitorExport(ctx, nomad.MonitorExportOptions{OnDisk: true, Since: 1500 * time.Millisecond})),
		`Profile: Type: "": want a profile such as "profile" or "heap"`:                               result(agent.Profile(ctx, nomad.ProfileOptions{})),
		`Profile: Type: "../x": want a profile such as "profile" or "heap"`:                           result(agent.Profile(ctx, nomad.ProfileOptions{Type: "../x"})),
		`Profile: Type: ".": want a profile such as "profile" or "heap"`:                              result(agent.Profile(ctx, nomad.ProfileOptions{Type: "."})),
		`Profile: Type: "..": want a profile such as "profile" or "heap"`:                             result(agent.Profile(ctx, nomad.ProfileOptions{Type: ".."})),
		"Profile: Duration: 1ms: want whole seconds, from 0 to 1h0m0s":                                result(agent.Profile(ctx, nomad.ProfileOptions{Type: "trace", Duration: time.Millisecond})),
		"Profile: Duration: 1s: the profile heap is a snapshot":                                       result(agent.Profile(ctx, nomad.ProfileOptions{Type: "heap", Duration: time.Second})),
		"Profile: Debug: 3: want 0, 1 or 2":                                                           result(agent.Profile(ctx, nomad.ProfileOptions{Type: "heap", Debug: 3})),
		"UpdateSchedulerConfig: NumSchedulers: -1: want 0 or more":                                    result(agent.UpdateSchedulerConfig(ctx, &nomad.SchedulerConfig{NumSchedulers: -1})),
		`UpdateSchedulerConfig: EnabledSchedulers: ["service"]: want a list with _core`:               result(agent.UpdateSchedulerConfig(ctx, &nomad.SchedulerConfig{EnabledSchedulers: []string{"service"}})),
		"UpdateSchedulerConfig: the SchedulerConfig is nil":                                           result(agent.UpdateSchedulerConfig(ctx, nil)),
		"Do: the Request is nil":                                                                      result(client.Do(ctx, nil, nil)),
		"InstallKey: " + badKey:                                                                       result(agent.InstallKey(ctx, nomad.NewSecret("hunter2"))),
		"UseKey: " + badKey:                                                                           result(agent.UseKey(ctx, nomad.NewSecret("aHVudGVyMg=="))),
		"RemoveKey: " + badKey:                                                                        result(agent.RemoveKey(ctx, nomad.NewSecret(""))),
	} {
		assert.EqualError(t, err, "nomad: "+want)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
	}
	assert.False(t, sent)
}

// TestMemoryOfResponses sends documents below the limit whose values take much more memory than their JSON: as many as fit, and fewer, down to those that are
// accepted. A call allocates at most ten times the limit, garbage included.
func TestMemoryOfResponses(t *testing.T) {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector allocates too, and empties pools")
	}
	const limit = 1 << 20
	members := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Members(ctx); return err }
	self := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Self(ctx); return err }
	host := func(ctx context.Context, c *nomad.Client) error {
		_, err := c.Agent.Host(ctx, nomad.Target{})
		return err
	}
	peers := func(ctx context.Context, c *nomad.Client) error { _, err := c.Status.Peers(ctx); return err }
	keys := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.ListKeys(ctx); return err }
	schedulers := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Schedulers(ctx); return err }
	for _, row := range []struct {
		call            func(context.Context, *nomad.Client) error
		document, entry string // * stands for the entries, and # for a name that differs
	}{
		{members, `{"Members":[*]}`, `{}`},
		{members, `{"Members":[*]}`, `null`},
		{members, `{"Members":[*]}`, `{"Name":"a","Tags":{"a":""}}`},
		{members, `{"Members":[{"Name":"a","Tags":{*}}]}`, `"#":""`},
		{members, `{"Members":[],"x":"*"}`, `\"Tags\"`},
		{self, `{"member":{},"stats":{},"config":{"Consuls":[*]}}`, `{}`},
		{self, `{"member":{},"stats":{},"config":{"Client":{"Meta":{*}}}}`, `"#":""`},
		{self, `{"member":{},"stats":{},"config":{"Region":1,"Client":{"Meta":{*}}}}`, `"#":""`},
		{self, `{"member":{},"config":{},"stats":{*}}`, `"#":{}`},
		{host, `{"Network":[*]}`, `{"a":""}`},
		{host, `{"Environment":{*}}`, `"#":"a"`},
		{peers, `[*]`, `"a"`},
		{keys, `{"NumNodes":1,"Keys":{*}}`, `"#":1`},
		{schedulers, `{"server_id":"a","schedulers":[*]}`, `{}`},
	} {
		for _, count := range []int{limit, 40_300, 28_700, 4000, 2000} {
			var entries strings.Builder
			for i := 0; i < count && entries.Len() < limit-200; i++ {
				entries.WriteString(strings.ReplaceAll(row.entry, "#", strconv.FormatInt(int64(i), 36)) + ",")
			}
			document := strings.Replace(row.document, "*", strings.TrimSuffix(entries.String(), ","), 1)
			client := testkit.NewClient(t, nomad.WithMaxResponseSize(limit), testkit.WithResponse(200, document))
			allocated := func() float64 {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				row.call(t.Context(), client)
				runtime.ReadMemStats(&after)
				return float64(after.TotalAlloc-before.TotalAlloc) / limit
			}
			least := allocated()
			for try := 0; least > 10 && try < 10; try++ { // The numbers are those of the whole process, in which other tests may still be ending.
				least = min(least, allocated())
			}
			assert.LessOrEqual(t, least, 10.0, "%d of %s in %s", count, row.entry, row.document)
		}
	}
}

// TestTooManyValues has the clear error, and a large pool that is still accepted.
func TestTooManyValues(t *testing.T) {
	list := func(entry string, count int) nomad.Option {
		document := `{"Members":[` + strings.Repeat(entry+",", count-1) + entry + `]}`
		return testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return 200, nil, document })
	}
	_, err := testkit.NewClient(t, list("{}", 300_000)).Agent.Members(t.Context())
	assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
	assert.ErrorContains(t, err, fmt.Sprintf("more than %d entries: WithMaxResponseSize", nomad.DefaultMaxResponseSize/256))

	members, err := testkit.NewClient(t, list(`{"Name":"a.global","Tags":{"region":"global"}}`, 50_000)).Agent.Members(t.Context())
	require.NoError(t, err)
	assert.Len(t, members.Members, 50_000)
}

// TestResponseSize checks the size limit of plain and compressed responses.
func TestResponseSize(t *testing.T) {
	if testing.Short() {
		t.Skip("it sends large responses, which is slow with the race detector")
	}
	t.Parallel()
	exact := `["` + strings.Repeat("a", 996) + `"]`
	for _, test := range []struct {
		name, encoding, body string
		length, want         error
	}{
		{"at the limit", "", exact, nil, nil},
		{"above the limit", "", exact + " ", nil, nomad.ErrResponseTooLarge},
		{"at the limit, compressed", "gzip", zip(exact), nil, nil},
		{"a decompression bomb", "gzip", zip(`["` + strings.Repeat("a", 50<<20) + `"]`), nil, nomad.ErrResponseTooLarge},
		{"not gzip", "gzip", exact, nil, nomad.ErrInvalidResponse},
		{"truncated gzip", "gzip", zip(exact)[:20], nil, nomad.ErrInvalidResponse},
	} {
		for _, chunked := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/chunked=%t", test.name, chunked), func(t *testing.T) {
				client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if test.encoding != "" {
						w.Header().Set("Content-Encoding", test.encoding)
					}
					if !chunked {
						w.Header().Set("Content-Length", strconv.Itoa(len(test.body)))
					} else {
						w.(http.Flusher).Flush()
					}
					io.WriteString(w, test.body)
				}), nomad.WithMaxResponseSize(1000), nomad.WithCompression(true))
				servers, err := client.Agent.Servers(t.Context())
				assert.ErrorIs(t, err, test.want)
				if test.want == nil {
					assert.Len(t, servers, 1)
				}
			})
		}
	}
}

// TestDoSends checks the HTTP request that Do makes from a Request.
func TestDoSends(t *testing.T) {
	var got *http.Request
	var body string
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content, _ := io.ReadAll(r.Body)
		got, body = r, string(content)
		w.Header().Set("X-Nomad-Index", "42")
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, `{"a":1}`)
	}), nomad.WithNamespace("ops"), nomad.WithRegion("eu"))
	for name, test := range map[string]struct {
		req                                   nomad.Request
		method, query, contentType, body, own string
	}{
		"only a path":                 {nomad.Request{Path: "/v1/x"}, "GET", "namespace=ops&region=eu", "", "", ""},
		"a query of its own":          {nomad.Request{Path: "/v1/x", Query: url.Values{"namespace": {"*"}}}, "GET", "namespace=%2A&region=eu", "", "", ""},
		"a struct":                    {nomad.Request{Method: "put", Path: "/v1/x", Body: struct{ A int }{1}}, "PUT", "namespace=ops&region=eu", "application/json", `{"A":1}`, ""},
		"bytes":                       {nomad.Request{Method: "POST", Path: "/v1/x", Body: []byte("job {}")}, "POST", "namespace=ops&region=eu", "", "job {}", ""},
		"a reader with its type":      {nomad.Request{Method: "PUT", Path: "/v1/x", Body: strings.NewReader("x"), Header: http.Header{"Content-Type": {"text/plain"}}}, "PUT", "namespace=ops&region=eu", "text/plain", "x", ""},
		"a header in whatever case":   {nomad.Request{Path: "/v1/x", Header: http.Header{"x-own": {"b"}}}, "GET", "namespace=ops&region=eu", "", "", "b"},
		"a header from a file":        {nomad.Request{Path: "/v1/x", Header: http.Header{" X-Own": {" b\n"}}}, "GET", "namespace=ops&region=eu", "", "", "b"},
		"JSON with a type of its own": {nomad.Request{Method: "PUT", Path: "/v1/x", Body: 1, Header: http.Header{"Content-Type": {"application/x"}}}, "PUT", "namespace=ops&region=eu", "application/x", "1", ""},
	} {
		t.Run(name, func(t *testing.T) {
			var out map[string]int
			res, err := client.Do(t.Context(), &test.req, &out)
			require.NoError(t, err)
			assert.Equal(t, map[string]int{"a": 1}, out)
			assert.Equal(t, http.StatusCreated, res.StatusCode)
			assert.EqualValues(t, 42, res.Index())
			assert.Equal(t, test.method, got.Method)
			assert.Equal(t, test.query, got.URL.RawQuery)
			assert.Equal(t, test.contentType, got.Header.Get("Content-Type"))
			assert.Equal(t, test.own, got.Header.Get("X-Own"))
			assert.Equal(t, test.body, body)
		})
	}
	for name, header := range map[string]http.Header{
		`"X-Nomad-Token": use WithToken or WithTokenFile`:             {"X-Nomad-Token": {"x"}},
		`"a b": not the name of a header`:                             {"a b": {"x"}},
		`"X-A": the value has a character that a header cannot carry`: {"X-A": {"a\nb"}},
	} {
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/x", Header: header}, nil)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
		assert.ErrorContains(t, err, name)
	}
}

// TestDoReplacesHeaders has a header of the Client, and requests that have their own, or none.
func TestDoReplacesHeaders(t *testing.T) {
	var got http.Header
	client := testkit.NewClient(t, nomad.WithHeader("X-Own", "client"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		got = r.Header
		return 200, nil, "{}"
	}))
	for _, row := range []struct{ header, want http.Header }{
		{nil, http.Header{"X-Own": {"client"}}},
		{http.Header{"x-own": {"request"}}, http.Header{"X-Own": {"request"}}},
		{http.Header{"X-Own": {}}, http.Header{}},
	} {
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/x", Header: row.header}, nil)
		require.NoError(t, err)
		assert.Equal(t, row.want.Values("X-Own"), append([]string(nil), got["X-Own"]...))
	}
}

// TestDoBlocks checks that the wait time of a blocking query is added to the time limit.
func TestDoBlocks(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(nomad.DefaultTimeout + time.Second):
			io.WriteString(w, "[]")
		case <-r.Context().Done():
		}
	})
	for query, fits := range map[string]bool{"index=5&wait=30s": true, "index=5": true, "index=0&wait=30s": false, "wait=30s": false, "": false} {
		testkit.InBubble(t, query, agent, func(t *testing.T, client *nomad.Client) {
			values, err := url.ParseQuery(query)
			require.NoError(t, err)
			_, err = client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs", Query: values}, nil)
			assert.Equal(t, fits, err == nil, err)
		})
	}
	hangs := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	testkit.InBubble(t, "agents wait for 5 minutes at most", hangs, func(t *testing.T, client *nomad.Client) {
		began := time.Now()
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs", Query: url.Values{"index": {"5"}, "wait": {"1h"}}}, nil)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.Equal(t, 5*time.Minute*17/16+nomad.DefaultTimeout, time.Since(began))
	})
}

// TestIndex returns an index for which an agent waits, also of a table in which nothing was ever written.
func TestIndex(t *testing.T) {
	for sent, want := range map[string]uint64{"7": 7, "0": 1, "": 0, "x": 0} {
		response := &nomad.Response{Header: http.Header{"X-Nomad-Index": {sent}}}
		assert.Equal(t, want, response.Index(), sent)
	}
}

// TestDoRetries checks which requests are retried.
func TestDoRetries(t *testing.T) {
	t.Parallel()
	var requests atomic.Int32
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		requests.Add(1)
		w.WriteHeader(http.StatusBadGateway)
	}), nomad.WithRetries(1))
	for name, test := range map[string]struct {
		req  nomad.Request
		want int32
	}{
		"GET":                          {nomad.Request{}, 2},
		"PUT":                          {nomad.Request{Method: "PUT", Body: 1}, 1},
		"an idempotent PUT":            {nomad.Request{Method: "PUT", Body: 1, Idempotent: true}, 2},
		"a body that can be read once": {nomad.Request{Method: "PUT", Body: strings.NewReader("x"), Idempotent: true}, 1},
		"a body of one byte":           {nomad.Request{Method: "PUT", Body: []byte("x"), Idempotent: true}, 2},
	} {
		requests.Store(0)
		test.req.Path = "/v1/x"
		_, err := client.Do(t.Context(), &test.req, nil)
		assert.Error(t, err, name)
		assert.Equal(t, test.want, requests.Load(), name)
	}
}

// TestDoSendsReadersOnce checks that a body that is an io.Reader is sent once, also if its type can be read again.
func TestDoSendsReadersOnce(t *testing.T) {
	t.Parallel()
	for kind, test := range map[string]struct {
		body   func() io.Reader
		length int64
	}{
		"a strings.Reader": {func() io.Reader { return strings.NewReader("abc") }, 3},
		"a bytes.Reader":   {func() io.Reader { return bytes.NewReader([]byte("abc")) }, 3},
		"a bytes.Buffer":   {func() io.Reader { return bytes.NewBufferString("abc") }, 3},
		"another reader":   {func() io.Reader { return io.MultiReader(strings.NewReader("abc")) }, -1},
	} {
		var sent atomic.Int32
		var length atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.URL.Path == "/v1/warm" {
				return
			}
			sent.Add(1)
			length.Store(r.ContentLength)
			assert.Equal(t, "abc", string(body), kind)
			switch r.URL.Path {
			case "/v1/lost":
				panic(http.ErrAbortHandler)
			case "/v1/redirected":
				http.Redirect(w, r, "/v1/x", http.StatusTemporaryRedirect)
			case "/v1/elsewhere":
				http.Redirect(w, r, "http://127.0.0.1:1/v1/x", http.StatusPermanentRedirect)
			}
		}))
		t.Cleanup(server.Close)
		own := testkit.NewClient(t, nomad.WithAddress(server.URL))
		others := testkit.NewClient(t, nomad.WithAddress(server.URL), nomad.WithHTTPClient(&http.Client{Transport: &http.Transport{}}))
		for name, client := range map[string]*nomad.Client{"": own, ", with WithHTTPClient": others} {
			for _, method := range []string{"GET", "PUT"} {
				for path, want := range map[string]error{
					"/v1/x":          nil,
					"/v1/redirected": nomad.ErrRedirect,
					"/v1/elsewhere":  nomad.ErrRedirect,
					"/v1/lost":       io.EOF,
				} {
					_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/warm"}, nil)
					require.NoError(t, err)
					sent.Store(0)
					_, err = client.Do(t.Context(), &nomad.Request{Method: method, Path: path, Body: test.body(), Idempotent: true}, nil)
					assert.ErrorIs(t, err, want, "%s: %s %s%s", kind, method, path, name)
					assert.EqualValues(t, 1, sent.Load(), "%s: %s %s%s", kind, method, path, name)
					if method == "PUT" {
						assert.Equal(t, test.length, length.Load(), "%s: %s%s", kind, path, name)
					}
				}
			}
		}
	}
}

// TestDoWithFullAgent checks that a body that is an io.Reader does not wait for a full agent.
func TestDoWithFullAgent(t *testing.T) {
	t.Parallel()
	var sent atomic.Int32
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		sent.Add(1)
		w.Header()["Date"] = nil
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusTooManyRequests)
		io.WriteString(w, testkit.Refusal)
	}))
	_, err := client.Do(t.Context(), &nomad.Request{Method: "POST", Path: "/v1/x", Body: strings.NewReader("abc")}, nil)
	assert.ErrorIs(t, err, nomad.ErrTooManyRequests)
	assert.NotErrorIs(t, err, context.DeadlineExceeded)
	assert.EqualValues(t, 1, sent.Load())
}

// TestIdempotencyKey checks that the header Idempotency-Key is sent as any other, and that Request.Idempotent alone decides
// whether a request is sent again.
func TestIdempotencyKey(t *testing.T) {
	t.Parallel()
	var sent atomic.Int32
	var got atomic.Value // of []string, the header
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		got.Store(r.Header["Idempotency-Key"])
		if sent.Add(1) == 1 && strings.HasPrefix(r.URL.Path, "/v1/lost") {
			panic(http.ErrAbortHandler)
		}
	}))
	t.Cleanup(server.Close)
	own := testkit.NewClient(t, nomad.WithAddress(server.URL))
	others := testkit.NewClient(t, nomad.WithAddress(server.URL), nomad.WithHTTPClient(&http.Client{Transport: &http.Transport{}}))
	withKey, err := own.With(nomad.WithHeader("Idempotency-Key", "b"))
	require.NoError(t, err)
	header := http.Header{"Idempotency-Key": {"a"}}
	for name, test := range map[string]struct {
		client *nomad.Client
		req    nomad.Request
		key    []string
		sent   int32
	}{
		"not idempotent":                                    {own, nomad.Request{}, nil, 1},
		"idempotent":                                        {own, nomad.Request{Idempotent: true}, nil, 1},
		"a key":                                             {own, nomad.Request{Header: header}, []string{"a"}, 1},
		"idempotent, with a key":                            {own, nomad.Request{Header: header, Idempotent: true}, []string{"a"}, 1},
		"a GET with a key":                                  {own, nomad.Request{Header: header, Method: "GET"}, []string{"a"}, 1},
		"WithHeader":                                        {withKey, nomad.Request{}, []string{"b"}, 1},
		"WithHeader, idempotent":                            {withKey, nomad.Request{Idempotent: true}, []string{"b"}, 1},
		"WithHTTPClient, idempotent":                        {others, nomad.Request{Idempotent: true}, nil, 1},
		"WithHTTPClient, idempotent, with a key":            {others, nomad.Request{Header: header, Idempotent: true}, []string{"a"}, 1},
		"lost, not idempotent: once":                        {own, nomad.Request{Path: "/v1/lost"}, nil, 1},
		"lost, idempotent: again":                           {own, nomad.Request{Path: "/v1/lost", Idempotent: true}, nil, 2},
		"lost, with a key: once":                            {own, nomad.Request{Path: "/v1/lost", Header: header}, []string{"a"}, 1},
		"lost, idempotent, with a key: again":               {own, nomad.Request{Path: "/v1/lost", Header: header, Idempotent: true}, []string{"a"}, 2},
		"lost, WithHTTPClient, idempotent: again":           {others, nomad.Request{Path: "/v1/lost", Idempotent: true}, nil, 2},
		"lost, WithHTTPClient, idempotent, with key: again": {others, nomad.Request{Path: "/v1/lost", Header: header, Idempotent: true}, []string{"a"}, 2},
	} {
		test.req.Path = cmp.Or(test.req.Path, "/v1/x")
		test.req.Method = cmp.Or(test.req.Method, "POST")
		test.req.Body = 1
		sent.Store(0)
		_, err := test.client.Do(t.Context(), &test.req, nil)
		assert.Equal(t, test.sent == 1 && test.req.Path == "/v1/lost", err != nil, "%s: %v", name, err)
		assert.Equal(t, test.key, got.Load(), name)
		assert.Equal(t, test.sent, sent.Load(), name)
	}
}

// TestDoReplaces checks that Do replaces what out holds, and leaves it as it is if there is an error.
func TestDoReplaces(t *testing.T) {
	body := ""
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }))
	type job struct{ ID, Status string }
	jobs := []job{{"old", "running"}, {"other", "dead"}}
	body = `[{"ID":"a","Status":"x"},{"ID":7}]`
	_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs"}, &jobs)
	assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
	assert.Equal(t, []job{{"old", "running"}, {"other", "dead"}}, jobs)
	body = `[{"ID":"a"}]`
	_, err = client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs"}, &jobs)
	require.NoError(t, err)
	assert.Equal(t, []job{{"a", ""}}, jobs)
}

// TestDoNull decodes null, as for the latest deployment of a job that has none.
func TestDoNull(t *testing.T) {
	client := testkit.Serve(t, testkit.Responding(200, "application/json", "null\n"))
	type deployment struct{ ID string }
	value, pointer, list, raw := deployment{"old"}, &deployment{"old"}, []deployment{{"old"}}, []byte("old")
	var whatever any = "old"
	for _, out := range []any{&value, &pointer, &list, &whatever, &raw} {
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/job/batch/deployment"}, out)
		assert.NoError(t, err, "%T", out)
	}
	assert.Equal(t, deployment{}, value)
	assert.Nil(t, pointer)
	assert.Nil(t, list)
	assert.Nil(t, whatever)
	assert.Equal(t, "null\n", string(raw))
}

// TestDoWithoutBody sends what a request can get in place of a document. A change can succeed without one.
func TestDoWithoutBody(t *testing.T) {
	client := testkit.Serve(t, testkit.Responding(http.StatusOK, "", ""))
	for method, want := range map[string]error{"GET": nomad.ErrInvalidResponse, "PUT": nil, "POST": nil, "DELETE": nil} {
		out, raw := map[string]int{"before": 1}, []byte("before")
		_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: "/v1/x"}, &out)
		assert.ErrorIs(t, err, want, method)
		assert.Equal(t, want == nil, out == nil, method)
		_, err = client.Do(t.Context(), &nomad.Request{Method: method, Path: "/v1/x"}, &raw)
		assert.NoError(t, err)
		assert.Empty(t, raw)
	}
}

// TestDoLeavesOut ends the context when the whole response was read.
func TestDoLeavesOut(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"a":1}`) }),
		nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
				res, err := next.RoundTrip(r)
				if err == nil {
					content, _ := io.ReadAll(res.Body)
					res.Body.Close()
					res.Body = io.NopCloser(strings.NewReader(string(content)))
					cancel()
				}
				return res, err
			})
		}))
	raw, decoded := []byte("before"), map[string]int{"before": 1}
	if _, err := client.Do(ctx, &nomad.Request{Path: "/v1/x"}, &raw); err != nil {
		assert.Equal(t, "before", string(raw))
	}
	ctx, cancel = context.WithCancel(t.Context())
	defer func() { cancel() }()
	if _, err := client.Do(ctx, &nomad.Request{Path: "/v1/x"}, &decoded); err != nil {
		assert.Equal(t, map[string]int{"before": 1}, decoded)
	}
}

// TestMarksOfWrappers has a wrapper send a request of its own with the context of another one.
func TestMarksOfWrappers(t *testing.T) {
	var sent atomic.Int32
	lost := testkit.Serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		sent.Add(1)
		panic(http.ErrAbortHandler)
	}))
	for name, send := range map[string]func(ctx context.Context) error{
		"Do": func(ctx context.Context) error {
			_, err := lost.Do(ctx, &nomad.Request{Method: "POST", Path: "/v1/jobs", Body: 1}, nil)
			return err
		},
		"HTTPClient": func(ctx context.Context) error {
			req, err := http.NewRequestWithContext(ctx, "POST", lost.Address()+"/v1/jobs", strings.NewReader("1"))
			require.NoError(t, err)
			res, err := lost.HTTPClient().Do(req)
			if err == nil {
				res.Body.Close()
			}
			return err
		},
	} {
		sent.Store(0)
		client := testkit.Serve(t, testkit.Responding(200, "application/json", `["a:1"]`), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
				assert.Error(t, send(r.Context()))
				return next.RoundTrip(r)
			})
		}))
		_, err := client.Agent.Servers(t.Context())
		assert.NoError(t, err)
		assert.EqualValues(t, 1, sent.Load(), name)
	}
}

// TestHeadersAreCopies has a wrapper change the headers of a request.
func TestHeadersAreCopies(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "secret-of-mine", r.Header.Get("X-Own"))
		io.WriteString(w, `["a:1"]`)
	}), nomad.WithHeader("X-Own", "secret-of-mine"), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
			res, err := next.RoundTrip(r)
			r.Header["X-Own"][0] = "***"
			return res, err
		})
	}))
	for range 2 {
		_, err := client.Agent.Servers(t.Context())
		assert.NoError(t, err)
	}
}

// TestWrappersSeeRequests has a wrapper look at a request of the Client and at one of other code. Both have what http.NewRequest sets.
func TestWrappersSeeRequests(t *testing.T) {
	var seen []*http.Request
	client := testkit.Serve(t, testkit.Responding(200, "application/json", `["a:1"]`), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
			seen = append(seen, r)
			return next.RoundTrip(r)
		})
	}))
	for _, path := range []string{"/v1/jobs", "/v1/job/web%2Ffront"} {
		seen = nil
		_, err := client.Do(t.Context(), &nomad.Request{Path: path, Query: url.Values{"a": {"b"}}}, nil)
		require.NoError(t, err)
		want, err := http.NewRequestWithContext(t.Context(), "GET", client.Address()+path+"?a=b", nil)
		require.NoError(t, err)
		res, err := client.HTTPClient().Do(want)
		require.NoError(t, err)
		res.Body.Close()
		require.Len(t, seen, 2)
		for _, r := range seen {
			assert.Equal(t, []any{want.Method, want.URL, want.Host, want.Proto, want.Body, want.ContentLength}, []any{r.Method, r.URL, r.Host, r.Proto, r.Body, r.ContentLength})
		}
	}
}

// TestSentOnce loses a connection that was used before. Without retries no request reaches the agent twice, whoever manages
// the connections.
func TestSentOnce(t *testing.T) {
	for name, opts := range map[string][]nomad.Option{
		"own connections": nil, "WithHTTPClient": {nomad.WithHTTPClient(&http.Client{Transport: &http.Transport{}})},
	} {
		var sent atomic.Int32
		client := testkit.Serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if sent.Add(1) > 1 {
				panic(http.ErrAbortHandler)
			}
		}), append(opts, nomad.WithRetries(0))...)
		require.NoError(t, client.Agent.ForceLeave(t.Context(), "a.global"), name)
		assert.Error(t, client.Agent.ForceLeave(t.Context(), "a.global"), name)
		assert.EqualValues(t, 2, sent.Load(), name)
	}
}

// TestHead sends a HEAD, whose response has no body to decompress.
func TestHead(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "gzip", r.Header.Get("Accept-Encoding"))
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("X-Nomad-Index", "7")
	}), nomad.WithCompression(true))
	res, err := client.Do(t.Context(), &nomad.Request{Method: "HEAD", Path: "/v1/jobs"}, nil)
	require.NoError(t, err)
	assert.EqualValues(t, 7, res.Index())
}

// TestStatus429 has a proxy and a cluster respond with the same status.
func TestStatus429(t *testing.T) {
	health := &nomad.Request{Path: "/v1/operator/autopilot/health"}
	var out struct{ Healthy *bool }
	res, err := testkit.Serve(t, testkit.Responding(429, "application/json", `{"Healthy":false}`)).Do(t.Context(), health, &out)
	assert.ErrorAs(t, err, new(*nomad.APIError))
	assert.ErrorIs(t, err, nomad.ErrUnhealthy)
	assert.NotErrorIs(t, err, nomad.ErrTooManyRequests)
	assert.Equal(t, 429, res.StatusCode)
	assert.False(t, *out.Healthy)

	res, err = testkit.Serve(t, testkit.Responding(429, "application/json", `{"error":"slow down"}`), nomad.WithRetries(0)).Do(t.Context(), health, &out)
	assert.ErrorIs(t, err, nomad.ErrTooManyRequests)
	assert.Nil(t, res)
}

func TestDoRequiresPointer(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the write was sent") }))
	for name, out := range map[string]any{"struct {}": struct{}{}, "map[string]int": map[string]int{}, "*int": (*int)(nil)} {
		res, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/jobs"}, out)
		assert.Nil(t, res)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
		assert.ErrorContains(t, err, "out is "+name+": want a pointer")
	}
}
