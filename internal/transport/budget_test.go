package transport_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestLoadWithSeveralAddresses has a path that fails at all agents, as when the leader is overloaded.
func TestLoadWithSeveralAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		client := cluster.Client("server-1", nomad.WithAddresses(urlsOf(cluster)...))
		var received atomic.Int32
		for _, agent := range cluster.Agents() {
			agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
				received.Add(1)
				http.Error(w, "rpc error: i/o deadline reached", http.StatusInternalServerError)
			}, nomadtest.On("/v1/nodes"))
		}
		var calls sync.WaitGroup
		for range 1000 {
			calls.Go(func() { getPath(t.Context(), client, "/v1/nodes") })
			time.Sleep(20 * time.Millisecond)
		}
		calls.Wait()
		assert.Less(t, received.Load(), int32(2000))
	})
}

// TestFailFastLeavesBudget has a dashboard that asks ten times a second while a balancer has no server for 12 s. Other reads wait for the end of that.
func TestFailFastLeavesBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		client := agent.Client()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		agent.Inject(nomadtest.Status(503, "<html>"), nomadtest.For(12*time.Second))
		var calls sync.WaitGroup
		var failed atomic.Int32
		for range 110 {
			calls.Go(func() { getPath(nomad.FailFast(t.Context()), client, "/v1/jobs") })
			calls.Go(func() {
				if getPath(t.Context(), client, "/v1/jobs") != nil {
					failed.Add(1)
				}
			})
			time.Sleep(100 * time.Millisecond)
		}
		for range 20 {
			calls.Go(func() { getPath(nomad.FailFast(t.Context()), client, "/v1/jobs") })
			time.Sleep(100 * time.Millisecond)
		}
		calls.Wait()
		assert.Zero(t, failed.Load(), "of 110 reads that wait")
	})
}

// TestBlockingQueriesLeaveBudget has 100 blocking queries that begin while the network is down for 3 s. Later a read loses its connection once.
func TestBlockingQueriesLeaveBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.MaxConns(0))
		var isDown atomic.Bool
		network := nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if isDown.Load() {
					return nil, &net.OpError{Op: "dial", Err: errors.New("network is unreachable")}
				}
				return next.RoundTrip(req)
			})
		})
		client := hostsOf(cluster).client(t, network)
		nameOf(t, client)
		time.Sleep(11 * time.Second)
		isDown.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		var queries sync.WaitGroup
		for range 100 {
			queries.Go(func() { client.Do(ctx, &nomad.Request{Path: "/v1/jobs", Query: url.Values{"index": {"9999"}}}, nil) })
		}
		time.Sleep(time.Second)
		isDown.Store(false)
		time.Sleep(time.Minute)

		for _, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Status(502, ""), nomadtest.On("/v1/jobs"), nomadtest.Times(1))
		}
		began := time.Now()
		err := getPath(t.Context(), client, "/v1/jobs")
		assert.NoError(t, err, "after %v", time.Since(began))
		cancel()
		queries.Wait()
		time.Sleep(time.Minute)
	})
}

// TestOutageOfManyReads has far more reads than the budget has retries, which all fail at the same moment. They are all answered.
func TestOutageOfManyReads(t *testing.T) {
	reads := 300 // That is three times the retry budget.
	if sample.All() {
		reads = 1000
	}
	for _, lasts := range []time.Duration{time.Millisecond, 12 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			b := newBalanced(t)
			b.downFor(lasts)
			var calls sync.WaitGroup
			for range reads {
				calls.Go(func() { assert.NoError(t, b.read(t.Context())) })
			}
			calls.Wait()
			assert.Less(t, b.received("/v1/jobs"), 2*reads+100+12+1, "the failure and the success of each, and one budget in 12 s")
		})
	}
}

