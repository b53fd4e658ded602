package agentconn_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// TestFewConnections counts the connections of one process.
func TestFewConnections(t *testing.T) {
	for _, test := range []struct {
		goroutines, calls int
		takes             time.Duration // a response
		least, most       int
	}{
		{1, 50, ms, 1, 2},
		{1, 1000, 10 * ms, 1, 2}, // it is replaced several times
		{16, 50, ms, 2, 16},
		{256, 10, ms, 8, 20},
		{10_000, 1, ms, 8, 20},
		{256, 10, 100 * ms, 60, 64},
		{1000, 3, 100 * ms, 60, 64},
	} {
		name := fmt.Sprintf("%d goroutines and an agent that responds after %v: no call fails, and there are %d to %d connections",
			test.goroutines, test.takes, test.least, test.most)
		if !sample.All() && test.goroutines > 1000 {
			continue
		}
		inBubble(t, name, func(t *testing.T) {
			agent := serve(t, &agent{limit: 100}, answersAfter(test.takes))
			// Without a delay, the agent can accept a connection before it notices that the one
			// which it replaces has been closed, and would count both.
			delayConnections(t, time.Nanosecond)
			client := connect(t)
			inParallel(test.goroutines, func(int) {
				for range test.calls {
					_, err := client.Agent.Servers(t.Context())
					assert.NoError(t, err, name)
				}
			})
			_, most, _ := agent.counts()
			assert.GreaterOrEqual(t, most, test.least, name)
			assert.LessOrEqual(t, most, test.most, name)
		})
	}
}

// TestFarAgent has an agent to which a connection takes longer than a request.
func TestFarAgent(t *testing.T) {
	inBubble(t, "a request that ends sooner leaves its connection to the next ones", func(t *testing.T) {
		agent := serve(t, &agent{limit: 100}, answersAfter(50*ms))
		delayConnections(t, 300*ms)
		client := connect(t)
		inParallel(60, func(int) {
			for range 20 {
				_, err := get(t.Context(), client, "/v1/x")
				assert.NoError(t, err)
			}
		})
		_, most, _ := agent.counts()
		assert.GreaterOrEqual(t, most, 60)
	})
}

// TestSteadyUse has a program that never pauses for long. The address of a host name can change in the meantime, and so can a certificate.
func TestSteadyUse(t *testing.T) {
	inBubble(t, "the last connection is replaced every few seconds, and there is always one", func(t *testing.T) {
		agent := serve(t, &agent{limit: 100}, answersAfter(ms))
		client := connect(t)
		for range 120 {
			took, err := get(t.Context(), client, "/v1/x")
			require.NoError(t, err)
			assert.Equal(t, ms, took)
			time.Sleep(500 * ms)
		}
		_, most, accepted := agent.counts()
		assert.Equal(t, 2, most)
		assert.GreaterOrEqual(t, accepted, 10)
	})
}

// TestSlowByChance has an agent near by that takes long for one response in a hundred.
func TestSlowByChance(t *testing.T) {
	inBubble(t, "it gets no more connections for that", func(t *testing.T) {
		var requests atomic.Int32
		agent := serve(t, &agent{limit: 100}, func(http.ResponseWriter, *http.Request) {
			if time.Sleep(ms); requests.Add(1)%100 == 0 {
				time.Sleep(30 * ms)
			}
		})
		client := connect(t)
		inParallel(60, func(int) {
			for range 30 {
				_, err := get(t.Context(), client, "/v1/x")
				assert.NoError(t, err)
			}
		})
		_, most, _ := agent.counts()
		assert.Equal(t, 16, most)
	})
}

// TestAfterBurst looks at the connections after many requests at once.
func TestAfterBurst(t *testing.T) {
	inBubble(t, "all but one are closed soon, so that other programs can have them, and that one some seconds later", func(t *testing.T) {
		agent := serve(t, &agent{limit: 100}, answersAfter(100*ms))
		client := connect(t)
		inParallel(200, func(int) {
			_, err := get(t.Context(), client, "/v1/x")
			assert.NoError(t, err)
		})
		for _, want := range []int{1, 0} {
			time.Sleep(6 * time.Second)
			open, most, _ := agent.counts()
			assert.GreaterOrEqual(t, most, 16)
			assert.Equal(t, want, open)
		}
	})
}

