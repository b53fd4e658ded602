package transport_test

import (
	"context"
	"log/slog"
	"net/http"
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

// A writeCounter counts the records that a logger writes.
type writeCounter struct{ atomic.Int32 }

func (c *writeCounter) Write(p []byte) (int, error) {
	c.Add(1)
	return len(p), nil
}

// TestCanceledProbeIsNotLogged closes a Client while its probe waits for a hung agent. A logger that
// writes to t.Output panics if it gets a record after its test has ended.
func TestCanceledProbeIsNotLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-1").Inject(nomadtest.Stall())
		var records writeCounter
		var runningProbes atomic.Int32
		countProbes := func(next http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if nomad.IsProbe(req) {
					runningProbes.Add(1)
					defer runningProbes.Add(-1)
				}
				return next.RoundTrip(req)
			})
		}
		client := testkit.NewClient(t, withHosts(1, 2, 3),
			nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper { return countProbes(hostsOf(cluster).wrap(next)) }),
			nomad.WithLogger(slog.New(slog.NewTextHandler(&records, &slog.HandlerOptions{Level: slog.LevelDebug}))))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		synctest.Wait()
		require.Positive(t, runningProbes.Load())
		before := records.Load()
		require.Positive(t, before)

		client.Close()
		time.Sleep(time.Minute)
		assert.Zero(t, runningProbes.Load())
		assert.Equal(t, before, records.Load())
	})
}

// A probe that the last call of a test has started can begin to run only after the cluster's cleanup.
// synctest panics if it then waits in a wrapper that plays a hung agent.
func TestProbeOfWrappersAgentAfterCluster(t *testing.T) {
	const played = "192.0.2.1:4646"
	afterClose := func(t *testing.T, play roundTripFunc) *nomad.Client {
		cluster := nomadtest.New(t)
		client := testkit.NewClient(t, nomad.WithAddresses("http://"+played, cluster.URL("server-1")),
			nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
				return roundTripFunc(func(req *http.Request) (*http.Response, error) {
					if req.URL.Host == played {
						return play(req)
					}
					return next.RoundTrip(req)
				})
			}))
		cluster.Close()
		return client
	}
	t.Run("a hung agent", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var waiting atomic.Int32
			client := afterClose(t, func(req *http.Request) (*http.Response, error) {
				waiting.Add(1)
				defer waiting.Add(-1)
				<-req.Context().Done()
				return nil, req.Context().Err()
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.Error(t, errorOf(client.Status.Leader(ctx)))
			synctest.Wait()
			assert.Zero(t, waiting.Load())
		})
	})
	t.Run("a healthy agent", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			client := afterClose(t, new(selfAgents).RoundTrip)
			assert.NoError(t, errorOf(client.Status.Leader(t.Context())))
		})
	})
}
