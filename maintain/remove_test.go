package maintain_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

const forceLeave = "/v1/agent/force-leave"

// withDeadServer returns a cluster of five servers that server-1 leads and in which server-5 has
// failed, and the entry of that server.
func withDeadServer(t *testing.T, opts ...nomadtest.Option) (*nomadtest.Cluster, nomad.Member) {
	cluster := nomadtest.New(t, append([]nomadtest.Option{nomadtest.Servers(5), nomadtest.Servers(1, nomadtest.Region("eu"))}, opts...)...)
	require.True(t, cluster.Agent("server-1").TakeLead())
	self, err := cluster.Client("server-5").Agent.Self(t.Context())
	require.NoError(t, err)
	cluster.Agent("server-5").Stop()
	self.Member.Status = nomad.StatusFailed
	return cluster, self.Member
}

func TestRemove(t *testing.T) {
	inEachSetUp(t, func(t *testing.T, setUp ...nomadtest.Option) {
		cluster, _ := withDeadServer(t, append(setUp, nomadtest.ClientAgents(1))...)
		require.NoError(t, maintain.Remove(t.Context(), cluster.Client("client-1"), "server-5.global", urls(cluster)))
		cluster.Agent("server-4").Leave()
		require.NoError(t, maintain.Remove(t.Context(), cluster.Client("server-2"), "server-4", urls(cluster)))
		assert.Len(t, statuses(t, cluster.Agent("server-1")), 4)
		assert.Equal(t, []string{"server-1"}, receivers(cluster, forceLeave))
	})
}

func TestRemoveChangesNothing(t *testing.T) {
	for description, test := range map[string]struct {
		change func(t *testing.T, c *nomadtest.Cluster)
		name   string
		kind   error
		reason string
	}{
		"an unknown name":  {name: "server-9", kind: nomad.ErrNotFound, reason: "the members are server-6.eu, server-1.global, "},
		"an empty name":    {name: " ", kind: nomad.ErrNotFound, reason: `no server is named ""`},
		"a running server": {name: "server-2", kind: nomad.ErrConflict, reason: "server-2.global still responds at "},
		"a server that is cut off": {
			change: func(_ *testing.T, c *nomadtest.Cluster) { c.Partition("server-2") },
			name:   "server-2", kind: nomad.ErrConflict, reason: "reconnect it if it is only cut off",
		},
		"a server that is cut off and refuses the token": {
			change: func(_ *testing.T, c *nomadtest.Cluster) {
				c.Partition("server-2")
				c.Agent("server-2").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("members", "self"))
			},
			name: "server-2", kind: nomad.ErrConflict, reason: "still responds",
		},
		"a server that is cut off and has too many connections": {
			change: func(_ *testing.T, c *nomadtest.Cluster) {
				c.Partition("server-2")
				c.Agent("server-2").Inject(nomadtest.Status(429, "Your IP is issuing too many concurrent connections"))
			},
			name: "server-2", kind: nomad.ErrConflict, reason: "still responds",
		},
		"a server that is cut off and has TLS now": {
			change: func(_ *testing.T, c *nomadtest.Cluster) {
				c.Partition("server-2")
				c.Agent("server-2").Inject(nomadtest.Status(400, "Client sent an HTTP request to an HTTPS server."))
			},
			name: "server-2", kind: survey.ErrNotChecked, reason: "cannot tell whether server-2.global has stopped",
		},
		"an unknown name that a server may list": {
			change: func(_ *testing.T, c *nomadtest.Cluster) { c.Agent("server-2").Inject(nomadtest.Stall()) },
			name:   "server-9", kind: survey.ErrNotChecked, reason: "but server-2.global may still list it",
		},
		"a server whose HTTP port hangs": {
			change: func(_ *testing.T, c *nomadtest.Cluster) { c.Agent("server-2").Inject(nomadtest.Stall()) },
			name:   "server-2", kind: nomad.ErrConflict, reason: "gossip still lists server-2.global as alive after 2m0s",
		},
		"a short name in two regions": {
			change: func(_ *testing.T, c *nomadtest.Cluster) {
				twin := nomad.Member{Name: "server-5.eu", Status: nomad.StatusLeft, Tags: map[string]string{"region": "eu"}}
				c.Agent("server-1").Inject(testkit.KeepMember(twin))
				c.Agent("server-6").Inject(testkit.KeepMember(twin))
			},
			name: "server-5", kind: nomad.ErrInvalidArgument, reason: "server-5.eu or server-5.global",
		},
		"another server has its ID": {
			change: func(_ *testing.T, c *nomadtest.Cluster) {
				c.AddServer("heir").SetTag("id", c.Agent("server-5").ServerID())
			},
			name: "server-5", kind: nomad.ErrConflict, reason: "has been replaced by heir.global",
		},
		"another server has its address": {
			change: func(t *testing.T, c *nomadtest.Cluster) {
				_, port, err := net.SplitHostPort(c.Agent("server-5").RPCAddr())
				require.NoError(t, err)
				c.AddServer("heir").SetTag("port", port)
			},
			name: "server-5", kind: nomad.ErrConflict, reason: "has been replaced by heir.global",
		},
		"no quorum": {
			change: func(_ *testing.T, c *nomadtest.Cluster) { c.Agent("server-3").Stop(); c.Agent("server-4").Stop() },
			name:   "server-5", kind: nomad.ErrNoLeader, reason: "removing a server requires a leader",
		},
	} {
		t.Run(description, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, _ := withDeadServer(t)
				if test.change != nil {
					test.change(t, cluster)
				}
				known := map[string]string{}
				for _, agent := range cluster.Agents() {
					known[agent.MemberName()] = agent.URL()
				}
				addresses := survey.WithAddress(func(m nomad.Member) string { return known[m.Name] })
				err := maintain.Remove(t.Context(), cluster.Client("server-1"), test.name, addresses)
				assert.ErrorIs(t, err, test.kind)
				assert.ErrorContains(t, err, test.reason)
				assert.Empty(t, receivers(cluster, forceLeave))
			})
		})
	}
}

