package agentconn_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/memnet"
)

// A heldConn is a connection whose failed Reads return only after release has been closed.
type heldConn struct {
	net.Conn
	release <-chan struct{}
}

func (c heldConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		<-c.release
	}
	return n, err
}

// openSilentStream returns the body of a response that never sends data. Once its connection has
// been closed, a Read in progress still blocks until release is closed.
func openSilentStream(ctx context.Context, t *testing.T, header http.Header, release <-chan struct{}) io.ReadCloser {
	serve(t, &agent{limit: 100}, func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := memnet.DialContext(nil)(ctx, network, address)
		return heldConn{conn, release}, err
	}
	pool := agentconn.New(&http.Transport{DialContext: dial}, func(string) *tls.Config { return new(tls.Config) }, 4)
	t.Cleanup(pool.Close)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
	require.NoError(t, err)
	req.Header = header
	res, err := pool.RoundTrip(req)
	require.NoError(t, err)
	return res.Body
}

// TestCloseDuringRead closes a response body while another goroutine is reading it.
func TestCloseDuringRead(t *testing.T) {
	for _, test := range []struct {
		name       string
		isCanceled bool
		header     http.Header
	}{
		{"Close waits for the Read of a canceled request", true, http.Header{}},
		// The header keeps net/http from draining the body, which would stop the bubble's clock.
		{"Close does not wait for any other Read", false, http.Header{"Connection": {"close"}}},
	} {
		inBubble(t, test.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			release := make(chan struct{})
			body := openSilentStream(ctx, t, test.header, release)
			readErr := make(chan error)
			go func() {
				_, err := io.ReadAll(body)
				readErr <- err
			}()
			synctest.Wait()
			if test.isCanceled {
				cancel()
				synctest.Wait()
			}

			var isClosed atomic.Bool
			go func() {
				body.Close()
				isClosed.Store(true)
			}()
			time.Sleep(time.Hour)
			assert.Equal(t, !test.isCanceled, isClosed.Load(), "whether Close returned before the Read")

			close(release)
			assert.Error(t, <-readErr)
			synctest.Wait()
			assert.True(t, isClosed.Load(), "Close must return once the Read has returned")
		})
	}
}

// TestUpgradedBody checks that the body of a 101 response is writable, as net/http promises.
func TestUpgradedBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const upgrade = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
		serve(t, &agent{limit: 100}, breaks(upgrade, false))
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
		require.NoError(t, err)
		res, err := newPool(t, 4).RoundTrip(req)
		require.NoError(t, err)
		defer res.Body.Close()
		assert.Implements(t, (*io.Writer)(nil), res.Body)
	})
}
