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

	// servers is empty if this machine cannot resolve the host.
	servers []*targetServer

	// isPartlyJoined is set if some of the servers were left out of the join.
	isPartlyJoined bool
}

// A targetServer is a server at one of a target's IP addresses.
type targetServer struct {
	// ips has the IP address first. If that stands for this machine, its other addresses follow.
	ips []netip.Addr

	// unasked says why the server is neither a member nor has listed its Raft peers, and is nil otherwise.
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
		server := &targetServer{ips: []netip.Addr{ip}}
		if ip == ownNameIP && host != ip.String() {
			server.ips = append(server.ips, interfaceAddresses()...)
		}
		t.servers = append(t.servers, server)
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

// isAt reports whether a member gossips at the address of one of the target's servers.
func (t *target) isAt(server *targetServer, m nomad.Member) bool {
	return slices.Contains(server.ips, m.Addr.Unmap()) && (t.port == 0 || t.port == m.Port)
}

// isAmong reports whether all of the target's servers are alive members.
func (t *target) isAmong(members *nomad.Members) bool {
	return len(t.servers) > 0 && !slices.ContainsFunc(t.servers, func(s *targetServer) bool { return !t.isMember(s, members) })
}

// isMember reports whether one of the target's servers is an alive member. members can be nil.
func (t *target) isMember(server *targetServer, members *nomad.Members) bool {
	return members != nil && slices.ContainsFunc(members.Members, func(m nomad.Member) bool {
		return m.Status == nomad.StatusAlive && t.isAt(server, m)
	})
}

// whyUnasked returns why a server of the target may be another cluster, or nil if none may.
func (t *target) whyUnasked() error {
	const advice = notChecked("join it unasked")
	if len(t.servers) == 0 {
		return fmt.Errorf("cannot ask the server whether it is another cluster, because this machine cannot resolve its name; %w", advice)
	}
	for _, server := range t.servers {
		if server.unasked != nil {
			return fmt.Errorf("cannot ask the server whether it is another cluster: %w; %w", server.unasked, advice)
		}
	}
	return nil
}

// checkedAddresses returns the gossip addresses of the target's servers that are safe to join.
func (t *target) checkedAddresses() []string {
	var addresses []string
	for _, server := range t.servers {
		if server.unasked == nil {
			addresses = append(addresses, t.gossipAddress(server.ips[0]))
		}
	}
	return addresses
}

// checkJoined returns an error unless the target's servers are in the pool of a side. A server
// advertises only one address, so it is enough if those of one IP version are.
func (t *target) checkJoined(pool *side) error {
	if len(t.servers) == 0 {
		return errors.New("cannot tell whether the server is a member, because this machine cannot resolve its name; give its IP address")
	}
	var first error
	for _, isIPv4 := range []bool{true, false} {
		servers := slices.DeleteFunc(slices.Clone(t.servers), func(s *targetServer) bool { return s.ips[0].Is4() != isIPv4 })
		err := t.checkServers(servers, pool)
		if len(servers) > 0 && err == nil {
			return nil
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// checkServers returns an error for the first of the servers that is not in the pool of a side.
func (t *target) checkServers(servers []*targetServer, pool *side) error {
	for _, server := range servers {
		err := t.checkMember(server, pool)
		if err != nil && len(servers) > 1 {
			return fmt.Errorf("its address %s is not that of an alive member", server.ips[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkMember returns an error unless one server is in the pool of a side. A server that advertises
// another address looks the same as one that the pool has rejected, so both are an error.
func (t *target) checkMember(server *targetServer, pool *side) error {
	if pool.members == nil {
		if pool.hasPeer(func(peer netip.AddrPort) bool { return slices.Contains(server.ips, peer.Addr().Unmap()) }) {
			return nil
		}
		return fmt.Errorf("the join was made, but the server is not a Raft peer yet, and the members cannot be listed: %w", pool.membersErr)
	}
	err := errors.New("the server responds, but no member has this address; if it advertises another one, give that; " +
		"otherwise check whether another server, even a dead one, has the same name")
	for member := range pool.members.All() {
		if !t.isAt(server, member) {
			continue
		}
		if member.Status == nomad.StatusAlive {
			return nil
		}
		err = fmt.Errorf("this is the address of %s, whose status is %s", show.Line(member.Name), show.Line(string(member.Status)))
	}
	return err
}
