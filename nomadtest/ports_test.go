package nomadtest

import (
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestPortsOfOthers starts agents where other programs have taken the next ports.
func TestPortsOfOthers(t *testing.T) {
	mu.Lock()
	next := lastPort
	mu.Unlock()
	for i := range 500 {
		if listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", firstPort+(next+i-firstPort)%numPorts)); err == nil {
			defer listener.Close()
		}
	}
	New(t, Servers(3))
}

// TestOrderOfServers has a client that asks its servers in the order of their names, also where port numbers begin again.
func TestOrderOfServers(t *testing.T) {
	mu.Lock()
	lastPort = firstPort + numPorts - 4
	mu.Unlock()
	cluster := New(t, Servers(3), ClientAgents(1))
	for range 2 { // before and after a heartbeat
		members, err := cluster.Client("client-1").Agent.Members(t.Context())
		require.NoError(t, err)
		assert.Equal(t, "server-1", members.ServerName)
	}
}

// TestTooManyAgents asks for an agent when there are as many as there are ports for.
func TestTooManyAgents(t *testing.T) {
	use := func(ports map[int]bool) (before map[int]bool) {
		mu.Lock()
		defer mu.Unlock()
		before, takenPorts = takenPorts, ports
		return before
	}
	all := map[int]bool{}
	for i := range numPorts {
		all[firstPort+i] = true
	}
	defer use(use(all))
	assert.PanicsWithValue(t, "nomadtest: no port is left: a process can have 7333 agents at a time", func() { NewCluster() })
}

// TestPortOfAStoppedAgent starts a cluster that, like one of another process, does not know which ports this process has taken.
func TestPortOfAStoppedAgent(t *testing.T) {
	cluster := New(t)
	stopped := cluster.Agent("server-1")
	stopped.Stop()
	mu.Lock()
	delete(takenPorts, stopped.http)
	lastPort = stopped.http - 1
	mu.Unlock()
	assert.NotEqual(t, stopped.URL(), New(t).URL("server-1"))
	_, err := net.Dial("tcp", stopped.httpAddr())
	assert.Error(t, err)

	stopped.Start()
	_, err = stopped.Client().Agent.Members(t.Context())
	assert.NoError(t, err)
	cluster.Close()
	assert.ErrorIs(t, stopped.portClaim.Close(), net.ErrClosed, "Close gives the port back")
}
