//go:build linux

package maintain_test

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/survey"
)

// The tests in this file need a binary of Nomad in NOMAD_BIN. Those whose names begin with TestSlow
// take several minutes, so only ".ci/run slow" runs them.

const (
	gossipKey      = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
	wrongGossipKey = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA="
)

// A realCluster has encrypted gossip. If it is secured, it has mutual TLS and ACLs too.
type realCluster struct {
	*realcluster.Cluster
	t         *testing.T
	isSecured bool
}

func startReal(t *testing.T, isEmpty bool) realCluster {
	return startRealWith(t, realcluster.Options{IsEmpty: isEmpty}, true)
}

func startRealWith(t *testing.T, options realcluster.Options, isSecured bool) realCluster {
	options.Binary = cmp.Or(options.Binary, os.Getenv("NOMAD_BIN"))
	if options.Binary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	t.Parallel()
	options.TLS = isSecured
	options.ACLs = isSecured
	options.GossipKey = gossipKey
	options.Workers = true
	cluster, err := realcluster.Start(t.Context(), options)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	return realCluster{cluster, t, isSecured}
}

// inEachRealSetUp runs a test on a plain and on a secured cluster.
func inEachRealSetUp(t *testing.T, options realcluster.Options, test func(*testing.T, realCluster)) {
	t.Parallel()
	for name, isSecured := range map[string]bool{"plain": false, "secured": true} {
		t.Run(name, func(t *testing.T) { test(t, startRealWith(t, options, isSecured)) })
	}
}

func (c realCluster) client(server *realcluster.Agent, opts ...nomad.Option) *nomad.Client {
	client, err := server.Client(opts...)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { client.Close() })
	return client
}

func (c realCluster) unjoined(region string, expect int) *realcluster.Agent {
	return c.add(realcluster.Unjoined{Region: region, Expect: expect})
}

func (c realCluster) add(settings realcluster.Unjoined) *realcluster.Agent {
	settings.Region = cmp.Or(settings.Region, "global")
	settings.Expect = cmp.Or(settings.Expect, 3)
	server, err := c.AddUnjoined(c.t.Context(), settings)
	require.NoError(c.t, err)
	return server
}

func serfAddrs(servers ...*realcluster.Agent) (addresses []string) {
	for _, server := range servers {
		addresses = append(addresses, server.SerfAddr())
	}
	return addresses
}

func (c realCluster) join(from *realcluster.Agent, targets ...*realcluster.Agent) error {
	return maintain.Join(within(c.t, time.Minute), c.client(from), serfAddrs(targets...), c.logging())
}

// bootstrapLeavers makes a cluster of three servers that leave when they are stopped, and have no retry_join.
func (c realCluster) bootstrapLeavers() []*realcluster.Agent {
	leaves := realcluster.Unjoined{Leaves: true}
	servers := []*realcluster.Agent{c.add(leaves), c.add(leaves), c.add(leaves)}
	require.NoError(c.t, c.join(servers[0], servers[1:]...))
	require.NoError(c.t, c.AwaitHealthy(c.t.Context()))
	require.NoError(c.t, c.BootstrapACLs(c.t.Context()))
	return servers
}

// registerJob registers a job, and returns a function that checks that a server still has it.
func (c realCluster) registerJob() (requireKept func(*realcluster.Agent)) {
	task := map[string]any{"Name": "web", "Driver": "raw_exec", "Config": map[string]any{"command": "true"}}
	job := map[string]any{"ID": "web", "Datacenters": []string{"dc1"}, "TaskGroups": []any{map[string]any{"Name": "web", "Tasks": []any{task}}}}
	request := &nomad.Request{Method: http.MethodPut, Path: "/v1/jobs", Body: map[string]any{"Job": job}}
	_, err := c.client(c.Servers()[0], nomad.WithWaitForReady()).Do(c.t.Context(), request, nil)
	require.NoError(c.t, err)
	return func(server *realcluster.Agent) {
		c.t.Helper()
		_, err := c.client(server).Do(c.t.Context(), &nomad.Request{Path: "/v1/job/web"}, nil)
		require.NoError(c.t, err)
	}
}

// requireVoters waits until a region has n servers that are all healthy voters.
func (c realCluster) requireVoters(server *realcluster.Agent, n int) {
	c.t.Helper()
	agents := []*nomad.Client{c.client(server)}
	cluster, err := survey.LookUntilSafeToStop(within(c.t, 2*time.Minute), agents, survey.WithRegions("global"), survey.WithMinHealthyTime(0))
	require.NoError(c.t, err)
	require.Len(c.t, cluster.Regions[0].Servers, n)
}

