package maintain

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
)

// A pruner is a server at which a name can be pruned. Its name is empty if the client may lead to any
// server of the region.
type pruner struct {
	name   string
	client *nomad.Client
}

// members returns the pruner's own list of members.
func (p pruner) members(ctx context.Context) (*nomad.Members, error) {
	members, err := p.client.Agent.Members(ctx)
	if err == nil && p.name != "" && reach.ResponderName(members) != p.name {
		return nil, refuse(nomad.ErrInvalidResponse, "another agent than %s responds at %s", show.Line(p.name), p.client.Address())
	}
	return members, err
}

// checkListing reports whether a list of members has the dead server. If so, it returns an error
// unless that entry may be pruned.
func (r *removal) checkListing(members *nomad.Members) (isListed bool, err error) {
	listed, isListed := memberNamed(members, r.dead.Name)
	if !isListed {
		return false, nil
	}
	if listed.Status != nomad.StatusFailed && listed.Status != nomad.StatusLeft {
		return true, refuse(errNotYet, "gossip still lists %s as %s", r.name(), show.Line(string(listed.Status)))
	}
	if replacement, ok := members.Replacement(listed); ok {
		return true, r.replacedBy(replacement.Name)
	}
	return true, nil
}

// prune returns nil if a server does not list the dead one. Otherwise it prunes the name there if
// isStillGone returns nil, and then returns errNotYet, so that the result is checked.
func (r *removal) prune(ctx context.Context, at pruner, isStillGone func() error) error {
	members, err := at.members(ctx)
	if err != nil {
		return err
	}
	if isListed, err := r.checkListing(members); !isListed || err != nil {
		return err
	}
	if err := isStillGone(); err != nil {
		return err
	}
	if err := at.client.Agent.ForceLeave(ctx, r.dead.Name, nomad.RemoveFromMembers()); err != nil {
		return err
	}
	return refuse(errNotYet, "%s is still a member", r.name())
}

// pruneAtLeader returns nil once neither the leader's members nor Raft have the dead server. The leader
// comes first, because a follower can drop a server that the leader still lists.
func (r *removal) pruneAtLeader(ctx context.Context) error {
	if err := r.prune(ctx, r.leader, func() error { return nil }); err != nil {
		return err
	}
	peers, err := r.leader.client.Status.Peers(ctx)
	if err != nil {
		return err
	}
	if address := reach.RaftAddress(r.dead); slices.Contains(peers, address) {
		return refuse(errNotYet, "the leader does not list %s, but %s is still a Raft peer; if it stays one, run nomad operator raft remove-peer -peer-id=%s",
			r.name(), show.Line(address), show.Argument(r.dead.ID()))
	}
	return nil
}

// pruneAtFollower returns nil once a follower does not list the dead server. A prune there reaches
// the leader too, so it is not made if the server has rejoined or been replaced in the meantime.
func (r *removal) pruneAtFollower(ctx context.Context, follower pruner) error {
	return r.prune(ctx, follower, func() error {
		members, err := r.leader.members(ctx)
		if err != nil {
			return err
		}
		if _, isListed := memberNamed(members, r.dead.Name); isListed {
			return refuse(nomad.ErrConflict, "%s has rejoined", r.name())
		}
		if replacement, ok := members.Replacement(r.dead); ok {
			return r.replacedBy(replacement.Name)
		}
		return nil
	})
}

// until repeats a step while it returns errNotYet, for up to pruneWait. The first repetition follows at
// once and is not reported, because it only confirms a prune.
func (r *removal) until(ctx context.Context, step func() error) error {
	deadline := time.Now().Add(pruneWait)
	var last error
	for {
		err := step()
		switch {
		case err != nil && last != nil && ctx.Err() != nil:
			return wait.Ended(ctx, last)
		case !errors.Is(err, errNotYet) || time.Now().After(deadline):
			return err
		case last != nil:
			r.waiting.report(err)
			wait.Sleep(ctx, time.Second)
		}
		last = err
	}
}
