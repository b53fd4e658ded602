package maintain

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
)

// A target is one of the addresses that Join was given. As in Serf, it can be a host name, can lack
// the port, and can begin with a member's name and a slash.
type target struct {
	address string
	name    string // name is empty unless the address begins with one.
	port    uint16 // port is 0 if the address has none.
	servers []*targetServer
}

// A targetServer is a server at one of a target's IP addresses.
type targetServer struct {
	*target
	*history

	// joinAddress is the argument of the join. It is the target's address, unless that has several servers.
	joinAddress string

	// ips has the IP address first. If that stands for this machine, its other addresses follow. ips is
	// empty if this machine cannot resolve the target's host.
	ips []netip.Addr

	// sides has the responses at the server's HTTP addresses, and fellows has those of the other
	// members of its pool if it is empty.
	sides, fellows []*side

	// unasked says why it is unknown whether the server has data, and is nil otherwise.
	unasked error
}

// newTarget parses an address, and resolves its host.
func newTarget(ctx context.Context, address string) *target {
	t := &target{address: address}
	hostAndPort := address
	if i := strings.LastIndex(address, "/"); i >= 0 {
		t.name = address[:i]
		hostAndPort = address[i+1:]
	}
	host, port, err := net.SplitHostPort(hostAndPort)
	if err != nil {
		host = strings.Trim(hostAndPort, "[]")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err == nil {
		t.port = uint16(n)
	}
	// The resolver's error is dropped, because it can differ in each attempt.
	ips, _ := reach.HostAddresses(ctx, host)
	for _, ip := range ips {
		server := &targetServer{target: t, joinAddress: address, ips: []netip.Addr{ip}}
		if len(ips) > 1 {
			server.joinAddress = t.gossipAddress(ip)
		}
		if ip == ownNameIP && host != ip.String() {
			server.ips = append(server.ips, interfaceAddresses()...)
		}
		t.servers = append(t.servers, server)
	}
	if len(ips) == 0 {
		t.servers = []*targetServer{{target: t, joinAddress: address}}
	}
	return t
}

// ownNameIP is the address that Debian gives to a machine's own name.
var ownNameIP = netip.AddrFrom4([4]byte{127, 0, 1, 1})

// interfaceAddresses returns the IP addresses of this machine.
func interfaceAddresses() []netip.Addr {
	var ips []netip.Addr
	own, _ := net.InterfaceAddrs() // Without them, the address merely stays unmatched.
	for _, address := range own {
		if prefix, err := netip.ParsePrefix(address.String()); err == nil {
			ips = append(ips, prefix.Addr())
		}
	}
	return ips
}

// gossipAddress returns the target's address with an IP address in place of its host and name.
func (t *target) gossipAddress(ip netip.Addr) string {
	if t.port == 0 {
		return ip.String()
	}
	return netip.AddrPortFrom(ip, t.port).String()
}

// keepOneIPVersion drops the servers of one IP version if those of the other are enough, because a
// server advertises only one address. It prefers a version whose servers are all members, and then one
// with a server that has responded.
func (t *target) keepOneIPVersion(maker *side) {
	var ipv4, ipv6 []*targetServer
	for _, server := range t.servers {
		if len(server.ips) > 0 && server.ips[0].Is6() {
			ipv6 = append(ipv6, server)
		} else {
			ipv4 = append(ipv4, server)
		}
	}
	areMembers := func(servers []*targetServer) bool {
		return len(servers) > 0 && !slices.ContainsFunc(servers, func(s *targetServer) bool { return s.checkMember(maker) != nil })
	}
	hasResponded := func(s *targetServer) bool { return len(s.sides) > 0 || s.isJoined() }
	switch {
	case areMembers(ipv4):
		t.servers = ipv4
	case areMembers(ipv6):
		t.servers = ipv6
	case slices.ContainsFunc(ipv4, hasResponded):
		t.servers = ipv4
	case slices.ContainsFunc(ipv6, hasResponded):
		t.servers = ipv6
	}
}

// isAt reports whether a member gossips at the server's address.
func (s *targetServer) isAt(m nomad.Member) bool {
	return s.hasIP(m.Addr) && (s.port == 0 || s.port == m.Port)
}

func (s *targetServer) hasIP(ip netip.Addr) bool { return slices.Contains(s.ips, ip.Unmap()) }

// hasNeighbor reports whether a side knows another server on the same machine. Without its members, only
// the ports can show that: Raft's is usually the one before the gossip port, as 4647 is before 4648.
func (s *targetServer) hasNeighbor(lister *side) bool {
	if lister.members != nil {
		_, ok := lister.find(func(m nomad.Member) bool { return m.Status == nomad.StatusAlive && s.hasIP(m.Addr) && !s.isAt(m) })
		return ok
	}
	isOnMachine := func(peer netip.AddrPort) bool { return s.hasIP(peer.Addr()) }
	isServer := func(peer netip.AddrPort) bool { return isOnMachine(peer) && (s.port == 0 || peer.Port()+1 == s.port) }
	return lister.hasPeer(isOnMachine) && !lister.hasPeer(isServer)
}

// listedBy returns the alive member that a side lists at the server's address, and reports whether
// there is one.
func (s *targetServer) listedBy(lister *side) (nomad.Member, bool) {
	return lister.find(func(m nomad.Member) bool { return m.Status == nomad.StatusAlive && s.isAt(m) })
}

// self returns the server's entry in its own list of members, and reports whether that is known.
func (s *targetServer) self() (nomad.Member, bool) {
	for _, own := range s.sides {
		if self, ok := own.self(); ok {
			return self, true
		}
	}
	return nomad.Member{}, false
}

// mayHaveData reports whether the responses of the server or its fellows show data, or do not rule it out.
func (s *targetServer) mayHaveData() bool {
	return slices.ContainsFunc(slices.Concat(s.sides, s.fellows), (*side).mayHaveData)
}

// checkMember returns an error unless the server is in the pool of a side. A server that advertises
// another address looks the same as one that the pool has rejected, so both are an error.
func (s *targetServer) checkMember(pool *side) error {
	if len(s.ips) == 0 {
		return errors.New("cannot tell whether the server is a member, because this machine cannot resolve its name; give its IP address")
	}
	if pool.members == nil {
		if pool.hasPeer(func(peer netip.AddrPort) bool { return s.hasIP(peer.Addr()) }) {
			return nil
		}
		return fmt.Errorf("the join was made, but the server is not a Raft peer yet, and the members cannot be listed: %w", pool.membersErr)
	}
	if _, ok := s.listedBy(pool); ok {
		return nil
	}
	if s.joinAddress != s.address {
		return fmt.Errorf("its address %s is not that of an alive member", s.ips[0])
	}
	if member, ok := pool.find(s.isAt); ok {
		return fmt.Errorf("this is the address of %s, whose status is %s", show.Line(member.Name), show.Line(string(member.Status)))
	}
	return errors.New("the server responds, but no member has this address; if it advertises another one, give that; " +
		"otherwise check whether another server, even a dead one, has the same name")
}
