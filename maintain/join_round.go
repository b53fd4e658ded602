package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// A round holds what all servers have said before one join. Their HTTP addresses are usually guessed, so
// the hard part is to be sure that a response comes from the server that was meant.
type round struct {
	*joiner

	listed  []*side // listed has a side for each address of the Client.
	maker   *side   // maker is the Client's server that makes the joins.
	targets []*target
	servers []*targetServer // servers has those of all targets.

	// sides has every side that has responded and belongs to one of the pools that are to be joined.
	sides []*side

	// unaskedFellow is set if the maker is empty, and another member of its pool could not be asked.
	unaskedFellow error

	// isWarmingUp is set if the maker refuses a token that its leader accepts.
	isWarmingUp bool

	askedMu sync.Mutex
	asked   map[string]func() *side // asked makes sure that each address is asked only once.
}

// askAll asks the Client's servers, the targets, and the fellow members of those that are empty.
// previous is the last round of the same attempt, or nil. An address that has hung then is not asked again.
func (j *joiner) askAll(ctx context.Context, previous *round) (*round, error) {
	r := &round{joiner: j, listed: make([]*side, len(j.agents)), asked: map[string]func() *side{}}
	if previous != nil {
		r.asked = previous.asked
		maps.DeleteFunc(r.asked, func(_ string, ask func() *side) bool { return !errors.Is(ask().err, context.DeadlineExceeded) })
	}
	wait.Concurrently(len(j.agents), survey.DefaultConcurrency, func(i int) {
		r.listed[i] = r.askOnce(j.agents[i].Address(), func() *side { return j.askListed(ctx, j.agents[i]) })
	})
	r.add(r.listed...)
	if len(r.sides) == 0 {
		return nil, r.listed[0].err
	}
	if err := r.chooseMaker(ctx); err != nil {
		return nil, err
	}
	if j.first == nil || j.first.members == nil {
		j.first = r.maker
	}
	if r.maker.members == nil && !r.maker.isTokenRefused() {
		return nil, r.maker.membersErr
	}
	if r.maker.isTokenRefused() && r.maker.leader != "" {
		leaderCtx, cancel := context.WithTimeout(ctx, j.settings.Timeout)
		defer cancel()
		r.isWarmingUp = acltoken.AskLeader(leaderCtx, r.maker.client) == nil
	}
	r.askTargets(ctx)
	r.askFellows(ctx)
	r.askDetails(ctx)
	return r, nil
}

func (r *round) add(sides ...*side) {
	for _, s := range sides {
		if s.err == nil && !slices.Contains(r.sides, s) {
			r.sides = append(r.sides, s)
		}
	}
}

// httpAddresses returns the addresses at which a server may listen for HTTP. It calls the function of
// survey.WithAddress, so it must run in the caller's goroutine.
func (r *round) httpAddresses(m nomad.Member) []string {
	addresses := r.settings.GuessAddresses(r.client, m)
	for i, address := range addresses {
		// The copy only completes the address, which gets the Client's scheme if it has none.
		if direct, err := survey.Direct(r.client, address, nomad.RoleServer, ""); err == nil {
			addresses[i] = direct.Address()
		}
	}
	return addresses
}

// askOnce returns the result of ask, or that of an earlier question at the same address.
func (r *round) askOnce(address string, ask func() *side) *side {
	r.askedMu.Lock()
	if r.asked[address] == nil {
		r.asked[address] = sync.OnceValue(ask)
	}
	once := r.asked[address]
	r.askedMu.Unlock()
	return once()
}

// askServerOnce is like askOnce, but the side has an error unless the address is that of one server.
func (r *round) askServerOnce(address string, ask func() *side) *side {
	s := r.askOnce(address, ask)
	if err := r.whyNotOneServer(address); s.err == nil && err != nil {
		return &side{address: address, err: err}
	}
	return s
}

// showsClusterPeers reports whether a side has a server as its Raft peer that the Client's agents list as
// alive. The only peer of a side that may have taken its address does not count.
func (r *round) showsClusterPeers(s *side) bool {
	if len(s.ownPeers) == 1 && slices.ContainsFunc(r.listed, func(listed *side) bool { return mayBeSplit(s, listed) }) {
		return false
	}
	isPeer := func(m nomad.Member) bool {
		return m.Status == nomad.StatusAlive && slices.Contains(s.ownPeers, reach.RaftAddress(m))
	}
	return slices.ContainsFunc(r.listed, func(listed *side) bool {
		return slices.ContainsFunc(listed.responders, func(members *nomad.Members) bool { return slices.ContainsFunc(members.Members, isPeer) })
	})
}

var (
	errNoAddress    = errors.New("it has no known HTTP address of its own")
	errAnotherAgent = errors.New("another agent responds there")
)

