package nomad_test

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// balanced is a Client that has worked, with an agent that stands for a load balancer.
type balanced struct {
	*nomad.Client
	agent  *nomadtest.Agent
	isDown atomic.Bool // the balancer has no server
}

func newBalanced(t *testing.T, opts ...nomad.Option) *balanced {
	b := &balanced{agent: nomadtest.New(t).Agent("server-1")}
	b.Client = b.agent.Client(opts...)
	b.agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		switch {
		case b.isDown.Load():
			http.Error(w, "<html>503 Service Unavailable</html>", http.StatusServiceUnavailable)
		case r.Method == http.MethodPut:
			w.Header().Set("X-Nomad-Index", "7")
		default:
			next(w, r)
		}
	})
	require.NoError(t, b.read(t.Context()))
	b.agent.ForgetRequests()
	return b
}

func (b *balanced) downFor(d time.Duration) {
	b.isDown.Store(true)
	time.AfterFunc(d, func() { b.isDown.Store(false) })
}

func (b *balanced) read(ctx context.Context) error {
	_, err := b.Do(ctx, &nomad.Request{Path: "/v1/jobs"}, nil)
	return err
}

func (b *balanced) write(ctx context.Context) error {
	_, err := b.Do(ctx, &nomad.Request{Method: "PUT", Path: "/v1/job/web"}, nil)
	return err
}

func (b *balanced) members(ctx context.Context) error {
	_, err := b.Agent.Members(ctx)
	return err
}

// received counts the requests for paths that begin with a prefix.
func (b *balanced) received(prefix string) (count int) {
	for _, r := range b.agent.Requests() {
		if strings.HasPrefix(r.Path, prefix) {
			count++
		}
	}
	return count
}

// timed returns how long a call takes, and its error.
func timed(ctx context.Context, call func(context.Context) error) (time.Duration, error) {
	began := time.Now()
	err := call(ctx)
	return time.Since(began), err
}

// TestOutage has a balancer without a server for 8 s, and many calls. Only the write that meets the outage first fails.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.downFor(8 * time.Second)
		require.ErrorIs(t, b.write(t.Context()), nomad.ErrOutcomeUnknown)
		var calls sync.WaitGroup
		for range 200 {
			calls.Go(func() { assert.NoError(t, b.read(t.Context())) })
			calls.Go(func() { assert.NoError(t, b.write(t.Context())) })
			calls.Go(func() { assert.NoError(t, b.members(t.Context())) })
			time.Sleep(50 * time.Millisecond)
		}
		calls.Wait()
		assert.Equal(t, 201, b.received("/v1/job/web"), "each write is sent once")
		assert.LessOrEqual(t, b.received("/v1/status/"), 40, "the calls share their checks")

		b.agent.ForgetRequests()
		time.Sleep(time.Hour)
		require.NoError(t, b.write(t.Context()))
		assert.Len(t, b.agent.Requests(), 1, "nothing else is sent while all is well")
	})
}

// TestOutageLimits has an outage that does not end.
func TestOutageLimits(t *testing.T) {
	for _, row := range []struct {
		name     string
		option   nomad.Option
		want     time.Duration
		attempts int
	}{
		{"the default", nomad.WithRetries(nomad.DefaultRetries), 16 * time.Second, 4},
		{"no retries", nomad.WithRetries(0), 0, 1},
		{"one retry", nomad.WithRetries(1), 4 * time.Second, 1},
		{"many retries", nomad.WithRetries(100), 29 * time.Second, 8},
		{"a time limit", nomad.WithTimeout(3 * time.Second), 3 * time.Second, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBalanced(t, row.option)
			b.isDown.Store(true)
			took, err := timed(t.Context(), b.read)
			assert.ErrorContains(t, err, "/v1/jobs: 503", row.name)
			assert.InDelta(t, row.want.Seconds(), took.Seconds(), 3, row.name)
			assert.LessOrEqual(t, b.received("/v1/jobs"), row.attempts, row.name)

			b.agent.ForgetRequests()
			time.Sleep(time.Minute)
			assert.Empty(t, b.agent.Requests(), "nothing runs in the background")
		})
	}
}

