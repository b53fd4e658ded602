package ops

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// forgetMember removes a name from an agent's list of members. A real server forgets those that are
// down when it restarts.
func forgetMember(t *testing.T, agent *nomadtest.Agent, name string) {
	t.Helper()
	editMembers(t, agent, func(members []nomad.Member) []nomad.Member {
		return slices.DeleteFunc(members, func(m nomad.Member) bool { return m.Name == name })
	})
}

// editMembers makes an agent list the members that edit returns.
func editMembers(t *testing.T, agent *nomadtest.Agent, edit func([]nomad.Member) []nomad.Member) {
	t.Helper()
	agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
		response := httptest.NewRecorder()
		respond(response, r)
		var members nomad.Members
		assert.NoError(t, json.Unmarshal(response.Body.Bytes(), &members))
		members.Members = edit(members.Members)
		assert.NoError(t, json.NewEncoder(w).Encode(members))
	}, nomadtest.On("members"))
}

func gossipKeys(t *testing.T, agent *nomadtest.Agent) []nomad.Secret {
	t.Helper()
	keyring, err := agent.Client().Agent.ListKeys(t.Context())
	require.NoError(t, err)
	return slices.Collect(maps.Keys(keyring.Keys))
}

func TestRotationStopsForAServerThatOnlyOthersList(t *testing.T) {
	const (
		advice    = "would miss the change, because only some servers list it; if it is running, check .*; otherwise start it, or remove it with "
		removable = advice + "nomadops remove NAME$"
		wouldMiss = advice + "nomad server force-leave -prune NAME, run on each server that still lists it$"
	)
	for name, test := range map[string]struct {
		change func(*nomadtest.Cluster)
		absent string
		want   string
	}{
		"it has failed": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Stop() },
			absent: "server-3.global",
			want:   removable,
		},
		"it has left": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Leave() },
			absent: "server-3.global",
			want:   removable,
		},
		"it is running": {
			change: func(*nomadtest.Cluster) {},
			absent: "server-3.global",
			want:   wouldMiss,
		},
		"it is the only server of another region": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-5").Stop() },
			absent: "server-5.eu",
			want:   wouldMiss,
		},
		"it has been replaced": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Leave()
				c.Agent("server-4").SetTag("id", c.Agent("server-3").ServerID())
			},
			absent: "server-3.global",
			want:   "has been replaced by server-4.global",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.Servers(1, nomadtest.Region("eu")),
					nomadtest.GossipKey(randomGossipKey()))
				agent := cluster.Agent("server-1")
				before := gossipKeys(t, agent)
				test.change(cluster)
				forgetMember(t, agent, test.absent)

				keyFile := filepath.Join(t.TempDir(), "key")
				got := runAs(t, "nomadops", "rotate-key", "-out", keyFile, "-address", addresses(cluster))
				assert.Equal(t, 1, got.code)
				matches(t, got.out, `^check +failed +not ready: `+test.absent+" "+strings.ReplaceAll(test.want, "NAME", test.absent))
				assert.NoFileExists(t, keyFile)
				assert.Equal(t, before, gossipKeys(t, agent))
			})
		})
	}
}

