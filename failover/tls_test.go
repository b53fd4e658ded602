package failover_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// issue returns a certificate for a name with its chain. If issuer is nil, it signs itself.
func issue(t *testing.T, name string, issuer *tls.Certificate) *tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		DNSNames:              []string{name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, public, issuer.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: append([][]byte{der}, issuer.Certificate...), PrivateKey: private, Leaf: leaf}
}

// After a failover, a WebSocket must accept the same certificates as all other requests.
func TestCertificatesOfWebSockets(t *testing.T) {
	const client, server = "client.global.nomad", "server.global.nomad"
	authority := issue(t, "authority", nil)
	authorityPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw})
	for name, test := range map[string]struct {
		serverName string
		insecure   bool
		cert       *tls.Certificate
		isAccepted bool
	}{
		"client agent":              {client, false, issue(t, client, authority), true},
		"server":                    {client, false, issue(t, server, authority), true},
		"intermediate authority":    {client, false, issue(t, server, issue(t, "intermediate", authority)), true},
		"without verification":      {client, true, issue(t, "other", nil), true},
		"server of another region":  {client, false, issue(t, "server.eu.nomad", authority), false},
		"unknown authority":         {client, false, issue(t, server, nil), false},
		"client in place of server": {server, false, issue(t, client, authority), false},
		"names of another kind":     {"client.example", false, issue(t, "server.example", authority), false},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgent(t)
			a.TLS = &tls.Config{Certificates: []tls.Certificate{*test.cert}, ClientAuth: tls.RequireAnyClientCert}
			a.StartTLS()
			cert, key := a.keyPair(t)
			config := &api.Config{Address: a.URL, TLSConfig: &api.TLSConfig{
				CACertPEM: authorityPEM, ClientCertPEM: cert, ClientKeyPEM: key,
				TLSServerName: test.serverName, Insecure: test.insecure,
			}}
			if test.isAccepted {
				config.Address = strings.Replace(deadAddress(t), "http", "https", 1) + "," + a.URL
				official := newClient(t, config)
				listJobs(t, official)
				exec(t, official)
				return
			}
			_, err := tryExec(t.Context(), newClient(t, config, nomad.WithRetries(0)))
			if !errors.As(err, new(*tls.CertificateVerificationError)) {
				t.Errorf("error = %v; want a certificate error", err)
			}
			if a.last("") != nil {
				t.Error("the agent got a request")
			}
		})
	}
}
