package maintain_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
)

// election is how long a follower names no leader if it loses one while it reads the log.
const election = 3 * time.Second

// A history returns the sets of peers that the lab's cluster has had.
type history func(l raftLab, follower *nomadtest.Agent) [][]string

var originals = []string{"192.0.2.1:4647", "192.0.2.2:4647", "192.0.2.3:4647"}

func replacedOne(l raftLab, _ *nomadtest.Agent) [][]string {
	return [][]string{originals[:1], originals[:2], {originals[1], l.old.RPCAddr()}}
}

func replacedThree(l raftLab, _ *nomadtest.Agent) [][]string {
	return [][]string{originals, originals, append(slices.Clip(originals), l.old.RPCAddr())}
}

// beganHere is the history of a cluster whose first server had the follower's address.
func beganHere(l raftLab, follower *nomadtest.Agent) [][]string {
	return [][]string{{follower.RPCAddr()}, {follower.RPCAddr()}, {follower.RPCAddr(), l.old.RPCAddr()}}
}

func beganAtLeader(l raftLab, _ *nomadtest.Agent) [][]string {
	return [][]string{{l.Leader().RPCAddr()}, {l.Leader().RPCAddr()}}
}

var histories = map[string]history{"one original": replacedOne, "three originals": replacedThree, "itself": beganHere, "the leader": beganAtLeader}

// follow has a follower read the log in each role, and once in this call and once after an earlier join. A second
// server is still to be joined meanwhile.
func follow(t *testing.T, name string, past history, unknown time.Duration) {
	for _, role := range []string{"target", "maker"} {
		for _, joined := range []string{"in this call", "before"} {
			inRaftLabs(t, fmt.Sprintf("%s, %s, joined %s", name, role, joined), func(l raftLab) {
				follower, second := l.empty("follower"), l.empty("second")
				maker, targets := l.old, agents{follower, second}
				if role == "maker" {
					maker, targets = follower, agents{l.old, second}
				}
				replay := func() { l.replay(follower, unknown, past(l, follower)) }
				if joined == "before" {
					l.gossip(follower, l.old)
					replay()
				} else {
					afterJoin(maker, replay)
				}
				l.requireOneCluster(l.joinAt(maker, targets, l.open()), l.old, follower, second)
			})
		}
	}
}

func TestFollowerNamesTheLeader(t *testing.T) {
	for name, past := range histories {
		if name != "itself" {
			follow(t, name, past, 0)
		}
	}
}

func TestFollowerIsItsOwnOnlyPeer(t *testing.T) { follow(t, "itself", beganHere, 0) }

func TestFollowerNamesNoLeader(t *testing.T) {
	for name, past := range histories {
		follow(t, name, past, election)
	}
}

// Another region passes a request on to any server, which can be the follower.
func TestFollowerThroughAnotherRegion(t *testing.T) {
	for name, past := range histories {
		for _, unknown := range []time.Duration{0, election} {
			for _, region := range []string{"global", "eu"} {
				inRaftLabs(t, fmt.Sprintf("%s, no leader for %v, maker in %s", name, unknown, region), func(l raftLab) {
					far := l.AddServer("far", inEU, nomadtest.Expect(1))
					follower, second := l.empty("follower"), l.empty("second")
					maker := map[string]*nomadtest.Agent{"global": l.old, "eu": far}[region]
					afterJoin(maker, func() {
						l.replay(follower, unknown, past(l, follower))
						play(far, view{peers: past(l, follower), leader: l.Leader().RPCAddr(), unknown: unknown})
					})
					l.requireOneCluster(l.joinAt(maker, agents{follower, second, far}, l.open()), l.old, follower, second)
				})
			}
		}
	}
}

// The follower is neither the maker nor a target, and only one of two servers of eu happens to ask it.
func TestFollowerOfAnotherRegionIsNotInvolved(t *testing.T) {
	inRaftLabs(t, "two regions are federated with a third", func(l raftLab) {
		far, other := l.AddServer("far", inEU, nomadtest.Expect(1)), l.AddServer("other", inEU)
		us := l.AddServer("us", nomadtest.Region("us"), nomadtest.Unjoined(), nomadtest.Expect(1))
		play(far, view{peers: replacedThree(l, nil), leader: l.Leader().RPCAddr()})
		assert.NoError(l.t, l.joinAt(far, agents{us}, atGossipAddress(far, other, us, l.old)))
	})
}

// joinFed joins a server that was rebuilt at a dead peer's address, and that Raft is feeding already.
func (l raftLab) joinFed(past history, unknown time.Duration, isMaker bool) (*nomadtest.Agent, error) {
	follower := l.empty("follower")
	l.deadPeerAt(follower)
	present := append(peersOf(l.old), follower.RPCAddr())
	l.replay(follower, unknown, append(past(l, follower), slices.Repeat([][]string{present}, 5)...))
	if isMaker {
		return follower, l.joinAt(follower, agents{l.old}, l.open())
	}
	return follower, maintain.Join(within(l.t, 30*time.Second), l.old.Client(), []string{"follower.global/" + follower.SerfAddr()}, l.open())
}

func TestFollowerIsFedBeforeItsJoin(t *testing.T) {
	for name, past := range histories {
		for _, isMaker := range []bool{false, true} {
			if name != "itself" {
				inRaftLabs(t, fmt.Sprintf("%s, maker %v", name, isMaker), func(l raftLab) {
					follower, err := l.joinFed(past, 0, isMaker)
					l.requireOneCluster(err, l.old, follower)
				})
			}
		}
	}
}

// These followers look exactly like a second cluster. Join may refuse them, but not with the advice to wipe a disk.
func TestFollowerThatCannotBeToldApart(t *testing.T) {
	check := func(l raftLab, err error) {
		if err != nil {
			assert.ErrorIs(l.t, err, nomad.ErrConflict)
		}
		assert.NotContains(l.t, fmt.Sprint(err), wipeAdvice)
		assert.NotContains(l.t, fmt.Sprint(err), "not joined")
	}
	for _, isMaker := range []bool{false, true} {
		inRaftLabs(t, fmt.Sprint("its own only peer before its join, maker ", isMaker), func(l raftLab) {
			_, err := l.joinFed(beganHere, 0, isMaker)
			check(l, err)
		})
		inRaftLabs(t, fmt.Sprint("no leader before its join, maker ", isMaker), func(l raftLab) {
			_, err := l.joinFed(replacedThree, election, isMaker)
			check(l, err)
		})
	}
	inRaftLabs(t, "it is cut off from Raft after its join", func(l raftLab) {
		follower := l.empty("follower")
		afterJoin(l.old, func() { l.replay(follower, time.Hour, slices.Repeat([][]string{originals}, 30)) })
		check(l, l.joinAt(l.old, agents{follower}, l.open()))
	})
}
