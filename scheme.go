package nomad

import (
	"cmp"
	"net/url"
)

// chooseScheme sets the scheme of each address that lacks one. It is https if TLS is configured, and
// otherwise that of the other addresses, or of those that the Client had before Client.With. If
// nothing decides, it is http.
func (s *settings) chooseScheme() {
	s.namedScheme = cmp.Or(namedScheme(s.config.Addresses), s.namedScheme)
	scheme := s.namedScheme
	if s.tls != nil || s.tlsConfig != nil {
		scheme = "https"
	}
	for _, address := range s.config.Addresses {
		if address.Scheme == "" {
			address.Scheme = cmp.Or(scheme, "http")
		}
	}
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