// TestFailureOfOthers has reads of a region without a leader, or of a path that a proxy refuses, 50 times a second. They do not multiply, and other requests are
// neither delayed nor left without retries.
func TestFailureOfOthers(t *testing.T) {
	rows := []struct {
		failing *nomad.Request
		fault   nomadtest.Fault
	}{
		{&nomad.Request{Path: "/v1/jobs", Query: url.Values{"region": {"us"}}}, nomadtest.Status(500, "rpc error: No cluster leader")},
		{&nomad.Request{Path: "/v1/nodes"}, nomadtest.Status(429, "rate limited")},
		{&nomad.Request{Path: "/v1/nodes"}, nomadtest.Status(503, "")},
	}
	if !sample.All() {
		rows = rows[:2] // These are another region and another kind of resource.
	}
	for _, row := range rows {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			b := &balanced{Client: agent.Client(), agent: agent}
			require.NoError(t, b.read(t.Context()))
			var failures atomic.Int32
			var losesRead atomic.Bool
			agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				switch {
				case r.URL.Query().Get("region") == "us", r.URL.Path == "/v1/nodes":
					failures.Add(1)
					row.fault(w, r, next)
				case r.Method == http.MethodPut:
					w.Header().Set("X-Nomad-Index", "7")
				case r.URL.Path == "/v1/jobs" && losesRead.Swap(false):
					w.WriteHeader(http.StatusBadGateway)
				default:
					next(w, r)
				}
			})
			var calls sync.WaitGroup
			for i := range 1000 {
				calls.Go(func() { b.Do(t.Context(), row.failing, nil) })
				time.Sleep(20 * time.Millisecond)
				if i%100 == 0 {
					took, err := timed(t.Context(), b.write)
					assert.NoError(t, err)
					assert.Zero(t, took)
					losesRead.Store(true)
					took, err = timed(t.Context(), b.read)
					assert.NoError(t, err)
					assert.Less(t, took, 200*time.Millisecond)
				}
			}
			calls.Wait()
			assert.Less(t, failures.Load(), int32(1400))
		})
	}
}

// A token that may not read one job must keep its retries for the others.
func TestDenialsLeaveBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		client := cluster.Client("server-1", nomad.WithAddresses(urlsOf(cluster)...))
		for _, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("/v1/job/other"))
		}
		for range 200 {
			require.ErrorIs(t, getPath(t.Context(), client, "/v1/job/other"), nomad.ErrPermissionDenied)
		}
		cluster.Agent("server-1").Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On("/v1/job/mine"))
		cluster.Agent("server-2").Inject(nomadtest.Status(200, `{"ID":"mine"}`), nomadtest.On("/v1/job/mine"))
		assert.NoError(t, getPath(t.Context(), client, "/v1/job/mine"))
	})
}

// Blocking queries that wait at another agent must not keep other requests from going there too.
func TestBlockingQueriesLeaveFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.MaxConns(0))
		client := cluster.Client("server-1", nomad.WithAddresses(urlsOf(cluster)...))
		cluster.Agent("server-1").Inject(nomadtest.Status(500, "rpc error: failed to get conn: EOF"), nomadtest.On("/v1/jobs"))
		cluster.Agent("server-2").Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			if r.URL.Query().Has("index") {
				<-r.Context().Done()
			}
			respond(w, r)
		})
		ctx, cancel := context.WithCancel(t.Context())
		var watchers sync.WaitGroup
		for range 100 {
			watchers.Go(func() { client.Do(ctx, &nomad.Request{Path: "/v1/jobs", Query: url.Values{"index": {"7"}}}, nil) })
		}
		time.Sleep(time.Minute)
		assert.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cancel()
		watchers.Wait()
	})
}

// The Client ends blocking queries that wait at an agent which it has left. It must send all of them
// again, even if an earlier failure has used up the budget.
func TestAbandonedAttemptsNeedNoBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		var hangs atomic.Bool
		for i, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On("/v1/job/broken"))
			agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
				switch {
				case i == 0 && (hangs.Load() || r.URL.Path == "/v1/job/web"):
					<-r.Context().Done()
				case r.URL.Path == "/v1/job/web":
					registersJob(w, r, respond)
				default:
					respond(w, r)
				}
			})
		}

		const queries = 10
		var ended, failed atomic.Int32
		for range queries {
			go func() {
				query := url.Values{"index": {"7"}, "wait": {"5m"}}
				if _, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/job/web", Query: query}, nil); err != nil {
					failed.Add(1)
				}
				ended.Add(1)
			}()
		}
		for range 30 {
			require.Error(t, getPath(t.Context(), client, "/v1/job/broken"))
		}
		hangs.Store(true)
		for ended.Load() < queries { // This takes each retry that the budget regains.
			go getPath(t.Context(), client, "/v1/job/broken")
			time.Sleep(20 * time.Millisecond)
		}
		assert.Zero(t, failed.Load())
	})
}

// An overloaded endpoint takes a second to fail, so running retries keep the budget reserved. The
// other calls must fail instead of waiting for it until they time out.
func TestOverloadDoesNotPileUpCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		client := agent.Client()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			time.Sleep(time.Second)
			w.WriteHeader(http.StatusServiceUnavailable)
		}, nomadtest.On("/v1/jobs"))
		var calls sync.WaitGroup
		var slow atomic.Int32
		for range 300 {
			calls.Go(func() {
				began := time.Now()
				assert.ErrorIs(t, getPath(t.Context(), client, "/v1/jobs"), nomad.ErrUnavailable)
				if time.Since(began) > 15*time.Second {
					slow.Add(1)
				}
			})
			time.Sleep(200 * time.Millisecond)
		}
		calls.Wait()
		assert.Zero(t, slow.Load(), "of 300 calls took over 15 s")
	})
}

