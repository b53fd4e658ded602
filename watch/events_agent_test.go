package watch_test

// In these tests, the list of namespaces and the event stream can come from different servers.

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// hideNamespaces makes a server list only the namespace "default" until it has caught up.
func hideNamespaces(server *nomadtest.Agent, hasCaughtUp func() bool) {
	server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		isBlocking := r.FormValue("index") != "" && r.FormValue("index") != "0"
		for isBlocking && !hasCaughtUp() && r.Context().Err() == nil {
			time.Sleep(100 * time.Millisecond)
		}
		if hasCaughtUp() {
			next(w, r)
			return
		}
		w.Header().Set("X-Nomad-Index", "1")
		fmt.Fprint(w, `[{"Name":"default","CreateIndex":1}]`)
	}, nomadtest.On("/v1/namespaces"))
}

// beforeStream calls do whenever an agent is about to open an event stream.
func beforeStream(agent *nomadtest.Agent, do func()) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		do()
		next(w, r)
	}, onStream)
}

// startThreeServers returns a cluster that has a second namespace, and a Client that lists all servers.
func startThreeServers(t *testing.T) (*nomadtest.Cluster, *nomad.Client) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.AddNamespace("later")
	return cluster, cluster.Client("server-1", nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")))
}

// The agent in use answers everything but the stream, which opens at a server that lacks a namespace.
func TestEventsOpenAtAnotherServerThatLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := startThreeServers(t)
		cluster.Agent("server-1").Inject(nomadtest.Reset(), onStream)
		caughtUpAt := time.Now().Add(20 * time.Second)
		hasCaughtUp := func() bool { return time.Now().After(caughtUpAt) }
		var isComplete atomic.Bool
		for _, server := range cluster.Agents()[1:] {
			hideNamespaces(server, hasCaughtUp)
			beforeStream(server, func() { isComplete.Store(hasCaughtUp()) })
		}
		r := recordEvents(t, client, jobsOfAll)
		first, _ := r.after(15 * time.Second)
		assert.Contains(t, first, "gap")
		assert.False(t, isComplete.Load(), "the first stream must lack the namespace")
		later, _ := r.after(2 * time.Minute)
		assert.Contains(t, later, "gap")
		assert.True(t, isComplete.Load(), "the stream was not opened again")
	})
}

// The stream's server catches up just after the stream has opened, so no later list shows what it lacks.
func TestEventsOpenJustBeforeServerCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := startThreeServers(t)
		cluster.Agent("server-1").Inject(func(http.ResponseWriter, *http.Request, http.HandlerFunc) {
			cluster.Agent("server-1").Inject(nomadtest.Reset())
			panic(http.ErrAbortHandler)
		}, onStream)
		var streams atomic.Int32
		for _, server := range cluster.Agents()[1:] {
			hideNamespaces(server, func() bool { return streams.Load() > 0 })
			beforeStream(server, func() { streams.Add(1) })
		}
		recordEvents(t, client, jobsOfAll).after(2 * time.Minute)
		assert.Greater(t, streams.Load(), int32(1), "the only stream was opened without the namespace")
	})
}

// The stream's server is cut off, while the agent in use is another one and has a leader.
func TestEventsOpenAtAnotherServerThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := startThreeServers(t)
		cluster.Agent("server-1").Inject(nomadtest.Reset(), onStream, nomadtest.Times(1))
		var streaming atomic.Pointer[nomadtest.Agent]
		for _, server := range cluster.Agents()[1:] {
			beforeStream(server, func() { streaming.Store(server) })
		}
		r := recordEvents(t, client, jobsOfDefault)
		cluster.Publish(jobEvent("a"))
		r.expectAfter(t, 10*time.Second, "gap a")
		cluster.Partition(streaming.Load().Name())
		cluster.Publish(jobEvent("b"))
		summary, _ := r.after(time.Minute)
		assert.Regexp(t, `\bb$`, summary)
	})
}

// No server lags, so a first one that refuses every stream costs neither a Gap nor an Outage.
func TestEventsOpenAtAnotherHealthyServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := startThreeServers(t)
		refused := cluster.Agent("server-1").Inject(nomadtest.Reset(), onStream)
		r := recordEvents(t, client, jobsOfAll)
		r.expectAfter(t, 5*time.Second, "gap")
		cluster.Publish(jobEvent("a"))
		r.expectAfter(t, 10*time.Minute, "a")
		assert.NotZero(t, refused.Hits())
		assert.Less(t, refused.Hits(), 5)
	})
}
