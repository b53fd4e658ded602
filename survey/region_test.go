package survey_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// leader is what a leader reports of its servers, as real ones do: every 2 s it asks those that respond.
type leader struct {
	Healthy          bool
	FailureTolerance int
	Servers          []raftReport
}

type raftReport struct {
	ID, Name, LastContact  string
	Address, SerfStatus    string `json:",omitempty"`
	LastIndex              int
	Leader, Healthy, Voter bool
}

// reporting has the leader of the region global report what update makes of three servers in good health. update is called with the
// number of the report.
func reporting(cluster *nomadtest.Cluster, update func(n int, l *leader)) {
	started := time.Now()
	fault := func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.FormValue("region") != "global" {
			next(w, r)
			return
		}
		n := int(time.Since(started) / (2 * time.Second))
		l := leader{FailureTolerance: 1}
		for i, agent := range cluster.Agents()[:3] {
			l.Servers = append(l.Servers, raftReport{ID: agent.ServerID(), Name: agent.MemberName(), LastContact: fmt.Sprintf("%dms", 10+n), LastIndex: 100 + n, Healthy: true, Voter: true})
			if l.Servers[i].Leader = i == 0; i == 0 {
				l.Servers[i].LastContact = "0s"
			}
		}
		if update(n, &l); len(l.Servers) == 0 || slices.ContainsFunc(l.Servers, func(s raftReport) bool { return !s.Healthy }) {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		json.NewEncoder(w).Encode(l)
	}
	for _, agent := range cluster.Agents() {
		agent.Inject(fault, nomadtest.On("/v1/operator/autopilot/health"))
	}
}

// regionsByReport returns the named regions, or all regions, as their leaders report them. It asks
// no server at its own address.
func regionsByReport(t *testing.T, client *nomad.Client, names ...string) ([]*survey.Region, error) {
	noServer := survey.WithServers(func(nomad.Member) bool { return false })
	cluster, err := survey.Look(t.Context(), []*nomad.Client{client}, survey.WithRegions(names...), noServer, survey.WithUncheckedServers())
	if err != nil {
		return nil, err
	}
	return cluster.Regions, nil
}

// mayStopByReport returns the result of Region.MayStop for a region of regionsByReport.
func mayStopByReport(t *testing.T, client *nomad.Client, region string) error {
	regions, err := regionsByReport(t, client, region)
	if err != nil {
		return err
	}
	return regions[0].MayStop()
}

