package ops

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestLogsThroughLoadBalancerOfBothRoles has a load balancer that sends the request for the log to a
// client agent, but only one of the probes, which close their connections.
func TestLogsThroughLoadBalancerOfBothRoles(t *testing.T) {
	for name, luckyProbe := range map[string]int32{"first round": 1, "last round": balancerRounds * balancerProbes} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
				var probes, logs atomic.Int32
				flags := serveBalancer(t, func(r *http.Request) *nomadtest.Agent {
					if strings.Contains(r.URL.Path, "/monitor") {
						logs.Add(1)
						return cluster.Agent("client-1")
					}
					if !r.Close || r.URL.Path != "/v1/agent/self" {
						return cluster.Agent("server-1")
					}
					turn := probes.Add(1)
					if turn == luckyProbe {
						return cluster.Agent("client-1")
					}
					return cluster.Agents()[turn%3]
				})
				args := slices.Concat([]string{"logs", "-server-id", "server-2", "-grep", "this is"}, flags)
				got := follow(t, func() { logNames(cluster) }, "nomadops", args...)
				assert.Equal(t, int32(1), logs.Load(), "the probes of a second attempt would miss the client agent")
				assert.Empty(t, got.out)
				assert.Equal(t, 2, got.code)
				matches(t, got.log, `^nomadops: server-2.global: .*both servers and client agents respond at https://localhost:646; give`)
			})
		})
	}
}

// TestClientAgentAtAnotherAddress has a forwarded log whose client fails over from a stopped server, and
// also has the address of a client agent. That is no load balancer.
func TestClientAgentAtAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		client := cluster.Client("server-1", nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("client-1")))
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Inject(nomadtest.Reset(), nomadtest.On("self"), nomadtest.For(time.Minute))
		assert.NoError(t, checkOnlyServers(t.Context(), client, cluster.URL("server-2")))
		assert.Error(t, checkOnlyServers(t.Context(), client, cluster.URL("client-1")))
	})
}

// TestOutageCausesNoProbes has a log that cannot be opened for a long time.
func TestOutageCausesNoProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nomadtest.New(t).Agent("server-1")
		failure := server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			time.Sleep(time.Millisecond) // The failure cancels the first probes, which must have arrived by then.
			nomadtest.Status(http.StatusInternalServerError, "no")(w, r, next)
		}, nomadtest.On("monitor"))
		var probes atomic.Int32
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.Close {
				probes.Add(1)
			}
			next(w, r)
		}, nomadtest.On("self"))
		follow(t, func() {}, "nomadops", "logs", "-address", server.URL())
		require.Greater(t, failure.Hits(), 10)
		assert.Equal(t, int32(balancerProbes), probes.Load())
	})
}
