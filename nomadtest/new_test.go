package nomadtest_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// recordedTB is a testing.TB whose result a test can check.
type recordedTB struct {
	testing.TB
	failed   bool
	log      strings.Builder
	cleanups []func()
}

func (t *recordedTB) Helper()           {}
func (t *recordedTB) Failed() bool      { return t.failed }
func (t *recordedTB) Cleanup(f func())  { t.cleanups = append(t.cleanups, f) }
func (t *recordedTB) Log(args ...any)   { fmt.Fprintln(&t.log, args...) }
func (t *recordedTB) Fatal(args ...any) { t.failed = true; t.Log(args...) }
func (t *recordedTB) end(failed bool) string {
	t.failed = t.failed || failed
	for _, f := range t.cleanups {
		f()
	}
	return t.log.String()
}

func TestNewReportsWhatFailedToAFailedTest(t *testing.T) {
	tb := &recordedTB{}
	cluster := nomadtest.New(tb, nomadtest.Servers(2), nomadtest.ACLs(), nomadtest.GossipKey(firstKey))
	agent := cluster.Agent("server-1")
	agent.Inject(nomadtest.Status(500, "No cluster leader"), nomadtest.On("members"), nomadtest.Times(1))
	client := cluster.Client("server-1", nomad.WithRetries(0))
	require.ErrorIs(t, errOf(client.Agent.Members(t.Context())), nomad.ErrNoLeader)
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) { next(w, r) })
	get(t, client.Agent.Self)
	agent.Inject(nomadtest.Truncate(5), nomadtest.On("health"))
	require.Error(t, errOf(client.Agent.Health(t.Context())))
	agent.Inject(nomadtest.Reset(), nomadtest.On("keyring/install"))
	require.Error(t, errOf(client.Agent.InstallKey(t.Context(), nomad.NewSecret(secondKey))))
	agent.Log("warn", "nomad.heartbeat", "node TTL expired")
	cluster.Agent("server-2").Stop()

	log := tb.end(true)
	assert.Contains(t, log, "GET /v1/agent/members: 500 No cluster leader (fault)")
	assert.Contains(t, log, "/v1/agent/keyring/install: no response (fault)")
	assert.Contains(t, log, "GET /v1/agent/health: 200, cut short (fault)")
	assert.NotContains(t, log, "/v1/agent/self", "it was successful, though a handler of the test passed it on")
	assert.Contains(t, log, "node TTL expired")
	assert.Regexp(t, `server-2 at \S+, which does not run`, log)
	for _, secret := range []string{nomadtest.ManagementToken, firstKey, secondKey} {
		assert.NotContains(t, log, secret)
	}
	assert.ErrorIs(t, errOf(client.Agent.Self(t.Context())), nomad.ErrClosed)
}

func TestNewReportsNothingToATestThatPassed(t *testing.T) {
	tb := &recordedTB{}
	cluster := nomadtest.New(tb)
	cluster.Agent("server-1").Inject(nomadtest.Status(500, ""))
	require.Error(t, errOf(cluster.Client("server-1").Agent.Self(t.Context())))
	assert.Empty(t, tb.end(false))
}

func TestNewEndsTheTestForOptionsThatCannotBe(t *testing.T) {
	tb := &recordedTB{}
	nomadtest.New(tb, nomadtest.Servers(2, nomadtest.Names("a")))
	assert.True(t, tb.failed)
	assert.Contains(t, tb.end(false), "1 names for 2 agents")
}

func TestRequestsPrintWithoutSecrets(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.GossipKey(firstKey))
	client := cluster.Client("server-1")
	require.NoError(t, errOf(client.Agent.InstallKey(t.Context(), nomad.NewSecret(secondKey))))
	_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/agent/self", Query: map[string][]string{
		"x": {"hunter2"}, "node": {nomadtest.ManagementToken, secondKey, "a\nb"}}}, nil)
	require.NoError(t, err)
	requests := cluster.Agent("server-1").Requests()
	require.Len(t, requests, 2)
	assert.Equal(t, "PUT /v1/agent/keyring/install: 200", requests[0].String())

	var printed bytes.Buffer
	for _, r := range requests {
		fmt.Fprintf(&printed, "%v %+v %#v %s %d %v %v\n", r, r, r, r, r, &r, requests)
		encoded, err := json.Marshal(r)
		require.NoError(t, err)
		printed.Write(encoded)
		slog.New(slog.NewTextHandler(&printed, nil)).Info("request", "request", r)
		slog.New(slog.NewJSONHandler(&printed, nil)).Info("request", "request", r)
	}
	for _, secret := range []string{nomadtest.ManagementToken, firstKey, secondKey, "hunter2"} {
		assert.NotContains(t, printed.String(), secret)
	}
	var object map[string]any
	encoded, err := json.Marshal(requests[1])
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(encoded, &object))
	assert.Equal(t, "/v1/agent/self", object["path"])
	assert.Equal(t, 200., object["status"])
	assert.NotContains(t, object, "fault")
}