// TestMayStop has everything in which one more server cannot be stopped, though gossip or the leader calls all well.
func TestMayStop(t *testing.T) {
	for name, test := range map[string]struct {
		report func(n int, l *leader)
		change func(cluster *nomadtest.Cluster)
		want   string // a regular expression; empty for yes
	}{
		"all is well": {},
		"crashed a moment ago": {
			report: func(_ int, l *leader) { l.Servers[2].LastContact = "50ms" },
			want:   "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"crashed after its response in a round that was published after the question": {
			report: func(n int, l *leader) {
				l.Servers[2].LastContact, l.Servers[2].LastIndex = fmt.Sprintf("%dms", 50+min(n, 1)), 200
			},
			want: "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"restarted, and crashed before it had heard from the leader": {
			report: func(_ int, l *leader) { l.Servers[2].LastContact, l.Servers[2].LastIndex = "0s", 200 },
			want:   "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"restarted after the question, and has not heard from the leader": {
			report: func(n int, l *leader) {
				if n >= 2 {
					l.Servers[2].LastContact = "0s"
				}
			},
			want: "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"restarted, and back": {
			report: func(n int, l *leader) {
				if n == 0 {
					l.Servers[2].LastContact = "0s"
				}
			},
		},
		"a former leader hangs": {
			report: func(_ int, l *leader) {
				l.Servers[2] = raftReport{ID: l.Servers[2].ID, Name: l.Servers[2].Name, LastContact: "0s", Voter: true}
				l.FailureTolerance = 0
			},
			want: "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"a full disk": {
			report: func(_ int, l *leader) { l.Servers[1].LastIndex = 42 },
			want:   "^server-2.global is still catching up with the leader; region global has no server to spare$",
		},
		"a little behind, as in a busy cluster": {report: func(_ int, l *leader) { l.Servers[1].LastIndex-- }},
		"new, and without its data": {
			report: func(_ int, l *leader) { l.Servers[1].ID = "former" },
			want:   "^server-2.global has a new ID, but Raft still lists its old one; region global has no server to spare$",
		},
		"new, and not promoted yet": {
			report: func(_ int, l *leader) { l.Servers[1].Voter, l.FailureTolerance = false, 0 },
			want:   "^server-2.global is not a voter yet; region global has no server to spare$",
		},
		"not in Raft": {
			report: func(_ int, l *leader) { l.Servers, l.FailureTolerance = l.Servers[:2], 0 },
			want:   "^server-3.global is not in the Raft configuration; region global has no server to spare$",
		},
		"silent for one round": {
			report: func(n int, l *leader) {
				if n == 1 {
					l.Servers[2].LastContact = "10ms"
				}
			},
			want: "^server-3.global did not respond to the leader; region global has no server to spare$",
		},
		"unhealthy": {
			report: func(_ int, l *leader) { l.Servers[1].Healthy, l.FailureTolerance = false, 0 },
			want:   "^server-2.global is unhealthy according to the leader; region global has no server to spare$",
		},
		"a new leader, which knows nothing yet": {
			report: func(_ int, l *leader) { l.Servers = nil },
			want:   "^region global: a leader was just elected, and has no health report yet$",
		},
		"in Raft only": {
			report: func(_ int, l *leader) {
				l.Servers = append(l.Servers, raftReport{ID: "x", Name: "x.global", Healthy: true, Voter: true})
			},
			want: "^region global: the leader lists x.global in Raft, but it is not in the gossip pool; region global has no server to spare$",
		},
		"pruned a moment ago": {
			report: func(_ int, l *leader) {
				l.Servers = append(l.Servers, raftReport{ID: "x", Name: "x.global", SerfStatus: "alive"}, raftReport{ID: "y"})
			},
			want: "^region global: the leader lists x.global in Raft, but it is not in the gossip pool; region global: the leader lists the server with the ID y in Raft, ",
		},
		"marked as left": {
			report: func(_ int, l *leader) { l.Servers, l.FailureTolerance = l.Servers[:2], 1 },
			change: func(cluster *nomadtest.Cluster) { cluster.Agent("server-3").Leave() },
			want:   "^server-3.global left: start it, or remove it with nomad server force-leave -prune, run on a server of its region$",
		},
		"failed": {
			report: func(_ int, l *leader) { l.Servers[2].Healthy, l.FailureTolerance = false, 0 },
			change: func(cluster *nomadtest.Cluster) { cluster.Agent("server-3").Stop() },
			want:   "^server-3.global failed; region global has no server to spare$",
		},
		"no quorum": {
			change: func(cluster *nomadtest.Cluster) { cluster.Agent("server-2").Stop(); cluster.Agent("server-3").Stop() },
			want:   "^region global: no cluster leader; server-2.global failed; server-3.global failed$",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
				reporting(cluster, func(n int, l *leader) {
					if test.report != nil {
						test.report(n, l)
					}
				})
				if test.change != nil {
					test.change(cluster)
				}
				err := mayStopByReport(t, cluster.Client("server-1"), "global")
				if test.want == "" {
					assert.NoError(t, err)
				} else {
					require.Error(t, err)
					assert.Regexp(t, test.want, err.Error())
				}
			})
		})
	}
}

// TestOnlyVoterWithNewAddress has servers that have joined a region's only server after its IP address
// changed. They do not become voters, and the report marks no server as the leader.
func TestOnlyVoterWithNewAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		reporting(cluster, func(_ int, l *leader) {
			l.FailureTolerance = 0
			l.Servers[0].Address = "192.0.2.1:4647"
			l.Servers[0].Leader = false
			l.Servers[1].Voter = false
			l.Servers[2].Voter = false
			l.Servers[2].LastContact = "50ms" // This server has stopped responding to the leader.
		})

		servers := lookAt(t, cluster, "server-1").Regions[0].Servers
		require.Len(t, servers, 3)
		assert.Contains(t, servers[0].Problem, "is still in Raft as 192.0.2.1:4647")
		assert.Equal(t, "is not a voter yet", servers[1].Problem)
		assert.Contains(t, servers[2].Problem, "did not respond to the leader")
	})
}

// TestUnresponsiveServerHasNotMoved has reports in which no other server votes, but which do not show
// an only voter at an old address. An outage recovery must not be advised then.
func TestUnresponsiveServerHasNotMoved(t *testing.T) {
	for name, isVoter := range map[string]bool{"a voter at its own address": true, "no voter and no address": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				reporting(cluster, func(_ int, l *leader) {
					l.Servers[0].Voter = false
					l.Servers[1].Voter = false
					l.Servers[2].Voter = isVoter
					l.Servers[2].LastContact = "50ms"
					if isVoter {
						l.Servers[2].Address = cluster.Agent("server-3").RPCAddr()
					}
				})

				servers := lookAt(t, cluster, "server-1").Regions[0].Servers
				require.Len(t, servers, 3)
				assert.Contains(t, servers[2].Problem, "did not respond to the leader")
			})
		})
	}
}