// awaitStatus waits until a server lists another with one of the statuses.
func (c realCluster) awaitStatus(lister, other *realcluster.Agent, statuses ...nomad.MemberStatus) {
	client := c.client(lister)
	require.Eventually(c.t, func() bool {
		members, err := client.Agent.Members(c.t.Context())
		return err == nil && slices.ContainsFunc(members.Members, func(m nomad.Member) bool {
			return m.Name == other.Name+".global" && slices.Contains(statuses, m.Status)
		})
	}, 3*time.Minute, time.Second)
}

func (c realCluster) logging() survey.Option {
	return survey.WithOnWait(func(reason error) { c.t.Log("waiting: ", reason) })
}

// names returns the names of the members that a server lists.
func (c realCluster) names(server *realcluster.Agent) (names []string) {
	members, err := c.client(server, nomad.WithWaitForReady()).Agent.Members(within(c.t, time.Minute))
	require.NoError(c.t, err)
	for member := range members.All() {
		names = append(names, member.Name)
	}
	return names
}

// peers returns a server's own Raft peers.
func (c realCluster) peers(server *realcluster.Agent) (peers []string) {
	_, err := c.client(server).Do(c.t.Context(), &nomad.Request{Path: "/v1/status/peers", Query: url.Values{"stale": {""}}}, &peers)
	require.NoError(c.t, err)
	return peers
}

// roles returns the leader, and the followers that are running.
func (c realCluster) roles() (leader *realcluster.Agent, followers []*realcluster.Agent) {
	leader, err := c.Leader(c.t.Context())
	require.NoError(c.t, err)
	return leader, slices.DeleteFunc(c.Servers(), func(a *realcluster.Agent) bool { return a == leader || !a.IsRunning() })
}

func (c realCluster) named(member nomad.Member) *realcluster.Agent {
	servers := c.Servers()
	return servers[slices.IndexFunc(servers, func(a *realcluster.Agent) bool { return a.Name+".global" == member.Name })]
}

func TestOnRealServersJoinKeepsTheJobs(t *testing.T) {
	c := startReal(t, false)
	old := c.Servers()[0]
	requireJob := c.registerJob()

	alone := c.unjoined("global", 1)
	second := []*realcluster.Agent{c.unjoined("global", 2), c.unjoined("global", 2)}
	require.NoError(t, c.join(second[0], second[1]))
	for _, other := range []*realcluster.Agent{alone, second[0]} {
		for _, err := range []error{c.join(old, other), c.join(other, old)} {
			require.ErrorIs(t, err, nomad.ErrConflict)
			assert.ErrorContains(t, err, "are separate clusters of the region global")
		}
	}
	require.Len(t, c.names(old), 3)
	alone.Kill()
	second[0].Kill()
	second[1].Kill()

	added, joining, far := c.unjoined("global", 3), c.unjoined("global", 3), c.unjoined("eu", 1)
	for range 2 {
		require.NoError(t, c.join(old, added))
		require.NoError(t, c.join(joining, old))
		require.NoError(t, c.join(old, far))
	}
	added.Stop()
	require.NoError(t, added.Start())
	require.NoError(t, c.join(old, added))
	assert.Len(t, c.names(old), 6)
	requireJob(old)
}

func TestOnRealServersFirstBootstrap(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{IsEmpty: true}, testFirstBootstrap)
}

func testFirstBootstrap(t *testing.T, c realCluster) {
	first, second, late := c.unjoined("global", 3), c.unjoined("global", 3), c.unjoined("global", 3)
	late.Stop()
	var starting sync.WaitGroup
	defer starting.Wait()
	starting.Go(func() {
		time.Sleep(3 * time.Second)
		assert.NoError(t, late.Start())
	})
	for range 2 {
		require.NoError(t, c.join(first, second, late))
	}
	assert.NoError(t, c.AwaitHealthy(t.Context()))
}

