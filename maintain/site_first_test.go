package maintain_test

// In these tests, a Client with discovery outlives the server at its only address.

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// The program runs on while its only address is given to a server of another cluster.
func TestFirstAddressIsReused(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{oneDiscovers}, func(s *site) {
		s.retire(s.old[0])
		s.start(s.newIP())
		s.use()
		stranger := s.start(s.ipOf(s.old[0]), nomadtest.Unjoined(), nomadtest.Expect(1))
		asked := s.forbidToken(stranger)
		require.NoError(s.t, s.gate(), "the gate")
		require.NoError(s.t, s.remove(s.old[1]), "Remove")
		require.NoError(s.t, s.join(s.ipOf(s.start(s.newIP(), nomadtest.Unjoined()))), "Join")
		require.Len(s.t, peersOf(stranger), 1, "Join has added the new server to the other cluster")
		require.NoError(s.t, s.gate(), "the gate")
		assert.NotZero(s.t, asked.Hits())
	})
}

// The first address is reused while its dead server is still a Raft peer, so both clusters have that peer.
func TestFirstAddressIsReusedBeforeRemoval(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{oneDiscovers}, func(s *site) {
		s.old[0].Stop()
		s.use()
		stranger := s.start(s.ipOf(s.old[0]), nomadtest.Unjoined(), nomadtest.Expect(1))
		require.NoError(s.t, s.join(s.ipOf(s.start(s.newIP(), nomadtest.Unjoined()))), "Join")
		assert.Len(s.t, peersOf(stranger), 1, "Join has added the new server to the other cluster")
	})
}

// A program runs on while the only server that it lists is rebuilt, and then gives Join one of the others.
func TestOnlyListedServerIsRebuilt(t *testing.T) {
	test := func(rebuild func(s *site, ip string)) func(*site) {
		return func(s *site) {
			ip := s.ipOf(s.old[0])
			s.retire(s.old[0])
			s.use()
			rebuild(s, ip)
			assert.ErrorContains(s.t, s.join(s.ipOf(s.old[1])), ip+":4646: it is not in the same gossip pool")
			assert.NoError(s.t, s.join(ip))
			assert.Equal(s.t, s.servers, s.running())
		}
	}
	inSetUps(t, "running", threeServers, []setUp{oneDiscovers}, test(func(s *site, ip string) { s.start(ip, nomadtest.Unjoined()) }))
	inSetUps(t, "starts_late", threeServers, []setUp{oneDiscovers}, test(func(s *site, ip string) { s.boot(ip, nomadtest.Unjoined()) }))
}

// forbidToken fails the test if an agent gets the Client's token.
func (s *site) forbidToken(stranger *nomadtest.Agent) *nomadtest.Injection {
	return stranger.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		assert.Empty(s.t, r.Header.Get("X-Nomad-Token"), r.URL.Path)
		next(w, r)
	})
}

// The other cluster has three healthy servers, and ours has lost one, which is still a Raft peer.
func TestFirstNameLeadsToAnotherCluster(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{oneDiscovers}, func(s *site) {
		client, err := s.client.With(nomad.WithAddress("http://"+firstName+":4646"), nomad.WithDiscovery(0))
		require.NoError(s.t, err)
		s.client = client
		s.use()
		s.old[0].Stop()
		s.use()
		s.startOtherCluster()
		assert.ErrorContains(s.t, s.gate(), s.old[0].MemberName())
		assert.ErrorIs(s.t, s.remove(s.old[0]), nomad.ErrConflict)
	})
}

// Another healthy cluster has taken the first address, and then none of the Client's own servers responds.
func TestOnlyAnotherClusterResponds(t *testing.T) {
	for name, hangs := range map[string]bool{"refused": false, "machines_off": true} {
		inSetUps(t, name, threeServers, []setUp{oneDiscovers}, func(s *site) {
			s.retire(s.old[0])
			own := []*nomadtest.Agent{s.old[1], s.old[2], s.start(s.newIP())}
			time.Sleep(15 * time.Second)
			s.use()
			stranger := s.startOtherCluster()
			require.NoError(s.t, s.gate(), "the gate, before the outage")
			for _, server := range own {
				server.Stop()
			}
			s.hangs = hangs

			assert.ErrorContains(s.t, s.gate(), "another cluster", "the gate")
			assert.ErrorContains(s.t, s.join(s.ipOf(s.start(s.newIP(), nomadtest.Unjoined()))), "another cluster", "Join")
			assert.Len(s.t, peersOf(stranger), 3, "Join has added the new server to the other cluster")
		})
	}
}

// startOtherCluster starts another cluster of three servers, and returns the one that has taken the
// address of the site's first server.
func (s *site) startOtherCluster() *nomadtest.Agent {
	stranger := s.start(s.ipOf(s.old[0]), nomadtest.Unjoined(), nomadtest.Expect(1))
	for range 2 {
		_, err := stranger.Client().Agent.Join(s.t.Context(), s.start(s.newIP(), nomadtest.Unjoined()).SerfAddr())
		require.NoError(s.t, err)
	}
	return stranger
}

// With ACLs, the server refuses the token as one does that was rebuilt for this cluster.
func TestFirstAddressHasEmptyServerOfAnotherCluster(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{oneDiscovers}, func(s *site) {
		s.retire(s.old[0])
		s.use()
		stranger := s.start(s.ipOf(s.old[0]), nomadtest.Unjoined())
		refuseWhileEmpty(stranger)
		s.forbidToken(stranger)
		assert.ErrorContains(s.t, s.join(s.ipOf(s.start(s.newIP(), nomadtest.Unjoined()))), "not in the same gossip pool")
		assert.Empty(s.t, peersOf(stranger))
	})
}

// The removed server still shows the cluster's peers, but cannot reach its leader.
func TestFirstServerRunsAfterItsRemoval(t *testing.T) {
	inSetUps(t, "", grownToFive, []setUp{oneDiscovers}, func(s *site) {
		s.retire(s.old[0])
		s.start(s.newIP())
		s.use()
		s.Partition(s.old[0].MemberName())
		s.old[0].Start()
		require.Contains(s.t, peersOf(s.old[0]), s.old[1].RPCAddr())
		assert.NoError(s.t, s.gate())
		assert.NoError(s.t, s.remove(s.old[1]))
	})
}
