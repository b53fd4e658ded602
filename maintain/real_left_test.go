//go:build linux

package maintain_test

// With ACLs, a real server that has left and was started again refuses the token unless it has a Raft
// snapshot, but still shows the cluster's Raft peers. nomadtest does not imitate that.

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/survey"
)

// startAgain starts a server that has left, and waits until it responds.
func (c realCluster) startAgain(server *realcluster.Agent) {
	require.NoError(c.t, server.Start())
	require.Eventually(c.t, func() bool {
		_, err := c.client(server).Do(c.t.Context(), &nomad.Request{Path: "/v1/regions"}, nil)
		return err == nil
	}, time.Minute, 100*time.Millisecond)
	require.NotEmpty(c.t, c.peers(server), "it must still have its data")
}

func TestOnRealServersJoinAtServerThatLeft(t *testing.T) {
	c := startReal(t, true)
	servers := c.bootstrapLeavers()
	first, returning := servers[0], servers[2]
	discovering := c.client(returning, nomad.WithDiscovery(0))
	for name, client := range map[string]*nomad.Client{"discovery": discovering, "a list": c.listing(first, returning)} {
		c.requireVoters(first, 3)
		use := func() {
			_, err := client.Agent.Members(t.Context())
			require.NoError(t, err, name)
		}
		use()
		returning.Stop()
		c.awaitStatus(first, returning, nomad.StatusLeft)
		use() // With discovery, the Client moves on to another server.
		c.startAgain(returning)

		require.NoError(t, maintain.Join(within(t, time.Minute), client, serfAddrs(servers[1]), c.logging()), name)
		c.awaitStatus(first, returning, nomad.StatusAlive)
	}
	c.requireVoters(first, 3)
}

// With a Raft snapshot, the server knows the token, and lists itself as the only member.
func TestSlowJoinWithDepartedServerFirst(t *testing.T) {
	c := startReal(t, true)
	servers := c.bootstrapLeavers()
	departed, healthy := servers[0], servers[1]
	c.requireVoters(healthy, 3)
	_, err := c.client(departed).Do(t.Context(), &nomad.Request{Path: "/v1/operator/snapshot", Query: url.Values{"stale": {""}}}, new([]byte))
	require.NoError(t, err)
	departed.Stop()
	c.awaitStatus(healthy, departed, nomad.StatusLeft)
	time.Sleep(35 * time.Second) // Gossip passes a death on for 30 s, and would reach the server again.
	c.startAgain(departed)
	require.Equal(t, []string{departed.Name + ".global"}, c.names(departed))

	began := time.Now()
	require.NoError(t, maintain.Join(within(t, time.Minute), c.listing(servers...), serfAddrs(departed), c.logging()))
	t.Log("the join took", time.Since(began))
	c.requireVoters(healthy, 3)
}

func TestOnRealServersRemovedServerStaysOut(t *testing.T) {
	c := startReal(t, true)
	servers := c.bootstrapLeavers()
	first, removed := servers[0], servers[2]
	require.NoError(t, c.join(first, c.unjoined("global", 3)))
	c.requireVoters(first, 4)
	removed.Stop()
	require.NoError(t, maintain.Remove(within(t, 3*time.Minute), c.client(first), removed.Name, c.logging()))
	c.startAgain(removed)

	require.NoError(t, maintain.Join(within(t, time.Minute), c.listing(servers...), serfAddrs(servers[1]), c.logging()))
	for _, server := range servers[:2] {
		assert.NotContains(t, c.names(server), removed.Name+".global")
	}
}

// The leader would take the vote from a server that has the ID of a member which has left.
func TestSlowJoinReportsRenamedServer(t *testing.T) {
	c := startReal(t, true)
	servers := c.bootstrapLeavers()
	first, returning := servers[0], servers[2]
	c.requireVoters(first, 3)
	returning.Stop()
	c.awaitStatus(first, returning, nomad.StatusLeft)
	require.NoError(t, returning.Rename("renamed"))
	c.startAgain(returning)

	err := maintain.Join(within(t, time.Minute), c.listing(servers...), serfAddrs(servers[1]), c.logging())
	require.ErrorIs(t, err, nomad.ErrConflict)
	assert.ErrorContains(t, err, "renamed.global")
}

// The test follows the advice for a server with another name at the address of a member that has left.
func TestSlowAdviceForNamelessServer(t *testing.T) {
	c := startReal(t, true)
	servers := c.bootstrapLeavers()
	first, dead := servers[0], servers[2]
	c.requireVoters(first, 3)
	dead.Stop()
	c.awaitStatus(first, dead, nomad.StatusLeft)
	renamed := c.add(realcluster.Unjoined{IP: dead.IP})

	err := survey.WaitUntilSafeToStop(within(t, 20*time.Second), c.client(first), "global")
	t.Log(err)
	require.ErrorContains(t, err, "if that server has another name, stop it, and run nomadops remove "+dead.Name)
	renamed.Stop()
	require.NoError(t, maintain.Remove(within(t, 3*time.Minute), c.client(first), dead.Name, c.logging()))
	require.NoError(t, renamed.Start())
	require.NoError(t, c.join(first, renamed))
	c.requireVoters(first, 3)
	// The leader reconciles Raft with the members once a minute.
	require.NoError(t, survey.WaitUntilSafeToStop(within(t, 100*time.Second), c.client(first), "global", survey.WithMinHealthyTime(70*time.Second)))
}

// The Client has outlived its only address, at which another cluster then starts. Afterwards none of
// its own servers responds.
func TestSlowAnotherClusterAtFirstAddress(t *testing.T) {
	c := startReal(t, true)
	old := c.bootstrapLeavers()
	client := c.client(old[0], nomad.WithDiscovery(0))
	own := append(old[1:], c.unjoined("global", 3))
	require.NoError(t, maintain.Join(within(t, time.Minute), client, serfAddrs(own[2]), c.logging()))
	c.requireVoters(own[0], 4)
	old[0].Stop()
	require.NoError(t, maintain.Remove(within(t, 3*time.Minute), client, old[0].Name, c.logging()))

	// The other cluster even accepts the same token.
	others := []*realcluster.Agent{c.add(realcluster.Unjoined{IP: old[0].IP}), c.unjoined("global", 3), c.unjoined("global", 3)}
	require.NoError(t, c.join(others[0], others[1:]...))
	bootstrap := &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/bootstrap", Body: map[string]string{"BootstrapSecret": realcluster.Token}}
	_, err := c.client(others[0], nomad.WithToken(""), nomad.WithWaitForReady()).Do(t.Context(), bootstrap, nil)
	require.NoError(t, err)
	c.requireVoters(others[0], 3)
	require.NoError(t, survey.WaitUntilSafeToStop(within(t, time.Minute), client, "global", quick))
	for _, server := range own {
		server.Kill()
	}

	const refusal = "another cluster"
	assert.ErrorContains(t, survey.WaitUntilSafeToStop(within(t, time.Minute), client, "global", quick, c.logging()), refusal)
	assert.ErrorContains(t, maintain.Join(within(t, time.Minute), client, serfAddrs(c.unjoined("global", 3))), refusal)
	assert.Len(t, c.names(others[0]), 3)
}
