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
	"github.com/nomad-go/nomad/survey"
)

func TestNewServerThatExpectsOneIsRefusedAtOnce(t *testing.T) {
	for _, role := range []string{"target", "maker", "beyond an empty maker"} {
		inRaftLabs(t, role, func(l raftLab) {
			stranger, fresh, began := l.stranger(), l.empty("fresh"), time.Now()
			maker, targets := l.old, agents{fresh, stranger}
			switch role {
			case "maker":
				maker, targets = stranger, agents{l.old}
			case "beyond an empty maker":
				maker, targets = fresh, agents{l.old, stranger}
			}
			err := l.joinAt(maker, targets, l.open())
			l.requireUntouched(err, nomad.ErrConflict)
			assert.ErrorContains(l.t, err, wipeAdvice)
			assert.Zero(l.t, time.Since(began))
		})
	}
}

// Such a server is its own only peer from the start, and elects itself about two seconds later.
func TestNewServerThatExpectsOneHasJustStarted(t *testing.T) {
	inRaftLabs(t, "target", func(l raftLab) {
		stranger, began := l.stranger(), time.Now()
		play(stranger, view{peers: [][]string{{stranger.RPCAddr()}}, unknown: step})
		err := l.joinAt(l.old, agents{stranger}, l.open())
		l.requireUntouched(err, nomad.ErrConflict)
		assert.ErrorContains(l.t, err, wipeAdvice)
		assert.LessOrEqual(l.t, time.Since(began), step+time.Second)
	})
}

func TestFollowerHidesNoStranger(t *testing.T) {
	for name, past := range histories {
		inRaftLabs(t, name, func(l raftLab) {
			follower, stranger := l.empty("follower"), l.stranger()
			l.gossip(follower, l.old)
			l.replay(follower, election, past(l, follower))
			l.requireUntouched(l.joinAt(l.old, agents{follower, stranger}, l.open()), nomad.ErrConflict)
			l.requireUntouched(l.joinAt(follower, agents{stranger}, l.open()), nomad.ErrConflict)
		})
	}
}

// rivals returns three servers that are a second cluster of the region global.
func (l raftLab) rivals() agents {
	return l.another(nomadtest.Servers(3, nomadtest.Names("rival-1", "rival-2", "rival-3"))).Agents()
}

func stop(servers ...*nomadtest.Agent) {
	for _, a := range servers {
		a.Stop()
	}
}

// joinRival tries to join two clusters, of which some have no quorum.
func (l raftLab) joinRival(without string, opts ...survey.Option) error {
	rivals := l.rivals()
	if without == "ours" || without == "both" {
		stop(l.Agents()[1:]...)
	}
	if without == "theirs" || without == "both" {
		stop(rivals[1:]...)
	}
	err := l.joinAt(l.old, rivals[:1], append(opts, l.open(rivals...))...)
	l.requireUntouched(err, nomad.ErrConflict, rivals...)
	return err
}

func TestSecondCluster(t *testing.T) {
	for _, without := range []string{"none", "ours", "theirs", "both"} {
		inRaftLabs(t, "without a leader: "+without, func(l raftLab) { l.joinRival(without) })
		inRaftLabs(t, "opt-out, without a leader: "+without, func(l raftLab) { l.joinRival(without, maintain.WithUncheckedJoins()) })
	}
}

// A server without a leader could also have been away while the others were replaced.
func TestSecondClusterWithoutLeaderIsNotCertain(t *testing.T) {
	for _, without := range []string{"ours", "theirs", "both"} {
		inRaftLabs(t, without, func(l raftLab) {
			err := l.joinRival(without)
			assert.ErrorContains(l.t, err, "may be separate clusters")
			assert.NotContains(l.t, fmt.Sprint(err), wipeAdvice)
		})
	}
}

func TestSecondClusterFallsSilent(t *testing.T) {
	inRaftLabs(t, "opt-out", func(l raftLab) {
		rivals := l.rivals()
		stop(rivals[1:]...)
		time.AfterFunc(time.Second/2, func() { rivals[0].Inject(nomadtest.Reset()) })
		l.requireUntouched(l.joinAt(l.old, rivals[:1], l.open(rivals...), maintain.WithUncheckedJoins()), nomad.ErrConflict, rivals...)
	})
}

// Both pools have a region eu, which only the other regions can ask.
func TestSecondClusterInThirdRegion(t *testing.T) {
	for _, hasLeader := range []bool{true, false} {
		inRaftLabs(t, fmt.Sprint("leader ", hasLeader), func(l raftLab) {
			l.AddServer("here", inEU, nomadtest.Expect(1))
			far := l.another(nomadtest.Servers(1, nomadtest.Names("us"), nomadtest.Region("us")), nomadtest.Servers(3, nomadtest.Names("a", "b", "c"), inEU))
			if !hasLeader {
				stop(far.Agent("b"), far.Agent("c"))
			}
			l.requireUntouched(l.joinAt(l.old, agents{far.Agent("us")}, atGossipAddress(far.Agent("us"))), nomad.ErrConflict, far.Agents()...)
		})
	}
}

// feed has Raft take a cluster of one for a dead peer. It soon shows the cluster's peers, but keeps its own data.
func (l raftLab) feed(stranger *nomadtest.Agent) {
	present := append(peersOf(l.old), stranger.RPCAddr())
	l.replay(stranger, 0, append([][]string{{stranger.RPCAddr()}}, slices.Repeat([][]string{present}, 30)...))
}

func TestRaftOverwritesThePeersOfAStranger(t *testing.T) {
	for _, isMaker := range []bool{false, true} {
		inRaftLabs(t, fmt.Sprint("maker ", isMaker), func(l raftLab) {
			stranger := l.stranger()
			l.deadPeerAt(stranger)
			l.feed(stranger)
			maker, target := l.old, stranger
			if isMaker {
				maker, target = target, maker
			}
			l.requireUntouched(l.joinAt(maker, agents{target}, l.open()), nomad.ErrConflict)
		})
	}
}

// The server is empty at first, and cannot be joined. It is then started again with bootstrap_expect = 1.
func TestEmptyServerReturnsAsStranger(t *testing.T) {
	inRaftLab(t, "at a dead peer's address", false, func(l raftLab) {
		const restart = 2500 * time.Millisecond
		stranger := l.stranger()
		l.deadPeerAt(stranger)
		stranger.Inject(nomadtest.Status(200, "[]"), nomadtest.On(peersPath), nomadtest.For(restart))
		l.old.Inject(nomadtest.Status(200, `{"num_joined": 0, "error": "connection refused"}`), nomadtest.On("join"), nomadtest.For(restart))
		time.AfterFunc(restart, l.old.ForgetRequests)
		l.requireUntouched(l.joinAt(l.old, agents{stranger}, l.open()), nomad.ErrConflict)
	})
}

// A server was rebuilt at a dead peer's address, so it has the cluster's peers and leader. But its retry_join has led it
// to a second cluster of eu.
func TestSecondClusterBehindRaftPeer(t *testing.T) {
	inRaftLab(t, "target", false, func(l raftLab) {
		l.AddServer("here", inEU, nomadtest.Expect(1))
		rebuilt, there := l.empty("rebuilt"), l.AddServer("there", inEU, nomadtest.Unjoined(), nomadtest.Expect(1))
		l.gossip(rebuilt, there)
		l.deadPeerAt(rebuilt)
		l.replay(rebuilt, 0, slices.Repeat([][]string{append(peersOf(l.old), rebuilt.RPCAddr())}, 30))
		l.requireUntouched(l.joinAt(l.old, agents{rebuilt}, l.open()), nomad.ErrConflict)
	})
}
