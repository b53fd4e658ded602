package transport_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// An agentCall is a call that configures one agent, or reads that configuration.
type agentCall struct {
	method, path, body string
	role               string // the prefix of the names of the agents that can answer it
	typed              func(context.Context, *nomad.Agent, *nomadtest.Cluster) error
}

func errorOf[T any](_ T, err error) error { return err }

var agentCalls = []agentCall{
	{"GET", "/v1/agent/servers", "", "client", func(ctx context.Context, a *nomad.Agent, _ *nomadtest.Cluster) error {
		return errorOf(a.Servers(ctx))
	}},
	{"PUT", "/v1/agent/servers", "", "client", func(ctx context.Context, a *nomad.Agent, c *nomadtest.Cluster) error {
		return a.UpdateServers(ctx, c.Agent("server-3").RPCAddr())
	}},
	{"PUT", "/v1/agent/reload", "", "", func(ctx context.Context, a *nomad.Agent, _ *nomadtest.Cluster) error {
		return a.Reload(ctx)
	}},
	{"GET", "/v1/agent/schedulers", "", "server", func(ctx context.Context, a *nomad.Agent, _ *nomadtest.Cluster) error {
		return errorOf(a.Schedulers(ctx))
	}},
	{"GET", "/v1/agent/schedulers/config", "", "server", func(ctx context.Context, a *nomad.Agent, _ *nomadtest.Cluster) error {
		return errorOf(a.SchedulerConfig(ctx))
	}},
	{
		"PUT", "/v1/agent/schedulers/config", `{"num_schedulers":1,"enabled_schedulers":["_core"]}`, "server",
		func(ctx context.Context, a *nomad.Agent, _ *nomadtest.Cluster) error {
			config := &nomad.SchedulerConfig{NumSchedulers: 1, EnabledSchedulers: []string{"_core"}}
			return errorOf(a.UpdateSchedulerConfig(ctx, config))
		},
	},
}

// An agentTest makes one agentCall in one way, on a cluster of its own.
type agentTest struct {
	*nomadtest.Cluster
	agentCall
	t   *testing.T
	way string
}

// forEachAgentCall runs a test for each call, through its method, Do and HTTPClient.
func forEachAgentCall(t *testing.T, test func(*testing.T, agentTest)) {
	for _, call := range agentCalls {
		for _, way := range []string{"method", "Do", "HTTPClient"} {
			t.Run(call.method+" "+call.path+" "+way, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2))
					test(t, agentTest{cluster, call, t, way})
				})
			})
		}
	}
}

// withRole returns agent number n of those that can answer the call.
func (a agentTest) withRole(n int) *nomadtest.Agent {
	if a.role == "server" {
		return a.Agent(fmt.Sprint("server-", n))
	}
	return a.Agent(fmt.Sprint("client-", n))
}

// withoutRole returns an agent that cannot answer the call, and skips the test if there is none.
func (a agentTest) withoutRole() *nomadtest.Agent {
	switch a.role {
	case "server":
		return a.Agent("client-1")
	case "client":
		return a.Agent("server-1")
	}
	a.t.Skip("every agent can answer this call")
	return nil
}

func clientOf(agents ...*nomadtest.Agent) *nomad.Client {
	var addresses []string
	for _, agent := range agents {
		addresses = append(addresses, agent.URL())
	}
	return agents[0].Client(nomad.WithAddresses(addresses...))
}

func (a agentTest) send(client *nomad.Client) error {
	ctx := a.t.Context()
	query := map[string][]string{"address": {a.Agent("server-3").RPCAddr()}}
	switch a.way {
	case "method":
		return a.typed(ctx, client.Agent, a.Cluster)
	case "Do":
		return errorOf(client.Do(ctx, &nomad.Request{Method: a.method, Path: a.path, Query: query, Body: []byte(a.body)}, nil))
	}
	address := client.Address() + a.path + "?address=" + query["address"][0]
	req, err := http.NewRequestWithContext(ctx, a.method, address, strings.NewReader(a.body))
	require.NoError(a.t, err)
	res, err := client.HTTPClient().Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if body, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d: %s", res.StatusCode, body)
	}
	return nil
}

func (a agentTest) hasReached(agent *nomadtest.Agent) bool {
	return slices.ContainsFunc(agent.Requests(), func(r nomadtest.Request) bool { return r.Path == a.path })
}

