package nomadtest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestFaults checks the error of a client for each fault, with and without TLS.
func TestFaults(t *testing.T) {
	cases := []struct {
		name  string
		fault nomadtest.Fault
		want  func(error) bool
	}{
		{"delay", nomadtest.Delay(time.Millisecond), func(err error) bool { return err == nil }},
		{"long delay", nomadtest.Delay(time.Hour), is(context.DeadlineExceeded)},
		{"status", nomadtest.Status(500, "No cluster leader"), is(nomad.ErrNoLeader)},
		{"body", nomadtest.Status(200, "null"), is(nomad.ErrInvalidResponse)},
		{"redirect", nomadtest.Redirect("http://elsewhere.invalid/v1/agent/members"), is(nomad.ErrRedirect)},
		{"reset", nomadtest.Reset(), isReset},
		{"reset after the head", nomadtest.ResetAfter(0), isReset},
		{"reset in the body", nomadtest.ResetAfter(30), isReset},
		{"truncate", nomadtest.Truncate(30), is(io.ErrUnexpectedEOF)},
		{"truncate before the last byte", nomadtest.Truncate(1 << 20), is(io.ErrUnexpectedEOF)},
		{"garbage", nomadtest.Garbage(), func(err error) bool { return err != nil && !errors.Is(err, context.DeadlineExceeded) }},
		{"stall", nomadtest.Stall(), is(context.DeadlineExceeded)},
		{"stall after the head", nomadtest.StallAfter(0), is(context.DeadlineExceeded)},
		{"stall in the body", nomadtest.StallAfter(100), is(context.DeadlineExceeded)},
		{"drip", nomadtest.Drip(100, time.Millisecond), func(err error) bool { return err == nil }},
		{"slow drip", nomadtest.Drip(1, time.Hour), is(context.DeadlineExceeded)},
		{"custom", func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			r.Header.Set("Accept-Encoding", "gzip")
			respond(w, r)
		}, func(err error) bool { return err == nil }},
	}
	for kind, option := range map[string]nomadtest.AgentOption{"http": nomadtest.Debug(), "https": nomadtest.TLS()} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, option)
			agent := cluster.Agent("server-1")
			client := cluster.Client("server-1", nomad.WithRetries(0))
			for _, c := range cases {
				for _, compress := range []bool{false, true} {
					client, err := client.With(nomad.WithCompression(compress))
					require.NoError(t, err)
					injection := agent.Inject(c.fault, nomadtest.On("members"))
					require.NoError(t, errOf(client.Agent.Health(t.Context())), "another endpoint")
					assert.Zero(t, injection.Hits())
					_, err = client.Agent.Members(t.Context())
					assert.True(t, c.want(err), "%s over %s, compressed %t: %v", c.name, kind, compress, err)
					assert.Positive(t, injection.Hits()) // net/http retries on a connection that was reset while idle
					injection.Remove()
					assert.NoError(t, errOf(client.Agent.Members(t.Context())), "after %s", c.name)
				}
			}
		})
	}
}

func is(target error) func(error) bool { return func(err error) bool { return errors.Is(err, target) } }

// isReset reports whether a connection was reset. Windows has a number for it that syscall.ECONNRESET is not.
func isReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || runtime.GOOS == "windows" && errors.Is(err, syscall.Errno(10054))
}

// TestFaultsOfStreams breaks a log stream while it is read.
func TestFaultsOfStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		for _, c := range []struct {
			fault nomadtest.Fault
			want  func(error) bool
		}{{nomadtest.Truncate(10), is(io.ErrUnexpectedEOF)}, {nomadtest.ResetAfter(10), isReset}} {
			injection := agent.Inject(c.fault, nomadtest.On("monitor"))
			logs, err := agent.Client().Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			require.NoError(t, err)
			agent.Log("info", "test", "a line that is not seen to its end")
			_, err = io.Copy(io.Discard, logs)
			assert.True(t, c.want(err), "%v", err)
			injection.Remove()
			synctest.Wait()
			assert.Zero(t, agent.Listeners())
		}
	})
}

