package maintain

import (
	"slices"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
)

// findMember returns the first member that satisfies match, and reports whether there is one. members
// can be nil.
func findMember(members *nomad.Members, match func(nomad.Member) bool) (nomad.Member, bool) {
	if members == nil {
		return nomad.Member{}, false
	}
	i := slices.IndexFunc(members.Members, match)
	if i < 0 {
		return nomad.Member{}, false
	}
	return members.Members[i], true
}

func memberNamed(members *nomad.Members, name string) (nomad.Member, bool) {
	return findMember(members, func(m nomad.Member) bool { return m.Name == name })
}

// responder returns the member that has sent a list, and reports whether it is known. members can be nil.
func responder(members *nomad.Members) (nomad.Member, bool) {
	if members == nil {
		return nomad.Member{}, false
	}
	return memberNamed(members, reach.ResponderName(members))
}

// isDead reports whether gossip has given up on a member.
func isDead(m nomad.Member) bool {
	return m.Status == nomad.StatusFailed || m.Status == nomad.StatusLeft
}

// hasLeft reports whether a member has left the gossip pool, or has announced that it will.
func hasLeft(m nomad.Member) bool {
	return m.Status == nomad.StatusLeaving || m.Status == nomad.StatusLeft
}