// askEach asks members at their own addresses, and returns a side or an error for each. If they are
// behind the Client's addresses, one that the caller has chosen for them gets the credentials at once.
func (r *round) askEach(ctx context.Context, members []nomad.Member, areListed bool) ([]*side, []error) {
	addresses := make([][]string, len(members))
	for i, m := range members {
		addresses[i] = r.httpAddresses(m)
	}
	sides := make([]*side, len(members))
	errs := make([]error, len(members))
	wait.Concurrently(len(members), survey.DefaultConcurrency, func(i int) {
		m := members[i]
		why := errNoAddress
		for n, address := range addresses[i] {
			s := r.askServerOnce(address, func() *side {
				if direct, err := survey.Direct(r.client, address, nomad.RoleServer, m.Region()); err == nil && areListed && !r.settings.IsFromGossip(address, m) {
					return r.ask(ctx, direct)
				}
				return r.askAnonymously(ctx, address, m.Region(), r.showsClusterPeers)
			})
			if self, ok := s.self(); s.err == nil && ok && self.Name == m.Name && self.SerfAddr() == m.SerfAddr() {
				sides[i] = s
				return
			}
			if n == 0 {
				why = fmt.Errorf("%s: %s", address, reach.Reason(cmp.Or(s.err, s.membersErr, errAnotherAgent)))
			}
		}
		errs[i] = fmt.Errorf("%s cannot be asked: %w", show.Line(m.Name), why)
	})
	return sides, errs
}

// askFellows asks the other members that an empty server lists. A server that has joined a region without
// a quorum gets no peers, but would be a bridge to its data.
func (r *round) askFellows(ctx context.Context) {
	for _, server := range r.servers {
		for _, s := range server.sides {
			if !s.isEmpty() || s == r.maker {
				continue
			}
			fellows, err := r.askOthers(ctx, s, func(m nomad.Member) bool { return m.Status != nomad.StatusLeft && !r.maker.listsAsAlive(m) })
			server.fellows = append(server.fellows, fellows...)
			if err != nil {
				server.unasked = fmt.Errorf("its fellow member %w", err)
			}
		}
	}
	if r.maker.isEmpty() {
		isTarget := func(m nomad.Member) bool {
			return slices.ContainsFunc(r.servers, func(s *targetServer) bool { return s.isAt(m) && s.isJoined() })
		}
		_, r.unaskedFellow = r.askOthers(ctx, r.maker, func(m nomad.Member) bool { return m.Status != nomad.StatusLeft && !isTarget(m) })
	}
	// Other regions can keep the name of a server that was removed, so its own region has to be asked.
	for _, server := range r.servers {
		dead, ok := r.maker.find(func(m nomad.Member) bool { return isDead(m) && server.isAt(m) })
		if ok && dead.Region() != r.maker.members.ServerRegion {
			r.askOthers(ctx, r.maker, func(m nomad.Member) bool { return m.Status == nomad.StatusAlive && m.Region() == dead.Region() })
		}
	}
}

// askOthers asks the other members of a side's pool that satisfy isWanted. It returns the sides that have
// responded, and the error for the first member that has not.
func (r *round) askOthers(ctx context.Context, s *side, isWanted func(nomad.Member) bool) ([]*side, error) {
	if s.members == nil {
		return nil, nil
	}
	others := slices.DeleteFunc(slices.Collect(s.members.All()), func(m nomad.Member) bool {
		return m.Name == reach.ResponderName(s.members) || !isWanted(m)
	})
	sides, errs := r.askEach(ctx, others, false)
	sides = slices.DeleteFunc(sides, func(s *side) bool { return s == nil })
	r.add(sides...)
	return sides, cmp.Or(errs...)
}

// askDetails asks each side for what it takes to compare it with the others. Among several regions, these
// are only the peers of those that a possibly separate cluster has too, because a region that hangs would
// delay the join.
func (r *round) askDetails(ctx context.Context) {
	needed := make([][]string, len(r.sides))
	for i, s := range r.sides {
		needed[i] = slices.DeleteFunc(slices.Clone(s.regions), func(region string) bool {
			isSeparate := func(other *side) bool {
				return other != s && slices.Contains(other.regions, region) && !s.sharesPeer(other)
			}
			confirmsByPeers := s == r.maker && s.members == nil
			return len(s.regions) == 1 || !confirmsByPeers && !slices.ContainsFunc(r.sides, isSeparate)
		})
	}
	wait.Concurrently(len(r.sides), survey.DefaultConcurrency, func(i int) {
		s := r.sides[i]
		r.askPeers(ctx, s, needed[i])
		if slices.ContainsFunc(r.sides, func(other *side) bool { return mayBeSplit(s, other) }) {
			r.askLeader(ctx, s) // A failure counts as no leader.
		}
	})
}
