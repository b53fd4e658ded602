package nomadtest

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRotationsAtTheSameTime checks that agents end with the certificate and the authority of the last rotation.
func TestRotationsAtTheSameTime(t *testing.T) {
	cluster := New(t, Servers(3), MutualTLS())
	for range 50 {
		var group sync.WaitGroup
		for range 3 {
			group.Go(cluster.RotateTLS)
		}
		group.Wait()
		trusted := x509.NewCertPool()
		require.True(t, trusted.AppendCertsFromPEM(cluster.TLS().CAPEM))
		for _, a := range cluster.Agents() {
			config := a.tlsConfig.Load()
			assert.True(t, trusted.Equal(config.ClientCAs), a.name)
			cert, err := x509.ParseCertificate(config.Certificates[0].Certificate[0])
			require.NoError(t, err)
			_, err = cert.Verify(x509.VerifyOptions{Roots: trusted})
			require.NoError(t, err, a.name)
		}
	}
}

// TestPortsOfOthers starts agents where other programs have taken the next ports.
func TestPortsOfOthers(t *testing.T) {
	mu.Lock()
	next := lastPort
	mu.Unlock()
	for i := range 500 {
		if listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", firstPort+(next+i-firstPort)%allPorts)); err == nil {
			defer listener.Close()
		}
	}
	New(t, Servers(3))
}

// TestOrderOfServers has a client that asks its servers in the order of their names, also where port numbers begin again.
func TestOrderOfServers(t *testing.T) {
	mu.Lock()
	lastPort = firstPort + allPorts - 4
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
		before, taken = taken, ports
		return before
	}
	all := map[int]bool{}
	for i := range allPorts {
		all[firstPort+i] = true
	}
	defer use(use(all))
	assert.PanicsWithValue(t, "nomadtest: no port is left: a process can have 7333 agents at a time", func() { NewCluster() })
}

// TestOtherVersions has the recordings from which versions without one take their configuration.
func TestOtherVersions(t *testing.T) {
	for version, want := range map[string]string{
		"1.5.0": "1.6.5", "1.6.0": "1.6.5", "1.6.6": "1.6.5", "1.7.0": "1.7.7", "1.8.5": "1.8.4", "1.11.3-beta1": "1.11.3", "1.11.4+ent": "1.11.3",
		"1.12.0": "1.11.3", "2.0.0": "2.0.5", "2.0.5-dev": "2.0.5", "3.0.0": "2.0.5",
	} {
		assert.Equal(t, selfOf(want, "config"), selfOf(version, "config"), version)
	}
	assert.NotEqual(t, selfOf("1.11.3", "config"), selfOf("2.0.5", "config"))
}

// Listeners returns the number of open log streams of an agent.
func (a *Agent) Listeners() int {
	mu.Lock()
	defer mu.Unlock()
	return len(a.listeners)
}

// Elapse advances the agent's clock.
func (a *Agent) Elapse(d time.Duration) {
	mu.Lock()
	defer mu.Unlock()
	a.ahead += d
}

// Identify changes the IDs of an agent.
func (a *Agent) Identify(server, node string) {
	mu.Lock()
	defer mu.Unlock()
	a.id, a.node = cmp.Or(server, a.id), cmp.Or(node, a.node)
	if m := a.member(); m != nil {
		m.tags = a.memberTags()
	}
}

// BeatByTheClock makes a client renew its list of servers only when its heartbeat is due.
func (a *Agent) BeatByTheClock() {
	mu.Lock()
	defer mu.Unlock()
	a.slowBeat = true
}

// EndpointNames are the endpoints that On accepts.
var EndpointNames = endpointNames()

// TestPortOfAStoppedAgent starts a cluster that, like one of another process, does not know which ports this process has taken.
func TestPortOfAStoppedAgent(t *testing.T) {
	cluster := New(t)
	stopped := cluster.Agent("server-1")
	stopped.Stop()
	mu.Lock()
	delete(taken, stopped.http)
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
