package agentconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"
)

// tlsConfigs returns the TLS configurations for the agent and for a proxy on the way there.
func (a *agent) tlsConfigs() (agent, proxy *tls.Config) {
	agent = a.pool.tls(a.name)
	proxy = agent.Clone()
	if agent.ServerName == "" {
		agent.ServerName = hostname(a.addr)
	}
	region, isClient := strings.CutPrefix(agent.ServerName, "client.")
	if isClient && strings.HasSuffix(region, ".nomad") && !agent.InsecureSkipVerify && agent.VerifyConnection == nil {
		acceptServer(agent, "server."+region)
	}
	return agent, proxy
}

// hostname returns the host of an address as a certificate names it, which is without the zone of an IPv6 address.
func hostname(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	host, _, _ = strings.Cut(host, "%")
	return host
}

// acceptServer makes a configuration accept the certificate of a server where the certificate of a client is expected: Nomad trusts servers more.
func acceptServer(config *tls.Config, server string) {
	config.InsecureSkipVerify = true // VerifyConnection does the same, with two names
	config.VerifyConnection = func(state tls.ConnectionState) error {
		certs, options := state.PeerCertificates, x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
		for _, cert := range certs[1:] {
			options.Intermediates.AddCert(cert)
		}
		var err error
		for _, options.DNSName = range []string{server, config.ServerName} {
			if _, err = certs[0].Verify(options); err == nil {
				return nil
			}
		}
		return &tls.CertificateVerificationError{UnverifiedCertificates: certs, Err: err}
	}
}

// encrypt makes the TLS handshake on the socket.
func (c *conn) encrypt(ctx context.Context, config *tls.Config) error {
	encrypted := tls.Client(c.socket, config)
	err := encrypted.HandshakeContext(ctx)
	switch {
	case ctx.Err() != nil:
		return &net.OpError{Op: "dial", Net: "tcp", Addr: c.RemoteAddr(), Err: fmt.Errorf("no TLS handshake: %w", context.Cause(ctx))}
	case c.isRefusal(err):
		return c.agent.refused(false)
	case err != nil:
		return err
	}
	state := encrypted.ConnectionState()
	c.Conn, c.tls = encrypted, &state
	return nil
}
