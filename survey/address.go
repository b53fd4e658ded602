package survey

import (
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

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
// try them. The result is empty if the server is not to be asked.
func (s *settings) guessAddresses(client *nomad.Client, m nomad.Member) []string {
	if s.isWanted != nil && !s.isWanted(m) {
		return nil
	}
	if s.address != nil {
		if address := s.address(m); address != "" {
			return []string{address}
		}
		return nil
	}
	var guesses []string
	schemes := s.guessSchemes(client)
	for _, port := range s.guessPorts(client, m) {
		for _, scheme := range schemes {
			guesses = append(guesses, addressFunc(scheme, port)(m))
		}
	}
	return guesses
}

// guessSchemes returns the schemes that the servers may use, in the order in which to try them. It
// never returns http for a Client with an https address, whose credentials must stay encrypted.
func (s *settings) guessSchemes(client *nomad.Client) []string {
	switch {
	case s.https, isHTTPS(client.Address()):
		return []string{"https"}
	case hasTLSSettings(client):
		// The Client's address may belong to a load balancer that speaks TLS only to the servers.
		return []string{"https", "http"}
	}
	return []string{"http"}
}

// hasTLSSettings reports whether a Client was configured for TLS, or has an address with https. Only
// such a Client chooses https for an address without a scheme. The copy that shows this sends no
// request.
func hasTLSSettings(client *nomad.Client) bool {
	schemeless, err := client.With(nomad.WithAddress("nomad.invalid:4646"))
	return err == nil && isHTTPS(schemeless.Address())
}

func isHTTPS(address string) bool { return strings.HasPrefix(address, "https:") }

// guessPorts returns the ports at which a server may listen, in the order in which to try them.
func (s *settings) guessPorts(client *nomad.Client, m nomad.Member) []uint16 {
	if s.port != 0 {
		return []uint16{s.port}
	}
	_, port, isExplicit := schemeAndPort(client.Address())
	// Servers that gossip at localhost belong to a test or are reached through a tunnel. An agent at
	// the default port of this machine is then most likely part of another cluster.
	isLocalhost := m.Addr == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || m.Addr == netip.IPv6Loopback()
	if port == defaultPort || isLocalhost && isExplicit {
		return []uint16{port}
	}
	if isExplicit || !s.avoidsProxies {
		return []uint16{port, defaultPort}
	}
	// An address without a port usually belongs to a load balancer. If that also runs on the servers,
	// port 80 or 443 can respond with one server's name and another server's health.
	return []uint16{defaultPort, port}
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

// countPorts returns how many different ports the addresses have.
func countPorts(addresses []string) int {
	ports := map[uint16]bool{}
	for _, address := range addresses {
		ports[portOf(address)] = true
	}
	return len(ports)
}

// A listener is the part of an address that the servers of a cluster usually have in common.
type listener struct {
	scheme string
	port   uint16
}

func listenerOf(address string) listener {
	scheme, port, _ := schemeAndPort(address)
	return listener{scheme, port}
}

// hasGossipHost reports whether the host in an address is the IP address at which a server gossips.
func hasGossipHost(address string, m nomad.Member) bool {
	u, err := url.Parse(address)
	return err == nil && u.Hostname() == m.Addr.String()
}
