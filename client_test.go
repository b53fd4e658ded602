package nomad_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acceptance/testkit"
)

// zip returns body, compressed with gzip.
func zip(body string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, body)
	w.Close()
	return b.String()
}

// TestResponseSize checks the size limit of plain and compressed responses.
func TestResponseSize(t *testing.T) {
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
				client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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

// TestMessages checks what people see of a failure that comes with a document. A program reads it with Body.
func TestMessages(t *testing.T) {
	for body, want := range map[string]string{
		" Permission denied\n":                                            "Permission denied",
		`{"Path":"app","Items":{"message":"a secret"}}`:                   "",
		`{"Path":"app","Items":{"message":"a sec`:                         "",
		`{"server":{"ok":false,"message":"No path to region"}}`:           "server: No path to region",
		`{"message":"no Route matched with those values","request_id":7}`: "no Route matched with those values",
	} {
		_, err := newClient(t, responding(http.StatusConflict, "", body)).Do(t.Context(), &nomad.Request{Path: "/v1/x"}, nil)
		var failure *nomad.APIError
		require.ErrorAs(t, err, &failure)
		assert.Equal(t, want, failure.Message)
		assert.Equal(t, body, string(failure.Body()))
		encoded, _ := json.Marshal(err)
		assert.NotContains(t, fmt.Sprintf("%v %+v %#v %#v %s", err, err, err, *failure, encoded), "a sec")
	}
}

// TestMeanings checks the errors for responses that are not among the recorded ones.
func TestMeanings(t *testing.T) {
	for _, test := range []struct {
		status     int
		body, want string
	}{
		{500, "rpc error: Permission denied", "ErrPermissionDenied"},
		{403, "ACL token expired", "ErrInvalidToken ErrPermissionDenied"},
		{500, "No cluster leader", "ErrNoLeader"},
		{500, "RPC Error:: 404,Unknown node \"x\"", "ErrNotFound"},
		{500, "RPC Error:: 403,Permission denied", "ErrPermissionDenied"},
		{500, "RPC Error:: x,y", ""},
		{500, "unknown Nomad server nope.global", "ErrNotFound"},
		{500, "No path to region", "ErrNotFound"},
		{500, "rpc error: failed to lookup eval: eval lookup failed: index error: UUID must be 36 characters", "ErrInvalidArgument"},
		{500, "RPC Error:: 500,node lookup failed: index error: UUID must be 36 characters", "ErrInvalidArgument"},
		{500, "node lookup failed: index error: Input (without hyphens) must be even length", "ErrInvalidArgument"},
		{500, "acl token lookup failed: index error: UUID must be 36 characters", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: rpc error: failed to verify token: token is malformed: token contains an invalid number of segments", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: rpc error: missing key ID header", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: No cluster leader", "ErrNoLeader"},
		{500, "failed to resolve ACL token: rpc error: failed to get conn: dial tcp 127.0.0.1:4647: connect: connection refused", ""},
		{404, "", "ErrUnsupported"},
		{404, "<html>nothing here</html>", "ErrNotFound"},
		{400, "Server only endpoint", "ErrServerOnly"},
		{400, "missing something", "ErrInvalidArgument"},
		{429, "", "ErrTooManyRequests"},
		{500, "", ""},
		{503, "", ""},
		{304, "", ""},
		{501, "Not Implemented", ""},
		{501, "Nomad Enterprise only endpoint", "ErrUnsupported"},
		{409, `{"Items":{"note":"no cluster leader, acl token not found"}}`, ""},
	} {
		_, err := newClient(t, responding(test.status, "text/plain", test.body), nomad.WithRetries(0)).Agent.Self(t.Context())
		var api *nomad.APIError
		require.ErrorAs(t, err, &api)
		assert.Equal(t, test.status, api.StatusCode)
		assert.Equal(t, test.want, meaning(err), "%d %s", test.status, test.body)
	}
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
	assert.Equal(t, "", meaning(err))
}

// stalling returns an agent that runs before for each request and then stalls until the test ends.
func stalling(t *testing.T, before func(w http.ResponseWriter)) http.Handler {
	release := make(chan struct{})
	t.Cleanup(func() { close(release) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		before(w)
		select {
		case <-release:
		case <-r.Context().Done():
		}
	})
}

// TestLongestTimeout uses the largest time.Duration as the time limit, which overflows a time.Time.
func TestLongestTimeout(t *testing.T) {
	client := newClient(t, responding(200, "application/json", `["a:1"]`), nomad.WithTimeout(1<<63-1))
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
			client := newClient(t, stalling(t, before), nomad.WithTimeout(50*time.Millisecond))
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
		client := newClient(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { sent = true }))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := client.Agent.Servers(ctx)
		assert.ErrorIs(t, err, context.Canceled)
		assert.False(t, sent)
	})
}