// Without WithAddress, only the Client's own agent can be reached, as behind a load balancer.
func TestRemoveWithUncheckedServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		client := cluster.Client("server-2")
		require.ErrorIs(t, maintain.Remove(t.Context(), client, dead.Name), survey.ErrNotChecked)
		require.Empty(t, receivers(cluster, forceLeave))
		require.NoError(t, maintain.Remove(t.Context(), client, dead.Name, survey.WithUncheckedServers()))
		assert.NotContains(t, statuses(t, cluster.Agent("server-1")), dead.Name)
		assert.ErrorIs(t, maintain.Remove(t.Context(), client, dead.Name, survey.WithUncheckedServers()), nomad.ErrNotFound)
	})
}

// The followers server-2 and server-4 ignore the leader's prune. Each row decides what else is wrong with server-2.
func TestRemoveAtFollowers(t *testing.T) {
	for description, test := range map[string]struct {
		status  nomad.MemberStatus
		refuses string // the endpoint at which server-2 refuses the token
		problem string
	}{
		"nothing":              {status: nomad.StatusLeft},
		"it lists it as alive": {status: nomad.StatusAlive, problem: "gossip still lists server-5.global as alive"},
		"the list is refused":  {status: nomad.StatusLeft, refuses: "members", problem: "it is not accepting requests yet"},
		"the prune is refused": {status: nomad.StatusLeft, refuses: "force-leave", problem: "Permission denied"},
	} {
		t.Run(description, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, dead := withDeadServer(t)
				client, follower := cluster.Client("server-1"), cluster.Agent("server-2")
				cluster.Agent("server-4").Inject(testkit.KeepMember(dead))
				if test.refuses != "" {
					follower.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On(test.refuses), nomadtest.For(time.Hour))
				}
				listed := dead
				listed.Status = test.status
				follower.Inject(testkit.KeepMember(listed))

				err := maintain.Remove(t.Context(), client, dead.Name, urls(cluster))
				if test.problem != "" {
					require.Error(t, err)
					assert.Regexp(t, `^server-5.global was removed from Raft .*, but server-2.global may still list it: .*`+
						test.problem+`.*; remove it again to finish$`, err.Error())
					require.Equal(t, []string{"server-1", "server-4"}, receivers(cluster, forceLeave))
					if test.refuses == "" {
						return
					}
					time.Sleep(time.Hour)
					require.Contains(t, statuses(t, follower), dead.Name)
					err = maintain.Remove(t.Context(), client, dead.Name, urls(cluster))
				}
				require.NoError(t, err)
				assert.Equal(t, []string{"server-1", "server-2", "server-4"}, receivers(cluster, forceLeave))
				assert.ErrorIs(t, maintain.Remove(t.Context(), client, dead.Name, urls(cluster)), nomad.ErrNotFound)
			})
		})
	}
}

func TestRemoveServerThatOnlyAFollowerKnowsAsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		dead.Tags = maps.Clone(dead.Tags)
		dead.Tags["id"] = cluster.Agent("server-3").ServerID()
		cluster.Agent("server-2").Inject(testkit.KeepMember(dead))
		assert.ErrorIs(t, maintain.Remove(t.Context(), cluster.Client("server-1"), dead.Name, urls(cluster)), nomad.ErrConflict)
		assert.Empty(t, receivers(cluster, forceLeave))
	})
}

