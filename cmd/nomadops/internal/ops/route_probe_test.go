package ops

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestEachProbeHasItsOwnConnection checks twice, because the second check would find the connections
// of the first one idle. A load balancer in TCP mode sends all requests of a connection to one agent.
func TestEachProbeHasItsOwnConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nomadtest.New(t).Agent("server-1")
		var mu sync.Mutex
		connections := map[string]bool{}
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			mu.Lock()
			connections[r.RemoteAddr] = true
			mu.Unlock()
			next(w, r)
		}, nomadtest.On("self"))
		client := server.Client()
		for range 2 {
			require.NoError(t, checkNotBalanced(t.Context(), client, nomad.OnServer("server-1.global")))
		}
		assert.Len(t, connections, 2*balancerProbes)
	})
}

func TestProbesTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nomadtest.New(t).Agent("server-1")
		hang := server.Inject(nomadtest.Stall(), nomadtest.On("self"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		started := time.Now()
		assert.NoError(t, checkNotBalanced(ctx, server.Client(), nomad.OnServer("server-1.global")))
		assert.NotZero(t, hang.Hits())
		assert.Equal(t, directTimeout, time.Since(started))
	})
}

// TestProbesNoticeClientAgent has a load balancer that sends one request to a client agent, which
// would send its own stored log in place of the server's.
func TestProbesNoticeClientAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			cluster.Agent("client-1").ServeHTTP(w, r)
		}, nomadtest.On("self"), nomadtest.Times(1))
		err := checkNotBalanced(t.Context(), cluster.Client("server-1"), nomad.OnServer("server-1.global"))
		assert.ErrorContains(t, err, "another agent responds")
	})
}

func TestProbesReachASocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Both(1, nomadtest.Socket()), nomadtest.ACLs())
		client := cluster.Client("both-1", nomad.WithAddress("unix://"+cluster.Agent("both-1").SocketPath()))
		assert.NoError(t, checkNotBalanced(t.Context(), client, nomad.OnServer("both-1.global")))
		assert.ErrorContains(t, checkNotBalanced(t.Context(), client, nomad.OnServer("other.global")), "another agent responds")
	})
}
