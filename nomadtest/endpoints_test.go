package nomadtest_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestProfilesInABubble checks that an agent refuses what the runtime cannot record in a bubble, and does not hang.
func TestProfilesInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Client("server-1").Agent
		for _, name := range []nomad.ProfileType{nomad.ProfileCPU, nomad.ProfileTrace} {
			assert.ErrorContains(t, errOf(agent.Profile(t.Context(), nomad.ProfileOptions{Type: name})), "cannot record a CPU profile or trace", name)
		}
		profile, err := agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
		require.NoError(t, err)
		profile.Close()
	})
}

// TestTooManySchedulers asks for more scheduler workers than there are processors, which agents accept before 1.10.
func TestTooManySchedulers(t *testing.T) {
	change := &nomad.SchedulerConfig{NumSchedulers: 1000, EnabledSchedulers: []string{"_core"}}
	for version, want := range map[string]error{"1.9.7": nil, "1.10.0": nomad.ErrInvalidArgument} {
		agent := nomadtest.New(t, nomadtest.Version(version)).Client("server-1").Agent
		changed, err := agent.UpdateSchedulerConfig(t.Context(), change)
		assert.ErrorIs(t, err, want, version)
		if want == nil {
			assert.Equal(t, 1000, changed.NumSchedulers)
		}
	}
}

// TestBlockingQueries waits for changes of nodes, and for none.
func TestBlockingQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(2))
		client, node := cluster.Client("server-1", nomad.WithTimeout(time.Hour)), cluster.Agent("client-1")
		for _, c := range []struct {
			path   string
			change func()
		}{
			{"/v1/nodes", node.Stop},
			{"/v1/node/" + node.NodeID(), node.Start},
			{"/v1/nodes", func() { node.Stop(); node.Start() }},
			{"/v1/nodes", func() { cluster.AddClientAgent("client-3") }},
		} {
			index := func(query url.Values) string {
				response, err := client.Do(t.Context(), &nomad.Request{Path: c.path, Query: query}, nil)
				require.NoError(t, err)
				return response.Header.Get("X-Nomad-Index")
			}
			before, began := index(nil), time.Now()
			for wait, longest := range map[string]time.Duration{"16s": 17 * time.Second, "1h": 5*time.Minute + 18750*time.Millisecond} {
				index(url.Values{"index": {before}, "wait": {wait}}) // nothing changes
				assert.Equal(t, longest, time.Since(began), c.path)
				began = time.Now()
			}
			changed := make(chan struct{})
			time.AfterFunc(time.Minute, func() { c.change(); close(changed) })
			assert.NotEqual(t, before, index(url.Values{"index": {before}}), c.path)
			assert.Equal(t, time.Minute, time.Since(began).Round(time.Second), c.path)
			<-changed // the response can come between two steps of the change
		}
	})
}

// TestJoinMessage has the message of each version for an address that nobody listens at.
func TestJoinMessage(t *testing.T) {
	for version, want := range map[string]string{
		"1.9.6": "Failed to join", "1.10.5": "Failed to join", "1.11.1": "Failed to join", "1.11.2": "failed to join",
	} {
		client := nomadtest.New(t, nomadtest.Version(version)).Client("server-1")
		assert.ErrorContains(t, errOf(client.Agent.Join(t.Context(), "127.0.0.1:1")), want, version)
	}
}

// TestClientThatNeverRegistered does not respond to what it would ask a server for, until there is one.
func TestClientThatNeverRegistered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Debug()), nomadtest.ClientAgents(1, nomadtest.Debug()))
		server, agent := cluster.Agent("server-1"), cluster.Agent("client-1")
		client := agent.Client(nomad.WithTimeout(time.Hour))
		server.Stop()
		assert.ErrorContains(t, errOf(client.Agent.Members(t.Context())), "connection refused", "it has registered before")

		agent.Stop()
		agent.Start()
		for name, call := range map[string]func(context.Context) error{
			"members": func(ctx context.Context) error { _, err := client.Agent.Members(ctx); return err },
			"leader":  func(ctx context.Context) error { _, err := client.Status.Leader(ctx); return err },
			"host": func(ctx context.Context) error {
				_, err := client.Agent.Host(ctx, nomad.OnServer("server-1.global"))
				return err
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			assert.ErrorIs(t, call(ctx), context.DeadlineExceeded, name)
			cancel()
		}
		time.AfterFunc(time.Minute, server.Start)
		began := time.Now()
		get(t, client.Agent.Members)
		assert.InDelta(t, 60, time.Since(began).Seconds(), 1)
	})
}