// TestRedirects checks which redirects are followed. No request goes to another host, or without TLS.
func TestRedirects(t *testing.T) {
	for _, test := range []struct {
		status   int
		location string
		get, put bool // whether the redirect is followed
	}{
		{301, "/v1/there", true, false}, {302, "/v1/there", true, false}, {303, "/v1/there", true, false},
		{307, "/v1/there", true, true}, {308, "/v1/there", true, true}, {307, "https://agent.invalid:443/v1/there", true, true},
		{307, "http://agent.invalid/v1/there", false, false}, {307, "//other.invalid/v1/there", false, false},
		{307, "ftp://agent.invalid/", false, false}, {307, "/v1/x", false, false},
	} {
		client := clientOf(t, nomad.WithAddress("https://agent.invalid"), nomad.WithToken("t"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			assert.Equal(t, "https agent.invalid t", r.URL.Scheme+" "+r.URL.Hostname()+" "+r.Header.Get("X-Nomad-Token"))
			if r.URL.Path == "/v1/there" {
				return 200, nil, ""
			}
			return test.status, http.Header{"Location": {test.location}}, ""
		}))
		for method, isFollowed := range map[string]bool{"GET": test.get, "PUT": test.put} {
			err := call(t.Context(), client, method, "/v1/x", nil, nil, nil)
			assert.Equal(t, isFollowed, err == nil, "%s %d %s", method, test.status, test.location)
			assert.Equal(t, !isFollowed, errors.Is(err, nomad.ErrRedirect), "%s %d %s", method, test.status, test.location)
		}
	}
}

// TestCleanedNames has the router of an agent redirect a name with // in it to another name, with the status of Nomad 1.6.3 and 1.11.3.
func TestCleanedNames(t *testing.T) {
	for _, status := range []int{http.StatusMovedPermanently, http.StatusTemporaryRedirect} {
		client := clientOf(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			assert.Equal(t, "/v1/var/a//b", r.URL.Path)
			return status, http.Header{"Location": {"/v1/var/a/b"}}, ""
		}))
		for _, method := range []string{"GET", "PUT"} {
			assert.ErrorIs(t, call(t.Context(), client, method, "/v1/var/a%2F%2Fb", nil, nil, nil), nomad.ErrRedirect)
			req, err := http.NewRequestWithContext(t.Context(), method, client.Address()+"/v1/var/a//b", nil)
			require.NoError(t, err)
			res, err := client.HTTPClient().Do(req)
			if !assert.ErrorIs(t, err, nomad.ErrRedirect) {
				res.Body.Close()
			}
		}
	}
}

func TestClose(t *testing.T) {
	client := newClient(t, responding(200, "application/json", "[]"))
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
		_, err := clientOf(t, nomad.WithAddress(rawAgent(t, responses)), nomad.WithRetries(0)).Agent.Servers(t.Context())
		assert.Equal(t, n == 3, err == nil, "%v", err)
	}
}

// TestWrongPaths checks that a path that would reach something else than it says is refused, and that the error does not
// repeat it, as it can have a secret in it.
func TestWrongPaths(t *testing.T) {
	client := newClient(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Error("sent: " + r.URL.String()) }))
	for path, want := range map[string]string{
		"": "want one such as /v1/jobs", "v1/x": "want one such as /v1/jobs", "//evil/v1": "want one such as /v1/jobs", "@evil/v1": "want one such as /v1/jobs",
		"/v1/job/web#2": "it has a query or fragment in it", "/v1/jobs?token=hunter2": "it has a query or fragment in it",
		"/v1/var/a//b": "it has // in it: use %2F for a slash in a name", "/v1/job//": "it has // in it",
		"/v1/../x": "it has . or ..", "/v1/%2e%2e/x": "it has . or ..", "/v1/./x": "it has . or ..", "/v1/%zz": "it has . or .. or an invalid escape",
	} {
		for _, method := range []string{"GET", "DELETE"} {
			err := call(t.Context(), client, method, path, nil, nil, nil)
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
		client := clientOf(t, nomad.WithAddress("http://agent.invalid"+test.base), agent)
		require.NoError(t, call(t.Context(), client, http.MethodGet, test.path, nil, nil, nil), test.path)
		assert.Equal(t, test.want, got, "%s %s", test.base, test.path)
	}
}

// TestHTTP2IsNotOffered uses a TLS configuration that offers HTTP/2, which the client does not speak.
func TestHTTP2IsNotOffered(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, "%q", r.Proto)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	config := server.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	var proto string
	client := clientOf(t, nomad.WithAddress(server.URL), nomad.WithTLSConfig(config))
	require.NoError(t, call(t.Context(), client, http.MethodGet, "/v1/x", nil, nil, &proto))
	assert.Equal(t, "HTTP/1.1", proto)
}

