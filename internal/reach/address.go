package reach

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// ServerNameOffered returns Nomad's name for a server, such as server.eu.nomad, if err rejects a
// certificate that has such a name because another name was expected. Otherwise it returns "".
func ServerNameOffered(err error) string {
	mismatch, ok := errors.AsType[x509.HostnameError](err)
	if !ok {
		return ""
	}
	names := mismatch.Certificate.DNSNames
	if i := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, "server.") }); i >= 0 {
		return names[i]
	}
	return ""
}

// HostAddresses returns the sorted IP addresses of a host, which can itself be an IP address.
func HostAddresses(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ips, err := LookupHost(ctx, host)
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	return slices.Compact(ips), err
}

// LookupHost resolves a host name. Tests replace it, so that they need no name server.
var LookupHost = func(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// IsFromClientAgent reports whether err rejects the certificate of a client agent, because another name
// was expected.
func IsFromClientAgent(err error) bool {
	mismatch, ok := errors.AsType[x509.HostnameError](err)
	isClientName := func(name string) bool { return strings.HasPrefix(name, "client.") && strings.HasSuffix(name, ".nomad") }
	return ok && ServerNameOffered(err) == "" && slices.ContainsFunc(mismatch.Certificate.DNSNames, isClientName)
}
