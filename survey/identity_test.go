package survey_test

import (
	"context"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

const otherCluster = ": another cluster with the same server names responds at the gossip addresses, " +
	"and the report describes that cluster"

// newTwin returns a cluster of three servers that have the names, and the gossip and Raft addresses,
// of the servers of original, but other IDs.
func newTwin(t *testing.T, original *nomadtest.Cluster) *nomadtest.Cluster {
	twin := nomadtest.New(t, nomadtest.Servers(3))
	for _, agent := range twin.Agents() {
		agent.SetTag("id", "twin-of-"+agent.ServerID())
		agent.Inject(nomadtest.Status(200, `"`+original.Agent("server-1").RPCAddr()+`"`), nomadtest.On("/v1/status/leader"))
		listing(agent, func(members []nomad.Member) []nomad.Member {
			for i, m := range members {
				name := strings.TrimSuffix(m.Name, ".global")
				members[i].Port = netip.MustParseAddrPort(original.Agent(name).SerfAddr()).Port()
				_, members[i].Tags["port"], _ = strings.Cut(original.Agent(name).RPCAddr(), ":")
			}
			return members
		})
	}
	return twin
}

// TestClusterWithSameNames asks a follower of production, which has lost a server. The guessed
// addresses lead to the healthy servers of staging.
func TestClusterWithSameNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		staging := nomadtest.New(t, nomadtest.Servers(3))
		production := newTwin(t, staging)
		production.Agent("server-3").Stop()
		// In nomadtest, production's first report would end the polling before staging has been found.
		production.Agent("server-2").Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On("/v1/operator/"))
		want := production.URL("server-2") + otherCluster

		seen := lookAt(t, production, "server-2", urls(staging))
		require.Equal(t, "global: server-1 leads, 1 more can fail safely", seen.String(), "this is staging")
		require.Len(t, seen.Problems, 1)
		assert.EqualError(t, seen.Problems[0], want)

		client := production.Client("server-2")
		_, _, err := waitFor(t, time.Minute, client, urls(staging))
		assert.EqualError(t, err, "timed out: "+want)
		_, _, err = waitFor(t, time.Minute, client, urls(staging), survey.WithUncheckedServers())
		assert.EqualError(t, err, "timed out: "+want)
	})
}

// TestIDsOfGivenAgent has a follower whose member list differs from the leader's in its IDs.
func TestIDsOfGivenAgent(t *testing.T) {
	for name, test := range map[string]struct {
		// ids has the ID of each server that the follower lists. The value "same" keeps the leader's ID.
		ids            map[string]string
		leaderHasNoIDs bool
		isOtherCluster bool
	}{
		"all three differ":      {ids: map[string]string{"server-1": "a", "server-2": "b", "server-3": "c"}, isOtherCluster: true},
		"both of two differ":    {ids: map[string]string{"server-1": "a", "server-2": "b"}, isOtherCluster: true},
		"two of three differ":   {ids: map[string]string{"server-1": "a", "server-2": "b", "server-3": "same"}},
		"the only one differs":  {ids: map[string]string{"server-2": "b"}},
		"the follower has none": {ids: map[string]string{"server-1": "", "server-2": "", "server-3": ""}},
		"the leader has none":   {ids: map[string]string{"server-1": "a", "server-2": "b"}, leaderHasNoIDs: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				listing(cluster.Agent("server-2"), func(members []nomad.Member) (listed []nomad.Member) {
					for _, m := range members {
						id, isListed := test.ids[strings.TrimSuffix(m.Name, ".global")]
						if id != "same" {
							m.Tags["id"] = id
						}
						if isListed {
							listed = append(listed, m)
						}
					}
					return listed
				})
				if test.leaderHasNoIDs {
					for _, agent := range cluster.Agents() {
						agent.SetTag("id", "")
					}
				}
				seen := lookAt(t, cluster, "server-1 server-2")
				if !test.isOtherCluster {
					assert.Empty(t, seen.Problems)
					return
				}
				require.Len(t, seen.Problems, 1)
				assert.EqualError(t, seen.Problems[0], cluster.URL("server-2")+otherCluster)
			})
		})
	}
}

// TestSameNamesAtOtherAddresses gives Look agents of two clusters that share only their server names.
func TestSameNamesAtOtherAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		other := newTwin(t, nomadtest.New(t, nomadtest.Servers(3)))
		seen, err := survey.Look(t.Context(), []*nomad.Client{cluster.Client("server-1"), other.Client("server-2")}, urls(cluster))
		require.NoError(t, err)
		require.Len(t, seen.Problems, 1)
		assert.ErrorContains(t, seen.Problems[0], "not in the same gossip pool")
	})
}

// TestWaitForRebuiltServer has a follower that was rebuilt with its old name and address, and has not
// joined. Raft still replicates to the address, so the follower names the leader and the leader calls
// it healthy. Its member list is the only sign, and must count although the ID in it is new.
func TestWaitForRebuiltServer(t *testing.T) {
	for _, given := range []string{"server-1", "server-2", "server-3"} {
		t.Run(given, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				listing(cluster.Agent("server-3"), func(members []nomad.Member) []nomad.Member {
					members = only("server-3.global")(members)
					members[0].Tags["id"] = "rebuilt"
					return members
				})
				leader, err := cluster.Client("server-3").Status.Leader(t.Context())
				require.NoError(t, err)
				require.Equal(t, cluster.Agent("server-1").RPCAddr(), leader)

				_, _, err = waitFor(t, time.Minute, cluster.Client(given), urls(cluster))
				require.ErrorIs(t, err, context.DeadlineExceeded)
				assert.NotContains(t, err.Error(), "another cluster")
				if given != "server-3" { // The rebuilt server itself knows no other server to compare with.
					assert.ErrorContains(t, err, "server-3.global is isolated")
				}
			})
		})
	}
}

