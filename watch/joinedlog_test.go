package watch_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// TestNodeDiesDuringForwardedStoredLog has a server that ends both logs of a node without an error, as
// it does when the node dies. The rest of the stored log must arrive when the node is back.
func TestNodeDiesDuringForwardedStoredLog(t *testing.T) {
	for name, liveLasts := range map[string]time.Duration{
		"the live log ends first":   1900 * time.Millisecond,
		"the stored log ends first": 2100 * time.Millisecond,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
				time.Sleep(time.Until(at(0)))
				stored := []string{inText(-time.Hour, "info", "old"), inText(-30*time.Second, "info", "first"), inText(-20*time.Second, "info", "second")}
				server := cluster.Agent("server-1")
				export := nomadtest.On("monitor/export")
				cutShort := server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
					response{w, r}.send(stored[:2]...)
					time.Sleep(2 * time.Second)
				}, export, nomadtest.Times(1))
				server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) { response{w, r}.send(stored...) }, export)
				server.Inject(serveLines("{}", liveLasts, nil), nomadtest.On("monitor"), nomadtest.Times(1))

				target := nomad.OnNode(cluster.Agent("client-1").NodeID())
				events, err := eventsOfAMinute(t, server.Client().Agent, watch.LogOptions{Target: target})
				require.NoError(t, err)
				require.Equal(t, 1, cutShort.Hits())
				require.Equal(t, []string{"first", string(watch.Outage), string(watch.OutageOver), "second", string(watch.Synced)}, outline(events))
				assert.NoError(t, events[4].Err)
			})
		})
	}
}

// TestForwardedStoredLogOfHealthyNode has an entry that is written just after the stored log has ended.
func TestForwardedStoredLogOfHealthyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.LogFile())
		node := cluster.Agent("client-1")
		node.Log("info", "client", "old")
		time.Sleep(time.Hour)
		node.Log("info", "client", "stored")
		var ended time.Time
		server := cluster.Agent("server-1")
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			next(w, r)
			ended = time.Now()
			time.AfterFunc(10*time.Millisecond, func() { node.Log("info", "client", "new") })
		}, nomadtest.On("monitor/export"))

		opts := watch.LogOptions{Target: nomad.OnNode(node.NodeID())}
		events, err := eventsOfAMinute(t, server.Client().Agent, opts)
		require.NoError(t, err)
		require.Equal(t, []string{"stored", string(watch.Synced), "new"}, outline(events))
		assert.NoError(t, events[1].Err)
		assert.LessOrEqual(t, events[1].Time.Sub(ended), 250*time.Millisecond)
	})
}
