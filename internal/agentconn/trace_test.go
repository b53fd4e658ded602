package agentconn_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// traceTwice sends a request twice. It returns the calls of the hooks for connections and for TLS
// in their order, and whether each request failed.
func traceTwice(t *testing.T, transport http.RoundTripper, method, url string) []string {
	var mu sync.Mutex
	var events []string
	record := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		events = append(events, fmt.Sprintf(format, args...))
	}
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
		GetConn:           func(hostPort string) { record("GetConn %s", hostPort) },
		GotConn:           func(info httptrace.GotConnInfo) { record("GotConn, reused: %t", info.Reused) },
		TLSHandshakeStart: func() { record("TLSHandshakeStart") },
		TLSHandshakeDone: func(state tls.ConnectionState, err error) {
			record("TLSHandshakeDone, version: %x, error: %v", state.Version, err)
		},
	})
	for range 2 {
		req, err := http.NewRequestWithContext(ctx, method, url, nil)
		require.NoError(t, err)
		res, err := transport.RoundTrip(req)
		if err == nil {
			io.Copy(io.Discard, res.Body)
			res.Body.Close()
		}
		record("failed: %t", err != nil)
		synctest.Wait()
	}
	return events
}

// TestTraceHooks checks that the Pool calls the hooks of httptrace as http.Transport does.
func TestTraceHooks(t *testing.T) {
	pki := testkit.NewPKI(t)
	for _, test := range []struct {
		name, method, scheme, serverName string
		fails                            bool
	}{
		{"without TLS", http.MethodGet, "http", "", false},
		{"with TLS", http.MethodGet, "https", "server.global.nomad", false},
		{"the ping before a write is not traced", http.MethodPut, "https", "server.global.nomad", false},
		{"the handshake fails", http.MethodGet, "https", "server.eu.nomad", true},
	} {
		inBubble(t, test.name, func(t *testing.T) {
			a := &agent{limit: 100}
			if test.scheme == "https" {
				a.tls = &tls.Config{Certificates: []tls.Certificate{pki.Pair}}
			}
			serve(t, a, answersAfter(ms))
			config := &tls.Config{RootCAs: pki.Pool, ServerName: test.serverName}
			standard := &http.Transport{DialContext: memnet.DialContext(nil), TLSClientConfig: config}
			defer standard.CloseIdleConnections()
			pool := agentconn.New(standard, func(string) *tls.Config { return config.Clone() }, 4)
			defer pool.Close()

			url := test.scheme + "://" + address
			want := traceTwice(t, standard, test.method, url)
			require.Contains(t, want, fmt.Sprintf("failed: %t", test.fails))
			assert.Equal(t, want, traceTwice(t, pool, test.method, url))
		})
	}
}
