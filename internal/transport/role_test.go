package transport_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// A roleScenario is a call that needs a server, in a cluster of three servers and two client agents.
// The servers are the hosts 1 to 3, and the client agents are the hosts 4 and 5.
type roleScenario struct {
	call       func(context.Context, *nomad.Agent) error
	fault      serverFault
	deadServer string // empty if all servers are running
}

// A serverFault is a reason for all servers to fail a call. Its fields are optional.
type serverFault struct {
	hasWeakToken bool
	changeToken  func(cluster *nomadtest.Cluster, token string)
	response     nomadtest.Fault
	duration     time.Duration // how long the servers send that response
}

// run makes the call with a Client that has the given options, and describes how it ended.
func (s roleScenario) run(t *testing.T, opts ...nomad.Option) string {
	var err error
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2), nomadtest.ACLs(),
			nomadtest.GossipKey("MDEyMzQ1Njc4OWFiY2RlZg=="))
		token := cluster.AddToken("node:read", "agent:write")
		if s.fault.hasWeakToken {
			token = cluster.AddToken("node:read")
		}
		common := []nomad.Option{nomad.WithTransport(hostsOf(cluster).wrap), nomad.WithToken(token)}
		client := testkit.NewClient(t, append(common, opts...)...)
		if s.deadServer != "" {
			cluster.Agent(s.deadServer).Stop()
		}
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		time.Sleep(time.Second)

		if s.fault.changeToken != nil {
			s.fault.changeToken(cluster, token)
		}
		if s.fault.response != nil {
			paths := nomadtest.On("/v1/agent/force-leave", "/v1/agent/join", "/v1/agent/keyring/list")
			for _, server := range cluster.Agents()[:3] {
				server.Inject(s.fault.response, paths, nomadtest.For(s.fault.duration))
			}
		}
		err = s.call(t.Context(), client.Agent)
	})
	if err == nil {
		return "success"
	}
	return fmt.Sprintf("%q, unavailable: %t, outcome unknown: %t",
		testkit.Meaning(err), errors.Is(err, nomad.ErrUnavailable), errors.Is(err, nomad.ErrOutcomeUnknown))
}

// withHosts gives a Client the addresses that hostsOf assigns to the agents with these numbers.
func withHosts(numbers ...int) nomad.Option {
	var addresses []string
	for _, n := range numbers {
		addresses = append(addresses, fmt.Sprintf("http://192.0.2.%d:4646", n))
	}
	return nomad.WithAddresses(addresses...)
}

// TestClientAgentHidesNoAnswerOfServers checks that a call which needs a server ends the same way
// whether or not there are client agents among the Client's addresses.
func TestClientAgentHidesNoAnswerOfServers(t *testing.T) {
	calls := map[string]func(context.Context, *nomad.Agent) error{
		"ForceLeave": func(ctx context.Context, a *nomad.Agent) error { return a.ForceLeave(ctx, "gone.global") },
		"ListKeys":   func(ctx context.Context, a *nomad.Agent) error { return errorOf(a.ListKeys(ctx)) },
		"Join":       func(ctx context.Context, a *nomad.Agent) error { return errorOf(a.Join(ctx, "127.0.0.1:1")) },
	}
	const briefly = 20 * time.Millisecond
	faults := map[string]serverFault{
		"no fault":        {},
		"weak token":      {hasWeakToken: true},
		"expired token":   {changeToken: (*nomadtest.Cluster).ExpireToken},
		"revoked token":   {changeToken: (*nomadtest.Cluster).RevokeToken},
		"503 briefly":     {response: nomadtest.Status(503, "later"), duration: briefly},
		"503":             {response: nomadtest.Status(503, "later"), duration: time.Hour},
		"429 briefly":     {response: nomadtest.Status(429, "later"), duration: briefly},
		"429":             {response: nomadtest.Status(429, "later"), duration: time.Hour},
		"reset briefly":   {response: nomadtest.Reset(), duration: briefly},
		"reset":           {response: nomadtest.Reset(), duration: time.Hour},
		"unknown failure": {response: nomadtest.Status(500, "something else"), duration: time.Hour},
	}
	setups := map[string][]nomad.Option{
		"one client agent":  {withHosts(4, 1, 2, 3)},
		"two client agents": {withHosts(4, 5, 1, 2, 3)},
		"one at each end":   {withHosts(4, 1, 2, 3, 5)},
		"discovery":         {withHosts(4), nomad.WithDiscovery(0)},
	}
	for i, faultName := range slices.Sorted(maps.Keys(faults)) {
		for j, callName := range slices.Sorted(maps.Keys(calls)) {
			if !sample.All() && j != i%len(calls) {
				continue // The sample has one call for each fault.
			}
			t.Run(faultName+"/"+callName, func(t *testing.T) {
				for _, dead := range []string{"", "server-1", "server-3"} {
					scenario := roleScenario{call: calls[callName], fault: faults[faultName], deadServer: dead}
					want := scenario.run(t, withHosts(1, 2, 3))
					for name, setup := range setups {
						assert.Equal(t, want, scenario.run(t, setup...), "%s, dead server: %q", name, dead)
					}
				}
			})
		}
	}
}