func TestTyposAreRefused(t *testing.T) {
	cluster, closed, guarded := nomadtest.New(t), nomadtest.New(t), nomadtest.New(t, nomadtest.ACLs())
	closed.Close()
	for name, c := range map[string]struct {
		typo func()
		want string // listed in the message
	}{
		"endpoint":           {func() { nomadtest.On("member") }, "members"},
		"endpoint's folder":  {func() { nomadtest.On("keyrings/") }, "keyring/install"},
		"endpoint below":     {func() { nomadtest.On("/v1/agent/member") }, "members"},
		"method":             {func() { nomadtest.On("put /v1/jobs") }, "PUT"},
		"only a method":      {func() { nomadtest.On("PUT") }, "begins with a slash"},
		"no path":            {func() { nomadtest.On("PUT ") }, "begins with a slash"},
		"method's endpoint":  {func() { nomadtest.On("GET member") }, "members"},
		"no endpoint":        {func() { nomadtest.On("") }, "members"},
		"profile":            {func() { nomadtest.On("pprof/heep") }, "pprof/heap"},
		"setting":            {func() { nomadtest.Config("Nope.Nope", 1) }, "Telemetry"},
		"setting in a block": {func() { nomadtest.Config("Telemetry.Nope", 1) }, "PublishNodeMetrics"},
		"part of a number":   {func() { nomadtest.Config("Ports.HTTP.Nope", 1) }, "no parts"},
		"servers":            {func() { nomadtest.Servers(-3) }, "-3"},
		"clients":            {func() { nomadtest.ClientAgents(-1) }, "-1"},
		"both":               {func() { nomadtest.Both(-1) }, "-1"},
		"version":            {func() { nomadtest.Version("latest") }, "2.0.5"},
		"half a version":     {func() { nomadtest.Version("1.7") }, "2.0.5"},
		"expect":             {func() { nomadtest.Expect(-1) }, "-1"},
		"connections":        {func() { nomadtest.MaxConns(-1) }, "-1"},
		"times":              {func() { nomadtest.Times(0) }, "1 or more"},
		"time":               {func() { nomadtest.For(-time.Second) }, "more than 0"},
		"share":              {func() { nomadtest.Share(25) }, "at most 1"},
		"agent":              {func() { cluster.Agent("server1").Inject(nomadtest.Reset()) }, "server-1"},
		"agent of a client":  {func() { cluster.Client("client-1") }, "server-1"},
		"agent cut off":      {func() { cluster.Partition("server-9") }, "server-1"},
		"status":             {func() { nomadtest.Status(50, "") }, "599"},
		"fault":              {func() { cluster.Agent("server-1").Inject(nil) }, "nil"},
		"option":             {func() { nomadtest.NewCluster(nomadtest.Servers(1), nil) }, "option 2 is nil"},
		"regions":            {func() { cluster.Leader("a", "b") }, "want one region"},
		"name that is taken": {func() { cluster.AddServer("server-1") }, `there is an agent "server-1" already`},
		"closed cluster":     {func() { closed.AddServer("server-3") }, "the cluster is closed"},
		"right":              {func() { guarded.AddToken("agent:all") }, "agent:read"},
		"token without ACLs": {func() { cluster.AddToken("agent:read") }, "no agent has ACLs"},
		"revoked token":      {func() { guarded.RevokeToken(nomadtest.UnknownToken) }, "no agent has this token"},
		"revoked nothing":    {func() { guarded.RevokeToken("") }, "the secret is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				problem := fmt.Sprint(recover())
				assert.True(t, strings.HasPrefix(problem, "nomadtest: "), problem)
				assert.Contains(t, problem, c.want)
			}()
			c.typo()
		})
	}
}

func TestEndpointsThatCanBeNamedAreThere(t *testing.T) {
	t.Parallel()
	cluster := nomadtest.New(t, nomadtest.Both(1), nomadtest.Debug(), nomadtest.InMemoryNetwork())
	client := cluster.Client("both-1").HTTPClient()
	for _, name := range nomadtest.EndpointNames {
		response, err := client.Post(cluster.URL("both-1")+"/v1/agent/"+name+"?seconds=1", "", nil)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		assert.NotEqual(t, http.StatusNotFound, response.StatusCode, name)
	}
}