// A prune at a follower would remove the server again.
func TestRemoveServerThatComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		leader := cluster.Agent("server-1")
		cluster.Agent("server-2").Inject(testkit.KeepMember(dead))
		// The request for the peers is the last one before the followers have their turn.
		leader.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			next(w, r)
			cluster.Agent("server-5").Start()
		}, nomadtest.On("/v1/status/peers"), nomadtest.Times(1))

		err := maintain.Remove(t.Context(), leader.Client(), dead.Name, urls(cluster))
		assert.ErrorContains(t, err, "server-5.global has rejoined")
		assert.Equal(t, []string{"server-1"}, receivers(cluster, forceLeave))
		assert.Equal(t, nomad.StatusAlive, statuses(t, leader)[dead.Name])
	})
}

func TestRemoveWaitsForLeaderAndRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		leader, address := cluster.Agent("server-1"), cluster.Agent("server-5").RPCAddr()
		cluster.Agent("server-2").Inject(testkit.KeepMember(dead))
		remove := func(ctx context.Context) error {
			return maintain.Remove(ctx, leader.Client(), dead.Name, urls(cluster))
		}

		ignored := leader.Inject(nomadtest.Status(200, ""), nomadtest.On("force-leave"))
		require.EqualError(t, remove(t.Context()), "server-5.global is still a member")
		ignored.Remove()

		kept := leader.Inject(nomadtest.Status(200, fmt.Sprintf("[%q]", address)), nomadtest.On("/v1/status/peers"))
		err := remove(within(t, 10*time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, address+" is still a Raft peer")
		require.Equal(t, []string{"server-1"}, receivers(cluster, forceLeave))
		kept.Remove()

		require.NoError(t, remove(t.Context()), "a second run finishes the work")
		assert.NotContains(t, statuses(t, cluster.Agent("server-2")), dead.Name)
	})
}

// The guessed address of the server that is cut off is that of a client agent on the same machine.
func TestRemoveWithClientAgentAtGuessedAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		cluster.Partition("server-3")
		client := cluster.Client("client-1", nomad.WithAddresses(cluster.URL("client-1"), cluster.URL("server-1"), cluster.URL("server-2")))
		assert.ErrorIs(t, maintain.Remove(t.Context(), client, "server-3"), survey.ErrNotChecked)
		assert.Empty(t, receivers(cluster, forceLeave))
	})
}

// Just after the leader's death, the others still forward requests to it.
func TestRemoveWaitsForElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		noConnection := nomadtest.Status(500, "rpc error: failed to get conn: dial tcp 127.0.0.1:4647: connect: connection refused")
		for _, agent := range cluster.Agents() {
			agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if r.URL.Query().Has("stale") {
					next(w, r)
					return
				}
				noConnection(w, r, next)
			}, nomadtest.On("/v1/status/leader"), nomadtest.For(15*time.Second))
		}
		var reasons []error
		onWait := survey.WithOnWait(func(reason error) { reasons = append(reasons, reason) })
		require.NoError(t, maintain.Remove(t.Context(), cluster.Client("server-1"), dead.Name, urls(cluster), onWait))
		require.NotEmpty(t, reasons)
		assert.ErrorContains(t, reasons[0], "requires a leader")
	})
}

// Only one server can be reached, as through a tunnel, and the leader is running.
func TestRemoveLeaderThatCannotBeReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		off := nomadtest.New(t, nomadtest.Names("off")).Agent("off")
		off.Stop()
		refusing := survey.WithAddress(func(nomad.Member) string { return off.URL() })
		err := maintain.Remove(within(t, 30*time.Second), cluster.Client("server-2"), "server-1", refusing)
		assert.ErrorContains(t, err, "server-1.global is still named as the leader")
		assert.Empty(t, receivers(cluster, forceLeave))
	})
}

// The pool lists server-3 as left, although it still responds.
func TestRemoveServerThatIsShuttingDown(t *testing.T) {
	for _, stops := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			cluster.Partition("server-3")
			client := cluster.Client("server-1")
			began := time.Now()
			require.ErrorContains(t, maintain.Remove(t.Context(), client, "server-3", urls(cluster)), "still responds")
			require.Zero(t, time.Since(began), "a server that has only failed is refused at once")

			require.NoError(t, client.Agent.ForceLeave(t.Context(), "server-3.global"))
			if stops {
				time.AfterFunc(15*time.Second, cluster.Agent("server-3").Stop)
				assert.NoError(t, maintain.Remove(t.Context(), client, "server-3", urls(cluster)))
				assert.GreaterOrEqual(t, time.Since(began), 15*time.Second)
				return
			}
			assert.ErrorIs(t, maintain.Remove(t.Context(), client, "server-3", urls(cluster)), nomad.ErrConflict)
			assert.Equal(t, 20*time.Second, time.Since(began))
		})
	}
}

