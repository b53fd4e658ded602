//go:build linux

package realcluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/survey"
)

// start starts three servers with TLS and ACLs, and a client agent.
func start(t *testing.T) (*realcluster.Cluster, *realcluster.Agent) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" || os.Geteuid() != 0 {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN, and root for a client agent")
	}
	t.Parallel()
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: binary, TLS: true, ACLs: true})
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	node, err := cluster.AddClient()
	require.NoError(t, err)
	require.NoError(t, cluster.AwaitHealthy(t.Context()))
	return cluster, node
}

// A new leader is healthy and creates tokens before it has generated its first root key.
func TestStartWaitsForRootKey(t *testing.T) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	for name, hasACLs := range map[string]bool{"without ACLs": false, "with ACLs": true} {
		t.Run(name, func(t *testing.T) {
			cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: binary, ACLs: hasACLs})
			require.NoError(t, err)
			defer cluster.Close()
			client, err := cluster.Client(nomad.WithRetries(0))
			require.NoError(t, err)
			defer client.Close()

			variable := map[string]any{"Items": map[string]string{"a": "b"}}
			_, err = client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/var/a", Body: variable}, nil)
			assert.NoError(t, err)
		})
	}
}

// TestDiscovery replaces all servers, while programs read that know only the first server, or only a client agent which is stopped in the middle.
func TestDiscovery(t *testing.T) {
	cluster, node := start(t)
	ctx, stop := context.WithCancel(t.Context())
	var programs sync.WaitGroup
	defer programs.Wait()
	defer stop()
	for _, first := range []*realcluster.Agent{cluster.Servers()[0], node} {
		client, err := first.Client(nomad.WithDiscovery(0))
		require.NoError(t, err)
		programs.Go(func() {
			defer client.Close()
			reads := 0
			for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs"}, nil)
				assert.NoError(t, err, first.Name)
				reads++
			}
			t.Logf("%d reads from %s on, the last one at %v", reads, first.URL(), client)
		})
	}
	for i, old := range cluster.Servers() {
		added, err := cluster.AddServer()
		require.NoError(t, err)
		client, err := added.Client()
		require.NoError(t, err)
		waiting, cancel := context.WithTimeout(ctx, 2*time.Minute)
		err = survey.WaitUntilSafeToStop(waiting, client, "global", survey.WithMinHealthyTime(0))
		cancel()
		require.NoError(t, err)
		old.Stop()
		if i == 1 {
			node.Stop()
		}
		hasFailed := func() bool {
			members, err := client.Agent.Members(ctx)
			return err == nil && !slices.ContainsFunc(members.Members, func(m nomad.Member) bool { return m.Name == old.Name+".global" && m.Status == nomad.StatusAlive })
		}
		require.Eventually(t, hasFailed, 2*time.Minute, time.Second)
		require.NoError(t, client.Agent.ForceLeave(ctx, old.Name+".global", nomad.RemoveFromMembers()))
		client.Close()
	}
	time.Sleep(5 * time.Second)
}

// TestReturnToLocalAgent restarts the client agent that is the first address of two Clients, one
// with a list of addresses and one with discovery.
func TestReturnToLocalAgent(t *testing.T) {
	cluster, node := start(t)
	// A client agent is healthy before it has registered, but until then it names no servers.
	direct, err := node.Client(nomad.WithTimeout(time.Minute))
	require.NoError(t, err)
	defer direct.Close()
	_, err = direct.Status.Peers(t.Context())
	require.NoError(t, err)

	clients := map[string]*nomad.Client{}
	for name, option := range map[string]nomad.Option{
		"list":      nomad.WithAddresses(append([]string{node.URL()}, cluster.URLs()...)...),
		"discovery": nomad.WithDiscovery(0),
	} {
		client, err := node.Client(option)
		require.NoError(t, err)
		defer client.Close()
		clients[name] = client
	}
	// awaitUseOf waits until both Clients use one of the addresses, and Self describes that agent.
	awaitUseOf := func(addresses ...string) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			for name, client := range clients {
				self, err := client.Agent.Self(t.Context())
				require.NoError(c, err, name)
				assert.Contains(c, addresses, client.CurrentAddress(), name)
				assert.Contains(c, addresses, "https://"+self.Config.AdvertiseAddrs.HTTP, name)
			}
		}, time.Minute, 200*time.Millisecond)
	}

	awaitUseOf(node.URL())
	node.Stop()
	awaitUseOf(cluster.URLs()...)
	require.NoError(t, node.Start())
	started := time.Now()
	awaitUseOf(node.URL())
	t.Logf("both Clients had returned %v after the agent was started", time.Since(started))
}

// TestStoppingAgent makes namespaces through a client agent that is stopped again and again. What has succeeded exists, and so does nothing that was denied.
func TestStoppingAgent(t *testing.T) {
	cluster, node := start(t)
	client, err := node.Client(nomad.WithRetries(0))
	require.NoError(t, err)
	defer client.Close()
	var results sync.Map
	for round := range 6 {
		var writers sync.WaitGroup
		for writer := range 8 {
			writers.Go(func() {
				var err error
				for n := 0; err == nil && n < 1000; n++ {
					name := fmt.Sprintf("n-%d-%d-%d", round, writer, n)
					_, err = client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/namespace", Body: map[string]string{"Name": name}}, nil)
					results.Store(name, err)
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		node.Stop()
		writers.Wait()
		require.NoError(t, node.Start())
		require.NoError(t, cluster.AwaitHealthy(t.Context()))
	}
	var namespaces []struct{ Name string }
	_, err = client.Do(t.Context(), &nomad.Request{Path: "/v1/namespaces"}, &namespaces)
	require.NoError(t, err)
	exists := map[any]bool{}
	for _, namespace := range namespaces {
		exists[namespace.Name] = true
	}
	var changes, unknown int
	for name, result := range results.Range {
		changes++
		err, _ := result.(error)
		if errors.Is(err, nomad.ErrOutcomeUnknown) {
			unknown++
			continue
		}
		assert.Equal(t, err == nil, exists[name], "%s: %v", name, err)
	}
	t.Logf("%d changes, %d with an unknown outcome", changes, unknown)
}