func TestFailureDoesNotMoveAgentCall(t *testing.T) {
	for name, fail := range map[string]func(*nomadtest.Agent){
		"down":     (*nomadtest.Agent).Stop,
		"hangs":    func(agent *nomadtest.Agent) { agent.Inject(nomadtest.Stall()) },
		"no route": func(agent *nomadtest.Agent) { agent.Inject(unmarked(http.StatusNotFound, "404 page not found")) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachAgentCall(t, func(t *testing.T, a agentTest) {
				first, second := a.withRole(1), a.withRole(2)
				client := clientOf(first, second)
				require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
				fail(first)
				require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))

				began := time.Now()
				err := a.send(client)
				assert.ErrorIs(t, err, nomad.ErrUnavailable)
				assert.ErrorContains(t, err, "WithAddress")
				assert.LessOrEqual(t, time.Since(began), nomad.DefaultTimeout)
				assert.False(t, a.hasReached(second))
			})
		})
	}
}

func TestDenialDoesNotMoveAgentCall(t *testing.T) {
	forEachAgentCall(t, func(t *testing.T, a agentTest) {
		a.withRole(1).Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On(a.path))
		client, err := clientOf(a.withRole(1), a.withRole(2)).With(nomad.WithToken(nomadtest.ManagementToken))
		require.NoError(t, err)
		assert.ErrorContains(t, a.send(client), "Permission denied")
		assert.False(t, a.hasReached(a.withRole(2)))
	})
}

// The Client stays at the agent to which it has failed over, but this call returns to the first.
func TestAgentCallReturnsToFirstAddress(t *testing.T) {
	forEachAgentCall(t, func(t *testing.T, a agentTest) {
		first, second := a.withRole(1), a.withRole(2)
		client := clientOf(first, second)
		first.Stop()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		first.Start()
		assert.NoError(t, a.send(client))
		assert.False(t, a.hasReached(second))
	})
}

func TestAgentCallFindsTheRole(t *testing.T) {
	forEachAgentCall(t, func(t *testing.T, a agentTest) {
		second, third := a.withRole(1), a.withRole(2)
		client := clientOf(a.withoutRole(), second, third)
		require.NoError(t, a.send(client))
		assert.True(t, a.hasReached(second))

		second.Stop()
		err := a.send(client)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.False(t, a.hasReached(third))
	})
}

func TestNoAgentHasTheRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		err := client.Agent.UpdateServers(t.Context(), cluster.Agent("server-1").RPCAddr())
		assert.ErrorIs(t, err, nomad.ErrClientOnly)
		assert.NotErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)

		cluster.Agent("server-3").Stop()
		err = client.Agent.UpdateServers(t.Context(), cluster.Agent("server-1").RPCAddr())
		assert.ErrorIs(t, err, nomad.ErrClientOnly)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
}

// An agent's answer that it lacks the role is no failed retry.
func TestFindingTheRoleLeavesTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := clientOf(cluster.Agents()...)
		for range 60 {
			require.NoError(t, errorOf(client.Agent.Servers(t.Context())))
		}
		cluster.Agent("server-1").Inject(nomadtest.Status(503, ""), nomadtest.On("members"), nomadtest.Times(1))
		assert.NoError(t, errorOf(client.Agent.Members(t.Context())))
	})
}

func TestAgentCallPassesStrandedAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
		stranded := cluster.Agent("client-1")
		stranded.Inject(nomadtest.Stall(), nomadtest.On("/v1/status/"))
		assert.NoError(t, errorOf(clientOf(stranded, cluster.Agent("server-1")).Agent.SchedulerConfig(t.Context())))
	})
}

func TestAgentCallWaitsForReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1)).Agent("client-1")
		local.Stop()
		time.AfterFunc(6*time.Second, local.Start)
		client := local.Client(nomad.WithDiscovery(0), nomad.WithWaitForReady())
		assert.NoError(t, errorOf(client.Agent.Servers(t.Context())))
	})
}

// A first address that is also a discovered server is verified in the background.
func TestAgentCallWaitsForNoProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-1").Inject(nomadtest.Delay(100 * time.Millisecond))
		client := testkit.NewClient(t, nomad.WithAddress("http://192.0.2.1:4646"), nomad.WithDiscovery(0),
			nomad.WithTransport(hostsOf(cluster).wrap))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		for range 15 {
			time.Sleep(2 * time.Second)
			began := time.Now()
			require.NoError(t, errorOf(client.Agent.Schedulers(t.Context())))
			assert.Equal(t, 100*time.Millisecond, time.Since(began))
		}
	})
}