// Until the election has ended, the other servers do not report their health.
func TestRemoveLeaderThatHasJustDied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		time.AfterFunc(40*time.Second, cluster.Agent("server-3").Stop)
		hang := cluster.Agent("server-1").Inject(nomadtest.Stall(), nomadtest.On("health"), nomadtest.For(10*time.Second))
		cluster.Agent("server-2").Inject(nomadtest.Stall(), nomadtest.On("health"), nomadtest.For(10*time.Second))
		client := cluster.Client("server-1", nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")))
		require.NoError(t, maintain.Remove(t.Context(), client, "server-3"))
		assert.NotZero(t, hang.Hits())
	})
}

// Callers take ErrNotFound to mean that nothing is left to do.
func TestRemoveReportsOnlyGoneServerAsNotFound(t *testing.T) {
	for want, remove := range map[string]func(*testing.T, *nomadtest.Cluster) error{
		`unknown region "globl"`: func(t *testing.T, c *nomadtest.Cluster) error {
			return maintain.Remove(t.Context(), c.Client("server-1"), "server-5", urls(c), survey.WithRegions("globl"))
		},
		"server-5.global is not in the region eu": func(t *testing.T, c *nomadtest.Cluster) error {
			return maintain.Remove(t.Context(), c.Client("server-1"), "server-5.global", urls(c), survey.WithRegions("eu"))
		},
		"server-5.global is not in": func(t *testing.T, c *nomadtest.Cluster) error {
			return maintain.Remove(t.Context(), c.Client("server-1"), "server-5", urls(c), survey.WithRegions("eu"))
		},
		"server-2.global may still list it": func(t *testing.T, c *nomadtest.Cluster) error {
			c.Agent("server-2").Inject(nomadtest.Stall())
			return maintain.Remove(t.Context(), c.Client("server-1"), "server-9", urls(c))
		},
		"none of them knows a leader": func(t *testing.T, c *nomadtest.Cluster) error {
			return maintain.Remove(t.Context(), c.AddServer("fresh", nomadtest.Unjoined(), nomadtest.Expect(3)).Client(), "server-5", urls(c))
		},
		"404 page not found": func(t *testing.T, c *nomadtest.Cluster) error {
			c.Agent("server-1").Inject(nomadtest.Status(404, "404 page not found"), nomadtest.On("force-leave"))
			err := maintain.Remove(t.Context(), c.Client("server-1"), "server-5", urls(c))
			assert.ErrorAs(t, err, new(*nomad.APIError))
			return err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster, _ := withDeadServer(t)
			err := remove(t, cluster)
			assert.ErrorContains(t, err, want)
			assert.NotErrorIs(t, err, nomad.ErrNotFound, want)
		})
	}
}

func TestRemoveAgainBesideRegionThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		cluster.Agent("server-6").Inject(nomadtest.Stall())
		require.NoError(t, maintain.Remove(t.Context(), cluster.Client("server-1"), dead.Name, urls(cluster)))
		assert.ErrorIs(t, maintain.Remove(t.Context(), cluster.Client("server-1"), dead.Name, urls(cluster)), nomad.ErrNotFound)
	})
}

// The leader was started after server-5 had died, so it does not list that voter.
func TestRemoveVoterThatLeaderDoesNotList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		editMembers(cluster.Agent("server-1"), func(members *nomad.Members) {
			members.Members = slices.DeleteFunc(members.Members, func(m nomad.Member) bool { return m.Name == dead.Name })
		})
		err := maintain.Remove(t.Context(), cluster.Client("server-2"), dead.Name, urls(cluster))
		assert.ErrorContains(t, err, "nomad operator raft remove-peer -peer-id="+dead.ID())
	})
}