// TestFaultsTogether injects several faults into one agent.
func TestFaultsTogether(t *testing.T) {
	cluster := start(t)
	agent, client := cluster.Agent("server-1"), cluster.Client("server-1", nomad.WithRetries(0))
	first := agent.Inject(nomadtest.Status(503, "first"), nomadtest.Times(2), nomadtest.On("members", "keyring/"))
	second := agent.Inject(nomadtest.Status(502, "second"))
	delay := agent.Inject(nomadtest.Delay(0))
	status := func() int {
		_, err := client.Agent.Members(t.Context())
		if failure, ok := errors.AsType[*nomad.APIError](err); ok {
			return failure.StatusCode
		}
		return 200
	}
	assert.Equal(t, []int{503, 503, 502}, []int{status(), status(), status()})
	assert.ErrorContains(t, errOf(client.Agent.ListKeys(t.Context())), "second", "the first is used up")
	assert.Equal(t, "2 2 0", fmt.Sprint(first.Hits(), second.Hits(), delay.Hits()))
	second.Remove()
	second.Remove()
	assert.Equal(t, 200, status())
	assert.Equal(t, 1, delay.Hits())

	// Retries succeed when the faults end.
	agent.Inject(nomadtest.Reset(), nomadtest.Times(1))
	agent.Inject(nomadtest.Status(429, ""), nomadtest.Times(1))
	assert.NoError(t, errOf(cluster.Client("server-1").Agent.Members(t.Context())))
}

// TestFaultsWithoutNetwork calls the handler of an agent directly.
func TestFaultsWithoutNetwork(t *testing.T) {
	agent := start(t).Agent("server-1")
	for _, fault := range []nomadtest.Fault{nomadtest.Reset(), nomadtest.Garbage(), nomadtest.Truncate(3)} {
		agent.Inject(fault, nomadtest.Times(1))
		assert.PanicsWithValue(t, http.ErrAbortHandler, func() {
			agent.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/v1/agent/members", nil))
		})
	}
}

// TestRequests checks the recorded requests, and that printing them shows no secrets.
func TestRequests(t *testing.T) {
	cluster := start(t, nomadtest.Servers(2), nomadtest.GossipKey("bm9tYWR0ZXN0IGdvc3NpcA=="))
	agent := cluster.Agent("server-1")
	client := cluster.Client("server-1", nomad.WithToken("s3cr3t"), nomad.WithHeader("X-Trace", "1"), nomad.WithBasicAuth("me", "pa55"))
	require.NoError(t, client.Agent.ForceLeave(t.Context(), "server-9.global", nomad.RemoveFromMembers()))
	require.NoError(t, errOf(client.Agent.InstallKey(t.Context(), nomad.NewSecret("AAAAAAAAAAAAAAAAAAAAAA=="))))
	sent := agent.Requests()
	require.Len(t, sent, 2)
	assert.Equal(t, "PUT /v1/agent/force-leave", sent[0].Method+" "+sent[0].Path)
	assert.Equal(t, "server-9.global", sent[0].Query.Get("node"))
	assert.Equal(t, "1", sent[0].Header.Get("X-Trace"))
	assert.Equal(t, "s3cr3t", sent[0].Token.Reveal())
	assert.NotContains(t, fmt.Sprintf("%v %+v", sent, sent), "s3cr3t")
	assert.NotContains(t, fmt.Sprintf("%v %+v", sent, sent), "bWU6cGE1NQ", "basic authentication")
	assert.JSONEq(t, `{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}`, string(sent[1].Body))
	assert.Empty(t, cluster.Agent("server-2").Requests())
	agent.ForgetRequests()
	assert.Empty(t, agent.Requests())

	for i := range 10_500 {
		agent.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", fmt.Sprintf("/v1/agent/nothing?%d", i), nil))
	}
	sent = agent.Requests()
	assert.Len(t, sent, 10_000)
	assert.True(t, sent[0].Query.Has("500") && sent[9_999].Query.Has("10499"))
}