// The probes that discover the servers need the password of the copy that makes the call.
func TestAgentCallOfCopyWithPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		cluster.Agent("client-1").Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			if _, _, ok := r.BasicAuth(); !ok {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			respond(w, r)
		})
		client, err := testkit.NewClient(t, nomad.WithAddress("http://192.0.2.4:4646"), nomad.WithDiscovery(0),
			nomad.WithTransport(hostsOf(cluster).wrap)).With(nomad.WithBasicAuth("user", "secret"))
		require.NoError(t, err)
		assert.NoError(t, errorOf(client.Agent.SchedulerConfig(t.Context())))
	})
}

func TestAgentCallStaysInTheRegion(t *testing.T) {
	forEachAgentCall(t, func(t *testing.T, a agentTest) {
		other := a
		other.Cluster = nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
		stranger := other.withRole(1)
		stranger.Inject(nomadtest.Delay(300 * time.Millisecond))
		err := a.send(clientOf(a.withoutRole(), stranger, a.withRole(1)))
		assert.ErrorContains(t, err, "belongs to another region or cluster")
		assert.False(t, a.hasReached(stranger))
		assert.False(t, a.hasReached(a.withRole(1)))
	})
}

func TestAgentCallFindsDiscoveredServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := testkit.NewClient(t, nomad.WithAddress("http://192.0.2.4:4646"), nomad.WithDiscovery(0),
			nomad.WithTransport(hostsOf(cluster).wrap))
		config, err := client.Agent.SchedulerConfig(t.Context())
		require.NoError(t, err)
		assert.Equal(t, "server-1.global", config.ServerID)
	})
}

// A client agent that has lost all its servers fails the Client's probes, or does not answer them.
func TestUpdateServersOfStrandedAgent(t *testing.T) {
	for _, probe := range []nomadtest.Fault{nomadtest.Status(500, "no servers"), nomadtest.Stall()} {
		for _, names := range [][2]string{{"client-1", "server-1"}, {"server-1", "client-1"}, {"client-1", "client-2"}} {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2))
				cluster.Agent("client-1").Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
					if strings.HasPrefix(r.URL.Path, "/v1/status/") {
						probe(w, r, respond)
					} else {
						respond(w, r)
					}
				})
				client := clientOf(cluster.Agent(names[0]), cluster.Agent(names[1]))
				want := []string{cluster.Agent("server-2").RPCAddr()}
				require.NoError(t, client.Agent.UpdateServers(t.Context(), want...), names)
				servers, err := client.Agent.Servers(t.Context())
				require.NoError(t, err, names)
				assert.Equal(t, want, servers, names)
			})
		}
	}
}

// An old agent says 404 without Nomad's mark. That is an answer, whichever agent is in use, and even
// if the agent fails the probe that shows it to be Nomad.
func TestReloadOfOldAgentAfterFailover(t *testing.T) {
	for _, failsProbe := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t)
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			first := cluster.Agent("server-1")
			first.Stop()
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			first.Start()
			first.Inject(unmarked(http.StatusNotFound, ""), nomadtest.On("reload"))
			if failsProbe {
				first.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
					w.Header().Set("Vary", "Accept-Encoding")
					http.Error(w, "no servers", http.StatusInternalServerError)
				})
			}
			assert.ErrorIs(t, client.Agent.Reload(t.Context()), nomad.ErrUnsupported)
		})
	}
}

// Once an agent may have received the request for a profile, no other agent is profiled in its place.
func TestProfileStaysAtItsAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		cluster.Agent("server-1").Inject(nomadtest.Reset(), nomadtest.On("pprof/heap"))
		_, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Empty(t, cluster.Agent("server-2").Requests())
	})
}

// discoverFromClientAgent returns a Client whose only address is that of the last agent of a cluster.
func discoverFromClientAgent(t *testing.T, cluster *nomadtest.Cluster) *nomad.Client {
	client := hostsOf(cluster).client(t, nomad.WithAddress(fmt.Sprintf("192.0.2.%d:4646", len(cluster.Agents()))))
	require.NoError(t, errorOf(client.Agent.Members(t.Context())))
	return client
}