// A follower with a wrong gossip key is cut off from the pool, but still responds.
func TestOnRealServersWrongGossipKey(t *testing.T) {
	c := startReal(t, false)
	leader, followers := c.roles()
	client, wrong := c.client(leader), followers[0]
	require.NoError(t, survey.WaitUntilSafeToStop(within(t, time.Minute), client, "global", survey.WithMinHealthyTime(0)))
	wrong.Stop()
	require.NoError(t, wrong.SetGossipKey(wrongGossipKey))
	require.NoError(t, wrong.Start())

	err := survey.WaitUntilSafeToStop(within(t, 20*time.Second), client, "global", survey.WithMinHealthyTime(0), c.logging())
	require.ErrorContains(t, err, wrong.Name)
	assert.ErrorContains(t, err, "gossip key")
	err = maintain.Remove(within(t, time.Minute), client, wrong.Name)
	require.ErrorIs(t, err, nomad.ErrConflict)
	assert.ErrorContains(t, err, "still responds")
	assert.Len(t, c.names(leader), 3)
}

func TestSlowRestartWithLateStop(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]time.Duration{"at once": 0, "after 45 s": 45 * time.Second} {
		t.Run(name, func(t *testing.T) {
			c := startReal(t, false)
			var rebooting sync.WaitGroup
			defer rebooting.Wait()
			var pending, restarts atomic.Int32
			reboot := func(_ context.Context, member nomad.Member) error {
				assert.EqualValues(t, 1, pending.Add(1), "the previous server has not been restarted yet")
				for _, server := range c.Servers() {
					_, err := c.client(server, nomad.WithRetries(0)).Agent.Health(t.Context())
					assert.NoError(t, err, "%s must be healthy before another server stops", server.Name)
				}
				rebooting.Go(func() {
					time.Sleep(delay)
					c.named(member).Stop()
					assert.NoError(t, c.named(member).Start())
					restarts.Add(1)
					pending.Add(-1)
				})
				return nil
			}
			began := time.Now()
			require.NoError(t, maintain.Restart(within(t, 10*time.Minute), c.client(c.Servers()[0]), "global", reboot, c.logging()))
			t.Log("the roll took", time.Since(began))
			assert.EqualValues(t, 3, restarts.Load())
			assert.Less(t, time.Since(began), 3*time.Minute+3*delay)
		})
	}
}

// The new release crashes 10 s after each start, and a service manager starts it again.
func TestSlowRestartWithCrashingRelease(t *testing.T) {
	c := startReal(t, false)
	ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
	var supervising sync.WaitGroup
	defer supervising.Wait()
	defer cancel()
	var upgraded []string
	upgrade := func(_ context.Context, member nomad.Member) error {
		upgraded = append(upgraded, member.Name)
		supervising.Go(func() {
			for ctx.Err() == nil {
				c.named(member).Kill()
				assert.NoError(t, c.named(member).Start())
				time.Sleep(10 * time.Second)
			}
		})
		return nil
	}
	err := maintain.Restart(ctx, c.client(c.Servers()[0]), "global", upgrade, c.logging())
	require.Len(t, upgraded, 1)
	assert.ErrorContains(t, err, "after the restart of "+upgraded[0]+": timed out")
}

// One server is removed just after its death, and another one minutes later, in two runs.
func TestSlowRemoveFromFiveServers(t *testing.T) {
	c := startReal(t, false)
	for range 2 {
		_, err := c.AddServer()
		require.NoError(t, err)
	}
	require.NoError(t, survey.WaitUntilSafeToStop(within(t, 2*time.Minute), c.client(c.Servers()[0]), "global"))
	requireGone := func(dead *realcluster.Agent, peers int) {
		leader, followers := c.roles()
		for _, server := range append(followers, leader) {
			require.NotContains(t, c.names(server), dead.Name+".global", server.Name)
		}
		listed, err := c.client(leader).Status.Peers(t.Context())
		require.NoError(t, err)
		require.Len(t, listed, peers)
	}

	dead, followers := c.roles()
	dead.Kill()
	require.NoError(t, maintain.Remove(within(t, 5*time.Minute), c.client(followers[0]), dead.Name, c.logging()))
	requireGone(dead, 4)

	_, followers = c.roles()
	dead = followers[0]
	dead.Kill()
	time.Sleep(3 * time.Minute)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	interrupted := c.client(followers[1], nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == forceLeave {
				defer interrupt()
			}
			return next.RoundTrip(r)
		})
	}))
	require.ErrorIs(t, maintain.Remove(ctx, interrupted, dead.Name), context.Canceled)
	err := maintain.Remove(within(t, 5*time.Minute), c.client(followers[1]), dead.Name, c.logging())
	t.Log("the second run has returned", err)
	if err != nil {
		require.ErrorIs(t, err, nomad.ErrNotFound, "only a removal that was already complete may fail")
	}
	requireGone(dead, 3)
	time.Sleep(time.Minute)
	requireGone(dead, 3)
}