// TestFewerServersThanExpected asks a server that started after others were lost, and never heard of them.
func TestFewerServersThanExpected(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Expect(5)))
	assert.EqualError(t, mayStopByReport(t, cluster.Client("server-1"), "global"),
		"region global: it has 2 of the 5 servers that bootstrap_expect asks for; region global: no cluster leader")
}

// TestFewerServersOnPurpose has a region that was made smaller. Its servers still have the bootstrap_expect that they started with.
func TestFewerServersOnPurpose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		client := cluster.Client("server-1")
		for _, name := range []string{"server-4", "server-5"} {
			cluster.Agent(name).Leave()
			require.NoError(t, client.Agent.ForceLeave(t.Context(), name+".global", nomad.RemoveFromMembers()))
		}
		assert.NoError(t, mayStopByReport(t, client, "global"))
	})
}

// TestRegionsWithoutToken asks regions with a token that none knows, that only one knows, and that lacks a capability.
func TestRegionsWithoutToken(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ACLs())
	client := cluster.Client("server-1")
	denied := nomadtest.Status(403, "Permission denied")
	regions, err := regionsByReport(t, client)
	require.NoError(t, err)
	assert.NoError(t, regions[1].MayStop())
	assert.Equal(t, "[eu: server-4 leads, 0 more can fail safely global: server-1 leads, 1 more can fail safely]", fmt.Sprint(regions))

	reader := cluster.Client("server-1", nomad.WithToken(nomadtest.NodeReadToken))
	err = mayStopByReport(t, reader, "global")
	assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
	assert.ErrorContains(t, err, "the ACL token lacks operator:read")

	cluster.Agent("server-4").Inject(denied, nomadtest.On("/v1/operator/", "/v1/acl/"))
	regions, err = regionsByReport(t, cluster.Client("server-4"), "eu")
	require.NoError(t, err)
	require.Len(t, regions, 1)
	assert.Equal(t, "server-4.eu", regions[0].Leader)
	assert.Nil(t, regions[0].FailureTolerance)
	assert.ErrorContains(t, regions[0].MayStop(), "region eu: it does not know the ACL token")

	err = mayStopByReport(t, client, "mars")
	assert.ErrorIs(t, err, nomad.ErrNotFound)
	assert.ErrorContains(t, err, `unknown region "mars"; known regions: eu, global`)
}

// TestUnknownRegion has a Region about which nothing is known.
func TestUnknownRegion(t *testing.T) {
	assert.ErrorContains(t, survey.Region{Name: "eu"}.MayStop(), "it is unknown how many more servers can fail")
}

// TestWorkloadIdentity has a valid token that acl/token/self does not find.
func TestWorkloadIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		agent.Inject(nomadtest.Status(404, "ACL token not found"), nomadtest.On("/v1/acl/token/self"))
		err := mayStopByReport(t, agent.Client(nomad.WithToken(nomadtest.NodeReadToken)), "global")
		assert.ErrorContains(t, err, "the ACL token lacks operator:read")
	})
}

// TestNewLeader has a leader that has no report yet. Its response is the same as that of a client agent which is being stopped.
func TestNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		const empty = `{"Healthy":false,"FailureTolerance":0,"Leader":"","Voters":null,"Servers":null}`
		for _, name := range []string{"server-2", "client-1"} {
			cluster.Agent(name).Inject(nomadtest.Status(429, empty), nomadtest.On("/v1/operator/autopilot/health"))
			assert.EqualError(t, mayStopByReport(t, cluster.Client(name), "global"), "region global: a leader was just elected, and has no health report yet")
		}
	})
}

// TestMayStopWithSlowAgent checks that an agent which is too slow for the timeout of the leader's
// report counts as a temporary failure.
func TestMayStopWithSlowAgent(t *testing.T) {
	for _, delay := range []time.Duration{2 * time.Second, 5 * time.Second, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1")
			agent.Inject(nomadtest.Delay(delay))
			err := mayStopByReport(t, agent.Client(), "global")
			assert.ErrorIs(t, err, nomad.ErrUnavailable, "with a delay of %v", delay)
			assert.ErrorIs(t, err, context.DeadlineExceeded, "with a delay of %v", delay)
		})
	}
}

func TestStringOfServerWithUnknownHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		assert.Equal(t, "server-1.global: healthy", lookAt(t, cluster, "server-1").Regions[0].Servers[0].String())

		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		survivor := lookAt(t, cluster, "server-1").Regions[0].Servers[0]
		require.False(t, survivor.Healthy)
		assert.Equal(t, "server-1.global: health unknown", survivor.String())
	})
}