// TestResponsesWithoutFields sends a JSON object that is not the document of the endpoint.
func TestResponsesWithoutFields(t *testing.T) {
	ctx, agent := t.Context(), clientOf(t, playing(200, "{}")).Agent
	result := func(_ any, err error) error { return err }
	for call, err := range map[string]error{
		"Members": result(agent.Members(ctx)), "Servers": result(agent.Servers(ctx)), "Self": result(agent.Self(ctx)),
		"Join": result(agent.Join(ctx, "a:1")), "Health": result(agent.Health(ctx)),
	} {
		assert.ErrorIs(t, err, nomad.ErrInvalidResponse, call)
	}
}

// TestRetries counts the attempts after temporary and after permanent failures. A cut response is one of the first.
func TestRetries(t *testing.T) {
	for status, want := range map[int]struct{ get, put int }{429: {3, 3}, 502: {3, 1}, 503: {3, 1}, 504: {3, 1}, 408: {3, 1}, 522: {3, 1}, 500: {1, 1}, 403: {1, 1}, 404: {1, 1}, 200: {3, 1}} {
		inBubble(t, fmt.Sprint(status), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if n, _ := strconv.Atoi(r.Header.Get("X-Attempt")); n > 2 {
				io.WriteString(w, "{}")
				return
			}
			w.Header().Set("Content-Length", "9")
			w.WriteHeader(status)
			io.WriteString(w, "{")
		}), func(t *testing.T, client *nomad.Client) {
			attempts := 0
			counting := clientOf(t, nomad.WithAddress(client.Address()), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
				return roundTripper(func(r *http.Request) (*http.Response, error) {
					attempts++
					r.Header.Set("X-Attempt", strconv.Itoa(attempts))
					return next.RoundTrip(r)
				})
			}))
			for _, test := range []struct {
				call func() error
				want int
			}{
				{func() error { return call(t.Context(), counting, "GET", "/v1/x", nil, nil, nil) }, want.get},
				{func() error { return counting.Agent.ForceLeave(t.Context(), "a.global") }, want.get}, // it is idempotent
				{func() error {
					return call(t.Context(), counting, "PUT", "/v1/x", nil, map[string]string{"a": "b"}, nil)
				}, want.put},
			} {
				attempts = 0
				err := test.call()
				assert.Equal(t, test.want, attempts)
				assert.Equal(t, test.want == 3, err == nil, "%v", err)
			}
		})
	}
}

// TestRetryAfter checks that Retry-After delays the next attempt, and that there is no next attempt
// when the delay exceeds the time limit.
func TestRetryAfter(t *testing.T) {
	for name, row := range map[string]struct {
		header func() string
		want   int // attempts
	}{
		"seconds":            {func() string { return "9" }, 2},
		"a date":             {func() string { return time.Now().Add(9 * time.Second).UTC().Format(http.TimeFormat) }, 2},
		"too many seconds":   {func() string { return "3600" }, 1},
		"a date too late":    {func() string { return time.Now().Add(time.Hour).UTC().Format(http.TimeFormat) }, 1},
		"a date in the past": {func() string { return "Mon, 02 Jan 1995 15:04:05 GMT" }, 2},
	} {
		var attempts []time.Time
		agent := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if attempts = append(attempts, time.Now()); len(attempts) == 1 {
				w.Header().Set("Retry-After", row.header())
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			io.WriteString(w, "[]")
		})
		inBubble(t, name, agent, func(t *testing.T, client *nomad.Client) {
			_, err := client.Agent.Servers(t.Context())
			assert.Equal(t, row.want == 1, errors.As(err, new(*nomad.APIError)), err)
			require.Len(t, attempts, row.want)
			if row.want == 2 && name != "a date in the past" {
				assert.GreaterOrEqual(t, attempts[1].Sub(attempts[0]), 9*time.Second)
			}
		})
	}
}

// TestMaxConns counts the connections of many concurrent calls.
func TestMaxConns(t *testing.T) {
	agent := newRecordingAgent(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "[]") })
	client := agent.client(t, nomad.WithMaxConns(3))
	var group sync.WaitGroup
	for range 50 {
		group.Go(func() {
			_, err := client.Agent.Servers(t.Context())
			assert.NoError(t, err)
		})
	}
	group.Wait()
	assert.LessOrEqual(t, agent.count.All.Load(), int64(3))
}

// TestWrongUse checks that calls with invalid arguments return an error and send no request.
func TestWrongUse(t *testing.T) {
	sent := false
	client := newClient(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { sent = true }))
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
		`Do: Method: "G T" is not an HTTP method`:                                                     call(ctx, client, "G T", "/v1/x", nil, nil, nil),
		"Do: Body: it cannot be encoded as JSON: json: unsupported type: func()":                      call(ctx, client, "PUT", "/v1/x", nil, func() {}, nil),
		"Do: Body: it is a nil *bytes.Buffer":                                                         call(ctx, client, "PUT", "/v1/x", nil, (*bytes.Buffer)(nil), nil),
		"Do: Body: it is a nil *os.File":                                                              call(ctx, client, "PUT", "/v1/x", nil, (*os.File)(nil), nil),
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
