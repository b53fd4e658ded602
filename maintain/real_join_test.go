//go:build linux

package maintain_test

import (
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// closedPort makes the guessed addresses of all servers refuse connections.
var closedPort = survey.WithPort(realcluster.HTTPPort + 50)

// balancer starts a load balancer that gives each connection to the next agent. It returns a Client for it,
// and a function that resets all connections that are open.
func (c realCluster) balancer(agents ...*realcluster.Agent) (client *nomad.Client, reset func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(c.t, err)
	var mu sync.Mutex
	var open []net.Conn
	reset = func() {
		mu.Lock()
		defer mu.Unlock()
		for _, conn := range open {
			conn.Close()
		}
	}
	c.t.Cleanup(func() { listener.Close(); reset() })
	scheme, _, _ := strings.Cut(agents[0].URL(), "//")
	go func() {
		for n := 0; ; n++ {
			front, err := listener.Accept()
			if err != nil {
				return
			}
			back, err := net.Dial("tcp", strings.TrimPrefix(agents[n%len(agents)].URL(), scheme+"//"))
			if err != nil {
				front.Close()
				continue
			}
			mu.Lock()
			open = append(open, front, back)
			mu.Unlock()
			go func() { io.Copy(front, back); front.Close() }()
			go func() { io.Copy(back, front); back.Close() }()
		}
	}()
	return c.client(agents[0], nomad.WithAddress(scheme+"//"+listener.Addr().String())), reset
}

func TestOnRealServersJoinMergesNothing(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{}, func(t *testing.T, c realCluster) {
		old := c.Servers()
		requireJob := c.registerJob()
		node, err := c.AddClient()
		require.NoError(t, err)
		require.NoError(t, c.AwaitHealthy(t.Context()))
		stranger := c.unjoined("global", 1)
		require.NoError(t, c.AwaitHealthy(t.Context()))
		ownPort := survey.WithPort(realcluster.HTTPPort)

		balanced, _ := c.balancer(old[0], stranger, old[1])
		assert.ErrorIs(t, maintain.Join(within(t, time.Minute), balanced, serfAddrs(stranger), ownPort), nomad.ErrConflict)
		// With ACLs the stranger has no name, so a member can make this join without noticing it.
		if err := maintain.Join(within(t, time.Minute), balanced, serfAddrs(old[2]), ownPort); err != nil || !c.isSecured {
			assert.ErrorIs(t, err, nomad.ErrConflict)
		}
		require.Len(t, c.names(old[0]), 3)
		for _, target := range []*realcluster.Agent{stranger, old[2]} {
			assert.ErrorIs(t, maintain.Join(within(t, time.Minute), balanced, serfAddrs(target), closedPort), survey.ErrNotChecked)
		}
		nodeFirst := c.client(node, nomad.WithAddresses(node.URL(), stranger.URL()))
		assert.ErrorIs(t, maintain.Join(within(t, time.Minute), nodeFirst, serfAddrs(old[0])), nomad.ErrConflict)

		stranger.Kill()

		a, b, d := c.unjoined("global", 3), c.unjoined("global", 3), c.unjoined("global", 3)
		err = maintain.Join(within(t, 3*time.Second), c.client(a), serfAddrs(b, d, old[0]), closedPort)
		assert.ErrorIs(t, err, survey.ErrNotChecked)
		require.Empty(t, c.peers(a))
		require.NoError(t, c.join(a, b, d, old[0]))
		require.NoError(t, maintain.Join(within(t, time.Minute), c.client(node), serfAddrs(c.unjoined("global", 3))))
		c.requireVoters(old[0], 7)
		requireJob(d)
	})
}

// With ACLs, a server that has not joined cannot tell its fellow members.
func TestSlowJoinFindsBridge(t *testing.T) {
	c := startRealWith(t, realcluster.Options{}, false)
	old := c.Servers()
	requireJob := c.registerJob()
	old[1].Kill()
	old[2].Kill()
	time.Sleep(5 * time.Second)
	bridge, stranger := c.unjoined("global", 3), c.unjoined("global", 1)
	require.NoError(t, c.join(bridge, old[0]))
	assert.ErrorIs(t, c.join(stranger, bridge), nomad.ErrConflict)
	assert.ErrorIs(t, c.join(bridge, stranger), nomad.ErrConflict)
	stranger.Kill()
	require.NoError(t, old[1].Start())
	require.NoError(t, old[2].Start())
	c.requireVoters(old[0], 4)
	requireJob(bridge)
}

