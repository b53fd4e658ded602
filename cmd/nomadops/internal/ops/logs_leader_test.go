package ops

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// logNames makes each agent log its own name.
func logNames(cluster *nomadtest.Cluster) {
	for _, agent := range cluster.Agents() {
		agent.Log("info", "nomad", "this is "+agent.Name())
	}
}

func TestLeaderLogAtClientAgent(t *testing.T) {
	for _, refusesAtFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs())
			if refusesAtFirst {
				cluster.Agent("client-1").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("self"), nomadtest.For(time.Second))
			}
			got := follow(t, func() {
				require.True(t, cluster.Agent("server-2").TakeLead())
				logNames(cluster)
			}, "nomadops", "logs", "-server-id", "leader", "-grep", "this is", "-token", nomadtest.ManagementToken,
				"-address", cluster.URL("client-1"), "-port", portOf(cluster.Agent("server-1")))
			assert.Zero(t, got.code)
			matches(t, got.out, `\A.*this is server-1\n\z`)
			matches(t, got.log, `\A.* stays with server-1.global even after an election\nnomadops: following server-1.global\n\z`)
		})
	}
}

// TestLeaderLogThroughServer has a token that may not list the servers, and a leader that stops.
func TestLeaderLogThroughServer(t *testing.T) {
	for _, agents := range [][]string{{"server-3"}, {"client-1", "server-3"}, {"server-1", "client-1", "server-3"}} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs())
			args := []string{"logs", "-server-id", "leader", "-grep", "this is", "-token", nomadtest.AgentReadToken}
			for _, name := range agents {
				args = append(args, "-address", cluster.URL(name))
			}
			got := follow(t, func() {
				logNames(cluster)
				time.Sleep(5 * time.Second)
				cluster.Agent("server-1").Stop()
				time.Sleep(30 * time.Second)
				logNames(cluster)
			}, "nomadops", args...)
			matches(t, got.out, `\A.*this is server-1\n.*this is `+cluster.Leader().Name()+`\n\z`)
			matches(t, got.log, `\Anomadops: following leader\nnomadops: leader: outage`)
		})
	}
}

func TestLeaderLogAtClientAgentSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs()).Agent("client-1")
		got := run(t, agent, "logs", "-server-id", "leader", "-token", nomadtest.AgentReadToken)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `a client agent cannot forward the leader's log, .* node:read$`)

		// This agent is too slow to be recognized as a client agent at the start.
		agent.Inject(nomadtest.Delay(3*time.Second), nomadtest.On("self"))
		got = followBriefly(t, "logs", "-server-id", "leader", "-token", nomadtest.AgentReadToken, "-address", agent.URL())
		assert.Contains(t, got.log, "this agent is not a server")
	})
}

// TestLeaderLogThroughUnidentifiedServer lists a server that does not describe itself in time.
func TestLeaderLogThroughUnidentifiedServer(t *testing.T) {
	for _, fault := range []nomadtest.Fault{nomadtest.Delay(2500 * time.Millisecond), nomadtest.Status(404, "no route")} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs())
			cluster.Agent("server-2").Inject(fault, nomadtest.On("self"))
			got := follow(t, func() { logNames(cluster) }, "nomadops", "logs", "-server-id", "leader", "-grep", "this is",
				"-token", nomadtest.AgentReadToken, "-address", cluster.URL("server-2"), "-address", cluster.URL("client-1"))
			assert.Zero(t, got.code)
			matches(t, got.out, `\A.*this is server-1\n\z`)
		})
	}
}

func TestLeaderLogStaysInRegionOfClientAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ClientAgents(1))
		got := follow(t, func() { logNames(cluster) }, "nomadops", "logs", "-server-id", "leader", "-grep", "this is",
			"-address", cluster.URL("client-1"), "-address", cluster.URL("server-2"), "-port", portOf(cluster.Agent("server-1")))
		matches(t, got.out, `\A.*this is server-1\n\z`)
	})
}

func TestLeaderLogTogetherWithAnotherLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		logs := func() result {
			return follow(t, func() {
				time.Sleep(30 * time.Second)
				logNames(cluster)
			}, "nomadops", "logs", "-server-id", "leader,server-1", "-grep", "this is",
				"-address", cluster.URL("client-1"), "-port", portOf(cluster.Agent("server-1")))
		}
		matches(t, logs().out, `\A.*this is server-1\n\z`)

		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		got := logs()
		assert.Equal(t, 1, got.code)
		assert.Contains(t, got.log, "No cluster leader")
		matches(t, got.out, `\A.*this is server-1\n\z`)
	})
}
