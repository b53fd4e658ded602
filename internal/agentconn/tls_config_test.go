package agentconn_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

var errRevoked = errors.New("the certificate has been revoked")

// A callbackLog records the calls of the callbacks in a tls.Config.
type callbackLog chan string

// verifyPeer returns a VerifyPeerCertificate that returns result if it gets a chain. Like a check for
// revocation, it finds nothing wrong without one.
func (l callbackLog) verifyPeer(result error) func([][]byte, [][]*x509.Certificate) error {
	return func(raw [][]byte, chains [][]*x509.Certificate) error {
		l <- fmt.Sprintf("VerifyPeerCertificate with %d sent and %d verified", len(raw), chainLength(chains))
		if len(chains) == 0 {
			return nil
		}
		return result
	}
}

func (l callbackLog) verifyConnection(result error) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		l <- fmt.Sprintf("VerifyConnection with %d verified", chainLength(state.VerifiedChains))
		return result
	}
}

func chainLength(chains [][]*x509.Certificate) int {
	if len(chains) == 0 {
		return 0
	}
	return len(chains[0])
}

// describeHandshake makes a request on a new connection, and returns what a program can observe of
// the check of the certificate.
func describeHandshake(t *testing.T, address string, config *tls.Config, calls callbackLog) (observed string, err error) {
	client := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLSConfig(config), nomad.WithRetries(0))
	res, err := client.HTTPClient().Get(address + "/v1/status/leader")
	var parts []string
	for len(calls) > 0 {
		parts = append(parts, <-calls)
	}
	switch invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err); {
	case err == nil:
		res.Body.Close()
		parts = append(parts, fmt.Sprintf("accepted with %d verified", chainLength(res.TLS.VerifiedChains)))
		if res.TLS.DidResume {
			parts = append(parts, "resumed")
		}
	case isInvalid && invalid.Reason == x509.Expired:
		parts = append(parts, "expired")
	case errors.As(err, new(x509.UnknownAuthorityError)):
		parts = append(parts, "unknown authority")
	case errors.Is(err, errRevoked):
		parts = append(parts, "revoked")
	}
	return strings.Join(parts, ", "), err
}

// TestTLSConfigWithClientName compares the name client.global.nomad, for which the pool verifies
// certificates itself, with a name that package tls verifies. It has a row for each field of
// tls.Config that affects the check.
func TestTLSConfigWithClientName(t *testing.T) {
	const ordinary, client, server = "nomad.example.com", "client.global.nomad", "server.global.nomad"
	const peer = "VerifyPeerCertificate with 1 sent and 2 verified, "
	otherAuthority := testkit.NewPKI(t)
	inYears := func(years int) func() time.Time {
		return func() time.Time { return time.Now().AddDate(years, 0, 0) }
	}
	resume := func(version uint16) func(*tls.Config, callbackLog) {
		return func(c *tls.Config, calls callbackLog) {
			c.MaxVersion = version
			c.ClientSessionCache = tls.NewLRUClientSessionCache(0)
			c.VerifyPeerCertificate = calls.verifyPeer(nil)
		}
	}
	for name, test := range map[string]struct {
		change func(*tls.Config, callbackLog)
		want   []string // one for each connection
	}{
		"RootCAs has the authority": {func(*tls.Config, callbackLog) {}, []string{"accepted with 2 verified"}},
		"RootCAs has another one": {func(c *tls.Config, calls callbackLog) {
			c.RootCAs = otherAuthority.Pool
			c.VerifyPeerCertificate = calls.verifyPeer(nil)
		}, []string{"unknown authority"}},
		"Time is before the expiry": {func(c *tls.Config, _ callbackLog) { c.Time = inYears(1) }, []string{"accepted with 2 verified"}},
		"Time is after the expiry":  {func(c *tls.Config, _ callbackLog) { c.Time = inYears(11) }, []string{"expired"}},
		"VerifyPeerCertificate accepts": {func(c *tls.Config, calls callbackLog) {
			c.VerifyPeerCertificate = calls.verifyPeer(nil)
		}, []string{peer + "accepted with 2 verified"}},
		"VerifyPeerCertificate refuses": {func(c *tls.Config, calls callbackLog) {
			c.ClientSessionCache = tls.NewLRUClientSessionCache(0)
			c.VerifyPeerCertificate = calls.verifyPeer(errRevoked)
		}, []string{peer + "revoked", peer + "revoked"}},
		"VerifyConnection accepts": {func(c *tls.Config, calls callbackLog) {
			c.VerifyPeerCertificate = calls.verifyPeer(nil)
			c.VerifyConnection = calls.verifyConnection(nil)
		}, []string{peer + "VerifyConnection with 2 verified, accepted with 2 verified"}},
		"VerifyConnection refuses": {func(c *tls.Config, calls callbackLog) {
			c.VerifyConnection = calls.verifyConnection(errRevoked)
		}, []string{"VerifyConnection with 2 verified, revoked"}},
		"InsecureSkipVerify": {func(c *tls.Config, calls callbackLog) {
			c.InsecureSkipVerify = true
			c.RootCAs = otherAuthority.Pool
			c.VerifyPeerCertificate = calls.verifyPeer(errRevoked)
		}, []string{"VerifyPeerCertificate with 1 sent and 0 verified, accepted with 0 verified"}},
		"ClientSessionCache with TLS 1.2": {resume(tls.VersionTLS12), []string{peer + "accepted with 2 verified", "accepted with 2 verified, resumed"}},
		"ClientSessionCache with TLS 1.3": {resume(tls.VersionTLS13), []string{peer + "accepted with 2 verified", "accepted with 2 verified, resumed"}},
	} {
		t.Run(name, func(t *testing.T) {
			var ordinaryErr error
			for _, names := range []struct{ wanted, presented string }{{ordinary, ordinary}, {client, client}, {client, server}} {
				pki := testkit.NewPKI(t, names.presented)
				config := &tls.Config{ServerName: names.wanted, RootCAs: pki.Pool}
				calls := make(callbackLog, 100)
				test.change(config, calls)
				if names.presented == server && config.VerifyConnection != nil {
					continue // With a VerifyConnection of the program, only the configured name is accepted.
				}
				address := serveCertificate(t, pki.Pair)
				for _, want := range test.want {
					observed, err := describeHandshake(t, address, config, calls)
					require.Equal(t, want, observed, "%+v: %v", names, err)
					if names.wanted == ordinary {
						ordinaryErr = err
					}
					assert.Equal(t, errorClass(ordinaryErr), errorClass(err), "%+v: %v", names, err)
				}
			}
		})
	}
}

// TestVerifyPeerCertificateGetsAllCertificates has an agent that sends its authority's certificate too.
func TestVerifyPeerCertificateGetsAllCertificates(t *testing.T) {
	pki := testkit.NewPKI(t, "client.global.nomad")
	authority, _ := pem.Decode(pki.CAPEM)
	pki.Pair.Certificate = append(pki.Pair.Certificate, authority.Bytes)
	calls := make(callbackLog, 100)
	config := &tls.Config{ServerName: "client.global.nomad", RootCAs: pki.Pool, VerifyPeerCertificate: calls.verifyPeer(nil)}

	observed, err := describeHandshake(t, serveCertificate(t, pki.Pair), config, calls)
	require.NoError(t, err)
	assert.Equal(t, "VerifyPeerCertificate with 2 sent and 2 verified, accepted with 2 verified", observed)
}

// errorClass describes which errors of this library and of package tls an error matches.
func errorClass(err error) string {
	return fmt.Sprint(testkit.Meaning(err), errors.As(err, new(*tls.CertificateVerificationError)))
}
