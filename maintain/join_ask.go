package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/survey"
)

// This file asks the servers that are to be joined for their Raft peers. Their HTTP addresses are
// usually guessed, so the hard part is to be sure that a response comes from such a server, and not
// from an agent of the cluster that it is to join.

// An inquiry is the question to one server that is not a member yet.
type inquiry struct {
	*joiner
	target *target
	server *targetServer
	listed []*side

	addresses []string // addresses are those at which the server may listen for HTTP.

	// members is the pool that the server is to join. It is nil if it could not be listed.
	members *nomad.Members
}

// askTargets returns the sides of the targets' servers that are neither members nor listed by the
// Client. It sets unasked in each server that is neither and has not responded.
func (j *joiner) askTargets(ctx context.Context, targets []*target, listed []*side, members *nomad.Members) []*side {
	var inquiries []inquiry
	for _, t := range targets {
		for _, server := range t.servers {
			if in := (inquiry{joiner: j, target: t, server: server, listed: listed, members: members}); !in.isKnown(ctx) {
				in.addresses = in.httpAddresses()
				inquiries = append(inquiries, in)
			}
		}
	}
	if len(inquiries) == 0 {
		return nil
	}
	memberAddresses := j.memberAddresses(members)
	var mu sync.Mutex
	var all []*side
	add := func(sides ...*side) {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, sides...)
	}
	var asking sync.WaitGroup
	for _, in := range inquiries {
		asking.Go(func() {
			sides, err := in.ask(ctx, in.ownAddresses(inquiries, memberAddresses))
			in.server.unasked = err
			add(sides...)
		})
	}
	// A server that has joined a region without a quorum gets no peers, but would be a bridge to its data.
	if !slices.ContainsFunc(listed, (*side).mayHaveData) {
		for _, address := range memberAddresses {
			asking.Go(func() { add(j.askAt(ctx, address, "", func(*side) bool { return false })) })
		}
	}
	asking.Wait()
	slices.SortFunc(all, func(a, b *side) int { return strings.Compare(a.address, b.address) })
	return all
}

