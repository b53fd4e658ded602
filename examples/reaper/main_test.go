package main

import (
	"bytes"
	"context"
	"flag"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestReaper runs the reaper for two hours of simulated time. After five minutes something happens to a cluster of five.
func TestReaper(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes many steps one after the other, which is slow with the race detector")
	}
	for name, test := range map[string]struct {
		change  func()
		happens func(*nomadtest.Cluster)
		want    nomad.MemberStatus // of server-5
		log     string
	}{
		"what stays failed leaves": {nil, func(c *nomadtest.Cluster) { c.Agent("server-5").Stop() }, nomad.StatusLeft, `msg="forced to leave" server=server-5.global`},
		"what recovers stays": {nil, func(c *nomadtest.Cluster) {
			for range 10 {
				c.Agent("server-5").Stop()
				time.Sleep(9 * time.Minute)
				c.Agent("server-5").Start()
				time.Sleep(time.Minute)
			}
		}, nomad.StatusAlive, "msg=failed"},
		"half are left alone": {nil, func(c *nomadtest.Cluster) { c.Partition("server-3", "server-4", "server-5") }, nomad.StatusFailed, "too few servers are alive"},
		"enough are kept":     {func() { *keep = 5 }, func(c *nomadtest.Cluster) { c.Agent("server-5").Stop() }, nomad.StatusFailed, "too few servers are alive"},
		"a dry run":           {func() { *dryRun = true }, func(c *nomadtest.Cluster) { c.Agent("server-5").Stop() }, nomad.StatusFailed, "would be forced to leave"},
		"nothing is done in an outage": {nil, func(c *nomadtest.Cluster) {
			c.Agent("server-1").Inject(nomadtest.Status(500, "broken"), nomadtest.On("members"))
			c.Agent("server-5").Stop()
		}, nomad.StatusFailed, "500 broken"},
	} {
		t.Run(name, func(t *testing.T) {
			sample.OneIn(t, 3)
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(5))
				var log bytes.Buffer
				slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
				*keep, *dryRun = 3, false
				if test.change != nil {
					test.change()
				}
				time.AfterFunc(5*time.Minute, func() { test.happens(cluster) })
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
				defer cancel()
				run(ctx, cluster.Client("server-1").Agent, cluster.Client("server-1", nomad.WithRetries(0)))

				members, err := cluster.Client("server-2").Agent.Members(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				var got nomad.MemberStatus
				for _, m := range members.Members {
					if m.Name == "server-5.global" {
						got = m.Status
					}
				}
				if got != test.want || !strings.Contains(log.String(), test.log) {
					t.Errorf("server-5 is %q, want %q, and %q in the log:\n%.2000s", got, test.want, test.log, &log)
				}
			})
		})
	}
}

// TestRandomFailures stops and starts servers at random for a day, while some requests fail. Only servers that were down for
// all of the ten minutes are forced to leave.
func TestRandomFailures(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes many steps one after the other, which is slow with the race detector")
	}
	defer func(usual time.Duration) { *interval = usual }(*interval)
	*interval = time.Minute
	seeds := uint64(1)
	if sample.All() {
		seeds = 5
	}
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			cluster := nomadtest.New(t, nomadtest.Servers(5))
			first := cluster.Agent("server-1")
			slog.SetDefault(slog.New(slog.DiscardHandler))
			*keep, *dryRun = 3, false
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
			defer cancel()
			go run(ctx, first.Client().Agent, first.Client(nomad.WithRetries(0)))

			down, forced := map[string]time.Time{}, 0
			for ctx.Err() == nil {
				time.Sleep(2**interval + time.Duration(random.IntN(900))*time.Second) // each change is seen
				for _, r := range first.Requests() {
					if r.Path != "/v1/agent/force-leave" {
						continue
					}
					forced++
					if since := down[r.Query.Get("node")]; since.IsZero() || r.Time.Sub(since) < *after {
						t.Errorf("seed %d: %s was forced to leave at %v, and is down since %v", seed, r.Query.Get("node"), r.Time, since)
					}
				}
				first.ForgetRequests()
				server := cluster.Agents()[1+random.IntN(4)]
				if name := server.MemberName(); down[name].IsZero() {
					server.Stop()
					down[name] = time.Now()
				} else {
					server.Start()
					delete(down, name)
				}
				fault := []nomadtest.Fault{nomadtest.Status(503, ""), nomadtest.Garbage(), nomadtest.Truncate(9)}[random.IntN(3)]
				first.Inject(fault, nomadtest.On([]string{"members", "force-leave"}[random.IntN(2)]), nomadtest.For(time.Duration(1+random.IntN(40))*time.Minute))
			}
			if forced == 0 {
				t.Errorf("seed %d: no server was forced to leave", seed)
			}
		})
	}
}

// TestOtherRegionWithoutLeader has a failed server in a region that has no leader, while the agent's
// own region has one.
func TestOtherRegionWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(5, nomadtest.Region("eu")))
		agent := cluster.Agent("server-1")
		agent.Inject(nomadtest.Status(500, "No cluster leader"), nomadtest.On("/v1/status/leader"))
		cluster.Agent("server-6").Stop()
		var log bytes.Buffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		*keep = 3
		*dryRun = false
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		run(ctx, agent.Client().Agent, agent.Client(nomad.WithRetries(0)))

		askedRegion := ""
		for _, r := range agent.Requests() {
			switch r.Path {
			case "/v1/status/leader":
				askedRegion = r.Query.Get("region")
			case "/v1/agent/force-leave":
				t.Errorf("%s was forced to leave", r.Query.Get("node"))
			}
		}
		if askedRegion != "eu" || !strings.Contains(log.String(), `msg="not forced to leave" server=server-6.eu`) {
			t.Errorf("asked for the leader of %q, want eu and a warning in the log:\n%s", askedRegion, &log)
		}
	})
}

// TestHelp says what Nomad does already.
func TestHelp(t *testing.T) {
	if help := flag.Lookup("after").Usage; !strings.Contains(help, "CleanupDeadServers") {
		t.Error(help)
	}
}

// TestOnce ends at once if no server has failed, and when someone else has pruned the one that had.
func TestOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setFlag(t, once, true)
		setFlag(t, after, 10*time.Minute)
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		server := cluster.Agent("server-1")
		client := server.Client()
		began := time.Now()
		assert.NoError(t, run(t.Context(), client.Agent, client))
		assert.Zero(t, time.Since(began), "no server has failed")

		cluster.Agent("server-3").Stop()
		time.AfterFunc(time.Minute, func() {
			assert.NoError(t, cluster.Client("server-2").Agent.ForceLeave(t.Context(), "server-3.global", nomad.RemoveFromMembers()))
		})
		assert.NoError(t, run(t.Context(), client.Agent, client))
		assert.WithinRange(t, time.Now(), began.Add(time.Minute), began.Add(2*time.Minute), "it ends soon after the prune")
		assert.Empty(t, forcedToLeave(server))
	})
}
