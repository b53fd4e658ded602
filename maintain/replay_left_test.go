package maintain_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// An empty server counts the members of its region whatever their status, and takes one that it cannot reach for empty.
// Here it had joined the last server of a cluster without a quorum, which has then left with its data.
func TestEmptyServersMemberHasLeft(t *testing.T) {
	for _, status := range []nomad.MemberStatus{nomad.StatusLeaving, nomad.StatusLeft} {
		for _, isMaker := range []bool{false, true} {
			inRaftLab(t, fmt.Sprintf("%s, maker %v", status, isMaker), false, func(l raftLab) {
				stop(l.Agents()...)
				maker, target := l.empty("a"), l.empty("b")
				alsoList(maker, func() nomad.Member { return memberAt(l.old, l.old.MemberName(), status) })
				if !isMaker {
					maker, target = target, maker
				}
				err := l.joinAt(maker, agents{target}, l.open())
				l.requireUntouched(err, survey.ErrNotChecked)
				assert.ErrorContains(l.t, err, "force-leave -prune "+l.old.MemberName())
			})
		}
	}
}

// falseStart returns three empty servers of the region eu. The first has met another one, which has left.
func (l raftLab) falseStart() (fresh agents, gone *nomadtest.Agent) {
	fresh, gone = agents{l.empty("a", inEU), l.empty("b", inEU), l.empty("c", inEU)}, l.empty("gone", inEU)
	l.gossip(fresh[0], gone)
	gone.Leave()
	return fresh, gone
}

func TestBootstrapAfterFalseStart(t *testing.T) {
	inRaftLabs(t, "the server is back, and is a target", func(l raftLab) {
		fresh, gone := l.falseStart()
		gone.Start()
		err := maintain.Join(within(l.t, 30*time.Second), fresh[0].Client(), []string{"gone.eu/" + gone.SerfAddr(), fresh[1].SerfAddr()}, l.open())
		l.requireOneCluster(err, fresh[0], fresh[1], gone)
	})
	inRaftLabs(t, "with the opt-out", func(l raftLab) {
		fresh, _ := l.falseStart()
		l.requireOneCluster(l.joinAt(fresh[0], fresh[1:], l.open(), maintain.WithUncheckedJoins()), fresh[0], fresh...)
	})
	inRaftLab(t, "its name was pruned", false, func(l raftLab) {
		fresh, gone := l.falseStart()
		assert.NoError(l.t, fresh[0].Client().Agent.ForceLeave(l.t.Context(), gone.MemberName(), nomad.RemoveFromMembers()))
		l.requireOneCluster(l.joinAt(fresh[0], fresh[1:], l.open()), fresh[0], fresh...)
	})
}

// The servers of eu have left long ago. Only those that were running at that time list them.
func TestRetiredRegionIsFoundedAgain(t *testing.T) {
	for _, way := range []string{"at once", "one by one", "from the new side"} {
		inRaftLabs(t, way, func(l raftLab) {
			machine := l.empty("machine")
			machine.Stop()
			retired := memberAt(machine, "retired.eu", nomad.StatusLeft)
			retired.Tags["region"] = "eu"
			for _, lister := range l.Agents()[:3] {
				alsoList(lister, func() nomad.Member { return retired })
			}
			fresh := agents{l.empty("a", inEU), l.empty("b", inEU), l.empty("c", inEU)}
			var err error
			switch way {
			case "at once":
				err = l.joinAt(l.old, fresh, l.open())
			case "one by one":
				assert.NoError(l.t, l.joinAt(l.old, fresh[:1], l.open()))
				assert.NoError(l.t, l.joinAt(l.old, fresh[1:2], l.open()))
				err = l.joinAt(l.old, fresh[2:], l.open())
			case "from the new side":
				err = l.joinAt(fresh[0], agents{fresh[1], fresh[2], l.old}, l.open())
			}
			l.requireOneCluster(err, fresh[0], fresh...)
		})
	}
}

