package maintain

import (
	"fmt"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
)

// peersWait is how long an empty server waits for peers after it has joined one that could not be asked.
const peersWait = 10 * time.Second

// A step is one join.
type step struct {
	maker   *side
	address string

	// isReversed is set if the new server makes the join, with the gossip address of the round's maker.
	isReversed bool

	label   string // label names the new server in messages.
	history *history
	rank    rank
}

// A rank orders the steps. Empty servers come last, because they bootstrap as soon as enough of them
// have met, unless one that they know has peers.
type rank int

const (
	rankMember rank = iota
	rankWithData
	rankUnasked
	rankNameless
	rankEmpty
	rankRepeated
)

// safeSteps returns the joins that are needed and safe, in the order in which to make them.
func (r *round) safeSteps() []step {
	var steps []step
	self, isSelfKnown := r.maker.self()
	for _, server := range r.servers {
		if r.isDone(server) || r.whyNotJoin(server) != nil {
			continue
		}
		s := step{maker: r.maker, address: server.joinAddress, label: server.address, history: server.history, rank: r.rankOf(server)}
		if server.isJoined() {
			s.rank = rankRepeated
		}
		// A server with the name of one that was removed is listed as leaving until it makes a join itself.
		_, isLeaving := r.maker.find(func(m nomad.Member) bool { return m.Status == nomad.StatusLeaving && server.isAt(m) })
		if isLeaving && isSelfKnown && len(server.sides) > 0 {
			s.maker = server.sides[0]
			s.address = self.SerfAddr().String()
			s.isReversed = true
		}
		steps = append(steps, s)
	}
	// On a machine with several servers, nothing tells which target is a listed server without a name.
	for _, listed := range r.nameless() {
		if isSelfKnown && !r.mayBeAtMembersAddress(listed) && r.whyNotEmpty(listed) == nil {
			steps = append(steps, step{
				maker: listed, address: self.SerfAddr().String(), isReversed: true,
				label: listed.address, history: r.historyOf(listed.address), rank: rankNameless,
			})
		}
	}
	slices.SortStableFunc(steps, func(a, b step) int { return int(a.rank - b.rank) })
	return steps
}

// nameless returns the Client's other servers that are empty and refuse the token.
func (r *round) nameless() []*side {
	return slices.DeleteFunc(slices.Clone(r.listed), func(s *side) bool {
		return s == r.maker || s.err != nil || s.mayHaveData() || !s.isTokenRefused() || r.whyNotOneServer(s.address) != nil
	})
}

// mayBeAtMembersAddress reports whether a nameless server of the Client may have taken a member's address.
// Its IP address shows that, unless the maker or several members have it.
func (r *round) mayBeAtMembersAddress(listed *side) bool {
	onMachine := slices.DeleteFunc(slices.Clone(r.maker.members.Members), func(m nomad.Member) bool {
		return !slices.Contains(listed.ips, m.Addr.Unmap())
	})
	return len(onMachine) == 1 && onMachine[0].Name != reach.ResponderName(r.maker.members) ||
		slices.ContainsFunc(r.servers, func(s *targetServer) bool { return r.whyNameless(s) != nil })
}

func (r *round) rankOf(server *targetServer) rank {
	// A failed join shows that gossip has not noticed a death, and the next server there may be another.
	_, isListed := server.listedBy(r.maker)
	switch {
	case isListed && server.unasked != nil && !server.hasFailed:
		return rankMember
	case server.unasked != nil:
		return rankUnasked
	case server.mayHaveData():
		return rankWithData
	}
	return rankEmpty
}

// whyNotJoin returns why it is not safe to join a server now, or nil if it is.
func (r *round) whyNotJoin(server *targetServer) error {
	const advice = notChecked("join it unasked")
	rank := r.rankOf(server)
	if rank == rankMember {
		return nil // The pool gossips with that address anyway, so the join only shows that it is running.
	}
	if err := r.whyNameless(server); err != nil {
		return err
	}
	for _, other := range r.servers {
		if r.maker.isEmpty() && other.unasked != nil && other.isJoined() && time.Since(other.joinedAt) < peersWait {
			return fmt.Errorf("it is joined once %s has had %v to bring Raft peers", show.Line(other.joinAddress), peersWait)
		}
	}
	if !r.settings.AcceptsUnchecked {
		if err := r.findDoubt(server); err != nil {
			return err
		}
		if rank == rankUnasked && r.mayHaveData() {
			return fmt.Errorf("cannot ask the server whether it is another cluster: %w; %w", server.unasked, advice)
		}
		if rank == rankWithData && r.unaskedFellow != nil {
			return fmt.Errorf("cannot tell whether %s is in another cluster: its fellow member %w; %w", r.maker.address, r.unaskedFellow, advice)
		}
	}
	if rank == rankEmpty {
		return r.whyNotEmpty(server.sides[0])
	}
	return nil
}

// mayHaveData reports whether any side may have data. An empty maker that lists a failed member may be in
// a region that has lost its quorum.
func (r *round) mayHaveData() bool {
	_, hasFailedMember := r.maker.find(func(m nomad.Member) bool { return m.Status == nomad.StatusFailed })
	return hasFailedMember || slices.ContainsFunc(r.sides, (*side).mayHaveData)
}

// whyNotEmpty returns an error if an empty server could start a second cluster of its region, because the
// maker's pool has no peers there, and a server outside the pool may have.
func (r *round) whyNotEmpty(empty *side) error {
	const text = "it is empty, and so is joined only after %s, which may have data"
	region := empty.regions[0]
	if len(r.maker.peers[region]) > 0 {
		return nil
	}
	for _, server := range r.servers {
		// A join with data of this region has worked only once the server is seen to be a member.
		comesFirst := slices.ContainsFunc(server.sides, func(s *side) bool { return s.mayHaveDataIn(region) }) ||
			!server.isJoined() && (server.mayHaveData() || server.unasked != nil)
		if comesFirst && !r.isDone(server) {
			return fmt.Errorf(text, show.Line(server.joinAddress))
		}
	}
	for _, listed := range r.listed {
		if (listed.err != nil || listed.mayHaveDataIn(region)) && r.checkInPool(listed) != nil {
			return fmt.Errorf(text, listed.address)
		}
	}
	return nil
}
