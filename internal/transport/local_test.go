package transport_test

import (
	"context"
	"net/http"
	"slices"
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

// A program on a node names its local agent first, and the servers for when that agent restarts.
func TestReturnToLocalAgent(t *testing.T) {
	for _, interval := range []time.Duration{100 * time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
			local := cluster.Agent("client-1")
			client := local.Client(nomad.WithAddresses(local.URL(), cluster.URL("server-1"), cluster.URL("server-2")))
			name := func() string {
				self, err := client.Agent.Self(t.Context())
				require.NoError(t, err)
				return self.Config.NodeName
			}
			require.Equal(t, "client-1", name())

			time.Sleep(time.Second)
			local.Stop()
			require.Equal(t, "server-1", name())
			require.Equal(t, "server-1", name())
			require.Equal(t, cluster.URL("server-1"), client.CurrentAddress())
			assert.ErrorIs(t, getPath(t.Context(), client, "/v1/client/stats"), nomad.ErrUnavailable)

			local.Start()
			getPath(t.Context(), client, "/v1/client/stats")
			for _, r := range cluster.Agent("server-1").Requests() {
				assert.NotEqual(t, "/v1/client/stats", r.Path, "a server was asked about the local node")
			}
			for waited := interval; waited < 11*time.Second; waited += interval {
				time.Sleep(interval)
				name()
			}
			time.Sleep(interval)
			assert.Equal(t, "client-1", name())
		})
	}
}

// These are the addresses of the first server and of the client agent in afterLocalFailover.
const (
	serverAddress = "http://192.0.2.1:4646"
	localAddress  = "http://192.0.2.4:4646"
)

// A localFailover holds a Client that has switched from its stopped local agent to a server.
type localFailover struct {
	client *nomad.Client
	local  *nomadtest.Agent
	hosts  *hosts
	log    warningLog
}

// afterLocalFailover runs a test twice, with a list of addresses and with discovery.
func afterLocalFailover(t *testing.T, test func(*testing.T, *localFailover)) {
	for name, option := range map[string]nomad.Option{
		"list":      nomad.WithAddresses(localAddress, serverAddress),
		"discovery": nomad.WithDiscovery(0),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
				cluster.Agent("server-1").Inject(registersJob, nomadtest.On("/v1/job/web"))
				f := &localFailover{local: cluster.Agent("client-1"), hosts: hostsOf(cluster)}
				f.client = testkit.NewClient(t, nomad.WithAddress(localAddress), option,
					nomad.WithTransport(f.hosts.wrap), f.log.option())
				require.Equal(t, "client-1", f.nodeName(t))

				// Without this pause, the last probe would be too recent for the Client to switch.
				time.Sleep(time.Second)
				f.local.Stop()
				require.Equal(t, "server-1", f.nodeName(t))
				require.Equal(t, "server-1", f.nodeName(t))
				require.Equal(t, serverAddress, f.client.CurrentAddress())
				test(t, f)
			})
		})
	}
}

// nodeName returns the name of the agent that answers the Client's call.
func (f *localFailover) nodeName(t *testing.T) string {
	self, err := f.client.Agent.Self(t.Context())
	require.NoError(t, err)
	return self.Config.NodeName
}

// checkNoReturn writes for a minute, and checks that the agent at the local address is probed but
// not used.
func (f *localFailover) checkNoReturn(t *testing.T, agent *nomadtest.Agent) {
	var probes atomic.Int32
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		probes.Add(1)
		assert.Equal(t, http.MethodGet, r.Method, "a write has reached the local address")
		next(w, r)
	})
	for range 60 {
		time.Sleep(time.Second)
		require.NoError(t, putJob(t.Context(), f.client))
		require.Equal(t, serverAddress, f.client.CurrentAddress())
	}
	assert.NotZero(t, probes.Load())
	assert.Equal(t, 1, f.log.count("another agent is in use"))
}

