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

	// members is the pool that the server is to join. It is nil if it could not be listed.
	members *nomad.Members
}

// askTargets returns the sides of the targets' servers that are neither members nor listed by the
// Client. It sets unasked in each server that is neither and has not responded.
func (j *joiner) askTargets(ctx context.Context, targets []*target, listed []*side, members *nomad.Members) []*side {
	var results []*[]*side
	var asking sync.WaitGroup
	defer asking.Wait() // The function of survey.WithAddress may panic.
	for _, t := range targets {
		for _, server := range t.servers {
			in := inquiry{j, t, server, listed, members}
			if in.isKnown(ctx) {
				continue
			}
			addresses := in.httpAddresses() // This must run in the caller's goroutine.
			sides := new([]*side)
			results = append(results, sides)
			asking.Go(func() { *sides, server.unasked = in.ask(ctx, addresses) })
		}
	}
	asking.Wait()
	var all []*side
	for _, sides := range results {
		all = append(all, *sides...)
	}
	return all
}

// isKnown reports whether the server is an alive member, or one of the Client's agents. It
// marks the side of such an agent as a target.
func (in inquiry) isKnown(ctx context.Context) bool {
	isServer := func(m nomad.Member) bool { return m.Status == nomad.StatusAlive && in.target.isAt(in.server, m) }
	if in.members != nil && slices.ContainsFunc(in.members.Members, isServer) {
		return true
	}
	i := slices.IndexFunc(in.listed, func(s *side) bool {
		if self, ok := s.self(); ok {
			return isServer(self)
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
		addresses = append(addresses, in.settings.Addresses(in.client, member)...)
	}
	return addresses
}

// ask returns a side for each address at which the server may have responded, or else why there is
// none. It does not stop at the first, which could be a load balancer on the server's machine.
func (in inquiry) ask(ctx context.Context, addresses []string) ([]*side, error) {
	if len(addresses) == 0 {
		return nil, errors.New("its HTTP address is unknown")
	}
	sides := make([]*side, len(addresses))
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() { sides[i] = in.askAt(ctx, address, "") })
	}
	asking.Wait()
	first := sides[0]
	if sides = slices.DeleteFunc(sides, func(s *side) bool { return s.err != nil }); len(sides) == 0 {
		return nil, fmt.Errorf("%s: %s", first.address, reach.Reason(first.err))
	}
	return sides, nil
}

// askAt asks the server at one address without credentials. region selects the name to expect in one
// of Nomad's own certificates, and is empty for the name that the Client expects.
func (in inquiry) askAt(ctx context.Context, address, region string) *side {
	// The copy only completes the address, which gets the Client's scheme if it has none.
	direct, err := survey.Direct(in.client, address, nomad.RoleServer, region)
	if err != nil {
		return &side{address: "its HTTP address", err: err}
	}
	address = direct.Address()
	verifier, err := reach.NewVerifier(in.client, nomad.RoleServer, region, nomad.WithAddress(address), nomad.WithRetries(0))
	if err != nil {
		return &side{address: address, err: err}
	}
	defer verifier.Close()
	s := in.askSide(ctx, verifier)
	s.isTarget = true
	if name := reach.ServerNameOffered(s.err); name != "" && region == "" {
		// The server is in another region, as it is when two regions are federated.
		if other := strings.TrimSuffix(strings.TrimPrefix(name, "server."), ".nomad"); other != "" {
			return in.askAt(ctx, address, other)
		}
	}
	if response, ok := errors.AsType[*nomad.APIError](s.err); ok && response.StatusCode < 500 {
		s.err = fmt.Errorf("the response is not from a Nomad agent (status %d)", response.StatusCode)
	}
	if s.err == nil && in.settings.AreGuessed && in.isFromAnotherAgent(ctx, s) {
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
