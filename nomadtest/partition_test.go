package nomadtest_test

import (
	"net/url"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestPartitionJoinsEarlierGroups(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	cluster.Partition("server-1")
	cluster.Partition("server-1", "server-2")
	for _, name := range []string{"server-1", "server-2"} {
		assert.Equal(t, "server-1.global (alive) server-2.global (alive) server-3.global (failed)", view(t, cluster.Client(name)))
	}
	assert.Equal(t, "server-2", leader(cluster))
}

func TestHealAfterBothSidesWereNamed(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	cluster.Partition("server-2", "server-3")
	cluster.Partition("server-1")
	cluster.Agent("server-1").Stop()
	cluster.Heal()
	assert.Equal(t, "server-1.global (failed) server-2.global (alive) server-3.global (alive)", view(t, cluster.Client("server-2")))
	assert.Equal(t, "server-2", leader(cluster))
}

func TestHealForgetsAnEarlierLeave(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	third := cluster.Agent("server-3")
	third.Leave()
	cluster.Partition("server-3")
	third.Start()
	third.Stop()
	cluster.Heal()
	assert.Contains(t, view(t, cluster.Client("server-1")), "server-3.global (failed)")
}

func TestHealReachesAPrunedServer(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	require.NoError(t, cluster.Client("server-1").Agent.ForceLeave(t.Context(), "server-3.global", nomad.RemoveFromMembers()))
	cluster.Partition("server-3")
	require.Contains(t, view(t, cluster.Client("server-3")), "server-1.global (failed)")
	cluster.Heal()
	assert.Equal(t, "server-1.global (alive) server-2.global (alive) server-3.global (alive)", view(t, cluster.Client("server-3")))
	assert.Equal(t, "server-1.global (alive) server-2.global (alive)", view(t, cluster.Client("server-1")))
}

func TestPartitionFromAnotherCluster(t *testing.T) {
	a := start(t, nomadtest.Servers(1, nomadtest.Names("a1")))
	b := start(t, nomadtest.Servers(1, nomadtest.Names("b1"), nomadtest.Expect(0)))
	require.NoError(t, errOf(a.Client("a1").Agent.Join(t.Context(), b.Agent("b1").SerfAddr())))
	a.Partition("a1")
	assert.Equal(t, "a1.global (failed) b1.global (alive)", view(t, b.Client("b1")))
	a.Heal()
	assert.Equal(t, "a1.global (alive) b1.global (alive)", view(t, b.Client("b1")))
}

func TestHealWakesBlockingQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
		client := cluster.Client("server-1", nomad.WithTimeout(time.Hour))
		nodeList(t, client, nil)
		cluster.Partition("server-1")
		nodes, before := nodeList(t, client, nil)
		require.Equal(t, "client-1 down", nodes)

		time.AfterFunc(time.Minute, cluster.Heal)
		began := time.Now()
		nodes, after := nodeList(t, client, url.Values{"index": {strconv.FormatUint(before, 10)}})
		assert.Equal(t, "client-1 ready", nodes)
		assert.Greater(t, after, before)
		assert.Equal(t, time.Minute, time.Since(began).Round(time.Second))
	})
}

func TestKeysAfterHeal(t *testing.T) {
	first, second := nomad.NewSecret(firstKey), nomad.NewSecret(secondKey)
	for _, named := range [][]string{{"server-1"}, {"server-2", "server-3"}} {
		cluster := start(t, nomadtest.Servers(3), nomadtest.GossipKey(firstKey))
		agent := cluster.Client("server-2").Agent
		counts := func() (keys map[string]int) {
			var out struct{ Keys map[string]int }
			require.NoError(t, errOf(cluster.Client("server-1").Do(t.Context(), &nomad.Request{Path: "/v1/agent/keyring/list"}, &out)))
			return out.Keys
		}
		cluster.Partition(named...)
		require.NoError(t, errOf(agent.InstallKey(t.Context(), second)))
		cluster.Heal()
		assert.Equal(t, map[string]int{firstKey: 3, secondKey: 2}, counts(), named)
		assert.Error(t, errOf(agent.UseKey(t.Context(), second)), named)

		// Each side installs the key, and one of them finishes the rotation.
		cluster.Partition(named...)
		require.NoError(t, errOf(cluster.Client("server-1").Agent.InstallKey(t.Context(), second)))
		require.NoError(t, errOf(agent.UseKey(t.Context(), second)))
		require.NoError(t, errOf(agent.RemoveKey(t.Context(), first)))
		cluster.Heal()
		assert.Equal(t, map[string]int{firstKey: 1, secondKey: 3}, counts(), named)
		assert.NoError(t, errOf(agent.RemoveKey(t.Context(), first)), named)
	}
}