// TestLongOutage has calls after the Client has stopped waiting. Each is sent once and fails at once, until the cluster is back.
func TestLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.isDown.Store(true)
		require.Error(t, b.read(t.Context()))
		for _, call := range []func(context.Context) error{b.read, b.write} {
			time.Sleep(time.Minute)
			b.agent.ForgetRequests()
			took, err := timed(t.Context(), call)
			assert.ErrorIs(t, err, nomad.ErrUnavailable)
			assert.Less(t, took, 200*time.Millisecond)
			assert.Equal(t, 1, b.received("/v1/job"))
		}
		time.Sleep(time.Minute)
		b.downFor(time.Millisecond)
		require.NoError(t, b.read(t.Context()), "the check finds that it is over")
		b.downFor(10 * time.Second)
		require.NoError(t, b.read(t.Context()), "the next outage is waited for again")
	})
}

// TestOutageFromTheStart has an address that has never responded.
func TestOutageFromTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &balanced{agent: nomadtest.New(t).Agent("server-1")}
		b.Client = b.agent.Client()
		b.agent.Stop()
		for _, call := range []func(context.Context) error{b.read, b.write, b.members} {
			took, err := timed(t.Context(), call)
			assert.ErrorContains(t, err, "connection refused")
			assert.Less(t, took, 2500*time.Millisecond)
		}
	})
}

// TestHeldBack has writes that end while they wait. They are known not to have been made.
func TestHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.isDown.Store(true)
		require.ErrorIs(t, b.write(t.Context()), nomad.ErrOutcomeUnknown)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		limited := b.write(ctx)
		assert.ErrorIs(t, limited, nomad.ErrUnavailable)
		assert.ErrorContains(t, limited, "the request was not sent")
		assert.ErrorContains(t, limited, "503")

		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		cancelled := b.write(ctx)
		assert.ErrorIs(t, cancelled, context.Canceled)

		time.AfterFunc(time.Second, func() { b.Close() })
		closed := b.write(t.Context())
		assert.ErrorIs(t, closed, nomad.ErrClosed)

		assert.NotErrorIs(t, errors.Join(limited, cancelled, closed), nomad.ErrOutcomeUnknown)
		assert.Equal(t, 1, b.received("/v1/job/web"))
	})
}

// TestOutageOfLeader has a region without a quorum. Only the calls that need a leader wait for one.
func TestOutageOfLeader(t *testing.T) {
	for _, addresses := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
			b := &balanced{agent: cluster.Agent("server-1")}
			b.Client = b.agent.Client(nomad.WithAddresses(urlsOf(cluster)[:addresses]...))
			require.NoError(t, b.members(t.Context()))
			cluster.Agent("server-2").Stop()
			cluster.Agent("server-3").Stop()
			time.AfterFunc(15*time.Second, cluster.Agent("server-2").Start)
			var calls sync.WaitGroup
			defer calls.Wait()
			calls.Go(func() {
				took, err := timed(t.Context(), b.read)
				assert.NoError(t, err)
				assert.InDelta(t, 15, took.Seconds(), 0.5)
				assert.Equal(t, 2, b.received("/v1/jobs"))
			})

			time.Sleep(7 * time.Second)
			took, err := timed(t.Context(), b.members)
			assert.NoError(t, err)
			assert.Zero(t, took)
			assert.NoError(t, b.Agent.ForceLeave(t.Context(), "server-9.global"))
			_, err = b.Agent.Health(t.Context())
			assert.ErrorIs(t, err, nomad.ErrUnhealthy)
		})
	}
}

// TestOutageAndHealth asks for the health of an agent that is down. It is not reported as healthy when it is back.
func TestOutageAndHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.downFor(5 * time.Second)
		_, err := b.Agent.Health(t.Context())
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
}

// TestOutageOfNamedLeader has a server that still names the leader, but cannot reach it.
func TestOutageOfNamedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.URL.Query().Has("stale") {
				next(w, r)
				return
			}
			http.Error(w, "rpc error: EOF", http.StatusInternalServerError)
		}, nomadtest.For(12*time.Second))
		require.NoError(t, b.read(t.Context()))
		assert.Equal(t, 2, b.received("/v1/jobs"))
	})
}

