package transport_test

import (
	"context"
	"io"
	"net/http"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

var (
	onEventStream = nomadtest.On("/v1/event/stream")
	onOwnToken    = nomadtest.On("/v1/acl/token/self")
)

// withRenewedToken returns a Client whose token file had the token old, and now has a new
// management token.
func withRenewedToken(t *testing.T, cluster *nomadtest.Cluster, old string, opts ...nomad.Option) *nomad.Client {
	path := testkit.WriteFile(t, old)
	client := cluster.Client("server-1", append(opts, nomad.WithTokenFile(path))...)
	require.NoError(t, os.WriteFile(path, []byte(cluster.AddToken("management")), 0o600))
	time.Sleep(time.Second) // The file is read again after a second.
	return client
}

// openEventsWith opens the event stream as the official client does if its config has a token, and
// reads the first heartbeat.
func openEventsWith(t *testing.T, client *nomad.Client, token string) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, client.Address()+"/v1/event/stream", nil)
	require.NoError(t, err)
	req.Header.Set("X-Nomad-Token", token)
	res, err := client.HTTPClient().Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	first := make([]byte, 2)
	_, err = io.ReadFull(res.Body, first)
	require.NoError(t, err)
	require.Equal(t, "{}", string(first))
	return nil
}

// silenceToken returns a fault that leaves a stream with the given token silent, as a client agent
// does that forwards a refused stream.
func silenceToken(token string) nomadtest.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.Header.Get("X-Nomad-Token") != token {
			next(w, r)
			return
		}
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
}

// countLookups counts the lookups of tokens at an agent. They are probes, which Injection.Hits and
// Agent.Requests leave out.
func countLookups(agent *nomadtest.Agent) *atomic.Int32 {
	count := new(atomic.Int32)
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		count.Add(1)
		next(w, r)
	}, onOwnToken)
	return count
}

// TestEventsWithOutdatedToken has a program that only opens its event stream, with a token that the
// token file has replaced.
func TestEventsWithOutdatedToken(t *testing.T) {
	for name, test := range map[string]struct {
		end      func(*nomadtest.Cluster, string)
		isSilent bool
		want     error // without the token file
	}{
		"deleted":         {(*nomadtest.Cluster).RevokeToken, false, nomad.ErrPermissionDenied},
		"expired":         {(*nomadtest.Cluster).ExpireToken, false, nomad.ErrPermissionDenied},
		"a silent stream": {(*nomadtest.Cluster).RevokeToken, true, nomad.ErrStreamStalled},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version("1.11.3"), nomadtest.RealDelays())
				old := cluster.AddToken("management")
				client := withRenewedToken(t, cluster, old)
				test.end(cluster, old)
				if test.isSilent {
					cluster.Agent("server-1").Inject(silenceToken(old), onEventStream)
				}
				require.ErrorIs(t, openEventsWith(t, cluster.Client("server-1"), old), test.want)

				assert.NoError(t, openEventsWith(t, client, old))
				began := time.Now()
				assert.NoError(t, openEventsWith(t, client, old))
				assert.Zero(t, time.Since(began), "later streams get the new token from the start")
			})
		})
	}
}

// TestEventsKeepValidToken has a token that is valid, but may not read the events. The token file's
// new token may, so replacing the old one would give the program more rights.
func TestEventsKeepValidToken(t *testing.T) {
	for name, lookup := range map[string]nomadtest.Fault{
		"its lookup succeeds":        func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) { next(w, r) },
		"its lookup finds no leader": nomadtest.Status(500, "No cluster leader"),
		"its lookup is cut off":      nomadtest.Reset(),
		"its lookup hangs":           nomadtest.Stall(),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version("1.11.3"))
				server := cluster.Agent("server-1")
				const old = nomadtest.NodeReadToken
				client := withRenewedToken(t, cluster, old)
				server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
					if r.Header.Get("X-Nomad-Token") == old {
						lookup(w, r, next)
						return
					}
					next(w, r)
				}, onOwnToken)
				for range 2 {
					assert.ErrorIs(t, openEventsWith(t, client, old), nomad.ErrPermissionDenied)
				}
			})
		})
	}
}

// TestExpiredTokenReplacesNone has a token file whose new token has expired. Before Nomad 1.10.1,
// the lookup of such a token succeeds.
func TestExpiredTokenReplacesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version("1.9.7"))
		old := cluster.AddToken("management")
		path := testkit.WriteFile(t, old)
		client := cluster.Client("server-1", nomad.WithTokenFile(path))
		require.NoError(t, os.WriteFile(path, []byte(nomadtest.ExpiredToken), 0o600))
		time.Sleep(time.Second) // The file is read again after a second.
		cluster.RevokeToken(old)
		streams := cluster.Agent("server-1").Inject(nomadtest.Status(403, "Permission denied"), onEventStream)
		lookups := countLookups(cluster.Agent("server-1"))

		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, client.Address()+"/v1/event/stream", nil)
		require.NoError(t, err)
		req.Header.Set("X-Nomad-Token", old)
		res, err := client.HTTPClient().Do(req)
		require.NoError(t, err)
		res.Body.Close()
		require.NotZero(t, lookups.Load())
		assert.Equal(t, 1, streams.Hits(), "the request was sent again with the expired token")
	})
}

// TestBrokenStreamNeedsNoTokenLookup has a stream that fails in a way that no token can cause.
func TestBrokenStreamNeedsNoTokenLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version("1.11.3"))
		old := cluster.AddToken("management")
		client := withRenewedToken(t, cluster, old)
		reset := cluster.Agent("server-1").Inject(nomadtest.Reset(), onEventStream, nomadtest.Times(1))
		lookups := countLookups(cluster.Agent("server-1"))

		require.NoError(t, openEventsWith(t, client, old))
		require.Equal(t, 1, reset.Hits())
		assert.Zero(t, lookups.Load())
	})
}

// TestEventsFailOverDespiteTokenLookup has an agent that responds to probes, but neither begins the
// stream nor looks up a token.
func TestEventsFailOverDespiteTokenLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs(), nomadtest.Version("1.11.3"))
		old := cluster.AddToken("management")
		client := withRenewedToken(t, cluster, old, nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2")))
		silence := cluster.Agent("server-1").Inject(silenceToken(old), onEventStream)
		cluster.Agent("server-1").Inject(nomadtest.Stall(), onOwnToken)

		began := time.Now()
		require.NoError(t, openEventsWith(t, client, old))
		require.Equal(t, 1, silence.Hits())
		assert.Less(t, time.Since(began), 40*time.Second)
		assert.True(t, slices.ContainsFunc(cluster.Agent("server-2").Requests(), func(r nomadtest.Request) bool {
			return r.Path == "/v1/event/stream"
		}))
	})
}
