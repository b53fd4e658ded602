package watch_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// addDeletableNamespace makes an agent list a second namespace until the result is set to true.
func addDeletableNamespace(agent *nomadtest.Agent) (isDeleted *atomic.Bool) {
	isDeleted = new(atomic.Bool)
	agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
		if isDeleted.Load() {
			w.Header().Set("X-Nomad-Index", "6")
			fmt.Fprint(w, `[{"Name":"default","CreateIndex":1}]`)
			return
		}
		w.Header().Set("X-Nomad-Index", "5")
		fmt.Fprint(w, `[{"Name":"default","CreateIndex":1},{"Name":"preview","CreateIndex":5}]`)
	}, nomadtest.On("/v1/namespaces"))
	return isDeleted
}

// TestEventsOfDeletedNamespaces deletes a namespace at different moments. The next stream overlaps
// with the previous one, so only the list of namespaces shows that events may be missing.
func TestEventsOfDeletedNamespaces(t *testing.T) {
	for name, deleteAndRestart := range map[string]func(*testing.T, *nomadtest.Agent, *streamRecord, *atomic.Bool){
		"during an outage": func(t *testing.T, server *nomadtest.Agent, r *streamRecord, isDeleted *atomic.Bool) {
			server.Stop()
			r.expect(t, "outage")
			isDeleted.Store(true)
		},
		"while the stream is open": func(t *testing.T, server *nomadtest.Agent, r *streamRecord, isDeleted *atomic.Bool) {
			isDeleted.Store(true)
			r.expect(t, "")
			streams := 0
			for _, request := range server.Requests() {
				if request.Path == "/v1/event/stream" {
					streams++
				}
			}
			require.Equal(t, 1, streams, "a deletion must not end an open stream")
			server.Stop()
			r.expect(t, "outage")
		},
	} {
		t.Run(name, func(t *testing.T) {
			onEachVersion(t, func(t *testing.T, cluster *nomadtest.Cluster) {
				server := cluster.Agent("server-1")
				isDeleted := addDeletableNamespace(server)
				r := recordEvents(t, server.Client(), jobsOfAll)
				cluster.Publish(jobEvent("a"))
				r.expect(t, "gap a")

				deleteAndRestart(t, server, r, isDeleted)
				server.Start()
				assert.ErrorContains(t, r.expect(t, "outage_over gap")[1].Err, "a namespace of the previous stream is no longer listed")

				// The deletion is reported only once.
				server.Stop()
				r.expectAfter(t, time.Second, "outage")
				cluster.Publish(jobEvent("b"))
				server.Start()
				r.expect(t, "outage_over b")
			})
		})
	}
}