func TestRemoveRefuses(t *testing.T) {
	const replaced = "has been replaced by"
	// heirAt makes a server claim the gossip address of the dead one in its own list of members.
	heirAt := func(c *nomadtest.Cluster, dead nomad.Member) *nomadtest.Agent {
		heir := c.AddServer("heir", nomadtest.Unjoined(), nomadtest.Expect(3))
		editMembers(heir, func(members *nomad.Members) { members.Members[0].Port = dead.Port })
		return heir
	}
	for name, test := range map[string]struct {
		// change returns the agent that responds at the dead server's address, or nil.
		change func(*nomadtest.Cluster, nomad.Member) *nomadtest.Agent
		reason string
	}{
		"a replacement that has not joined runs at its address": {heirAt, replaced + " a server that is running at its address"},
		"a replacement is a member, and another agent has the address": {func(c *nomadtest.Cluster, dead nomad.Member) *nomadtest.Agent {
			c.AddServer("heir").SetTag("id", dead.ID())
			return c.Agent("server-2")
		}, replaced + " heir.global"},
		"something fails at its address": {func(c *nomadtest.Cluster, _ nomad.Member) *nomadtest.Agent {
			broken := c.AddClientAgent("broken")
			broken.Inject(nomadtest.Status(500, "broken"))
			return broken
		}, "cannot tell whether server-5.global has stopped"},
		"the leader cannot be reached": {func(c *nomadtest.Cluster, _ nomad.Member) *nomadtest.Agent {
			c.Agent("server-1").Inject(nomadtest.Reset())
			return nil
		}, "the leader server-1.global cannot be reached at its own address"},
		"another server takes over the leader's address": {func(c *nomadtest.Cluster, _ nomad.Member) *nomadtest.Agent {
			c.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if !r.URL.Query().Has("stale") { // This request follows the look.
					editMembers(c.Agent("server-1"), func(members *nomad.Members) { members.ServerName = "server-3" })
				}
				next(w, r)
			}, nomadtest.On("/v1/status/leader"))
			return nil
		}, "another agent than server-1.global responds at "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, dead := withDeadServer(t)
				atAddress := cmp.Or(test.change(cluster, dead), cluster.Agent(dead.Name))
				addresses := survey.WithAddress(func(m nomad.Member) string {
					if m.Name == dead.Name {
						return atAddress.URL()
					}
					return cluster.URL(m.Name)
				})
				assert.ErrorContains(t, maintain.Remove(t.Context(), cluster.Client("server-2"), dead.Name, addresses), test.reason)
				assert.Empty(t, receivers(cluster, forceLeave))
			})
		})
	}
}

// A prune at a follower would remove the replacement from Raft.
func TestRemoveServerThatIsReplacedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, dead := withDeadServer(t)
		leader := cluster.Agent("server-1")
		cluster.Agent("server-2").Inject(testkit.KeepMember(dead))
		leader.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			next(w, r)
			editMembers(leader, func(members *nomad.Members) {
				members.Members = append(members.Members, nomad.Member{Name: "heir.global", Status: nomad.StatusAlive, Tags: dead.Tags})
			})
		}, nomadtest.On("/v1/status/peers"), nomadtest.Times(1))
		assert.ErrorContains(t, maintain.Remove(t.Context(), leader.Client(), dead.Name, urls(cluster)), "has been replaced by heir.global")
		assert.Equal(t, []string{"server-1"}, receivers(cluster, forceLeave))
	})
}

// The server to remove no longer responds, but gossip lists it as alive, so Remove waits.
func TestRemoveWhoseAgentFails(t *testing.T) {
	inSetUps(t, "two_slow_503s", fiveServers, []setUp{oneServer}, func(s *site) {
		s.old[1].Inject(nomadtest.Reset())
		time.AfterFunc(40*time.Second, s.old[1].Stop)
		var requests atomic.Int32
		began := time.Now()
		s.old[0].Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if time.Since(began) >= 10*time.Second && requests.Add(1) <= 2 {
				slow503(w)
				return
			}
			next(w, r)
		}, nomadtest.On("members"))
		require.NoError(s.t, maintain.Remove(within(s.t, 10*time.Minute), s.client, s.old[1].MemberName()))
		assert.Greater(s.t, requests.Load(), int32(2))
	})
	inSetUps(t, "for_good", threeServers, []setUp{oneServer}, func(s *site) {
		s.old[1].Inject(nomadtest.Reset())
		time.AfterFunc(15*time.Second, s.old[0].Stop)
		began := time.Now()
		assert.ErrorContains(s.t, maintain.Remove(within(s.t, time.Hour), s.client, s.old[1].MemberName()), useDiscovery)
		assert.InDelta(s.t, 120, time.Since(began).Seconds(), 10)
	})
	inSetUps(t, "from_the_start", threeServers, []setUp{oneServer}, func(s *site) {
		s.old[0].Stop()
		began := time.Now()
		assert.ErrorContains(s.t, maintain.Remove(within(s.t, time.Hour), s.client, s.old[0].MemberName()), useDiscovery)
		assert.Less(s.t, time.Since(began), 10*time.Second)
	})
}