// TestPartition partitions a cluster and heals it.
func TestPartition(t *testing.T) {
	cluster := start(t, nomadtest.Servers(5), nomadtest.ClientAgents(1))
	sees := func(name string) string { return view(t, cluster.Client(name)) }
	all := func(statuses ...any) string {
		return fmt.Sprintf("server-1.global (%s) server-2.global (%s) server-3.global (%s) server-4.global (%s) server-5.global (%s)", statuses...)
	}
	whole := all("alive", "alive", "alive", "alive", "alive")
	require.Equal(t, whole, sees("server-1"))

	cluster.Partition("server-1", "server-2")
	assert.Equal(t, all("alive", "alive", "failed", "failed", "failed"), sees("server-1"))
	assert.Equal(t, all("failed", "failed", "alive", "alive", "alive"), sees("server-3"))
	assert.Equal(t, sees("server-3"), sees("client-1"), "the client uses the servers that it can reach")
	assert.Equal(t, "server-3", leader(cluster), "the side with a quorum has the leader")
	assert.ErrorIs(t, errOf(cluster.Client("server-2").Agent.Health(t.Context())), nomad.ErrNoLeader)
	joined, err := cluster.Client("server-1").Agent.Join(t.Context(), cluster.Agent("server-3").SerfAddr())
	assert.ErrorIs(t, err, nomad.ErrJoinFailed, joined)
	cluster.Agent("server-2").SetTag("build", "9.9.9")
	cluster.Agent("server-2").SetTag("dc", "")

	cluster.Partition("server-5") // a third side
	assert.Equal(t, all("failed", "failed", "alive", "alive", "failed"), sees("server-4"))
	assert.Equal(t, "none", leader(cluster))
	require.NoError(t, cluster.Client("server-4").Agent.ForceLeave(t.Context(), "server-2.global"))
	cluster.Agent("server-3").Stop()

	cluster.Heal()
	for _, name := range []string{"server-1", "server-2", "server-4", "server-5", "client-1"} {
		assert.Equal(t, all("alive", "alive", "failed", "alive", "alive"), sees(name), name)
	}
	assert.NotEqual(t, "none", leader(cluster))
	members := get(t, cluster.Client("server-4").Agent.Members)
	for _, m := range members.Members {
		assert.Equal(t, m.Name == "server-2.global", m.Version() == "9.9.9")
		assert.Equal(t, m.Name == "server-2.global", !slices.Contains(slices.Collect(maps.Keys(m.Tags)), "dc"))
	}
	cluster.Agent("server-3").Start()
	assert.Equal(t, whole, sees("server-1"))
	cluster.Heal()
	assert.Equal(t, whole, sees("server-1"))

	cluster.Partition("client-1", "client-1")
	assert.Error(t, errOf(cluster.Client("client-1", nomad.WithRetries(0)).Agent.Members(t.Context())), "the client reaches no server")
}

// TestTakeLead moves the leader without a failure.
func TestTakeLead(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	assert.True(t, cluster.Agent("server-3").TakeLead())
	assert.Equal(t, "server-3", leader(cluster))
	assert.True(t, cluster.Agent("server-3").TakeLead(), "server-3 is the leader already")
	assert.False(t, cluster.Agent("client-1").TakeLead())
	cluster.Agent("server-1").Stop()
	assert.False(t, cluster.Agent("server-1").TakeLead())
	cluster.Agent("server-2").Stop()
	assert.False(t, cluster.Agent("server-3").TakeLead(), "there is no quorum")
}

// TestPanicInFault runs itself as another process, which ends with the panic's text.
func TestPanicInFault(t *testing.T) {
	if os.Getenv("NOMADTEST_PANIC") != "" {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(func(http.ResponseWriter, *http.Request, http.HandlerFunc) { panic("mine") })
		agent.Client().Agent.Members(t.Context())
		return
	}
	t.Parallel()
	command := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestPanicInFault$")
	command.Env = append(os.Environ(), "NOMADTEST_PANIC=1")
	output, err := command.CombinedOutput()
	assert.Error(t, err)
	assert.Contains(t, string(output), "nomadtest: a panic in the handler of GET /v1/agent/members: mine")
	assert.Contains(t, string(output), "faults_test.go", "the stack of the fault")
}

// TestFlushInFault streams from a fault as most handlers do, also behind other faults.
func TestFlushInFault(t *testing.T) {
	for name, first := range map[string]nomadtest.Fault{
		"alone": nil, "behind Drip": nomadtest.Drip(5, 0), "behind StallAfter": nomadtest.StallAfter(1000),
	} {
		t.Run(name, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			if first != nil {
				agent.Inject(first)
			}
			agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
				flusher := w.(http.Flusher)
				fmt.Fprint(w, "one\ntwo\n")
				flusher.Flush()
				<-r.Context().Done()
			}, nomadtest.On("/v1/event/stream"))
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, agent.URL()+"/v1/event/stream", nil)
			require.NoError(t, err)
			response, err := http.DefaultClient.Do(request)
			require.NoError(t, err)
			defer response.Body.Close()
			line := make([]byte, 4)
			require.NoError(t, errOf(io.ReadFull(response.Body, line)))
			assert.Equal(t, "one\n", string(line))
		})
	}
}