// TestClusterWithSameNamesAndDeadServer has a follower whose member list has two names in common with
// the leader's. Neither list has the second server as alive, but its ID must count too.
func TestClusterWithSameNamesAndDeadServer(t *testing.T) {
	for _, status := range []nomad.MemberStatus{nomad.StatusFailed, nomad.StatusLeaving, nomad.StatusLeft} {
		t.Run(string(status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				cluster.Agent("server-3").Stop()
				setStatus := func(members []nomad.Member) []nomad.Member {
					for i, m := range members {
						if m.Name == "server-3.global" {
							members[i].Status = status
						}
					}
					return members
				}
				listing(cluster.Agent("server-1"), setStatus)
				listing(cluster.Agent("server-2"), func(members []nomad.Member) []nomad.Member {
					members = only("server-2.global", "server-3.global")(members)
					return withOtherIDs(setStatus(members))
				})
				seen := lookAt(t, cluster, "server-1 server-2")
				require.Len(t, seen.Problems, 1)
				assert.EqualError(t, seen.Problems[0], cluster.URL("server-2")+otherCluster)
			})
		})
	}
}

// withOtherIDs gives each member a different server ID, as a cluster with the same names has.
func withOtherIDs(members []nomad.Member) []nomad.Member {
	for _, m := range members {
		m.Tags["id"] = "twin-of-" + m.ID()
	}
	return members
}

// TestClientAgentOfClusterWithSameNames asks a client agent whose servers have the same names and
// gossip addresses as those at the guessed addresses, but other IDs.
func TestClientAgentOfClusterWithSameNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		require.Empty(t, lookAt(t, cluster, "client-1").Problems)

		listing(cluster.Agent("client-1"), withOtherIDs)
		seen := lookAt(t, cluster, "client-1")
		require.Len(t, seen.Problems, 1)
		assert.EqualError(t, seen.Problems[0], cluster.URL("client-1")+otherCluster)
	})
}

// TestLoadBalancerAfterHostNames has three servers that are given by host name, and then a load
// balancer. It takes the members from a healthy server, and the leader from a server that is cut off.
func TestLoadBalancerAfterHostNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Partition("server-3")
		network := newHosts(cluster, 4646)
		for _, agent := range cluster.Agents() {
			network.routes[agent.Name()] = func(*http.Request) *nomadtest.Agent { return agent }
		}
		network.routes["lb"] = func(r *http.Request) *nomadtest.Agent {
			if r.URL.Path == "/v1/status/leader" {
				return cluster.Agent("server-3")
			}
			return cluster.Agent("server-2")
		}
		var clients []*nomad.Client
		for _, host := range []string{"server-1", "server-2", "server-3", "lb"} {
			clients = append(clients, network.client(t, nomad.WithAddress("http://"+host)))
		}

		seen, err := survey.Look(t.Context(), clients)
		require.NoError(t, err)
		servers := seen.Regions[0].Servers
		require.Len(t, servers, 3)
		require.Contains(t, servers[2].Problem, "cannot reach the leader")
		assert.Equal(t, "http://server-2", servers[1].Address)
		assert.Empty(t, servers[1].Problem)
	})
}

// TestSharedGossipAddressWithUnknownLeader has two servers that work in Raft although they advertise
// the same gossip address. One of them does not say who leads, which does not mean that it knows no
// leader.
func TestSharedGossipAddressWithUnknownLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, agent := range cluster.Agents() {
			listing(agent, func(members []nomad.Member) []nomad.Member {
				for i, m := range members {
					if m.Name != "server-1.global" {
						members[i].Addr = netip.MustParseAddr("127.0.0.2")
						members[i].Port = 4648
					}
				}
				return members
			})
		}
		fault := cluster.Agent("server-3").Inject(nomadtest.Status(403, "Forbidden"), nomadtest.On("/v1/status/leader"))

		seen := lookAt(t, cluster, "server-1 server-2 server-3")
		require.Positive(t, fault.Hits())
		assert.ErrorContains(t, seen.MayStop(), "server-3.global has been replaced: server-2.global is running at its address")
	})
}

// TestServerWithSameNameAtOtherGossipAddress gives Look a server that has not joined and knows no
// leader. It has the name of a healthy server of the cluster, but another gossip address.
func TestServerWithSameNameAtOtherGossipAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		namesake := nomadtest.New(t).AddServer("server-3", nomadtest.Unjoined())
		_, err := namesake.Client().Status.Leader(t.Context())
		require.ErrorIs(t, err, nomad.ErrNoLeader)

		seen, err := survey.Look(t.Context(), []*nomad.Client{cluster.Client("server-1"), namesake.Client()}, urls(cluster))
		require.NoError(t, err)
		server := seen.Regions[0].Servers[2]
		assert.Equal(t, cluster.URL("server-3"), server.Address)
		assert.NoError(t, server.NotChecked)
		require.Len(t, seen.Problems, 1)
		assert.ErrorContains(t, seen.Problems[0], namesake.URL()+": it responds as server-3.global, which is not in the same gossip pool")
	})
}
