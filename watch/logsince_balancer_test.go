package watch_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// balancedClient returns a Client for a load balancer that sends each request to the agent that
// choose returns. The cluster's server-4 plays the load balancer.
func balancedClient(cluster *nomadtest.Cluster, choose func(*http.Request) *nomadtest.Agent) *nomad.Client {
	cluster.Agent("server-4").Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		choose(r).ServeHTTP(w, r)
	})
	return cluster.Client("server-4")
}

// eventsOfAMinute follows a log for a minute, beginning with the entries of the minute before.
func eventsOfAMinute(t *testing.T, agent watch.StoredLogAgent, opts watch.LogOptions) (events []watch.LogEvent, err error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer time.AfterFunc(time.Minute, cancel).Stop()
	for event, err := range watch.LogSince(ctx, agent, time.Now().Add(-time.Minute), opts) {
		if err != nil && ctx.Err() == nil {
			return events, err
		}
		if err == nil {
			events = append(events, event)
		}
	}
	return events, nil
}

// outline returns the message of each entry, and the kind of each other event.
func outline(events []watch.LogEvent) (texts []string) {
	for _, event := range events {
		if event.Kind == watch.Entry {
			texts = append(texts, event.Entry.Message)
		} else {
			texts = append(texts, string(event.Kind))
		}
	}
	return texts
}

func TestLogSinceRefusesLoadBalancer(t *testing.T) {
	for _, mode := range []string{"each request", "each connection"} {
		t.Run(mode, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.LogFile())
				var mu sync.Mutex
				turn := 0
				chosen := map[string]*nomadtest.Agent{}
				client := balancedClient(cluster, func(r *http.Request) *nomadtest.Agent {
					mu.Lock()
					defer mu.Unlock()
					if chosen[r.RemoteAddr] == nil || mode == "each request" {
						turn++
						chosen[r.RemoteAddr] = cluster.Agents()[turn%3]
					}
					return chosen[r.RemoteAddr]
				})
				// A wrapper has only the methods of the interface.
				events, err := eventsOfAMinute(t, struct{ watch.StoredLogAgent }{client.Agent}, watch.LogOptions{})
				assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
				assert.ErrorContains(t, err, "if that is a load balancer")
				assert.Empty(t, events)
			})
		})
	}
}

// TestLogSinceWhenLoadBalancerMovesOn has a load balancer that stays with one server for a while.
func TestLogSinceWhenLoadBalancerMovesOn(t *testing.T) {
	for _, moment := range []string{"at the stored log", "in an outage"} {
		t.Run(moment, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.LogFile())
				other := cluster.Agent("server-2")
				other.Log("info", "nomad", "of another server")
				var chosen atomic.Pointer[nomadtest.Agent]
				chosen.Store(cluster.Agent("server-1"))
				client := balancedClient(cluster, func(r *http.Request) *nomadtest.Agent {
					if moment == "at the stored log" && r.URL.Path == "/v1/agent/monitor/export" {
						chosen.Store(other)
					}
					return chosen.Load()
				})
				defer time.AfterFunc(10*time.Second, func() { chosen.Swap(other).Stop() }).Stop()
				events, err := eventsOfAMinute(t, client.Agent, watch.LogOptions{})
				assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
				assert.ErrorContains(t, err, "read from server-1.global, but server-2.global responded instead")
				assert.NotContains(t, outline(events), "of another server")
			})
		})
	}
}

// TestLogSinceOfUnnamedClientAgents has client agents that only their node IDs tell apart.
func TestLogSinceOfUnnamedClientAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.LogFile()).Agent("client-1")
		var turn atomic.Int32
		agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			fmt.Fprintf(w, `{"config": {"Region": "global"}, "member": {"Status": "none"}, "stats": {"client": {"node_id": "id-%d"}}}`, turn.Add(1)%2)
		}, nomadtest.On("self"))
		_, err := eventsOfAMinute(t, agent.Client().Agent, watch.LogOptions{})
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
	})
}

// TestLogSinceOfOneAgentWithoutName has agents whose Self fails or hangs, which must not keep their
// logs from being read.
func TestLogSinceOfOneAgentWithoutName(t *testing.T) {
	for name, test := range map[string]struct {
		fault nomadtest.Fault
		delay time.Duration
	}{
		"blocked":     {fault: nomadtest.Status(http.StatusNotFound, "<html>Not Found</html>")},
		"unavailable": {fault: nomadtest.Status(http.StatusServiceUnavailable, "no")},
		"hung":        {fault: nomadtest.Stall(), delay: 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
				time.Sleep(time.Hour)
				agent.Log("info", "nomad", "stored")
				agent.Inject(test.fault, nomadtest.On("self"))
				started := time.Now()
				events, err := eventsOfAMinute(t, agent.Client().Agent, watch.LogOptions{})
				require.NoError(t, err)
				require.Equal(t, []string{"stored", "synced"}, outline(events))
				assert.NoError(t, events[1].Err)
				assert.LessOrEqual(t, events[1].Time.Sub(started), time.Second+test.delay)
			})
		})
	}
}

// TestLogSinceUsesUpNoFaultOfSelf has a fault that a user's test has meant for its own request.
func TestLogSinceUsesUpNoFaultOfSelf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		fault := agent.Inject(nomadtest.Status(http.StatusInternalServerError, "no"), nomadtest.On("self"), nomadtest.Times(1))
		_, err := eventsOfAMinute(t, agent.Client().Agent, watch.LogOptions{})
		require.NoError(t, err)
		assert.Zero(t, fault.Hits())
	})
}