// TestCutStream checks that the events before the cut arrive at once, and that the cut still comes.
func TestCutStream(t *testing.T) {
	const limit = 1000
	for name, cut := range map[string]func(int) nomadtest.Fault{
		"ResetAfter": nomadtest.ResetAfter, "Truncate": nomadtest.Truncate, "StallAfter": nomadtest.StallAfter,
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Version("1.9.7"))
			cluster.Agent("server-1").Inject(cut(limit), nomadtest.On("/v1/event/stream"))
			began := time.Now()
			stream := openEvents(t, cluster.Client("server-1"), "")
			cluster.Publish(jobEvent("a"))
			line, err := stream.lines.ReadString('\n')
			require.NoError(t, err, name)
			assert.Contains(t, line, `"Key":"a"`, name)
			assert.Zero(t, time.Since(began), name)

			cluster.Publish(jobEvent(strings.Repeat("b", limit)))
			rest, err := io.ReadAll(stream.lines)
			assert.Error(t, err, name)
			if name != "ResetAfter" { // A reset discards what the client has not read yet.
				assert.Len(t, "{}\n"+line+string(rest), limit, name)
			}
		})
	}
}

// TestCutKeepsTheLastByte cuts short bodies that are flushed, but are not streams.
func TestCutKeepsTheLastByte(t *testing.T) {
	withLength := func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		w.Header().Set("Content-Length", "4")
		io.WriteString(w, "body")
		w.(http.Flusher).Flush()
	}
	for name, faults := range map[string][]nomadtest.Fault{
		"with a length": {withLength}, "dripping": {nomadtest.Drip(1, 0), nomadtest.Status(200, "body")},
	} {
		agent := start(t).Agent("server-1")
		agent.Inject(nomadtest.Truncate(100))
		for _, fault := range faults {
			agent.Inject(fault)
		}
		response := httptest.NewRecorder()
		assert.PanicsWithValue(t, http.ErrAbortHandler, func() { agent.ServeHTTP(response, httptest.NewRequest("GET", "/", nil)) })
		assert.Equal(t, "bod", response.Body.String(), name)
	}
}

// TestFaultsOfWrites checks which faults let a write take effect although its call fails.
func TestFaultsOfWrites(t *testing.T) {
	for name, c := range map[string]struct {
		fault   nomadtest.Fault
		workers int
	}{
		"Delay": {nomadtest.Delay(time.Minute), 2}, "StallAfter": {nomadtest.StallAfter(0), 1}, "ResetAfter": {nomadtest.ResetAfter(0), 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			client := agent.Client(nomad.WithRetries(0))
			agent.Inject(c.fault, nomadtest.Times(1))
			change := &nomad.SchedulerConfig{NumSchedulers: 1, EnabledSchedulers: []string{"_core"}}
			require.Error(t, errOf(client.Agent.UpdateSchedulerConfig(t.Context(), change)), name)
			time.Sleep(time.Hour)
			assert.Equal(t, c.workers, get(t, client.Agent.SchedulerConfig).NumSchedulers, name)
		})
	}
}

func TestOnWithMethod(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
	agent := cluster.Agent("server-1")
	const marker = http.StatusTeapot
	agent.Inject(nomadtest.Status(marker, ""), nomadtest.On("PUT /v1/jobs", "DELETE /v1/job/", "GET members", "POST /v1/var/a b", "/v1/var/c d"))
	cluster.Agent("client-1").Inject(nomadtest.Status(marker, ""), nomadtest.On("GET /v1/client/fs/ls/"))
	for request, want := range map[string]int{
		"PUT /v1/jobs": marker, "GET /v1/jobs": 200, "POST /v1/jobs": marker,
		"DELETE /v1/job/web": marker, "GET /v1/job/web": 404, "POST /v1/job/web": 501,
		"GET /v1/agent/members": marker, "PUT /v1/agent/members": 405,
		"POST /v1/var/a%20b": marker, "PUT /v1/var/a%20b": 501, "GET /v1/var/c%20d": marker,
		"GET /v1/client/fs/ls/x": marker, "PUT /v1/client/fs/ls/x": 501,
	} {
		method, path, _ := strings.Cut(request, " ")
		status, _, _ := exchange(t, method, agent.URL()+path, "X-Nomad-Token", "")
		assert.Equal(t, strconv.Itoa(want), status, request)
	}
}
