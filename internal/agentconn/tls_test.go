package agentconn_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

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
			fake := httptest.NewUnstartedServer(testkit.Responding(http.StatusOK, "application/json", `"127.0.0.1:4647"`))
			fake.TLS = &tls.Config{Certificates: []tls.Certificate{pki.Pair}}
			fake.Config.ErrorLog = log.New(io.Discard, "", 0)
			fake.StartTLS()
			defer fake.Close()
			callTrusting := func(authority testkit.PKI) error {
				settings := nomad.TLS{ServerName: test.serverName, CAPEM: authority.CAPEM}
				c := testkit.NewClient(t, nomad.WithAddress(fake.URL), nomad.WithTLS(settings))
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