// TestClientAgentBehindHungServer lets the only listed server hang, so that the Client switches to
// the client agent behind it. The call must still report the server's temporary failure.
func TestClientAgentBehindHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := clientOf(cluster.Agent("server-1"), cluster.Agent("client-1"))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		time.Sleep(time.Second)
		cluster.Agent("server-1").Inject(nomadtest.Stall())
		assert.ErrorIs(t, client.Agent.ForceLeave(t.Context(), "gone.global"), nomad.ErrUnavailable)
	})
}

// TestEmptyBudgetGetsPastClientAgent uses up the retry budget with a burst of failing calls. The next
// call must still get from the client agent to a server.
func TestEmptyBudgetGetsPastClientAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := testkit.NewClient(t, withHosts(4, 1, 2, 3), nomad.WithTransport(hostsOf(cluster).wrap))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		var faults []*nomadtest.Injection
		for _, server := range cluster.Agents()[:3] {
			faults = append(faults, server.Inject(nomadtest.Status(503, "later"), nomadtest.On("/v1/agent/force-leave")))
		}
		var burst sync.WaitGroup
		for range 50 {
			burst.Go(func() {
				assert.ErrorIs(t, client.Agent.ForceLeave(t.Context(), "gone.global"), nomad.ErrUnavailable)
			})
		}
		burst.Wait()
		for _, fault := range faults {
			fault.Remove()
		}
		assert.NoError(t, client.Agent.ForceLeave(t.Context(), "gone.global"))
	})
}

// TestHealthOfServerGoesPastClientAgent asks whether the region has a leader, as a controller does
// before it acts, with a client agent as the first address.
func TestHealthOfServerGoesPastClientAgent(t *testing.T) {
	for name, setup := range map[string][]nomad.Option{
		"one client agent":  {withHosts(4, 1, 2, 3)},
		"two client agents": {withHosts(4, 5, 1, 2, 3)},
		"discovery":         {withHosts(4), nomad.WithDiscovery(0)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2))
				client := testkit.NewClient(t, append(setup, nomad.WithTransport(hostsOf(cluster).wrap))...)
				health, err := client.Agent.Health(ctx, nomad.RoleServer)
				require.NoError(t, err)
				assert.True(t, health.Server.OK)

				health, err = client.Agent.Health(ctx)
				require.NoError(t, err)
				assert.Nil(t, health.Server, "other calls stay at the client agent")
				assert.Equal(t, client.Address(), client.CurrentAddress())
				assert.NoError(t, errorOf(client.Agent.Health(ctx, nomad.RoleClient)))
				assert.ErrorIs(t, errorOf(client.Agent.Health(ctx, nomad.RoleServer, nomad.RoleClient)), nomad.ErrServerOnly)

				cluster.Agent("server-1").Stop()
				time.Sleep(time.Minute)
				assert.NoError(t, errorOf(client.Agent.Health(ctx, nomad.RoleServer)), "with a dead server")

				cluster.Agent("server-2").Stop()
				time.Sleep(time.Minute)
				health, err = client.Agent.Health(ctx, nomad.RoleServer)
				require.ErrorIs(t, err, nomad.ErrNoLeader)
				assert.False(t, health.OK())

				cluster.Agent("server-3").Stop()
				time.Sleep(time.Minute)
				assert.ErrorIs(t, errorOf(client.Agent.Health(ctx, nomad.RoleServer)), nomad.ErrUnavailable)
			})
		})
	}
}

// TestHealthOfMissingRole has the cases in which Health does not look for an agent with the role.
func TestHealthOfMissingRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2))
		newAgent := func(hosts ...int) *nomad.Agent {
			return testkit.NewClient(t, withHosts(hosts...), nomad.WithTransport(hostsOf(cluster).wrap)).Agent
		}
		_, err := newAgent(4).Health(t.Context(), nomad.RoleServer)
		require.ErrorIs(t, err, nomad.ErrServerOnly)
		assert.Regexp(t, "server: server not enabled$", err.Error())

		_, err = newAgent(4, 5).Health(t.Context(), nomad.RoleServer)
		assert.ErrorIs(t, err, nomad.ErrServerOnly)
		assert.NotErrorIs(t, err, nomad.ErrUnavailable)

		_, err = newAgent(1, 4).Health(t.Context(), nomad.RoleClient)
		assert.ErrorIs(t, err, nomad.ErrClientOnly)

		_, err = newAgent(4, 1).Health(t.Context(), nomad.RoleServer, nomad.RoleClient)
		assert.ErrorContains(t, err, "192.0.2.4:4646")
		assert.ErrorIs(t, err, nomad.ErrServerOnly)
	})
}
