package maintain

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
)

// findConflict returns an ErrConflict if joining the sides would cost data or a vote, or has done so.
func (r *round) findConflict() error {
	for i, a := range r.sides {
		for _, b := range r.sides[i+1:] {
			if err := checkOneCluster(a, b); err != nil {
				return err
			}
		}
	}
	for _, server := range r.servers {
		if err := r.checkTarget(server); err != nil {
			return err
		}
	}
	if r.maker.members == nil {
		return nil
	}
	// Other servers may have come with the targets, or have made a join themselves.
	for m := range r.maker.members.All() {
		isNew := m.Status == nomad.StatusAlive && !r.first.listsAsAlive(m)
		if isNew || m.Name == reach.ResponderName(r.maker.members) {
			if err := r.checkIdentity(m); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOneCluster returns an ErrConflict if two sides are separate clusters with the same region name.
func checkOneCluster(a, b *side) error {
	if hasTakenPeersAddress(a, b) || hasTakenPeersAddress(b, a) {
		return separateClusters(a, b, "that use the same Raft address", a.ownPeers, b.ownPeers)
	}
	for _, region := range slices.Sorted(maps.Keys(a.peers)) {
		if len(a.peers[region]) > 0 && len(b.peers[region]) > 0 && !overlap(a.peers[region], b.peers[region]) {
			return separateClusters(a, b, "of the region "+show.Message(region, 100), a.peers[region], b.peers[region])
		}
	}
	return nil
}

// hasTakenPeersAddress reports whether one is a cluster of its own at the Raft address of a dead peer of
// other. Both then have that peer. So does a server that has left a region which has shrunk to one server,
// but it knows no leader and does not list that server.
func hasTakenPeersAddress(one, other *side) bool {
	if !mayBeSplit(one, other) || len(one.ownPeers) > 1 {
		return false
	}
	peer := one.ownPeers[0]
	host, _, _ := net.SplitHostPort(peer)
	self, isKnown := one.self()
	isThatPeer := one.leader == peer || reach.RaftAddress(self) == peer || !isKnown && one.host() == host
	if other.leader != "" {
		return isThatPeer && other.leader != peer
	}
	_, listsAnother := other.find(func(m nomad.Member) bool { return reach.RaftAddress(m) == peer && m.ID() != self.ID() })
	return isThatPeer && listsAnother
}

func separateClusters(a, b *side, kind string, peersOfA, peersOfB []string) error {
	list := func(peers []string) string { return "[" + show.Message(strings.Join(peers, " "), 300) + "]" }
	return refuse(nomad.ErrConflict, "%s and %s are separate clusters %s, with the Raft peers %s and %s; "+
		"they were not joined, because one could lose its data; stop a new server that has bootstrap_expect = 1, "+
		"and start it again without that setting and with an empty data directory",
		a.address, b.address, kind, list(peersOfA), list(peersOfB))
}

// findDoubt returns an error if a conflict with a server cannot be ruled out, because one of two sides
// that know a region has not listed its peers.
func (r *round) findDoubt(server *targetServer) error {
	for _, own := range slices.Concat(server.sides, server.fellows) {
		for _, other := range r.sides {
			if own == other || own.sharesPeer(other) {
				continue
			}
			for _, pair := range [][2]*side{{own, other}, {other, own}} {
				a, b := pair[0], pair[1]
				for _, region := range slices.Sorted(maps.Keys(a.peersErr)) {
					if b.mayHaveDataIn(region) {
						return fmt.Errorf("%s has not listed the Raft peers of the region %s: %w", a.address, show.Message(region, 100), a.peersErr[region])
					}
				}
			}
		}
	}
	return nil
}

// findInPools returns the first member of any side that satisfies match, and reports whether there is one.
func (r *round) findInPools(match func(nomad.Member) bool) (nomad.Member, bool) {
	for _, s := range r.sides {
		if m, ok := s.find(func(m nomad.Member) bool { return match(m) && !r.mayBeOutdated(s, m) }); ok {
			return m, true
		}
	}
	return nomad.Member{}, false
}

// mayBeOutdated reports whether to ignore a side's entry for a member of another region, where the name may
// have been removed. That region's own list decides if there is one. Otherwise the entry counts only while
// it can still prevent a join.
func (r *round) mayBeOutdated(s *side, m nomad.Member) bool {
	if m.Region() == s.members.ServerRegion || !isDead(m) {
		return false
	}
	_, isReplaced := s.members.Replacement(m)
	return isReplaced || slices.ContainsFunc(r.sides, func(other *side) bool {
		self, ok := other.self()
		return ok && self.Region() == m.Region() && s.listsAsAlive(self)
	})
}

// checkTarget returns an ErrConflict if a server, or a fellow that would come with it, takes the place of
// a member with another name.
func (r *round) checkTarget(server *targetServer) error {
	for _, fellow := range server.fellows {
		self, _ := fellow.self()
		if err := r.checkIdentity(self); err != nil {
			return err
		}
	}
	if self, ok := server.self(); ok {
		return r.checkIdentity(self)
	}
	if member, ok := server.listedBy(r.maker); ok {
		return r.checkIdentity(member)
	}
	dead, ok := r.findInPools(func(m nomad.Member) bool { return isDead(m) && server.isAt(m) && m.Name != server.name })
	if !ok {
		return nil
	}
	if server.name != "" {
		return takesPlaceOf(server.name, "address", dead)
	}
	// A server that does not respond may be that member. One with peers is left to whyNameless.
	isEmpty := slices.ContainsFunc(server.sides, (*side).isEmpty) || len(server.sides) == 0 && len(r.nameless()) > 0
	if !isEmpty {
		return nil
	}
	return fmt.Errorf("%w; if the server has that name, which it cannot tell before it has joined, give its address as %s",
		takesPlaceOf("the server at "+server.joinAddress, "address", dead), show.Operand(dead.Name+"/"+dead.SerfAddr().String()))
}

// checkIdentity returns an ErrConflict if a server has the address or the ID of a member with another name.
func (r *round) checkIdentity(server nomad.Member) error {
	hasID := func(m nomad.Member) bool { return m.Name != server.Name && m.ID() != "" && m.ID() == server.ID() }
	other, ok := r.findInPools(hasID)
	if ok && other.Status == nomad.StatusAlive {
		return refuse(nomad.ErrConflict, "%s has the ID of the running server %s, as from a cloned image, so only one of them can vote; "+
			"stop the new one, and start it again with an empty data directory",
			show.Line(server.Name), show.Line(other.Name))
	}
	if ok {
		return takesPlaceOf(server.Name, "ID", other)
	}
	hasAddress := func(m nomad.Member) bool {
		sameRaftAddress := m.Tags["port"] != "" && reach.RaftAddress(m) == reach.RaftAddress(server)
		return m.Name != server.Name && (m.SerfAddr() == server.SerfAddr() || sameRaftAddress)
	}
	if other, ok := r.findInPools(hasAddress); ok {
		return takesPlaceOf(server.Name, "address", other)
	}
	return nil
}

// takesPlaceOf returns the error for a server that has the address or the ID of a dead member.
func takesPlaceOf(server, what string, dead nomad.Member) error {
	return refuse(nomad.ErrConflict, "%s has the %s of the member %s, and would lose its vote; stop it, remove %s, start it, and join it",
		show.Line(server), what, dead, show.Line(dead.Name))
}

// whyNameless returns an error while a server at a member's address may yet tell that it has another name.
// Raft feeds whatever runs at a peer's address, and the server accepts the token once it has caught up. One
// with peers but no leader never will, and is what a member looks like that was restarted with its data.
func (r *round) whyNameless(server *targetServer) error {
	_, hasName := server.self()
	member, isListed := r.findInPools(func(m nomad.Member) bool { return m.Status != nomad.StatusLeaving && server.isAt(m) })
	if hasName || server.name != "" || server.isJoined() || !isListed {
		return nil
	}
	if !isDead(member) && r.maker.members != nil && member.Region() != r.maker.members.ServerRegion {
		return nil // The token need not be valid in that region.
	}
	if !slices.ContainsFunc(server.sides, func(s *side) bool { return s.isEmpty() || s.leader != "" }) {
		return nil
	}
	return fmt.Errorf("this is the address of the member %s, but the server there refuses to tell its name; if it is that one, give its address as %s",
		member, show.Operand(member.Name+"/"+member.SerfAddr().String()))
}
