package nomadtest_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// nodeList returns the names and statuses of the nodes that an agent lists, and the list's index.
func nodeList(t *testing.T, client *nomad.Client, query url.Values) (nodes string, index uint64) {
	t.Helper()
	var items []struct{ Name, Status string }
	response, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/nodes", Query: query}, &items)
	require.NoError(t, err)
	var all []string
	for _, n := range items {
		all = append(all, n.Name+" "+n.Status)
	}
	slices.Sort(all)
	return strings.Join(all, ", "), response.Index()
}

func nodesAt(t *testing.T, cluster *nomadtest.Cluster, name string) string {
	t.Helper()
	nodes, _ := nodeList(t, cluster.Client(name), nil)
	return nodes
}

func TestNodeStopsBeforeTheFirstList(t *testing.T) {
	cluster := start(t, nomadtest.Servers(1), nomadtest.ClientAgents(2))
	cluster.Agent("client-1").Stop()
	assert.Equal(t, "client-1 down, client-2 ready", nodesAt(t, cluster, "server-1"))
}

func TestNodeOfAnotherClusterStopsBeforeTheFirstList(t *testing.T) {
	servers := start(t)
	nodes := start(t, nomadtest.ClientAgents(1, nomadtest.KnownServers(servers.Agent("server-1").RPCAddr())))
	nodes.Agent("client-1").Stop()
	assert.Equal(t, "client-1 down", nodesAt(t, servers, "server-1"))
}

func TestNodeOutlivesItsServers(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	for i := 1; i <= 3; i++ {
		cluster.AddServer(fmt.Sprint("new-", i))
		cluster.Agent(fmt.Sprint("server-", i)).Leave()
	}
	assert.Equal(t, "client-1 ready", nodesAt(t, cluster, "new-1"))
	assert.Len(t, get(t, cluster.Client("client-1").Agent.Servers), 3)
}

// TestUpdateServersLastsUntilAHeartbeat stops the only server that a client agent has been given.
func TestUpdateServersLastsUntilAHeartbeat(t *testing.T) {
	for wait, want := range map[time.Duration]string{14 * time.Second: "client-1 down", 15 * time.Second: "client-1 ready"} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
			time.Sleep(10 * time.Second)
			require.NoError(t, cluster.Client("client-1").Agent.UpdateServers(t.Context(), cluster.Agent("server-3").RPCAddr()))
			time.Sleep(wait)
			cluster.Agent("server-3").Stop()
			assert.Equal(t, want, nodesAt(t, cluster, "server-1"), wait)
		})
	}
}

// TestUpdateServersWithRealDelays changes the servers before the next heartbeat. The client agent
// must not learn of the others until then.
func TestUpdateServersWithRealDelays(t *testing.T) {
	for wait, want := range map[time.Duration]string{0: "client-1 down", 15 * time.Second: "client-1 ready"} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.ClientAgents(1, nomadtest.RealDelays()))
			require.NoError(t, cluster.Client("client-1").Agent.UpdateServers(t.Context(), cluster.Agent("server-5").RPCAddr()))
			cluster.Agent("server-4").Stop()
			time.Sleep(wait)
			cluster.Agent("server-5").Stop()
			assert.Equal(t, want, nodesAt(t, cluster, "server-1"), wait)
		})
	}
}

func TestNodeAddedWhileTheServersAreStopped(t *testing.T) {
	cluster := start(t)
	server := cluster.Agent("server-1")
	server.Stop()
	node := cluster.AddClientAgent("client-1").Client(nomad.WithRetries(0))
	require.Error(t, errOf(node.Agent.Health(t.Context())))
	server.Start()
	assert.NoError(t, errOf(node.Agent.Health(t.Context())))
	assert.Equal(t, "client-1 ready", nodesAt(t, cluster, "server-1"))
}

func TestServerAddedWhileTheOthersAreStopped(t *testing.T) {
	cluster := start(t)
	cluster.Agent("server-1").Stop()
	assert.Equal(t, "server-1.global (failed) server-2.global (alive)", view(t, cluster.AddServer("server-2").Client()))
}

func TestServerAddedWhileTheOthersAreCutOff(t *testing.T) {
	for _, expect := range []int{0, 1} {
		cluster := start(t)
		cluster.Partition("server-1")
		added := cluster.AddServer("server-2", nomadtest.Expect(expect)).Client()
		require.Equal(t, "server-2.global (alive)", view(t, added))
		cluster.Heal()
		assert.Equal(t, "server-1.global (alive) server-2.global (alive)", view(t, added))
		assert.Equal(t, cluster.Agent("server-1").RPCAddr(), get(t, added.Agent.Self).Stats["nomad"]["leader_addr"])
	}
}

func TestNodesChangeOnlyWithALeader(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	_, before := nodeList(t, cluster.Client("server-1"), nil)
	cluster.Partition("server-3")
	nodes, index := nodeList(t, cluster.Client("server-3"), url.Values{"stale": {"true"}})
	assert.Equal(t, "client-1 ready", nodes)
	assert.Equal(t, before, index)
	cluster.Heal()
	_, index = nodeList(t, cluster.Client("server-3"), nil)
	assert.Equal(t, before, index)
}

// TestRestartForgetsLearnedServers restarts a client agent whose only configured server has left.
func TestRestartForgetsLearnedServers(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	configured := cluster.Agent("server-3")
	node := cluster.AddClientAgent("client-1", nomadtest.KnownServers(configured.RPCAddr()))
	require.Len(t, get(t, node.Client().Agent.Servers), 3)
	configured.Leave()
	require.Equal(t, "client-1 ready", nodesAt(t, cluster, "server-1"))

	node.Stop()
	node.Start()
	assert.Equal(t, "client-1 down", nodesAt(t, cluster, "server-1"))
	assert.Equal(t, []string{configured.RPCAddr()}, get(t, node.Client().Agent.Servers))

	configured.Start()
	assert.Equal(t, "client-1 ready", nodesAt(t, cluster, "server-1"))
}

// TestRestartLearnsServersAgain restarts a client agent whose configured server is running. It must
// learn the others at once, even if a list of UpdateServers was in force before the restart.
func TestRestartLearnsServersAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		configured := cluster.Agent("server-3")
		node := cluster.AddClientAgent("client-1", nomadtest.KnownServers(configured.RPCAddr()), nomadtest.RealDelays())
		require.NoError(t, node.Client().Agent.UpdateServers(t.Context(), configured.RPCAddr()))

		node.Stop()
		node.Start()
		configured.Stop()
		assert.Equal(t, "client-1 ready", nodesAt(t, cluster, "server-1"))
		assert.Len(t, get(t, node.Client().Agent.Servers), 2)
	})
}
