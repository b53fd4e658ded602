package maintain_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
)

// Each run ends at a random moment. In the second variant, a server then reboots or takes the lead.
func TestReplaceResumesAfterInterruption(t *testing.T) {
	for seed, way := range usableSetUps {
		test := func(disturbs bool) func(*site) {
			return func(s *site) {
				random := rand.New(rand.NewPCG(uint64(seed), 1))
				p := newProvider(s)
				for run := 0; ; run++ {
					limit := 5*time.Second + time.Duration(random.IntN(35_000))*time.Millisecond
					if run%3 == 2 {
						limit += 100 * time.Second // That is enough to remove a server which has been destroyed.
					}
					err := p.run(limit, p.plan())
					if err == nil {
						require.NotZero(s.t, run, "it was never interrupted")
						break
					}
					require.ErrorIs(s.t, err, context.DeadlineExceeded)
					require.ErrorContains(s.t, err, "run Replace again")
					require.GreaterOrEqual(s.t, s.running(), s.servers)
					require.Less(s.t, run, 20, "it makes no progress: %v", err)
					server := p.members()[random.IntN(len(p.members()))]
					switch {
					case disturbs && random.IntN(3) == 0:
						reboot(server)
					case disturbs:
						server.TakeLead()
					}
					p.reconnect()
				}
				p.assertReplaced()
			}
		}
		inSetUps(t, "calm", threeServers, []setUp{way}, test(false))
		inSetUps(t, "disturbed", threeServers, []setUp{way}, test(true))
	}
}

func TestReplaceResumesAfterDestroy(t *testing.T) {
	inSetUps(t, "each_call_fails", threeServers, usableSetUps, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.Destroy = func(ctx context.Context, old nomad.Member) error {
			return errors.Join(p.destroy(ctx, old), errInterrupted)
		}
		for range s.servers {
			require.ErrorIs(s.t, p.run(time.Hour, plan), errInterrupted)
			p.reconnect()
		}
		assert.ErrorContains(s.t, p.run(time.Minute, plan), "give it a few minutes to remove server-3.global")
		require.NoError(s.t, p.run(time.Hour, plan))
		p.assertReplaced()
	})
	inSetUps(t, "gossip_still_lists_it_as_alive", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.addSpare()
		s.old[0].Inject(nomadtest.Reset())
		time.AfterFunc(40*time.Second, s.old[0].Stop)
		p.destroyed++
		require.Equal(s.t, nomad.StatusAlive, statuses(s.t, s.old[1])["server-1.global"])
		require.NoError(s.t, p.run(time.Hour, p.plan()))
		p.assertReplaced()
	})
	inSetUps(t, "one_follower_still_lists_it", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.addSpare()
		dead, follower := s.old[0], s.old[2]
		members, err := follower.Client().Agent.Members(s.t.Context())
		require.NoError(s.t, err)
		entry := members.Members[slices.IndexFunc(members.Members, func(m nomad.Member) bool { return m.Name == dead.MemberName() })]
		entry.Status = nomad.StatusLeft
		s.retire(dead)
		p.destroyed++
		stale := editMembers(follower, func(list *nomad.Members) { list.Members = append(list.Members, entry) })
		pruned := follower.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			stale.Remove()
			next(w, r)
		}, nomadtest.On(forceLeave))

		require.NoError(s.t, p.run(10*time.Minute, p.plan()))
		assert.NotZero(s.t, pruned.Hits())
		p.assertReplaced()
	})
	inSetUps(t, "its_replacement_keeps_crashing", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		spare := p.addSpare()
		s.old[0].Stop()
		ctx := within(s.t, 200*time.Second)
		go func() {
			for time.Sleep(20 * time.Second); ctx.Err() == nil; time.Sleep(17 * time.Second) {
				spare.Stop()
				time.Sleep(3 * time.Second)
				spare.Start()
			}
		}()
		require.ErrorIs(s.t, maintain.Replace(ctx, s.client, "global", p.plan()), context.DeadlineExceeded)
		time.Sleep(time.Minute)
		assert.Contains(s.t, statuses(s.t, s.old[2]), s.old[0].MemberName(), "its replacement was never up for 30 s")
	})
}

func TestReplaceResumesAfterCreate(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		assert.Panics(s.t, func() { p.run(time.Minute, afterNthCreate(p.plan(), 1, func(nomad.Member) error { panic("a bug") })) })
		assert.ErrorContains(s.t, p.run(time.Minute, afterNthCreate(p.plan(), 1, interrupt)),
			"creating a server for server-1.global: interrupted; run Replace again")
		ignoresContext := afterNthCreate(p.plan(), 1, func(nomad.Member) error {
			time.Sleep(time.Hour)
			return nil
		})
		require.ErrorIs(s.t, p.run(time.Minute, ignoresContext), context.DeadlineExceeded)
		assert.Zero(s.t, p.destroyed)
		require.NoError(s.t, p.run(10*time.Minute, p.plan()))
		p.assertReplaced()
	})
}

