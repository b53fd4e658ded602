package nomadtest

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"maps"
	"net"
	"os"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/memnet"
)

// TestStoppedAgentRefusesConnections stops an agent right after it has started, before its servers have begun to accept connections.
func TestStoppedAgentRefusesConnections(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that the goroutines of the servers do not run yet
	check := func(t *testing.T) {
		cluster := New(t, Both(1, Socket()))
		agent := cluster.Agents()[0]
		dial := memnet.DialContext(new(net.Dialer).DialContext)
		for range 50 {
			agent.Start()
			agent.Stop()
			for network, address := range map[string]string{"tcp": agent.httpAddr(), "unix": agent.SocketPath()} {
				_, err := dial(t.Context(), network, address)
				require.Error(t, err, network)
				if runtime.GOOS != "windows" {
					assert.ErrorIs(t, err, syscall.ECONNREFUSED, network)
				}
			}
		}
	}
	t.Run("on loopback", check)
	t.Run("in memory", func(t *testing.T) { synctest.Test(t, check) })
}

// TestStopWithFullBuffer stops an agent whose connection has no room for TLS's closing alert.
func TestStopWithFullBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := New(t, TLS())
		agent := cluster.Agent("server-1")
		raw, err := memnet.DialContext(nil)(t.Context(), "tcp", agent.httpAddr())
		require.NoError(t, err)
		defer raw.Close()
		trusted := x509.NewCertPool()
		require.True(t, trusted.AppendCertsFromPEM(cluster.TLS().CAPEM))
		require.NoError(t, tls.Client(raw, &tls.Config{RootCAs: trusted, ServerName: "localhost"}).Handshake())
		synctest.Wait()

		// Write below TLS, so that the buffer is full to its last byte while no TLS write is running.
		limit := agent.limit.Load()
		limit.mu.Lock()
		conns := slices.Collect(maps.Keys(limit.conns))
		limit.mu.Unlock()
		require.Len(t, conns, 1)
		socket := conns[0].(*tls.Conn).NetConn()
		require.NoError(t, socket.SetWriteDeadline(time.Now().Add(time.Second)))
		_, err = socket.Write(make([]byte, 1<<20))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)

		began := time.Now()
		agent.Stop()
		assert.Zero(t, time.Since(began))
		_, err = io.Copy(io.Discard, raw)
		assert.NoError(t, err, "the connection has ended")
	})
}