func TestMemberHasLeftClusterWithData(t *testing.T) {
	inRaftLabs(t, "two new servers", func(l raftLab) {
		l.Agent("server-3").Leave()
		fresh := agents{l.empty("a"), l.empty("b")}
		l.requireOneCluster(l.joinAt(l.old, fresh, l.open()), l.old, fresh...)
	})
}

// leavingAt lists a member that has crashed and was forced to leave. It is leaving until gossip notices its death.
func (l raftLab) leavingAt(a *nomadtest.Agent, name string) {
	noticed := time.Now().Add(10 * time.Second)
	for _, lister := range l.Agents()[:3] {
		alsoList(lister, func() nomad.Member {
			if time.Now().Before(noticed) {
				return memberAt(a, name, nomad.StatusLeaving)
			}
			return memberAt(a, name, nomad.StatusLeft)
		})
	}
}

func TestAddressOfLeavingMember(t *testing.T) {
	inRaftLabs(t, "another name", func(l raftLab) {
		fresh := l.empty("fresh")
		l.leavingAt(fresh, "dead.global")
		l.requireUntouched(l.joinAt(l.old, agents{fresh}, l.open()), nomad.ErrConflict)
	})
}

func TestAddressOfLeavingMemberWithItsName(t *testing.T) {
	inRaftLabs(t, "the address begins with the name", func(l raftLab) {
		fresh := l.empty("fresh")
		l.leavingAt(fresh, fresh.MemberName())
		err := maintain.Join(within(l.t, 30*time.Second), l.old.Client(), []string{"fresh.global/" + fresh.SerfAddr()}, l.open())
		l.requireOneCluster(err, l.old, fresh)
	})
}

// departed returns a server that has left the lab's cluster and was started again. Until it joins, it
// responds like a real one with a Raft snapshot, which accepts the token, has its former peers, knows no
// leader, and lists only itself.
func (l raftLab) departed() *nomadtest.Agent {
	departed := l.lab.empty("departed")
	members, err := departed.Client().Agent.Members(l.t.Context())
	require.NoError(l.t, err)
	require.Len(l.t, members.Members, 1)
	entry := members.Members[0]
	entry.Status = nomad.StatusLeft
	for _, lister := range l.Agents()[:3] {
		alsoList(lister, func() nomad.Member { return entry })
	}
	formerPeers := append(peersOf(l.old), departed.RPCAddr())
	departed.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if isFromPeersOf(r) || !r.URL.Query().Has("stale") || len(peersOf(departed)) > 0 {
			next(w, r)
			return
		}
		reply(w, r, formerPeers)
	}, nomadtest.On(peersPath))
	return departed
}

func TestJoinWithDepartedServerInList(t *testing.T) {
	for _, position := range []int{0, 1, 3} {
		inRaftLabs(t, fmt.Sprint("at position ", position), func(l raftLab) {
			departed := l.departed()
			client := listing(slices.Insert(slices.Clone(l.Agents()[:3]), position, departed)...)
			err := maintain.Join(within(l.t, 30*time.Second), client, []string{departed.SerfAddr()}, l.open())
			l.requireOneCluster(err, l.old, departed)
		})
	}
}

// The server has its former peers, but no member lists it any more, so it may have been removed.
func TestForgottenServerStaysOut(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{allServers, allDiscovers}, func(s *site) {
		forgotten := s.start(s.newIP(), nomadtest.Unjoined())
		peers := append(peersOf(s.old[1]), forgotten.RPCAddr())
		forgotten.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if isFromPeersOf(r) || !r.URL.Query().Has("stale") || len(peersOf(forgotten)) > 0 {
				next(w, r)
				return
			}
			reply(w, r, peers)
		}, nomadtest.On(peersPath))
		s.connect(forgotten, s.old[0], s.old[1])
		require.ErrorContains(s.t, s.join(s.ipOf(s.old[0])), "add its gossip address to those to join")
		require.Len(s.t, peersOf(s.old[0]), 3)

		require.NoError(s.t, s.join(s.ipOf(forgotten)))
		assert.Len(s.t, peersOf(s.old[0]), 4, "it joins if its own gossip address is given")
	})
}