func TestSlowJoinRefusesClone(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{}, func(t *testing.T, c realCluster) {
		leader, followers := c.roles()
		c.requireVoters(leader, 3)
		self, err := c.client(followers[0]).Agent.Self(t.Context())
		require.NoError(t, err)
		clone := c.add(realcluster.Unjoined{ID: self.Member.ID()})
		for _, err := range []error{c.join(clone, leader), c.join(leader, clone)} {
			require.ErrorIs(t, err, nomad.ErrConflict)
			assert.ErrorContains(t, err, "has the ID of the running server")
		}
		if !c.isSecured {
			c.requireVoters(leader, 3)
		}

		t.Log("the advice of the error is followed")
		clone.Kill()
		require.NoError(t, os.RemoveAll(clone.DataDir()))
		require.NoError(t, clone.Start())
		// A clone that has joined is listed with its former ID until a server exchanges its whole state
		// with it. Each server does that once a minute, with a member that it picks at random.
		client, named := c.client(leader), []string{clone.Name + ".global/" + clone.SerfAddr()}
		require.EventuallyWithT(t, func(collect *assert.CollectT) {
			assert.NoError(collect, maintain.Join(within(t, 10*time.Second), client, named))
		}, 6*time.Minute, time.Second)
		c.requireVoters(leader, 4)
	})
}

func TestSlowRebuildInPlace(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{IsEmpty: true}, func(t *testing.T, c realCluster) {
		servers := c.bootstrapLeavers()
		requireJob := c.registerJob()
		first, old := servers[0], servers[2]
		c.requireVoters(first, 3)

		t.Log("a server leaves, and is restarted")
		for _, isJoiner := range []bool{false, true} {
			old.Stop()
			require.NoError(t, old.Start())
			time.Sleep(3 * time.Second)
			c.awaitStatus(first, old, nomad.StatusLeft)
			if isJoiner {
				require.NoError(t, c.join(old, first))
			} else {
				require.NoError(t, c.join(first, old))
			}
			c.requireVoters(first, 3)
		}

		t.Log("a server with another name takes its address")
		old.Stop()
		renamed := c.add(realcluster.Unjoined{IP: old.IP})
		err := c.join(first, renamed)
		require.ErrorIs(t, err, nomad.ErrConflict)
		assert.ErrorContains(t, err, "remove "+old.Name)
		require.Len(t, c.names(first), 3)
		renamed.Kill()
		require.NoError(t, maintain.Remove(within(t, 3*time.Minute), c.client(first), old.Name, c.logging()))
		require.NoError(t, renamed.Start())
		require.NoError(t, c.join(first, renamed))
		c.requireVoters(first, 3)

		t.Log("it crashes, and is rebuilt with the same name")
		renamed.Kill()
		require.NoError(t, maintain.Remove(within(t, 3*time.Minute), c.client(first), renamed.Name, c.logging()))
		rebuilt := c.add(realcluster.Unjoined{IP: old.IP, Name: renamed.Name})
		require.NoError(t, c.join(first, rebuilt))
		c.requireVoters(first, 3)
		time.Sleep(70 * time.Second) // The leader reconciles its members with Raft once a minute.
		c.requireVoters(first, 3)
		requireJob(rebuilt)
	})
}

// Gossip still lists the crashed server as alive, and the leader feeds whatever runs at its address.
func TestSlowJoinAtCrashedServersAddress(t *testing.T) {
	for name, expect := range map[string]int{"empty": 3, "a cluster of its own": 1} {
		t.Run(name, func(t *testing.T) {
			inEachRealSetUp(t, realcluster.Options{}, func(t *testing.T, c realCluster) {
				requireJob := c.registerJob()
				leader, followers := c.roles()
				c.requireVoters(leader, 3)
				followers[0].Kill()
				renamed := c.add(realcluster.Unjoined{IP: followers[0].IP, Expect: expect})
				err := c.join(leader, renamed)
				t.Log(err)
				require.ErrorIs(t, err, nomad.ErrConflict)
				if c.isSecured && expect > 1 {
					require.Eventually(t, func() bool { return len(c.peers(renamed)) > 0 }, time.Minute, time.Second/4)
					refused := c.client(leader, nomad.WithToken(nomadtest.UnknownToken))
					require.ErrorIs(t, maintain.Join(within(t, 5*time.Second), refused, serfAddrs(renamed)), nomad.ErrPermissionDenied)
				}
				require.Len(t, c.names(leader), 3)
				renamed.Kill()
				requireJob(followers[1])
			})
		})
	}
}

func TestSlowJoinTwoServersThatLeft(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{IsEmpty: true}, func(t *testing.T, c realCluster) {
		servers := c.bootstrapLeavers()
		c.requireVoters(servers[0], 3)
		for _, server := range servers[1:] {
			server.Stop()
			time.Sleep(3 * time.Second)
		}
		for _, server := range servers[1:] {
			require.NoError(t, server.Start())
		}
		require.NoError(t, c.join(servers[0], servers...))
		c.requireVoters(servers[0], 3)
	})
}

// With ACLs, there is no token yet, so only the Raft peers show who has joined.
func TestOnRealServersFirstBootstrapOfTwoRegions(t *testing.T) {
	c := startReal(t, true)
	var servers []*realcluster.Agent
	for _, region := range []string{"global", "eu", "global", "eu"} {
		servers = append(servers, c.unjoined(region, 2))
	}
	for range 2 {
		require.NoError(t, c.join(servers[0], servers...))
	}
	assert.NoError(t, c.AwaitHealthy(t.Context()))
}
