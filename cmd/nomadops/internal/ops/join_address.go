package ops

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
)

// checkMember returns an error unless an alive member has the given gossip address. As in Serf, the
// address can be a host name, can lack the port, and can begin with a member's name and a slash.
//
// A server that advertises another address looks the same as one that the pool has rejected, so
// both are an error.
func checkMember(ctx context.Context, members *nomad.Members, address string) error {
	address = address[strings.LastIndex(address, "/")+1:]
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	ips, err := hostAddresses(ctx, host)
	if err != nil {
		// The resolver's error can differ in each attempt, and would then be printed each time.
		return errors.New("cannot tell whether the server is a member, because this machine cannot resolve its name; " +
			"give its IP address, or use -expect without addresses")
	}
	err = errors.New("the server responds, but no member has this address; if it advertises another one, give that; " +
		"otherwise check whether another server, even a dead one, has the same name")
	for member := range members.All() {
		gossip := member.SerfAddr()
		sameHost := slices.Contains(ips, gossip.Addr().Unmap())
		samePort := port == "" || port == fmt.Sprint(gossip.Port())
		if !sameHost || !samePort {
			continue
		}
		if member.Status == nomad.StatusAlive {
			return nil
		}
		err = fmt.Errorf("this is the address of %s, whose status is %s", member.Name, member.Status)
	}
	return err
}

// hostAddresses returns the IP addresses of a host. Debian gives a machine's own name the address
// 127.0.1.1, so such a name also gets the addresses of the network interfaces.
func hostAddresses(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ips, err := lookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	if slices.Contains(ips, netip.MustParseAddr("127.0.1.1")) {
		own, _ := net.InterfaceAddrs() // Without them, the address merely stays unmatched.
		for _, address := range own {
			if prefix, err := netip.ParsePrefix(address.String()); err == nil {
				ips = append(ips, prefix.Addr())
			}
		}
	}
	return ips, nil
}

// lookupHost resolves a host name. Tests replace it, so that they need no name server.
var lookupHost = func(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}