func TestWhatIsNoTypoIsAccepted(t *testing.T) {
	nomadtest.On("members", "keyring/", "keyring/list", "pprof/", "pprof/heap", "schedulers/config")
	nomadtest.On("/v1/jobs", "/", "/v1/agent/self")
	for _, path := range []string{
		"Region", "Client.Meta.rack", "Client.Options", "Consuls", "Consul.Addr", "Telemetry.PublishNodeMetrics",
		"Server.ServerJoin.RetryJoin", "TLSConfig.CAFile", "Server.JobGCThreshold", "HTTPAPIResponseHeaders.X-Test",
	} {
		nomadtest.Config(path, nil)
	}
	for _, version := range []string{"1.6.5", "2.0.6-dev", "2.1.0-beta.1", "1.8.4+ent"} {
		nomadtest.Version(version)
	}
	nomadtest.New(t, nomadtest.Servers(0), nomadtest.ClientAgents(1))
}

func TestFaultsOnAShareAndForATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		agent := cluster.Agent("server-1")
		client := agent.Client(nomad.WithRetries(0))
		fails := func(n int) (failed []int) {
			for i := range n {
				if _, err := client.Agent.Self(t.Context()); err != nil {
					failed = append(failed, i+1)
				}
			}
			return failed
		}
		quarter := agent.Inject(nomadtest.Status(500, "broken"), nomadtest.Share(.25))
		assert.Equal(t, []int{4, 8}, fails(9))
		quarter.Remove()
		tenth := agent.Inject(nomadtest.Status(500, "broken"), nomadtest.Share(.1), nomadtest.Times(2))
		assert.Equal(t, []int{10, 20}, fails(100))
		assert.Equal(t, 2, tenth.Hits())

		minute := agent.Inject(nomadtest.Status(500, "broken"), nomadtest.For(time.Minute))
		assert.Equal(t, []int{1}, fails(1))
		time.Sleep(59 * time.Second)
		assert.Equal(t, []int{1}, fails(1))
		time.Sleep(time.Second)
		assert.Empty(t, fails(1))
		assert.Equal(t, 2, minute.Hits())
	})
}

// TestConnectionsStayOpen waits before the first request on a connection, within a request and between two, for longer
// than a real agent would have to.
func TestConnectionsStayOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := strings.TrimPrefix(nomadtest.New(t).URL("server-1"), "http://")
		conn, err := memnet.DialContext(nil)(t.Context(), "tcp", address)
		require.NoError(t, err)
		defer conn.Close()
		responses := bufio.NewReader(conn)
		for range 2 {
			for _, part := range []string{"GET /v1/status/leader HTTP/1.1\r\n", "Host: x\r\n\r\n"} {
				time.Sleep(time.Hour)
				_, err := io.WriteString(conn, part)
				require.NoError(t, err)
			}
			response, err := http.ReadResponse(responses, nil)
			require.NoError(t, err)
			_, err = io.Copy(io.Discard, response.Body)
			require.NoError(t, err)
		}
	})
}

// TestHandlersThatSleep ends a test while handlers of faults sleep, as their requests have long ended.
func TestHandlersThatSleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			time.Sleep(time.Hour)
			next(w, r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		assert.ErrorIs(t, errOf(agent.Client().Agent.Members(ctx)), context.DeadlineExceeded)
	})
}

// TestInABubble uses every feature with connections in a synctest bubble.
func TestInABubble(t *testing.T) {
	for name, tls := range map[string][]nomadtest.Option{"http": nil, "https": {nomadtest.MutualTLS()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { tryBubble(t, tls) })
		})
	}
}

func tryBubble(t *testing.T, opts []nomadtest.Option) {
	cluster := nomadtest.New(t, append(opts, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs(), nomadtest.Socket(),
		nomadtest.MaxConns(8))...)
	first := cluster.Agent("server-1")
	client := first.Client(nomad.WithRetries(0))

	// The test's own client with a unix socket.
	own, err := nomad.NewClient(nomad.WithAddress("unix://"+cluster.Agent("client-1").SocketPath()),
		nomad.WithToken(nomadtest.ManagementToken))
	require.NoError(t, err)
	defer own.Close()
	servers := get(t, own.Agent.Servers)
	assert.Len(t, servers, 3)

	// The log is lost for some minutes. Certificates are still valid after a week.
	time.Sleep(7 * 24 * time.Hour)
	time.AfterFunc(time.Minute, func() { first.Log("warn", "nomad", "before") })
	time.AfterFunc(2*time.Minute, first.Stop)
	time.AfterFunc(10*time.Minute, first.Start)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	var kinds []watch.Kind
	for event, err := range watch.Log(ctx, client.Agent, nomad.MonitorOptions{Level: nomad.LevelWarn}) {
		require.NoError(t, err)
		kinds = append(kinds, event.Kind)
		if event.Kind == watch.OutageOver {
			break
		}
	}
	assert.Equal(t, []watch.Kind{watch.Entry, watch.Outage, watch.OutageOver}, kinds)

	// Many concurrent calls to an agent that accepts few connections.
	var calls sync.WaitGroup
	for range 20 {
		calls.Go(func() {
			assert.NoError(t, errOf(first.Client().Agent.Members(t.Context())))
		})
	}
	calls.Wait()
}
