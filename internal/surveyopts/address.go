package surveyopts

import (
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad"
)

// DefaultPort is the port at which a Nomad agent serves HTTP unless it is configured otherwise.
const DefaultPort = 4646

// AddressFunc returns a function that makes an HTTP address from the IP address at which a server gossips.
func AddressFunc(scheme string, port uint16) func(nomad.Member) string {
	return func(m nomad.Member) string {
		return scheme + "://" + net.JoinHostPort(m.Addr.String(), strconv.FormatUint(uint64(port), 10))
	}
}

// GuessAddresses returns the HTTP addresses at which a server may listen, in the order in which to
// try them. The result is empty if the server is not to be asked.
func (s *Settings) GuessAddresses(client *nomad.Client, m nomad.Member) []string {
	if s.IsWanted != nil && !s.IsWanted(m) {
		return nil
	}
	if s.Address != nil {
		if address := s.Address(m); address != "" {
			return []string{address}
		}
		return nil
	}
	var guesses []string
	schemes := s.guessSchemes(client)
	for _, port := range s.guessPorts(client, m) {
		for _, scheme := range schemes {
			guesses = append(guesses, AddressFunc(scheme, port)(m))
		}
	}
	return guesses
}

// guessSchemes returns the schemes that the servers may use, in the order in which to try them. It
// never returns http for a Client with an https address, whose credentials must stay encrypted.
func (s *Settings) guessSchemes(client *nomad.Client) []string {
	switch {
	case s.HTTPS, IsHTTPS(client.Address()):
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
	return err == nil && IsHTTPS(schemeless.Address())
}

// IsHTTPS reports whether an address has the scheme https.
func IsHTTPS(address string) bool { return strings.HasPrefix(address, "https:") }

// guessPorts returns the ports at which a server may listen, in the order in which to try them.
func (s *Settings) guessPorts(client *nomad.Client, m nomad.Member) []uint16 {
	if s.Port != 0 {
		return []uint16{s.Port}
	}
	_, port, isExplicit := SchemeAndPort(client.Address())
	// Servers that gossip at localhost belong to a test or are reached through a tunnel. An agent at
	// the default port of this machine is then most likely part of another cluster.
	isLocalhost := m.Addr == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || m.Addr == netip.IPv6Loopback()
	if port == DefaultPort || isLocalhost && isExplicit {
		return []uint16{port}
	}
	if isExplicit || !s.AvoidsProxies {
		return []uint16{port, DefaultPort}
	}
	// An address without a port usually belongs to a load balancer. If that also runs on the servers,
	// port 80 or 443 can respond with one server's name and another server's health.
	return []uint16{DefaultPort, port}
}

// SchemeAndPort returns the scheme and the port of a Client's address, and reports whether the
// address names the port explicitly. For a unix socket it returns Nomad's defaults.
func SchemeAndPort(address string) (scheme string, port uint16, isExplicit bool) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" {
		return "http", DefaultPort, false
	}
	if n, err := strconv.ParseUint(u.Port(), 10, 16); err == nil {
		return u.Scheme, uint16(n), true
	}
	if u.Scheme == "https" {
		return u.Scheme, 443, false
	}
	return u.Scheme, 80, false
}

// HasGossipHost reports whether the host in an address is the IP address at which a server gossips.
func HasGossipHost(address string, m nomad.Member) bool {
	u, err := url.Parse(address)
	return err == nil && u.Hostname() == m.Addr.String()
}

// IsFromGossip reports whether a server's HTTP address was derived from gossip, rather than chosen by
// the caller. Such an address must get no credentials before it has been verified.
func (s *Settings) IsFromGossip(address string, m nomad.Member) bool {
	return s.Address == nil || HasGossipHost(address, m)
}
