package agentconn_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// TestCertificatesOfBothRoles checks which certificates a Client accepts, and that its error blames
// the name only if the name is wrong.
func TestCertificatesOfBothRoles(t *testing.T) {
	const client, server = "client.global.nomad", "server.global.nomad"
	otherAuthority := testkit.NewPKI(t)
	for _, test := range []struct {
		serverName  string
		certNames   []string
		isRightName bool
	}{
		{client, []string{client}, true},
		{client, []string{server}, true},
		{client, []string{client, server}, true},
		{client, []string{"client.eu.nomad"}, false},
		{client, []string{"server.eu.nomad"}, false},
		{server, []string{server}, true},
		{server, []string{client, server}, true},
		{server, []string{client}, false},
		{server, []string{"server.eu.nomad"}, false},
	} {
		t.Run(fmt.Sprintf("%s meets %v", test.serverName, test.certNames), func(t *testing.T) {
			pki := testkit.NewPKI(t, test.certNames...)
			address := serveCertificate(t, pki.Pair)
			callTrusting := func(authority testkit.PKI) error {
				settings := nomad.TLS{ServerName: test.serverName, CAPEM: authority.CAPEM}
				c := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(settings))
				_, err := c.Status.Leader(t.Context())
				return err
			}

			if !test.isRightName {
				for _, err := range []error{callTrusting(pki), callTrusting(otherAuthority)} {
					assert.ErrorAs(t, err, new(x509.HostnameError))
					assert.ErrorContains(t, err, "set TLS.ServerName")
				}
				return
			}
			assert.NoError(t, callTrusting(pki))
			err := callTrusting(otherAuthority)
			require.ErrorContains(t, err, "unknown authority")
			assert.ErrorContains(t, err, "set TLS.CAFile")
			assert.NotContains(t, err.Error(), "TLS.ServerName")
		})
	}
}

// issue returns a certificate for a name, without its chain. If issuer is nil, it is self-signed.
func issue(t *testing.T, name string, isCA bool, issuer *tls.Certificate) *tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		IsCA: isCA, BasicConstraintsValid: true, NotAfter: time.Now().Add(time.Hour),
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, public, issuer.PrivateKey)
	require.NoError(t, err)
	leaf, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}

// TestIntermediateAuthority uses the name client.global.nomad, for which the pool verifies the chain
// itself.
func TestIntermediateAuthority(t *testing.T) {
	root := issue(t, "root", true, nil)
	intermediate := issue(t, "intermediate", true, root)
	call := func(presented, trusted *tls.Certificate) error {
		authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: trusted.Leaf.Raw})
		settings := nomad.TLS{ServerName: "client.global.nomad", CAPEM: authority}
		client := testkit.NewClient(t, nomad.WithAddress(serveCertificate(t, *presented)), nomad.WithTLS(settings))
		_, err := client.Status.Leader(t.Context())
		return err
	}
	for _, name := range []string{"client.global.nomad", "server.global.nomad"} {
		cert := issue(t, name, false, intermediate)
		assert.ErrorContains(t, call(cert, root), "unknown authority", name)
		cert.Certificate = append(cert.Certificate, intermediate.Leaf.Raw)
		assert.NoError(t, call(cert, root), name)
		assert.ErrorContains(t, call(cert, issue(t, "other", true, nil)), "unknown authority", name)
	}
}

// serveCertificate starts a fake agent that presents the certificate, and returns its address.
func serveCertificate(t *testing.T, cert tls.Certificate) string {
	fake := httptest.NewUnstartedServer(testkit.Responding(http.StatusOK, "application/json", `"127.0.0.1:4647"`))
	fake.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	fake.Config.ErrorLog = log.New(io.Discard, "", 0)
	fake.StartTLS()
	t.Cleanup(fake.Close)
	return fake.URL
}