// TestOutageBehindFilter has a proxy that does not forward the check, and one request that fails.
func TestOutageBehindFilter(t *testing.T) {
	for _, row := range []struct {
		status      int
		read, write time.Duration // how long they take at most
	}{
		{http.StatusForbidden, 200 * time.Millisecond, 300 * time.Millisecond},
		{http.StatusNotFound, 200 * time.Millisecond, 300 * time.Millisecond},
		{http.StatusOK, 200 * time.Millisecond, 300 * time.Millisecond},
		{http.StatusServiceUnavailable, 4500 * time.Millisecond, 16500 * time.Millisecond}, // it looks like an outage
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newBalanced(t)
			b.agent.Inject(nomadtest.Status(row.status, "<html>Not here</html>"), nomadtest.On("/v1/status/leader"))
			b.downFor(time.Millisecond)
			took, err := timed(t.Context(), b.read)
			assert.NoError(t, err, row.status)
			assert.LessOrEqual(t, took, row.read, row.status)

			b.downFor(time.Millisecond)
			require.Error(t, b.write(t.Context()))
			time.Sleep(time.Millisecond)
			took, err = timed(t.Context(), b.write)
			assert.NoError(t, err, row.status)
			assert.LessOrEqual(t, took, row.write, row.status)
		})
	}
}

// TestIdempotencyToken has changes whose first attempt ends with an unknown outcome. Only a dispatch with a token is sent again, and not at once.
func TestIdempotencyToken(t *testing.T) {
	for _, row := range []struct {
		target     string
		isRepeated bool
	}{
		{"/v1/job/pay/dispatch?idempotency_token=a", true},
		{"/v1/job/pay/dispatch/payload?idempotency_token=a", true},
		{"/v1/job/pay/dispatch?idempotency_token=", false},
		{"/v1/job/pay/dispatch", false},
		{"/v1/job/pay/scale?idempotency_token=a", false},
	} {
		for _, addresses := range []int{1, 3} {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				client := cluster.Client("server-1", nomad.WithAddresses(urlsOf(cluster)[:addresses]...))
				path, _, _ := strings.Cut(row.target, "?")
				var attempts []time.Time
				for _, agent := range cluster.Agents() {
					agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
						attempts = append(attempts, time.Now())
						w.Header().Set("X-Nomad-Index", "7")
						if len(attempts) == 1 {
							w.WriteHeader(http.StatusBadGateway)
						}
					}, nomadtest.On(path))
				}
				res, err := client.HTTPClient().Post(client.Address()+row.target, "application/json", strings.NewReader("{}"))
				require.NoError(t, err)
				res.Body.Close()
				if !row.isRepeated {
					assert.Len(t, attempts, 1, row.target)
					return
				}
				assert.Equal(t, http.StatusOK, res.StatusCode, row.target)
				require.Len(t, attempts, 2, row.target)
				assert.GreaterOrEqual(t, attempts[1].Sub(attempts[0]), 5*time.Second)
			})
		}
	}
}

// TestIdempotencyTokenAtHungAgent has a dispatch that waits for an agent which is left.
func TestIdempotencyTokenAtHungAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		_, err := client.Status.Leader(t.Context())
		require.NoError(t, err)
		cluster.Agent("server-1").Inject(nomadtest.Stall())
		cluster.Agent("server-2").Inject(nomadtest.Status(200, `{"DispatchedJobID":"pay/1"}`), nomadtest.On("/v1/job/pay/dispatch"))
		dispatch := &nomad.Request{Method: "PUT", Path: "/v1/job/pay/dispatch", Query: url.Values{"idempotency_token": {"a"}}, Body: struct{}{}}
		_, err = client.Do(t.Context(), dispatch, nil)
		require.NoError(t, err)
	})
}

// TestLostConnectionNeedsNoCheck has a read whose connection is lost once.
func TestLostConnectionNeedsNoCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalanced(t)
		b.agent.Inject(nomadtest.Reset(), nomadtest.Times(1))
		require.NoError(t, b.read(t.Context()))
		assert.Equal(t, 2, b.received("/v1/jobs"))
		assert.Zero(t, b.received("/v1/status/"))
	})
}
