package maintain_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// replaceFirst follows the manual for the first server, which is dead.
func (s *site) replaceFirst(ip string) {
	err := s.remove(s.old[0])
	if s.setUp == oneServer {
		assert.ErrorContains(s.t, err, useDiscovery, "Remove")
		assert.ErrorContains(s.t, s.join(ip), useDiscovery, "Join")
		assert.ErrorContains(s.t, s.gate(), useDiscovery, "the gate")
		return
	}
	require.NoError(s.t, err, "Remove")
	s.boot(ip, nomadtest.Unjoined())
	require.NoError(s.t, s.join(ip), "Join")
	if s.setUp == oneTooMany {
		assert.ErrorContains(s.t, s.join(ip), leaveOut, "Join again")
		assert.ErrorContains(s.t, s.gate(), leaveOut, "the gate")
		return
	}
	require.NoError(s.t, s.join(ip), "Join again")
	require.NoError(s.t, s.gate(), "the gate")
}

func TestDeadServer(t *testing.T) {
	inSetUps(t, "new_address", threeServers, allSetUps, func(s *site) { s.replaceFirst(s.newIP()) })
	inSetUps(t, "in_place", threeServers, allSetUps, func(s *site) { s.replaceFirst(s.ipOf(s.old[0])) })
	inSetUps(t, "new_address", grownToFive, allSetUps, func(s *site) { s.replaceFirst(s.newIP()) })
	inSetUps(t, "in_place", fiveServers, []setUp{allServers, oneDiscovers}, func(s *site) { s.replaceFirst(s.ipOf(s.old[0])) })
	inSetUps(t, "machine_off", threeServers, allSetUps, func(s *site) {
		s.hangs = true
		s.replaceFirst(s.newIP())
	})
}

// Four servers have one to spare, but the Client lists five, or they expect five.
func TestGateBeforeTheReplacement(t *testing.T) {
	test := func(s *site) {
		require.NoError(s.t, s.remove(s.old[0]), "Remove")
		assert.ErrorContains(s.t, s.gate(), leaveOut, "the gate")
	}
	inSetUps(t, "", grownToFive, listings, test)
	inSetUps(t, "", fiveServers, listings, test)
}

func TestTwoDeadServers(t *testing.T) {
	able := []setUp{allServers, oneDiscovers, allDiscovers, agentFirst, loadBalancer}
	inTurn := func(opts ...nomadtest.AgentOption) func(*site) {
		return func(s *site) {
			s.old[1].Stop()
			for _, dead := range s.old[:2] {
				require.NoError(s.t, s.remove(dead), "Remove")
				require.NoError(s.t, s.join(s.ipOf(s.start(s.newIP(), opts...))), "Join")
			}
			require.NoError(s.t, s.gate(), "the gate")
		}
	}
	inSetUps(t, "in_turn", fiveServers, able, inTurn(nomadtest.Unjoined()))
	inSetUps(t, "in_turn,joins_itself", grownToFive, able, inTurn())
	// The first Join adds nothing, and so cannot tell the second address from that of a server which starts late.
	inSetUps(t, "both_removed_first,joins_itself", fiveServers, []setUp{allServers}, func(s *site) {
		s.retire(s.old[:2]...)
		assert.ErrorContains(s.t, s.join(s.ipOf(s.start(s.newIP()))), leaveOut, "Join")
		require.NoError(s.t, s.join(s.ipOf(s.start(s.newIP()))), "Join")
	})
	inSetUps(t, "both_removed_first", fiveServers, able, func(s *site) {
		s.old[1].Stop()
		require.NoError(s.t, s.remove(s.old[0]), "Remove")
		require.NoError(s.t, s.remove(s.old[1]), "Remove")
		for range 2 {
			require.NoError(s.t, s.join(s.ipOf(s.start(s.newIP(), nomadtest.Unjoined()))), "Join")
		}
		require.NoError(s.t, s.gate(), "the gate")
	})
}

// The targets are members already, and the server that is to be added is only among the Client's addresses.
func TestListedServerStartsLate(t *testing.T) {
	test := func(s *site) {
		late := s.old[s.servers-1]
		s.retire(late)
		assert.ErrorContains(s.t, s.join(s.ipOf(s.old[0])), leaveOut, "Join, while it does not start")
		s.boot(s.ipOf(late))
		require.NoError(s.t, s.join(s.ipOf(s.old[0])), "Join")
		assert.Equal(s.t, s.servers, s.running(), "Join has returned before the server started")
	}
	inSetUps(t, "", threeServers, listings, test)
	inSetUps(t, "", grownToFive, listings, test)
}

// With ACLs, a boot script without a token sees only the Raft peers.
func TestJoinWithoutMembers(t *testing.T) {
	refuse := func(a *nomadtest.Agent) {
		a.Inject(refusal, nomadtest.On("members", "/v1/nodes"))
	}
	inSetUps(t, "", threeServers, listings, func(s *site) {
		s.retire(s.old[0])
		for _, a := range s.Agents() {
			refuse(a)
		}
		assert.ErrorContains(s.t, s.join(s.ipOf(s.old[1])), leaveOut, "Join of a member, while a server is missing")
		fresh := s.start(s.newIP())
		refuse(fresh)
		require.NoError(s.t, s.join(s.ipOf(fresh)), "Join of one that has joined by itself")
	})
}

func TestTwoRegions(t *testing.T) {
	inSetUps(t, "dead_server", threeServers, []setUp{allServers, oneDiscovers, loadBalancer}, func(s *site) {
		s.addRegion(threeServers)
		s.replaceFirst(s.newIP())
		require.NoError(s.t, s.gateOf(""), "the gate for all regions")
	})
	inSetUps(t, "the_other_was_shrunk", threeServers, []setUp{allServers}, func(s *site) {
		s.retire(s.addRegion(fiveServers)[3:]...)
		s.replaceFirst(s.newIP())
	})
	inSetUps(t, "both_listed", threeServers, []setUp{allServers}, func(s *site) {
		eu := s.addRegion(threeServers)
		s.connect(append(s.old[:3:3], eu...)...)
		s.replaceFirst(s.newIP())
		require.NoError(s.t, s.gateOf("eu"), "the gate for eu")
	})
	// The servers of the other region do not make up for the one that is missing.
	inSetUps(t, "before_the_replacement", grownToFive, []setUp{allServers, agentFirst}, func(s *site) {
		s.addRegion(threeServers)
		require.NoError(s.t, s.remove(s.old[0]), "Remove")
		assert.ErrorContains(s.t, s.gate(), leaveOut, "the gate")
		assert.ErrorContains(s.t, s.gateOf(""), leaveOut, "the gate for all regions")
		assert.ErrorContains(s.t, s.join(s.ipOf(s.old[1])), leaveOut, "Join")
	})
	inSetUps(t, "only_the_dead_one_listed", threeServers, []setUp{allServers}, func(s *site) {
		eu := s.addRegion(fiveServers)
		s.connect(s.old[0], eu[0])
		require.NoError(s.t, s.remove(eu[0]), "Remove")
		assert.ErrorContains(s.t, s.gateOf("eu"), leaveOut, "the gate for eu")
	})
	inSetUps(t, "roll", threeServers, []setUp{allDiscovers}, func(s *site) {
		s.addRegion(threeServers)
		s.replaceAll(s.oldFirst)
	})
}

// The Client lists the second server twice, and the first has been replaced.
func TestAddressIsListedTwice(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{allServers}, func(s *site) {
		s.connect(s.old[0], s.old[1], s.old[2], s.old[1])
		s.replaceFirst(s.newIP())
	})
}
