package maintain

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/nomad-go/nomad"
)

// chooseMaker sets the maker to the first of the Client's servers that has peers, or else to the first
// one. It must be the same server that is asked and that makes the join, so each server behind an address
// of the Client is tried at its own address before that one.
func (r *round) chooseMaker(ctx context.Context) error {
	var candidates []*side
	var why error
	for _, listed := range slices.Clone(r.sides) {
		own, err := r.findServersBehind(ctx, listed)
		r.add(own...)
		candidates = append(candidates, own...)
		why = cmp.Or(why, err)
	}
	if len(candidates) == 0 {
		return problems{why}
	}
	r.maker = candidates[max(0, slices.IndexFunc(candidates, func(s *side) bool { return !s.isEmpty() }))]
	return nil
}

// findServersBehind returns a side for each server behind an address of the Client that can make a join.
func (r *round) findServersBehind(ctx context.Context, listed *side) ([]*side, error) {
	verdict := r.whyNotOneServer(listed.address)
	var behind []nomad.Member
	for _, members := range listed.responders {
		if self, ok := responder(members); ok {
			behind = append(behind, self)
		}
	}
	if verdict == nil && len(behind) == 1 {
		// The listed address will do too, so one that a firewall blocks must not take long.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.settings.GracePeriod())
		defer cancel()
	}
	own, errs := r.askEach(ctx, behind, true)
	own = slices.DeleteFunc(own, func(s *side) bool { return s == nil })
	switch {
	case len(own) > 0:
		return own, nil
	case verdict == nil, verdict == errSeveralServers && r.settings.AcceptsUnchecked:
		return []*side{listed}, nil
	case verdict == errSeveralServers:
		verdict = fmt.Errorf("%s: %w", listed.address, verdict)
	}
	if err := cmp.Or(errs...); err != nil {
		verdict = fmt.Errorf("%w, and %w", verdict, err)
	}
	return nil, fmt.Errorf("cannot tell which server would make the join: %w; %w", verdict, notChecked("join at any server"))
}