// TestRotationChecksOtherRegions has a stopped server that only its own region lists. All regions
// share the gossip key, so -region must not keep the command from asking there.
func TestRotationChecksOtherRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(3, nomadtest.Region("eu")),
			nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		before := gossipKeys(t, agent)
		cluster.Agent("server-4").Stop()
		forgetMember(t, agent, "server-4.eu")

		// An agent in -address is always asked, so the command has to find server-2 by its port.
		other, err := url.Parse(cluster.URL("server-2"))
		require.NoError(t, err)
		keyFile := filepath.Join(t.TempDir(), "key")
		got := run(t, agent, "rotate-key", "-out", keyFile, "-region", "global", "-port", other.Port())
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^check +failed +not ready: server-4.eu would miss the change, because only some servers list it`)
		assert.NoFileExists(t, keyFile)
		assert.Equal(t, before, gossipKeys(t, agent))
	})
}

// TestRotationFindsAReplacementThatOnlyOthersList has an agent that does not list a server's
// replacement. A prune would remove the replacement from Raft, so it must not be advised.
func TestRotationFindsAReplacementThatOnlyOthersList(t *testing.T) {
	for _, forgotten := range [][]string{{"server-4.global"}, {"server-3.global", "server-4.global"}} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.GossipKey(randomGossipKey()))
			cluster.Agent("server-3").Leave()
			cluster.Agent("server-4").SetTag("id", cluster.Agent("server-3").ServerID())
			for _, name := range forgotten {
				forgetMember(t, cluster.Agent("server-1"), name)
			}

			got := runAs(t, "nomadops", "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster))
			assert.Equal(t, 1, got.code, forgotten)
			matches(t, got.out, `^check +failed +not ready: server-3.global has been replaced by server-4.global`)
			assert.NotContains(t, got.out+got.log, "force-leave", forgotten)
		})
	}
}

// TestRotationStopsWithoutALeader has a region in which only one server has returned from a power cut.
// No server lists the other two.
func TestRotationStopsWithoutALeader(t *testing.T) {
	for region, stopped := range map[string][]string{"global": {"server-2", "server-3"}, "eu": {"server-5", "server-6"}} {
		t.Run(region, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(3, nomadtest.Region("eu")),
					nomadtest.GossipKey(randomGossipKey()))
				before := gossipKeys(t, cluster.Agent("server-1"))
				for _, name := range stopped {
					cluster.Agent(name).Stop()
					for _, agent := range cluster.Agents() {
						forgetMember(t, agent, name+"."+region)
					}
				}

				keyFile := filepath.Join(t.TempDir(), "key")
				got := runAs(t, "nomadops", "rotate-key", "-out", keyFile, "-address", addresses(cluster))
				assert.Equal(t, 1, got.code)
				matches(t, got.out, `^check +failed +not ready: the region `+region+` has no leader`)
				assert.NoFileExists(t, keyFile)
				assert.Equal(t, before, gossipKeys(t, cluster.Agent("server-1")))
			})
		})
	}
}

// TestRotationGoesOnIfALeaderIsUnknown has a region whose server cannot be asked directly.
func TestRotationGoesOnIfALeaderIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")),
			nomadtest.GossipKey(randomGossipKey()))
		got := run(t, cluster.Agent("server-2"), "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
		assert.Equal(t, 0, got.code)
		matches(t, got.out, `^remove +done +keys removed: 1$`)
	})
}

func TestRotationStopsIfAServerFailsMidway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		before := gossipKeys(t, agent)
		agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			cluster.Agent("server-3").Stop()
			respond(w, r)
		}, nomadtest.On("keyring/install"))

		got := runAs(t, "nomadops", "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^verify +failed +not ready: server-3.global would miss the change`)
		assert.Subset(t, gossipKeys(t, agent), before)
	})
}

// TestRotationChecksMembersBeforeRemove has a server that stops during the last verification.
func TestRotationChecksMembersBeforeRemove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		before := gossipKeys(t, agent)
		stopServer := func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			cluster.Agent("server-3").Stop()
			respond(w, r)
		}
		agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			agent.Inject(stopServer, nomadtest.On("keyring/list"), nomadtest.Times(1))
			respond(w, r)
		}, nomadtest.On("keyring/use"))

		got := run(t, agent, "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^remove +failed +not ready: server-3.global would miss the change`)
		assert.Subset(t, gossipKeys(t, agent), before)
	})
}

// TestRotationStopsIfMembersFails has an agent that stops listing its members once the new key is
// installed. An earlier failure would end the command before its first step.
func TestRotationStopsIfMembersFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
		before := gossipKeys(t, agent)
		agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			agent.Inject(nomadtest.Status(500, "cannot list the members"), nomadtest.On("members"))
			respond(w, r)
		}, nomadtest.On("keyring/install"))

		got := run(t, agent, "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^verify +failed .*cannot list the members`)
		assert.Subset(t, gossipKeys(t, agent), before)
	})
}