func TestReturnAfterFailover(t *testing.T) {
	afterLocalFailover(t, func(t *testing.T, f *localFailover) {
		f.local.Start()
		time.Sleep(11 * time.Second)
		assert.Equal(t, "client-1", f.nodeName(t))
		assert.Equal(t, localAddress, f.client.CurrentAddress())
	})
}

func TestNoReturnToAnotherCluster(t *testing.T) {
	afterLocalFailover(t, func(t *testing.T, f *localFailover) {
		stranger := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1)).Agent("client-1")
		f.hosts.put(4, stranger)
		f.checkNoReturn(t, stranger)
	})
}

func TestNoReturnToSlowAgent(t *testing.T) {
	afterLocalFailover(t, func(t *testing.T, f *localFailover) {
		f.local.Start()
		f.local.Inject(nomadtest.Delay(700 * time.Millisecond))
		f.checkNoReturn(t, f.local)
	})
}

// The local agent responds promptly and names the region's servers, but it sees no leader.
func TestNoReturnToAgentWithoutLeader(t *testing.T) {
	afterLocalFailover(t, func(t *testing.T, f *localFailover) {
		f.local.Start()
		noLeader := f.local.Inject(nomadtest.Status(200, `""`), nomadtest.On("/v1/status/leader"))
		f.checkNoReturn(t, f.local)

		noLeader.Remove()
		time.Sleep(11 * time.Second)
		assert.Equal(t, "client-1", f.nodeName(t))
	})
}

func TestNoReturnToServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		cluster.Agent("server-1").Stop()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		inUse := client.CurrentAddress()
		cluster.Agent("server-1").Start()
		for range 60 {
			time.Sleep(time.Second)
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		}
		assert.Equal(t, inUse, client.CurrentAddress())
	})
}

// A write about the local node must not reach another node, unless its body names the node.
func TestWriteToOwnNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(2))
		client := cluster.Client("client-1", nomad.WithAddresses(cluster.URL("client-1"), cluster.URL("client-2")))
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cluster.Agent("client-1").Stop()
		other := cluster.Agent("client-2")
		for _, path := range []string{"/v1/client/metadata", "/v1/client/identity/renew"} {
			for body, goesOn := range map[string]bool{`{"NodeID":""}`: false, `{"NodeID":"5f6ca7d8"}`: true} {
				other.ForgetRequests()
				client.Do(t.Context(), &nomad.Request{Method: "PUT", Path: path, Body: []byte(body)}, nil)
				arrived := slices.ContainsFunc(other.Requests(), func(r nomadtest.Request) bool { return r.Path == path })
				assert.Equal(t, goesOn, arrived, "%s %s", path, body)
			}
		}
	})
}

// With discovery, the first address may belong to another cluster after its server was replaced.
func TestOwnNodeInAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Both(3))
		stranger := nomadtest.New(t, nomadtest.Both(1)).Agents()[0]
		hosts := hostsOf(cluster)
		client := testkit.NewClient(t, nomad.WithAddress("http://192.0.2.1:4646"), nomad.WithDiscovery(0),
			nomad.WithTransport(hosts.wrap), nomad.WithToken(nomadtest.ManagementToken))
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cluster.Agents()[0].Stop()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		hosts.put(1, stranger)
		time.Sleep(time.Minute)
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))

		assert.ErrorIs(t, getPath(t.Context(), client, "/v1/client/stats"), nomad.ErrUnavailable)
		assert.Empty(t, stranger.Requests())
	})
}

// Looking for the way back to a first address that hangs must not use up the time of short calls.
func TestShortCallsLeaveHungAgentForGood(t *testing.T) {
	for _, timeout := range []time.Duration{150 * time.Millisecond, 500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t)
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			cluster.Agent("server-1").Inject(nomadtest.Stall())
			for i := range 10 {
				time.Sleep(15 * time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				err := getPath(ctx, client, "/v1/jobs")
				cancel()
				assert.Equal(t, i == 0, err != nil, "call %d with %v: %v", i, timeout, err)
			}
		})
	}
}