// TestChance has what the scheduler of a busy machine decides. It must cost neither a second connection nor a response.
func TestChance(t *testing.T) {
	calls := 200
	if sample.All() {
		calls = 1000
	}
	inBubble(t, "one call makes one connection", func(t *testing.T) {
		agent := serve(t, &agent{limit: 1000}, answersAfter(0))
		for range calls {
			get(t.Context(), connect(t), "/v1/x")
		}
		_, _, accepted := agent.counts()
		assert.Equal(t, calls, accepted)
	})
	inBubble(t, "net/http reports the end of an empty response before it returns it: the connection ends later", func(t *testing.T) {
		serve(t, &agent{limit: 100}, func(http.ResponseWriter, *http.Request) { time.Sleep(390 * ms) })
		client := connect(t)
		inParallel(8, func(int) {
			for range 2 * calls {
				_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/x"}, nil)
				assert.NoError(t, err)
			}
		})
	})
}

// TestSharedAgent has processes share an agent that accepts 100 connections. With POSTs, those that do not know yet that the agent
// is full lose some of their first ones: it closes the connection without a byte, as it would after it has acted.
//
// Each connection lives for a random time, so the shares vary by chance. With 8 processes, the ratio of
// the largest to the smallest has a mean of 1.10 and a standard deviation of 0.03, and a single trial
// can exceed 1.2. The median of three trials decides, for which two that agree are enough.
func TestSharedAgent(t *testing.T) {
	for processes, difference := range map[int]float64{8: 1.2, 20: 2} { // between those that get the most and the least
		if !sample.All() && processes > 8 {
			continue
		}
		name := fmt.Sprintf("%d x 64 goroutines: no call fails, all get about the same, and newcomers get in within seconds", processes)
		var fair, unfair []float64
		for len(fair) < 2 && len(unfair) < 2 {
			var ratio float64
			inBubble(t, name, func(t *testing.T) { ratio = shareAgent(t, processes) })
			if ratio < difference {
				fair = append(fair, ratio)
			} else {
				unfair = append(unfair, ratio)
			}
		}
		assert.Less(t, len(unfair), 2, "%s: the ratios %v are not below %v", name, unfair, difference)
	}
}

// shareAgent lets some processes call one agent for 10 s. It returns the ratio of the most calls that
// one of them has made to the fewest.
func shareAgent(t *testing.T, processes int) float64 {
	agent := serve(t, &agent{limit: 100}, answersAfter(100*ms))
	settled := time.Now().Add(3 * time.Second) // those that began last have got in by then
	end := settled.Add(10 * time.Second)
	served := make([]atomic.Int64, processes)
	var others sync.WaitGroup
	for i := range processes {
		client := connect(t)
		time.Sleep(ms)
		others.Go(func() {
			inParallel(64, func(int) {
				for time.Now().Before(end) {
					_, err := get(t.Context(), client, "/v1/x")
					assert.NoError(t, err)
					if time.Now().After(settled) {
						served[i].Add(1)
					}
				}
			})
			client.Close()
		})
	}
	time.Sleep(5 * time.Second)
	inParallel(3, func(int) {
		took, err := get(t.Context(), connect(t), "/v1/x")
		assert.NoError(t, err)
		assert.Less(t, took, 5*time.Second)
	})
	others.Wait()
	_, most, _ := agent.counts()
	assert.Equal(t, 100, most)
	var all []int64
	for i := range served {
		all = append(all, served[i].Load())
	}
	return float64(slices.Max(all)) / float64(slices.Min(all))
}

// TestFullAgent sends requests while other programs have all connections of an agent.
func TestFullAgent(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		for full, name := range map[time.Duration]string{
			4 * time.Second: "an agent that is full for 4 s: 64 requests wait, try one connection at a time, and succeed",
			time.Minute:     "an agent that is full for a minute: the error says why",
		} {
			name = fmt.Sprintf("%s (no 429: %v)", name, isSilent)
			inBubble(t, name, func(t *testing.T) {
				agent := serve(t, &agent{isSilent: isSilent}, answersAfter(ms))
				time.AfterFunc(full, func() { agent.set(100, false) })
				client := connect(t, nomad.WithTimeout(20*time.Second))
				inParallel(64, func(i int) {
					request, began := &nomad.Request{Path: "/v1/x"}, time.Now()
					if !isSilent && i%2 == 0 { // the agent says that it has not read it
						request.Method, request.Body = http.MethodPost, []byte("{}")
					}
					_, err := client.Do(t.Context(), request, nil)
					took := time.Since(began)
					if full < time.Minute {
						assert.NoError(t, err, name)
						assert.Less(t, took, full+time.Second, name)
					} else {
						assert.ErrorContains(t, err, "the agent accepts no more connections from this address", name)
					}
				})
				assert.Less(t, agent.refused, 1000, "%s: connections that were tried", name)
			})
		}
	}
}