// TestRotationComparesFullNames has a failed server-1.eu that the agent does not list. The running
// server-1.global must not stand in for it.
func TestRotationComparesFullNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(2, nomadtest.Region("eu")),
			nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		before := gossipKeys(t, agent)
		// Package nomadtest does not start two agents with the same name.
		failed := nomad.Member{Name: "server-1.eu", Status: nomad.StatusFailed, Tags: map[string]string{"region": "eu"}}
		editMembers(t, cluster.Agent("server-2"), func(members []nomad.Member) []nomad.Member {
			return append(members, failed)
		})

		keyFile := filepath.Join(t.TempDir(), "key")
		got := runAs(t, "nomadops", "rotate-key", "-out", keyFile, "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^check +failed +not ready: server-1.eu would miss the change, because only some servers list it`)
		assert.NoFileExists(t, keyFile)
		assert.Equal(t, before, gossipKeys(t, agent))
	})
}

func TestRotationStopsForALeavingServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(2), nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
		before := gossipKeys(t, agent)
		// In a pool of two, a running server that is forced to leave keeps the status leaving.
		require.NoError(t, agent.Client().Agent.ForceLeave(t.Context(), "server-2.global"))

		keyFile := filepath.Join(t.TempDir(), "key")
		got := run(t, agent, "rotate-key", "-out", keyFile)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^check +failed +not ready: server-2.global would miss the change, because its status is leaving`)
		assert.NoFileExists(t, keyFile)
		assert.Equal(t, before, gossipKeys(t, agent))
	})
}

// After a power cut, two of three servers are back, and do not list the third.
func TestRotationStopsForServersThatNobodyLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3, nomadtest.Expect(3)), nomadtest.GossipKey(randomGossipKey()))
		agent, all := cluster.Agent("server-1"), addresses(cluster)
		stranger := cluster.AddServer("stranger", nomadtest.Unjoined(), nomadtest.Expect(3))
		cluster.Agent("server-3").Stop()
		require.NoError(t, agent.Client().Agent.ForceLeave(t.Context(), "server-3.global", nomad.RemoveFromMembers()))
		before, keyFile := gossipKeys(t, agent), filepath.Join(t.TempDir(), "key")
		rotate := func(args ...string) result {
			return runAs(t, "nomadops", append([]string{"rotate-key", "-out", keyFile}, args...)...)
		}
		for args, want := range map[string]string{
			"-address " + agent.URL():                                     "lists 2 of the 3 servers .* use -allow-fewer",
			"-allow-fewer -address " + all:                                "an agent at -address may miss the change: .*refused",
			"-allow-fewer -address " + agent.URL() + "," + stranger.URL(): "an agent at -address may miss the change: .*not in the same gossip pool",
		} {
			got := rotate(strings.Fields(args)...)
			assert.Equal(t, 1, got.code, args)
			matches(t, got.out, `^check +failed +not ready: .*`+want)
		}
		require.Equal(t, before, gossipKeys(t, agent))

		got := rotate("-allow-fewer", "-address", agent.URL())
		assert.Zero(t, got.code, got.out+got.log)
		assert.NotEqual(t, before, gossipKeys(t, agent))
	})
}

// The certificate of a client agent does not have the name that is expected of the servers.
func TestRotationWithListedClientAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.MutualTLS(), nomadtest.GossipKey(randomGossipKey()))
		files := cluster.TLSFiles()
		got := runAs(t, "nomadops", "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster),
			"-ca-cert", files.CAFile, "-client-cert", files.CertFile, "-client-key", files.KeyFile, "-tls-server-name", "server.global.nomad")
		assert.Zero(t, got.code, got.out+got.log)
	})
}
