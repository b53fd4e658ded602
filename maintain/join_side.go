package maintain

import (
	"errors"
	"maps"
	"net/netip"
	"net/url"
	"slices"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/reach"
)

// A side is what the agent at one HTTP address says about the cluster that it belongs to.
type side struct {
	address string
	client  *nomad.Client

	// err says why the agent has not responded. The other fields are then of no use.
	err error

	// ips has the IP addresses of the host if an agent of the Client has not listed its members.
	ips []netip.Addr

	// members is nil if membersErr is set.
	members    *nomad.Members
	membersErr error

	// responders has a list of members from each server that has responded at the address.
	responders []*nomad.Members

	// regions has all regions that the agent knows. ownPeers and leader are the Raft addresses in its
	// own region. leader is empty if it knows none, and is requested only where it decides something.
	regions  []string
	ownPeers []string
	leader   string

	// peers holds the Raft peers of each region that they were needed for. If the agent could not list
	// them, the region is in peersErr instead.
	peers    map[string][]string
	peersErr map[string]error
}

// host returns the host of the side's address.
func (s *side) host() string {
	u, err := url.Parse(s.address)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// isEmpty reports whether the agent has no Raft peers in its own region.
func (s *side) isEmpty() bool { return len(s.ownPeers) == 0 }

// mayHaveData reports whether the side has Raft peers, or may have. That includes those of other regions.
func (s *side) mayHaveData() bool { return !s.isEmpty() || len(s.regions) > 1 || len(s.peersErr) > 0 }

// mayHaveDataIn is like mayHaveData, but only for one region whose peers it was asked for.
func (s *side) mayHaveDataIn(region string) bool {
	return len(s.peers[region]) > 0 || s.peersErr[region] != nil
}

// isTokenRefused reports whether the agent, and not a proxy's web page, has refused to list its members.
func (s *side) isTokenRefused() bool {
	response, ok := errors.AsType[*nomad.APIError](s.membersErr)
	return ok && acltoken.IsRefused(response) && !reach.IsWebPage(response)
}

// allPeers returns the Raft peers of all regions that the side has listed.
func (s *side) allPeers() []string {
	return slices.Concat(append(slices.Collect(maps.Values(s.peers)), s.ownPeers)...)
}

// sharesPeer reports whether two sides have a Raft peer in common.
func (s *side) sharesPeer(other *side) bool { return overlap(s.allPeers(), other.allPeers()) }

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(item string) bool { return slices.Contains(b, item) })
}

// mayBeSplit reports whether one side has a single Raft peer, which is one of the other's several peers.
func mayBeSplit(a, b *side) bool {
	return overlap(a.ownPeers, b.ownPeers) && (len(a.ownPeers) == 1) != (len(b.ownPeers) == 1)
}

// hasPeer reports whether the address of a Raft peer in any region satisfies match.
func (s *side) hasPeer(match func(netip.AddrPort) bool) bool {
	return slices.ContainsFunc(s.allPeers(), func(peer string) bool {
		address, err := netip.ParseAddrPort(peer)
		return err == nil && match(address)
	})
}

// self returns the member that has sent the side's list of members, and reports whether it is known.
func (s *side) self() (nomad.Member, bool) { return responder(s.members) }

// find returns the first of the side's members that satisfies match, and reports whether there is one.
func (s *side) find(match func(nomad.Member) bool) (nomad.Member, bool) {
	return findMember(s.members, match)
}

// listsAsAlive reports whether the side lists a server as an alive member.
func (s *side) listsAsAlive(server nomad.Member) bool {
	_, ok := s.find(func(m nomad.Member) bool {
		return m.Status == nomad.StatusAlive && m.Name == server.Name && m.SerfAddr() == server.SerfAddr()
	})
	return ok
}