// The program has named no server, so any that works will do.
func TestAgentCallSkipsDiscoveredServer(t *testing.T) {
	for _, fail := range []func(*nomadtest.Agent){
		(*nomadtest.Agent).Stop,
		func(agent *nomadtest.Agent) { agent.Inject(nomadtest.Stall()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
			cluster.Agent("server-2").TakeLead()
			client := discoverFromClientAgent(t, cluster)
			fail(cluster.Agent("server-1"))
			config, err := client.Agent.SchedulerConfig(t.Context())
			require.NoError(t, err)
			assert.Equal(t, "server-2.global", config.ServerID)
		})
	}
}

// A call with little time moves on from a client agent to a discovered address that belongs to a
// stranger. The call must check that address all the same, and skip it.
func TestStrangerGetsNoHurriedAgentCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		h := hostsOf(cluster)
		client := h.client(t, nomad.WithAddress("http://192.0.2.4:4646"), nomad.WithToken(nomadtest.ManagementToken))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		stranger := h.putStranger(t, 1)

		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		config, err := client.Agent.SchedulerConfig(ctx)
		require.NoError(t, err)
		assert.Equal(t, "server-2.global", config.ServerID)
		time.Sleep(time.Minute) // until the last probe has ended
		assert.Empty(t, stranger.Requests())
	})
}

// A discovered server that has answered is not skipped, even if its answer was a refusal.
func TestDenialOfDiscoveredServerEndsAgentCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := discoverFromClientAgent(t, cluster)
		cluster.Agent("server-1").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("schedulers/config"))
		assert.ErrorIs(t, errorOf(client.Agent.SchedulerConfig(t.Context())), nomad.ErrPermissionDenied)
	})
}

// The error of a call that has skipped servers still says that the first address lacks the role.
func TestRoleErrorSurvivesSkippedServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := discoverFromClientAgent(t, cluster)
		for _, server := range cluster.Agents()[:3] {
			server.Stop()
		}
		err := errorOf(client.Agent.SchedulerConfig(t.Context()))
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.ErrorIs(t, err, nomad.ErrServerOnly)
	})
}

// All discovered servers are down, and the first one comes back while the call still has retries.
func TestAgentCallReturnsToSkippedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client, err := discoverFromClientAgent(t, cluster).With(nomad.WithRetries(6))
		require.NoError(t, err)
		for _, server := range cluster.Agents()[:3] {
			server.Stop()
		}
		time.AfterFunc(500*time.Millisecond, cluster.Agent("server-1").Start)
		assert.NoError(t, errorOf(client.Agent.SchedulerConfig(t.Context())))
	})
}

// The discovered server that is down may be the only one that is also a client.
func TestSkippedServerMayHaveTheRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		client := hostsOf(cluster).client(t)
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		cluster.Agent("server-2").Stop()
		_, err := client.Agent.Servers(t.Context())
		assert.ErrorIs(t, err, nomad.ErrClientOnly)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
}

// A discovered server is not skipped once it may have received the request.
func TestAgentCallStaysAtDiscoveredServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := discoverFromClientAgent(t, cluster)
		first := cluster.Agent("server-1")
		first.Inject(func(http.ResponseWriter, *http.Request, http.HandlerFunc) {
			go first.Stop()
			time.Sleep(time.Millisecond)
			panic(http.ErrAbortHandler)
		}, nomadtest.On("schedulers/config"))
		assert.ErrorIs(t, errorOf(client.Agent.SchedulerConfig(t.Context())), nomad.ErrUnavailable)
	})
}

// The first address is also a discovered server, and a probe fails while it restarts.
func TestAgentCallIgnoresOldProbe(t *testing.T) {
	for phase := range 10 { // Probes are 10 s apart.
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			cluster.Agent("server-2").TakeLead()
			client := hostsOf(cluster).client(t)
			require.NoError(t, errorOf(client.Agent.Members(t.Context())))
			for range 20 + phase {
				time.Sleep(time.Second)
				require.NoError(t, errorOf(client.Agent.Schedulers(t.Context())))
			}
			first := cluster.Agent("server-1")
			first.Stop()
			time.Sleep(time.Second)
			require.ErrorIs(t, errorOf(client.Agent.Schedulers(t.Context())), nomad.ErrUnavailable)
			first.Start()
			time.Sleep(time.Second)
			assert.NoError(t, errorOf(client.Agent.Schedulers(t.Context())), "phase %d", phase)
		})
	}
}
