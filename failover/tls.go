package failover

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
)

// acceptServers makes a configuration that expects the certificate of a client agent, such as
// client.global.nomad, also accept the certificate of a server in the same region. It leaves any
// other configuration as it is.
//
// A nomad.Client does the same for its own connections, so that it can fail over from a client agent
// to a server. WebSockets must be able to follow it there, but the official client dials them.
func acceptServers(config *tls.Config) {
	region, isClient := strings.CutPrefix(config.ServerName, "client.")
	if !isClient || !strings.HasSuffix(region, ".nomad") || config.InsecureSkipVerify {
		return
	}
	// Package tls can verify only one name, so VerifyConnection replaces its check.
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(state tls.ConnectionState) error {
		certs := state.PeerCertificates
		options := x509.VerifyOptions{
			DNSName:       config.ServerName,
			Roots:         config.RootCAs,
			Intermediates: x509.NewCertPool(),
		}
		if server := "server." + region; certs[0].VerifyHostname(server) == nil {
			options.DNSName = server
		}
		for _, cert := range certs[1:] {
			options.Intermediates.AddCert(cert)
		}
		if _, err := certs[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: certs, Err: err}
		}
		return nil
	}
}
