package ops

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// TestClockOfAClientWithoutServers has a client agent that holds the request for the regions, as one
// does that has never reached a server. Its clock is wrong, which shows that it is still read.
func TestClockOfAClientWithoutServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := clusterWithOldLogs(t, 1)
		node := nodes[0]
		want := logInTurns(3, node)
		node.Inject(nomadtest.Stall(), nomadtest.On("/v1/regions"))
		node.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			w.Header().Set("Date", time.Now().Add(time.Minute).UTC().Format(http.TimeFormat))
			next(w, r)
		}, nomadtest.On("self"))
		started := time.Now()
		got := run(t, node, "logs", "-self", "-since", "5m", "-follow=false")
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, want, entryNumbers(got.out))
		assert.Contains(t, got.log, "its clock is 1m0s ahead")
		assert.Less(t, time.Since(started), 5*time.Second)
	})
}

// TestBundleWithoutANodesAddress has a server that fails to look up a node's address. The node's
// folder must have the files that can be forwarded, and none that describe the server.
func TestBundleWithoutANodesAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.Debug())
		server := cluster.Agent("server-1")
		id := cluster.Agent("client-1").NodeID()
		server.Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/node/"+id))
		files, m, code := bundleOf(t, server, "-node-id", id, "-since", "0")
		assert.Equal(t, 1, code)
		assert.False(t, m.Direct)
		folder := "client/" + id + "/"
		for _, name := range []string{"agent-self.json", "agent-health.json", "schedulers.json", "metrics.json"} {
			_, exists := files[folder+name]
			assert.False(t, exists, name)
		}
		assert.Regexp(t, "^cannot look up its address: .*broken", partOf(t, m, folder+"agent-self.json").Error)
		assert.NotEmpty(t, files[folder+"heap_0000.prof"])
	})
}

// TestSlowProfileWithoutANodesAddress has a slow server that also fails to look up a node's address.
// The node must not be taken for one that hangs.
func TestSlowProfileWithoutANodesAddress(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.Debug())
		server := cluster.Agent("server-1")
		id := cluster.Agent("client-1").NodeID()
		lookup := server.Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/node/"+id))
		server.Inject(nomadtest.Delay(3*time.Second), nomadtest.On("pprof/heap", "pprof/threadcreate"))
		got := run(t, server, "profile", "-type", "heap", "-node-id", "client-1")
		require.NotZero(t, lookup.Hits())
		assert.Zero(t, got.code, got.log)
		assert.FileExists(t, "client-1-heap.pprof")
	})
}

// TestProfileOfHungNode has a node that responds neither at its address nor through the server. The
// error must name the node, and must not take the whole timeout.
func TestProfileOfHungNode(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.Debug())
		server := cluster.Agent("server-1")
		node := cluster.Agent("client-1")
		blockHTTP(node)
		server.Inject(onNode(node, nomadtest.Stall()))
		started := time.Now()
		got := run(t, server, "profile", "-type", "heap", "-node-id", "client-1")
		assert.Equal(t, 2, got.code)
		assert.Contains(t, got.log, "client-1: does not respond at "+node.URL()+", nor within 2s through "+server.URL())
		assert.Less(t, time.Since(started), 5*time.Second)
	})
}
