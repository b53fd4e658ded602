package nomad

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/nomad-go/nomad/internal/transport"
)

// chooseScheme sets the scheme of each address that lacks one. It is https if TLS is configured, and
// otherwise that of the other addresses, or of those that the Client had before Client.With. If
// nothing decides, it is http, and no credentials may be sent unless all hosts are on loopback.
func (s *settings) chooseScheme() {
	s.namedScheme = cmp.Or(namedScheme(s.config.Addresses), s.namedScheme)
	scheme := s.namedScheme
	if s.tls != nil || s.tlsConfig != nil {
		scheme = "https"
	}
	s.config.SchemeErr = nil
	for _, address := range s.config.Addresses {
		if scheme == "" && s.config.SchemeErr == nil && !isLoopback(address.Hostname()) {
			s.config.SchemeErr = fmt.Errorf("the address %q has no scheme, so a token or password would be sent in clear: "+
				"begin it with https://, or with http:// if the agent has no TLS", address.Host)
		}
		if address.Scheme == "" {
			address.Scheme = cmp.Or(scheme, "http")
		}
	}
}

// checkScheme returns an error if the Client would send its token or password over http, although
// the program has not asked for that scheme.
func (s *settings) checkScheme() error {
	if s.config.Token == (transport.Token{}) && s.config.Header.Get("Authorization") == "" {
		return nil
	}
	return s.config.SchemeErr
}

// isLoopback reports whether host is localhost or a loopback IP address.
func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback() || strings.EqualFold(host, "localhost")
}

// namedScheme returns the scheme that the addresses name, or "" if none does. If they name both
// schemes, it returns https.
func namedScheme(addresses []*url.URL) string {
	var scheme string
	for _, address := range addresses {
		if scheme != "https" && address.Scheme != "" {
			scheme = address.Scheme
		}
	}
	return scheme
}
