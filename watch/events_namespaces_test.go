package watch_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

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

// TestEventsOfDeletedNamespace deletes a namespace during an outage. The next stream overlaps with the
// previous one, so only the list of namespaces shows that events may be missing.
func TestEventsOfDeletedNamespace(t *testing.T) {
	onEachVersion(t, func(t *testing.T, cluster *nomadtest.Cluster) {
		server := cluster.Agent("server-1")
		isDeleted := addDeletableNamespace(server)
		r := recordEvents(t, server.Client(), jobsOfAll)
		cluster.Publish(jobEvent("a"))
		r.expect(t, "gap a")

		server.Stop()
		r.expect(t, "outage")
		isDeleted.Store(true)
		server.Start()
		assert.ErrorContains(t, r.expect(t, "outage_over gap")[1].Err, "the list of namespaces has changed")

		// The deletion is reported only once.
		server.Stop()
		r.expectAfter(t, time.Second, "outage")
		cluster.Publish(jobEvent("b"))
		server.Start()
		r.expect(t, "outage_over b")
	})
}

// TestIndexOfNamespaces has lists that differ in their indexes alone.
func TestIndexOfNamespaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		server := cluster.Agent("server-1")
		var list atomic.Pointer[[2]int]
		set := func(index, modifyIndex int) { list.Store(&[2]int{index, modifyIndex}) }
		set(1, 1)
		server.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			indexes := list.Load()
			w.Header().Set("X-Nomad-Index", fmt.Sprint(indexes[0]))
			fmt.Fprintf(w, `[{"Name":"default","CreateIndex":1,"ModifyIndex":%d}]`, indexes[1])
		}, nomadtest.On("/v1/namespaces"))
		r := recordEvents(t, server.Client(), jobsOfAll)
		cluster.Publish(jobEvent("a"))
		r.expect(t, "gap a")

		set(10, 10) // The namespace is applied again.
		r.expect(t, "")
		set(20, 10) // Another one has come and gone.
		r.expect(t, "gap")

		server.Stop()
		r.expect(t, "outage")
		set(30, 30) // During an outage, an update can hide earlier writes.
		server.Start()
		r.expect(t, "outage_over gap")
	})
}