// lostLeader is the message of a server that cannot forward a request because its leader has died.
const lostLeader = "rpc error: failed to get conn: dial tcp 127.0.0.1:4647: connect: connection refused"

// withFullAgent returns a cluster of three servers and a Client with their addresses. The Client
// uses server-1, whose connections another program has taken. The leader is server-2.
func withFullAgent(t *testing.T) (*nomadtest.Cluster, *nomad.Client) {
	cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.MaxConns(2), nomadtest.Expect(3)), nomadtest.Servers(2, nomadtest.Expect(3)))
	cluster.Agent("server-2").TakeLead()
	client := clientOf(cluster.Agents()...)
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	time.Sleep(20 * time.Second) // The Client closes its idle connections.
	for range 2 {
		stream, err := cluster.Client("server-1").Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		t.Cleanup(func() { stream.Close() })
	}
	return cluster, client
}

// The attempts at the agent in use are never sent, because it is full. Those at the others fail, but
// not as they do in an election.
func TestFullAgentDoesNotBypassBudget(t *testing.T) {
	faults := map[string]nomadtest.Fault{
		"500 of a proxy": unmarked(500, lostLeader),
		"503 of Nomad":   marked(503, ""),
	}
	if sample.All() {
		faults["503 of a proxy"] = nomadtest.Status(503, "")
		faults["refused token"] = marked(500, "ACL token not found")
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, client := withFullAgent(t)
				client, err := client.With(nomad.WithToken(nomadtest.ManagementToken))
				require.NoError(t, err)
				second := cluster.Agent("server-2").Inject(fault, nomadtest.On("/v1/jobs"))
				third := cluster.Agent("server-3").Inject(fault, nomadtest.On("/v1/jobs"))
				var calls sync.WaitGroup
				for range 300 {
					calls.Go(func() { assert.Error(t, getPath(t.Context(), client, "/v1/jobs")) })
					time.Sleep(100 * time.Millisecond)
				}
				calls.Wait()
				assert.Less(t, second.Hits()+third.Hits(), 300+100+40, "one request for each call, and one budget in 40 s")
			})
		})
	}
}

// The agent in use is full when the leader dies, so no probe shows the election. For 4 s, the other
// server says that it cannot reach the leader. These errors must not end a burst of calls.
func TestBurstAtFullAgentOutlastsElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := withFullAgent(t)
		cluster.Agent("server-2").Stop()
		third := cluster.Agent("server-3").Inject(marked(500, lostLeader), nomadtest.On("/v1/jobs"), nomadtest.For(4*time.Second))
		var calls sync.WaitGroup
		var failed atomic.Int32
		for range 200 {
			calls.Go(func() {
				if getPath(t.Context(), client, "/v1/jobs") != nil {
					failed.Add(1)
				}
			})
		}
		calls.Wait()
		assert.Zero(t, failed.Load(), "of 200 reads")
		assert.Greater(t, third.Hits(), 100, "the failures must be enough to empty the budget")
	})
}

// A short failure that no probe has seen has spent most of the budget. Afterwards, blocking queries
// reserve the rest for a second each. Only one of them fails, so the others wait for their turn.
func TestCallsWaitForBudgetAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.MaxConns(0)).Agent("server-1")
		client := agent.Client()
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		const queries = 80
		agent.Inject(nomadtest.Status(503, ""), nomadtest.On("/v1/jobs"), nomadtest.Times(20*(1+nomad.DefaultRetries)+queries))
		var calls sync.WaitGroup
		for range 20 { // Together they spend 80 of the 100 retries.
			calls.Go(func() { assert.Error(t, getPath(t.Context(), client, "/v1/jobs")) })
		}
		calls.Wait()
		time.AfterFunc(time.Second, func() { agent.Inject(nomadtest.Status(503, ""), nomadtest.On("/v1/jobs"), nomadtest.Times(1)) })
		for range queries {
			calls.Go(func() {
				query := url.Values{"index": {"9999"}, "wait": {"20s"}}
				assert.NoError(t, errorOf(client.Do(t.Context(), &nomad.Request{Path: "/v1/jobs", Query: query}, nil)))
			})
		}
		calls.Wait()
	})
}