// TestLastConnection has other programs take each connection that the agent could accept again.
func TestLastConnection(t *testing.T) {
	for _, test := range []struct {
		every, takes, refusedAfter time.Duration
	}{
		{0, 50 * ms, 0},
		{200 * ms, ms, 0},
		{200 * ms, ms, 50 * ms},
		{200 * ms, 100 * ms, 100 * ms},
		{200 * ms, 500 * ms, 0},
		{5 * time.Second, ms, 0},
		{8*time.Second - 100*ms, ms, 0},
	} {
		name := fmt.Sprintf("a call every %v, which takes %v, and a refusal after %v: each call succeeds at once", test.every, test.takes, test.refusedAfter)
		inBubble(t, name, func(t *testing.T) {
			agent := serve(t, &agent{limit: 100, refusalDelay: test.refusedAfter, isSilent: test.refusedAfter > 0}, answersAfter(test.takes))
			client := connect(t, nomad.WithRetries(0))
			inParallel(8, func(int) { get(t.Context(), client, "/v1/x") })
			agent.set(0, true)
			for began := time.Now(); time.Since(began) < 2*time.Minute; time.Sleep(test.every) {
				for _, method := range []string{http.MethodGet, http.MethodPost} {
					began := time.Now()
					_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: "/v1/x"}, nil)
					require.NoError(t, err, name)
					require.LessOrEqual(t, time.Since(began), test.takes+100*ms, name)
				}
			}
			assert.LessOrEqual(t, agent.refused, 30, "%s: connections that were tried", name)
		})
	}
	pki := testkit.NewPKI(t)
	for scheme, config := range map[string]*tls.Config{"http": nil, "https": {Certificates: []tls.Certificate{pki.Pair}}} {
		inBubble(t, scheme+": a watch with its defaults sees a change after minutes beside a full agent, and no outage", func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			agent := serve(t, &agent{limit: 100, tls: config}, cluster.Agent("server-1").ServeHTTP)
			client := connect(t, nomad.WithAddress(scheme+"://"+address), nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
			time.AfterFunc(time.Second, func() { agent.set(0, true) })
			time.AfterFunc(10*time.Minute, cluster.Agent("server-3").Stop)
			for event, err := range watch.Members(t.Context(), client.Agent, watch.Options{}) {
				require.NoError(t, err)
				require.NotEqual(t, watch.Outage, event.Kind, event)
				if event.Kind == watch.Failed {
					break
				}
			}
		})
	}
}

// TestSlowRequests makes quick calls beside requests that take long.
func TestSlowRequests(t *testing.T) {
	handle := func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/quick":
			answersAfter(ms)(w, r)
		case "/v1/leaderless":
			select {
			case <-time.After(5 * time.Second):
				http.Error(w, "No cluster leader", http.StatusInternalServerError)
			case <-r.Context().Done():
			}
		case "/v1/blocking":
			answersAfter(time.Minute)(w, r)
		default: // a stream
			for r.Context().Err() == nil {
				io.WriteString(w, "{}")
				w.(http.Flusher).Flush()
				select {
				case <-time.After(time.Second):
				case <-r.Context().Done():
				}
			}
		}
	}
	for _, test := range []struct {
		name                  string
		processes, goroutines int // with slow requests
		isSame                bool
		longest               time.Duration
	}{
		{"one process has slow and quick requests: a quick one waits for two seconds at most", 1, 80, true, 2 * time.Second},
		{"three processes have slow requests: another one gets in, and its calls are quick", 3, 30, false, 500 * ms},
		{"three processes have more slow requests than the agent accepts: another one gets in within seconds", 3, 50, false, 6 * time.Second},
	} {
		for _, path := range []string{"/v1/leaderless", "/v1/blocking", "/v1/event/stream"} {
			if test.goroutines == 50 && path != "/v1/leaderless" {
				continue // those hold their connections for as long as they want
			}
			name := test.name + ": " + path
			inBubble(t, name, func(t *testing.T) {
				serve(t, &agent{limit: 100}, handle)
				end := time.Now().Add(30 * time.Second)
				var slow sync.WaitGroup
				client := connect(t) // with the quick requests
				for range test.processes {
					other := client
					if !test.isSame {
						other = connect(t)
					}
					time.Sleep(ms)
					lent := other.HTTPClient()
					slow.Go(func() {
						inParallel(test.goroutines, func(int) {
							for time.Now().Before(end) {
								res, err := lent.Get(other.Address() + path + "?index=1")
								require.NoError(t, err, name)
								io.CopyN(io.Discard, res.Body, 10)
								res.Body.Close()
							}
						})
					})
				}
				time.Sleep(time.Second)
				var longest time.Duration
				for time.Now().Before(end) {
					took, err := get(t.Context(), client, "/v1/quick")
					require.NoError(t, err, name)
					longest = max(longest, took)
					time.Sleep(37 * ms)
				}
				assert.LessOrEqual(t, longest, test.longest, name)
				slow.Wait()
			})
		}
	}
}