// memberAddresses returns the HTTP addresses at which the alive members may listen. members can be nil.
func (j *joiner) memberAddresses(members *nomad.Members) []string {
	var addresses []string
	for member := range cmp.Or(members, new(nomad.Members)).All() {
		if member.Status == nomad.StatusAlive {
			addresses = append(addresses, j.settings.GuessAddresses(j.client, member)...)
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// ownAddresses returns the server's HTTP addresses without those that stand for another server too, as
// on a machine with several servers. A guess for a member is no evidence, so it is left to isFromAnotherAgent.
func (in inquiry) ownAddresses(all []inquiry, memberAddresses []string) []string {
	return slices.DeleteFunc(slices.Clone(in.addresses), func(address string) bool {
		isShared := func(other inquiry) bool {
			return other.gossipAddress() != in.gossipAddress() && slices.Contains(other.addresses, address)
		}
		return slices.ContainsFunc(all, isShared) || in.settings.Address != nil && slices.Contains(memberAddresses, address)
	})
}

func (in inquiry) gossipAddress() netip.AddrPort {
	const defaultPort = 4648
	return netip.AddrPortFrom(in.server.ips[0], cmp.Or(in.target.port, defaultPort))
}

// isKnown reports whether the server is an alive member, or one of the Client's agents. It
// marks the side of such an agent as a target.
func (in inquiry) isKnown(ctx context.Context) bool {
	if in.target.isMember(in.server, in.members) {
		return true
	}
	i := slices.IndexFunc(in.listed, func(s *side) bool {
		if self, ok := s.self(); ok {
			return self.Status == nomad.StatusAlive && in.target.isAt(in.server, self)
		}
		return s.err == nil && in.isAloneAt(ctx, s)
	})
	if i >= 0 {
		in.listed[i].isTarget = true
	}
	return i >= 0
}

// isAloneAt reports whether an agent that cannot say who it is, because it does not know the ACL token
// yet, has the server's IP address, and no other server is known to have it.
func (in inquiry) isAloneAt(ctx context.Context, s *side) bool {
	if !slices.ContainsFunc(s.hostAddresses(ctx), func(ip netip.Addr) bool { return slices.Contains(in.server.ips, ip) }) {
		return false
	}
	if in.members != nil {
		return !in.sharesIPWithMember()
	}
	// Without a list of members, only the ports can show a peer on the same machine. Raft's is usually
	// the one before the gossip port, as 4647 is before 4648.
	return in.target.port == 0 || !s.hasPeer(func(peer netip.AddrPort) bool {
		return slices.Contains(in.server.ips, peer.Addr().Unmap()) && peer.Port()+1 != in.target.port
	})
}

// sharesIPWithMember reports whether an alive member has the server's IP address.
func (in inquiry) sharesIPWithMember() bool {
	return in.members != nil && slices.ContainsFunc(in.members.Members, func(m nomad.Member) bool {
		return m.Status == nomad.StatusAlive && slices.Contains(in.server.ips, m.Addr.Unmap())
	})
}

// httpAddresses returns the addresses at which the server may listen for HTTP.
func (in inquiry) httpAddresses() []string {
	var addresses []string
	for _, ip := range in.server.ips {
		member := nomad.Member{Name: cmp.Or(in.target.name, in.target.gossipAddress(ip)), Addr: ip, Port: in.target.port}
		addresses = append(addresses, in.settings.GuessAddresses(in.client, member)...)
	}
	return addresses
}

// ask returns a side for each address at which the server may have responded, or else why there is
// none. It does not stop at the first, which could be a load balancer on the server's machine.
func (in inquiry) ask(ctx context.Context, addresses []string) ([]*side, error) {
	if len(addresses) == 0 {
		return nil, errors.New("it has no known HTTP address of its own")
	}
	sides := make([]*side, len(addresses))
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() {
			sides[i] = in.askAt(ctx, address, "", func(s *side) bool { return in.settings.Address == nil && in.isFromAnotherAgent(ctx, s) })
			sides[i].isTarget = true
		})
	}
	asking.Wait()
	first := sides[0]
	if sides = slices.DeleteFunc(sides, func(s *side) bool { return s.err != nil }); len(sides) == 0 {
		return nil, fmt.Errorf("%s: %s", first.address, reach.Reason(first.err))
	}
	return sides, nil
}

// askAt asks a server at one address without credentials. region selects the name to expect in one of
// Nomad's own certificates, and is empty for the name that the Client expects. isWrong reports whether
// the response is from another agent, and may send it more requests.
func (j *joiner) askAt(ctx context.Context, address, region string, isWrong func(*side) bool) *side {
	// The copy only completes the address, which gets the Client's scheme if it has none.
	direct, err := survey.Direct(j.client, address, nomad.RoleServer, region)
	if err != nil {
		return &side{address: "its HTTP address", err: err}
	}
	address = direct.Address()
	verifier, err := reach.NewVerifier(j.client, nomad.RoleServer, region, nomad.WithAddress(address), nomad.WithRetries(0))
	if err != nil {
		return &side{address: address, err: err}
	}
	defer verifier.Close()
	s := j.askSide(ctx, verifier)
	if name := reach.ServerNameOffered(s.err); name != "" && region == "" {
		// The server is in another region, as it is when two regions are federated.
		if other := strings.TrimSuffix(strings.TrimPrefix(name, "server."), ".nomad"); other != "" {
			return j.askAt(ctx, address, other, isWrong)
		}
	}
	if response, ok := errors.AsType[*nomad.APIError](s.err); ok && response.StatusCode < 500 {
		s.err = fmt.Errorf("the response is not from a Nomad agent (status %d)", response.StatusCode)
	}
	if s.err == nil && isWrong(s) {
		s.err = errors.New("another agent responds there")
	}
	return s
}

// isFromAnotherAgent reports whether the response at a guessed address may come from another agent
// than the server, such as one that runs on the same machine.
func (in inquiry) isFromAnotherAgent(ctx context.Context, s *side) bool {
	switch {
	case slices.ContainsFunc(in.listed, func(listed *side) bool { return listed.address == s.address }):
		return true // isKnown has not recognized that agent as the server.
	case !slices.ContainsFunc(in.listed, s.sharesPeer):
		return false
	case in.sharesIPWithMember():
		return true
	}
	// A client agent responds at once, and a server without a leader only after 5 s.
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	health, _ := s.client.Agent.Health(ctx)
	return health != nil && health.Server == nil
}
