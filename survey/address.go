package survey

import (
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
)

// defaultPort is the port at which a Nomad agent serves HTTP unless it is configured otherwise.
const defaultPort = 4646

// HTTPAddress returns a function for WithAddress that makes an http address from the IP address at which a server gossips and the given
// port.
func HTTPAddress(port uint16) func(nomad.Member) string { return addressFunc("http", port) }

// HTTPSAddress returns a function for WithAddress that makes an https address from the IP address at which a server gossips and the given
// port.
//
// The servers' certificates must be valid either for these IP addresses or for nomad.TLS.ServerName. If that name has the form
// server.<region>.nomad, the region in it is replaced by the region of each server.
func HTTPSAddress(port uint16) func(nomad.Member) string { return addressFunc("https", port) }

func addressFunc(scheme string, port uint16) func(nomad.Member) string {
	return func(m nomad.Member) string {
		return scheme + "://" + net.JoinHostPort(m.Addr.String(), strconv.FormatUint(uint64(port), 10))
	}
}

// Direct returns a copy of a Client that sends its requests straight to one agent, such as a Server of a Report or a node of the cluster.
//
// address is the address of the agent's HTTP API, in any form that nomad.WithAddress accepts.
//
// role and region describe the agent. If nomad.TLS.ServerName is a name such as server.global.nomad, the copy expects a certificate for
// this role and region instead. If you do not know the region, pass an empty string, and the name stays as it is.
//
// The copy has the Client's token and all of its other settings except for the region, so that the agent does not forward requests.
func Direct(client *nomad.Client, address string, role nomad.Role, region string) (*nomad.Client, error) {
	return client.With(nomad.WithAddress(address), nomad.WithRegion(""), nomad.WithServerName(reach.CertificateName(role, region)))
}

// guessAddresses returns the HTTP addresses at which a server may listen, in the order in which to
// try them. clientAddress is the address of the caller's Client. The result is empty if the server
// is not to be asked.
func (s *settings) guessAddresses(clientAddress string, m nomad.Member) []string {
	if s.isWanted != nil && !s.isWanted(m) {
		return nil
	}
	if s.address != nil {
		if address := s.address(m); address != "" {
			return []string{address}
		}
		return nil
	}

	scheme, port, isExplicit := schemeAndPort(clientAddress)
	if s.https {
		scheme = "https"
	}
	if s.port != 0 {
		return []string{addressFunc(scheme, s.port)(m)}
	}
	guesses := []string{addressFunc(scheme, port)(m)}
	// Servers that gossip at localhost belong to a test or are reached through a tunnel. An agent at
	// the default port of this machine is then most likely part of another cluster.
	isLocalhost := m.Addr == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || m.Addr == netip.IPv6Loopback()
	if port == defaultPort || isLocalhost && isExplicit {
		return guesses
	}
	atDefaultPort := addressFunc(scheme, defaultPort)(m)
	if isExplicit || !s.avoidsProxies {
		return append(guesses, atDefaultPort)
	}
	// An address without a port usually belongs to a load balancer. If that also runs on the servers,
	// port 80 or 443 can respond with one server's name and another server's health.
	return slices.Insert(guesses, 0, atDefaultPort)
}

// schemeAndPort returns the scheme and the port of a Client's address, and reports whether the
// address names the port explicitly. For a unix socket it returns Nomad's defaults.
func schemeAndPort(address string) (scheme string, port uint16, isExplicit bool) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" {
		return "http", defaultPort, false
	}
	if n, err := strconv.ParseUint(u.Port(), 10, 16); err == nil {
		return u.Scheme, uint16(n), true
	}
	if u.Scheme == "https" {
		return u.Scheme, 443, false
	}
	return u.Scheme, 80, false
}

// raftAddressesOf returns the set of addresses by which an agent can name one of the servers as its
// leader.
func raftAddressesOf(servers []nomad.Member) map[string]bool {
	addresses := make(map[string]bool, len(servers))
	for _, m := range servers {
		addresses[net.JoinHostPort(m.Addr.String(), m.Tags["port"])] = true
	}
	return addresses
}

// portOf returns the port of an agent's address.
func portOf(address string) uint16 {
	_, port, _ := schemeAndPort(address)
	return port
}

// hasGossipHost reports whether the host in an address is the IP address at which a server gossips.
func hasGossipHost(address string, m nomad.Member) bool {
	u, err := url.Parse(address)
	return err == nil && u.Hostname() == m.Addr.String()
}