// TestNotImitated has requests that real agents know and those in memory do not, and a response of the test's own.
func TestNotImitated(t *testing.T) {
	agent := start(t).Agent("server-1")
	for request, want := range map[string]string{
		"PUT /v1/jobs": "501", "POST /v1/job/web/plan": "501", "DELETE /v1/job/web": "501", "PUT /v1/node/pools": "501",
		"DELETE /v1/node/pool/x": "501", "PUT /v1/namespace/x": "501", "PUT /v1/volumes": "501", "PUT /v1/allocations": "405",
		"GET /v1/allocation/x": "501", "PUT /v1/node/x/drain": "501",
		"GET /v1/agent/x": "404", "GET /v1/status": "404", "GET /x": "404", // nor do real agents have these
	} {
		method, path, _ := strings.Cut(request, " ")
		status, _, body := exchange(t, method, agent.URL()+path, "X-Nomad-Token", "")
		assert.Equal(t, want, status, request)
		switch status {
		case "501":
			assert.Equal(t, "nomadtest does not imitate "+request+". Give the agent a response: "+
				"agent.Inject(nomadtest.Status(200, `{}`), nomadtest.On(\""+request+"\"))", body)
		case "404":
			assert.Empty(t, body, request)
		}
	}
	_, err := agent.Client().Do(t.Context(), &nomad.Request{Path: "/v1/allocation/x"}, nil)
	assert.ErrorContains(t, err, "nomadtest")
	assert.NotErrorIs(t, err, nomad.ErrNotFound, "the program would take the allocation for gone")

	agent.Inject(nomadtest.Status(200, `[{"ID": "web"}]`), nomadtest.On("/v1/jobs"))
	_, contentType, body := exchange(t, "GET", agent.URL()+"/v1/jobs", "X-Nomad-Token", "")
	assert.Equal(t, `application/json [{"ID": "web"}]`, contentType+" "+body)
}

// TestEvents opens event streams with tokens that may and may not, in versions that refuse them differently.
func TestEvents(t *testing.T) {
	for version, refusal := range map[string]string{"1.9.7": "403 Permission denied", "1.11.1": "403 Permission denied", "1.11.2": "200 ", "2.0.5": "200 "} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs(), nomadtest.Version(version))
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour) // a stream that is accepted in error would never end
			defer cancel()
			conns := &http.Transport{DialContext: memnet.DialContext(nil)} // a Client would make an error of a refusal
			defer conns.CloseIdleConnections()
			plain := http.Client{Transport: conns}
			open := func(agent, query, token string) *http.Response {
				request, err := http.NewRequestWithContext(ctx, http.MethodGet, cluster.URL(agent)+"/v1/event/stream"+query, nil)
				require.NoError(t, err)
				request.Header.Set("X-Nomad-Token", token)
				response, err := plain.Do(request)
				require.NoError(t, err)
				return response
			}
			for _, c := range []struct{ query, token string }{
				{"", ""}, {"", nomadtest.UnknownToken}, {"", nomadtest.NodeReadToken}, {"?topic=Node&topic=Job", nomadtest.NodeReadToken},
				{"?topic=Node", nomadtest.AgentReadToken}, {"?region=nowhere", nomadtest.ManagementToken},
			} {
				for _, agent := range []string{"server-1", "client-1"} {
					response := open(agent, c.query, c.token)
					body, err := io.ReadAll(response.Body)
					require.NoError(t, err)
					want := refusal
					if c.query == "?region=nowhere" && refusal != "200 " {
						want = "500 No path to region"
					}
					assert.Equal(t, want, response.Status[:4]+string(body), "%s: %s with %v", version, agent, c)
				}
			}

			response := open("server-1", "?topic=Node:*", nomadtest.NodeReadToken)
			defer response.Body.Close()
			began, lines := time.Now(), bufio.NewReader(response.Body)
			for _, after := range []time.Duration{0, 30 * time.Second, time.Minute} {
				line, err := lines.ReadString('\n')
				require.NoError(t, err)
				assert.Equal(t, "{}\n", line)
				assert.Equal(t, after, time.Since(began))
			}
			cluster.RevokeToken(nomadtest.NodeReadToken)
			rest, err := io.ReadAll(lines)
			require.NoError(t, err)
			assert.Equal(t, refusal != "200 ", strings.Contains(string(rest), "subscription closed by server"), "%s: %s", version, rest)
			assert.Equal(t, time.Minute+time.Second, time.Since(began))
		})
	}
}

func TestRestartResetsSchedulers(t *testing.T) {
	agent := start(t).Agent("server-1")
	client := agent.Client()
	before := get(t, client.Agent.SchedulerConfig)
	change := &nomad.SchedulerConfig{NumSchedulers: 1, EnabledSchedulers: []string{"_core"}}
	require.NoError(t, errOf(client.Agent.UpdateSchedulerConfig(t.Context(), change)))
	require.NotEqual(t, before, get(t, client.Agent.SchedulerConfig))
	agent.Stop()
	agent.Start()
	assert.Equal(t, before, get(t, client.Agent.SchedulerConfig))
}