// A new process has only the addresses of servers that are gone, and so discovery cannot help it.
func TestReplaceNeedsPresentServer(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{oneServer, allServers, oneDiscovers}, func(s *site) {
		opts := []nomad.Option{nomad.WithAddresses(s.client.Addresses()...), nomad.WithHTTPClient(&http.Client{Transport: s.network})}
		if s.setUp == oneDiscovers {
			opts = append(opts, nomad.WithDiscovery(0))
		}
		client, err := nomad.NewClient(opts...)
		require.NoError(s.t, err)
		defer client.Close()
		for _, server := range s.old {
			server.Stop()
		}
		began := time.Now()
		err = maintain.Replace(within(s.t, time.Hour), client, "global", newProvider(s).plan())
		assert.Less(s.t, time.Since(began), time.Minute)
		require.ErrorIs(s.t, err, nomad.ErrUnavailable)
		assert.ErrorContains(s.t, err, "run Replace again with the address of a present one")
		assert.NotContains(s.t, err.Error(), useDiscovery)
	})
}

// The machine of an interrupted run joins by itself while the next run waits.
func TestReplaceWaitsForServerThatJoinsLate(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		var joinedAt atomic.Pointer[time.Time]
		time.AfterFunc(25*time.Second, func() {
			s.start(s.newIP())
			joinedAt.Store(new(time.Now()))
		})
		plan := p.plan()
		plan.Destroy = func(context.Context, nomad.Member) error { return errInterrupted }
		require.ErrorIs(s.t, maintain.Replace(within(s.t, time.Hour), s.client, "global", plan), errInterrupted)
		assert.Empty(s.t, p.created)
		assert.GreaterOrEqual(s.t, time.Since(*joinedAt.Load()), 30*time.Second)
	})
	inSetUps(t, "beside_a_dead_server", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		s.old[0].Stop()
		time.AfterFunc(84*time.Second, func() { s.start(s.newIP()) })
		require.ErrorIs(s.t, maintain.Replace(within(s.t, 110*time.Second), s.client, "global", p.plan()), context.DeadlineExceeded)
		assert.Len(s.t, statuses(s.t, s.old[1]), 4, "its replacement was not up for 30 s")
	})
}

// A run is interrupted after its first replacement, and the first listed address then goes to a server
// of another cluster. The other two listed servers still respond.
func TestReplaceResumesBesideAnotherCluster(t *testing.T) {
	reuseAddress := func(p *provider, prefix string) *nomadtest.Cluster {
		p.addSpare()
		p.retire(p.old[0])
		other := nomadtest.NewCluster(nomadtest.Servers(3, nomadtest.Names(prefix+"-1", prefix+"-2", prefix+"-3")), nomadtest.InMemoryNetwork())
		p.t.Cleanup(other.Close)
		for i, ip := range []string{"10.0.0.1", "10.0.0.101", "10.0.0.102"} {
			p.plug(ip, func() *nomadtest.Agent { return other.Agents()[i] })
		}
		p.connect(other.Agents()[0], p.old[1], p.old[2])
		return other
	}
	for _, prefix := range []string{"staging", "server-of-staging"} { // The Plan calls the second kind old.
		inSetUps(t, prefix, threeServers, []setUp{allServers, allDiscovers}, func(s *site) {
			p := newProvider(s)
			reuseAddress(p, prefix)
			err := p.run(10*time.Minute, p.plan())
			require.ErrorIs(s.t, err, nomad.ErrConflict)
			assert.ErrorContains(s.t, err, "no server was replaced: the Client's addresses lead to two clusters")
			assert.Len(s.t, p.created, 1)
		})
	}
	inSetUps(t, "it_refuses_the_token", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		reuseAddress(p, "staging").Agents()[0].Inject(refusal, nomadtest.On("members", "self"))
		require.NoError(s.t, p.run(time.Hour, p.plan()))
		assert.Equal(s.t, 2, p.destroyed)
	})
	inSetUps(t, "another_region_is_none", threeServers, listOnly, func(s *site) {
		eu := s.addRegion(threeServers)
		s.connect(s.old[0], s.old[1], s.old[2], eu[0], s.Agent("client-1"))
		s.Agent("client-1").Inject(nomadtest.Status(http.StatusServiceUnavailable, "<html>503</html>"))
		p := newProvider(s)
		require.NoError(s.t, p.run(time.Hour, p.plan()))
		assert.Equal(s.t, 3, p.destroyed)
	})
	inSetUps(t, "an_empty_server_is_none", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		ip := s.newIP()
		p.created["server-1.global"] = ip
		s.connect(s.old[0], s.old[1], s.old[2], s.start(ip, nomadtest.Unjoined()))
		require.NoError(s.t, p.run(time.Hour, p.plan()))
		p.assertReplaced()
	})
}

// Before Nomad 2.1, the removal is the first step that needs agent:write.
func TestReplaceResumesWithAnotherToken(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		var refusals []*nomadtest.Injection
		for _, server := range append(s.old[1:3:3], p.addSpare()) {
			refusals = append(refusals, server.Inject(refusal, nomadtest.On(forceLeave)))
		}
		err := p.run(10*time.Minute, p.plan())
		require.ErrorIs(s.t, err, nomad.ErrPermissionDenied)
		assert.ErrorContains(s.t, err, "run Replace again with a token that has")
		for _, refusal := range refusals {
			refusal.Remove()
		}
		require.NoError(s.t, p.run(10*time.Minute, p.plan()))
		p.assertReplaced()
	})
}
