package nomadtest

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestRotationsAtTheSameTime checks that agents end with the certificate and the authority of the last rotation.
func TestRotationsAtTheSameTime(t *testing.T) {
	cluster := New(t, Servers(3), MutualTLS())
	for range 50 {
		var group sync.WaitGroup
		for range 3 {
			group.Go(cluster.RotateTLS)
		}
		group.Wait()
		trusted := x509.NewCertPool()
		require.True(t, trusted.AppendCertsFromPEM(cluster.TLS().CAPEM))
		for _, a := range cluster.Agents() {
			config := a.tlsConfig.Load()
			assert.True(t, trusted.Equal(config.ClientCAs), a.name)
			cert, err := x509.ParseCertificate(config.Certificates[0].Certificate[0])
			require.NoError(t, err)
			_, err = cert.Verify(x509.VerifyOptions{Roots: trusted})
			require.NoError(t, err, a.name)
		}
	}
}

// TestSessionsEnd checks that a TLS session can be resumed until a restart or a rotation.
func TestSessionsEnd(t *testing.T) {
	cluster := New(t, TLS())
	agent := cluster.Agent("server-1")
	trusted := x509.NewCertPool()
	require.True(t, trusted.AppendCertsFromPEM(cluster.TLS().CAPEM))
	config := &tls.Config{RootCAs: trusted, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	connect := func() string {
		response, err := client.Get(agent.URL() + "/v1/agent/health")
		if err != nil {
			require.ErrorAs(t, err, new(*tls.CertificateVerificationError))
			return "refused"
		}
		defer response.Body.Close()
		if response.TLS.DidResume {
			return "resumed"
		}
		return "new"
	}
	require.Equal(t, "new resumed", connect()+" "+connect())
	agent.Stop()
	agent.Start()
	require.Equal(t, "new resumed", connect()+" "+connect())
	cluster.RotateTLS()
	assert.Equal(t, "refused", connect())
}

func TestRotationRefusesAUsedClient(t *testing.T) {
	cluster := New(t, TLS())
	cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		w.Header().Set("Connection", "close")
		next(w, r)
	})
	client := cluster.Client("server-1", nomad.WithRetries(0))
	_, err := client.Agent.Members(t.Context())
	require.NoError(t, err)
	cluster.RotateTLS()
	_, err = client.Agent.Members(t.Context())
	assert.ErrorAs(t, err, new(*tls.CertificateVerificationError))
}

func TestNamesOutsideASCII(t *testing.T) {
	const reason = `Region("zürich"): with TLS, the region must be ASCII, because it is a part of the DNS name in the agent's certificate`
	assert.PanicsWithValue(t, "nomadtest: "+reason, func() { NewCluster(Region("zürich"), MutualTLS()) })

	program, err := os.Executable() // It is never started.
	require.NoError(t, err)
	t.Setenv("NOMAD_BIN", program)
	_, err = StartProcess(t.Context(), Servers(1, Region("zürich"), TLS()))
	assert.EqualError(t, err, "nomadtest: StartProcess: "+reason)

	// Certificates contain no other name, and a region without TLS needs none.
	cluster := New(t, Servers(1, Names("größe"), Datacenter("東京"), MutualTLS()), Servers(1, Region("zürich")))
	assert.PanicsWithValue(t, "nomadtest: "+reason, func() { cluster.AddClientAgent("worker", Region("zürich"), TLS()) })
	require.Len(t, cluster.Agents(), 2)
	for _, agent := range cluster.Agents() {
		_, err := agent.Client().Agent.Self(t.Context())
		assert.NoError(t, err, agent.Name())
	}
}
