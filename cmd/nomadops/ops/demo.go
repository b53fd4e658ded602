package ops

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"sync"
	"time"

	"github.com/nomad-go/nomad/nomadtest"
)

// newDemo starts a cluster in memory. One server is down and another one has a setting of its own.
func newDemo() *nomadtest.Cluster {
	cluster := nomadtest.NewCluster(
		nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Config("Server.RaftMultiplier", 5)), nomadtest.Servers(1),
		nomadtest.Servers(1, nomadtest.Region("eu"), nomadtest.Expect(1)), nomadtest.Expect(5),
		nomadtest.ClientAgents(1), nomadtest.Debug(), nomadtest.LogFile(), nomadtest.GossipKey(randomKey()),
		nomadtest.Config("Server.RaftMultiplier", 1))
	cluster.Agent("server-3").Stop()
	return cluster
}

// act has the agents of a demonstration log all the time, and server-2 restart, until the returned function is called.
func (c *call) act() (stop func()) {
	var acting sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	acting.Go(func() {
		for i := 0; c.demo != nil && ctx.Err() == nil; i++ {
			entry := [][2]string{{"info", "entering follower state"}, {"warn", "node TTL expired"}, {"error", "failed to contact quorum"}}[i%3]
			for _, agent := range c.demo.Agents() {
				agent.Log(entry[0], "nomad.raft", entry[1], "server", agent.Name(), "count", i)
			}
			if i%100 == 20 {
				c.demo.Agent("server-2").Stop()
			} else if i%100 == 50 {
				c.demo.Agent("server-2").Start()
			}
			pause(ctx, 100*time.Millisecond)
		}
	})
	return func() { cancel(); acting.Wait() }
}

func randomKey() string {
	key := make([]byte, 32)
	rand.Read(key) // It never fails.
	return base64.StdEncoding.EncodeToString(key)
}
