package maintain

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
)

// isDone reports whether a server is in the maker's pool. A successful join does not prove that, because
// the pool rejects a server whose name is taken. Nor does the maker's list alone, because gossip lists a
// dead server as alive for a while.
func (r *round) isDone(server *targetServer) bool {
	if server.checkMember(r.maker) != nil {
		return false
	}
	self, _ := r.maker.self()
	return server.isJoined() || slices.ContainsFunc(server.sides, func(s *side) bool { return s.listsAsAlive(self) })
}

// findMissing returns a problem for each target, and each server that the Client lists, that is not in
// the maker's pool.
func (r *round) findMissing() problems {
	var found problems
	for _, t := range r.targets {
		i := slices.IndexFunc(t.servers, func(s *targetServer) bool { return !r.isDone(s) })
		if i < 0 {
			r.settings.OnJoinNote("joined " + t.address)
			continue
		}
		server := t.servers[i]
		why := server.failure
		if !server.isJoined() {
			why = cmp.Or(r.whyNotJoin(server), why)
		}
		found = append(found, problemAt(t.address, cmp.Or(why, server.checkMember(r.maker))))
	}
	if len(r.listed) == 1 {
		return found // The maker was found there, and a load balancer can also have servers that are no targets.
	}
	for _, listed := range r.listed {
		if err := r.checkInPool(listed); err != nil {
			found = append(found, fmt.Errorf("%s: %w", listed.address, cmp.Or(r.historyOf(listed.address).failure, err)))
		}
	}
	return found
}

// checkInPool returns an error unless an agent of the Client is in the maker's gossip pool.
func (r *round) checkInPool(s *side) error {
	if s == r.maker {
		return nil
	}
	if s.err != nil {
		// A member that is down cannot be asked, but it is no obstacle to a join of others.
		_, isDown := r.maker.find(func(m nomad.Member) bool {
			return m.Status != nomad.StatusAlive && slices.Contains(s.ips, m.Addr.Unmap())
		})
		if isDown || reach.IsFromClientAgent(s.err) {
			return nil
		}
		return errors.New("cannot tell whether it is a member: " + reach.Reason(s.err))
	}
	isPeerOfMaker := func(m nomad.Member) bool { return slices.ContainsFunc(r.maker.allPeers(), m.IsLeader) }
	self, isKnown := s.self()
	if isKnown && r.maker.members != nil {
		if r.maker.listsAsAlive(self) {
			return nil
		}
	} else if _, listsPeer := s.find(isPeerOfMaker); listsPeer || s.sharesPeer(r.maker) {
		return nil
	}
	return errors.New("it is not in the same gossip pool as the server that has made the join; add its gossip address to those to join")
}
