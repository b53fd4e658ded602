package ops

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/nomadtest"
)

// newDemoCluster starts the simulated cluster for -demo. So that there is something to find,
// server-3 is down, and server-4 has a setting that differs from the other servers.
func newDemoCluster() *nomadtest.Cluster {
	options := []nomadtest.Option{
		nomadtest.Servers(3),
		nomadtest.Servers(1, nomadtest.Config("Server.RaftMultiplier", 5)),
		nomadtest.Servers(1),
		nomadtest.Servers(1, nomadtest.Region("eu"), nomadtest.Expect(1)),
		nomadtest.ClientAgents(1),
		nomadtest.Expect(5),
		nomadtest.Debug(),
		nomadtest.LogFile(),
		nomadtest.GossipKey(randomGossipKey()),
		nomadtest.Config("Server.RaftMultiplier", 1),
	}
	if memnet.InBubble() { // Real sockets would stop the simulated time of a test.
		options = append(options, nomadtest.InMemoryNetwork())
	}
	cluster := nomadtest.NewCluster(options...)
	cluster.Agent("server-3").Stop()
	return cluster
}

// simulateActivity makes the agents of the demo cluster write log entries, and restarts server-2
// every ten seconds, until stop is called. It does nothing if cluster is nil.
func simulateActivity(cluster *nomadtest.Cluster) (stop func()) {
	if cluster == nil {
		return func() {}
	}
	entries := []struct{ level, message string }{
		{"info", "entering follower state"},
		{"warn", "node TTL expired"},
		{"error", "failed to contact quorum"},
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for tick := 0; ctx.Err() == nil; tick++ {
			entry := entries[tick%len(entries)]
			for _, agent := range cluster.Agents() {
				agent.Log(entry.level, "nomad.raft", entry.message, "server", agent.Name(), "count", tick)
			}
			switch tick % 100 {
			case 20:
				cluster.Agent("server-2").Stop()
			case 50:
				cluster.Agent("server-2").Start()
			}
			wait.Sleep(ctx, 100*time.Millisecond)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func randomGossipKey() string {
	key := make([]byte, 32)
	rand.Read(key) // crypto/rand.Read never returns an error.
	return base64.StdEncoding.EncodeToString(key)
}
