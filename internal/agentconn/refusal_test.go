package agentconn_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// TestFullOrDead has an agent that closes new connections without a word, as a full agent with TLS does, and also a load balancer
// without a backend. The agent is full if it goes on to respond on other connections.
func TestFullOrDead(t *testing.T) {
	pki := testkit.NewPKI(t)
	config := &tls.Config{Certificates: []tls.Certificate{pki.Pair}}
	for _, test := range []struct {
		scheme string
		tls    *tls.Config
		isFull bool
	}{{"http", nil, true}, {"http", nil, false}, {"https", config, true}, {"https", config, false}} {
		inBubble(t, fmt.Sprintf("%s, full: %v", test.scheme, test.isFull), func(t *testing.T) {
			agent := serve(t, &agent{limit: 100, isSilent: true, tls: test.tls},
				func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case "/v1/event/stream":
						io.WriteString(w, "{}\n")
						w.(http.Flusher).Flush()
						<-r.Context().Done()
					case "/v1/last":
						w.Header().Set("Connection", "close")
					}
				})
			client := connect(t, nomad.WithAddress(test.scheme+"://"+address), nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
			lent := client.HTTPClient()
			stream, err := lent.Get(test.scheme + "://" + address + "/v1/event/stream")
			require.NoError(t, err)
			defer stream.Body.Close()
			go io.Copy(io.Discard, stream.Body)
			for range 20 {
				for _, path := range []string{"/v1/x", "/v1/last"} {
					_, err := get(t.Context(), client, path)
					require.NoError(t, err)
				}
				time.Sleep(time.Second)
			}
			agent.set(0, true)
			if lent.CloseIdleConnections(); !test.isFull {
				agent.end(false)
			}
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			_, err = get(ctx, client, "/v1/x")
			assert.Equal(t, test.isFull, errors.Is(err, nomad.ErrTooManyRequests), err)
			assert.ErrorContains(t, err, "connections from this address")
		})
	}
}

// TestOtherEnds has new connections that end for other reasons than a refusal.
func TestOtherEnds(t *testing.T) {
	for _, path := range []string{"/v1/cancelled", "/v1/cut"} {
		inBubble(t, "the next requests do not wait after "+path, func(t *testing.T) {
			serve(t, &agent{limit: 100}, func(w http.ResponseWriter, r *http.Request) {
				switch r.URL.Path {
				case "/v1/cancelled":
					<-r.Context().Done()
				case "/v1/cut":
					time.Sleep(2 * time.Second)
					panic(http.ErrAbortHandler)
				}
				answersAfter(50*ms)(w, r)
			})
			client := connect(t, nomad.WithRetries(0))
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(100*ms, func() {
				if path == "/v1/cancelled" {
					cancel()
				}
			})
			_, err := get(ctx, client, path)
			assert.Error(t, err)
			inParallel(8, func(int) {
				took, err := get(t.Context(), client, "/v1/x")
				assert.NoError(t, err)
				assert.LessOrEqual(t, took, 55*ms)
			})
			cancel()
		})
	}
}

// TestOtherProtocol asks a server that does not speak HTTP.
func TestOtherProtocol(t *testing.T) {
	inBubble(t, "the error says that the response is invalid", func(t *testing.T) {
		serve(t, &agent{limit: 100}, breaks("garbage", false))
		_, err := get(t.Context(), connect(t), "/v1/x")
		assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
	})
}

// openConn is a connection that counts until it is closed.
type openConn struct {
	net.Conn
	closed func()
}

func (c openConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

// newPool returns a Pool that connects to agents in memory. No connection may be left open at the end of the test.
func newPool(t *testing.T, maxConns int) *agentconn.Pool {
	var open atomic.Int32
	dial := memnet.DialContext(nil)
	pool := agentconn.New(&http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		open.Add(1)
		return openConn{conn, sync.OnceFunc(func() { open.Add(-1) })}, nil
	}}, func(string) *tls.Config { return new(tls.Config) }, maxConns)
	t.Cleanup(func() {
		pool.Close()
		synctest.Wait()
		assert.Zero(t, open.Load(), "connections that are left")
	})
	return pool
}

// request sends a GET on a Pool and reads the response.
func request(ctx context.Context, pool *agentconn.Pool, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	res, err := pool.RoundTrip(req)
	if err == nil {
		_, err = io.Copy(io.Discard, res.Body)
		res.Body.Close()
	}
	return err
}

// TestPatience sends requests without a time limit to an agent that refuses all connections.
func TestPatience(t *testing.T) {
	for _, test := range []struct {
		name                string
		isKnown, says, more bool // the agent has responded before, says that it is full, and is one of several
		want                time.Duration
	}{
		{name: "it may be no agent", want: 5 * time.Second},
		{name: "it has responded before", isKnown: true, want: 30 * time.Second},
		{name: "it says that it is full", says: true, want: 30 * time.Second},
		{name: "there are other agents", isKnown: true, says: true, more: true, want: time.Second},
	} {
		inBubble(t, fmt.Sprintf("%s: an error after %v", test.name, test.want), func(t *testing.T) {
			agent := serve(t, &agent{limit: 100, isSilent: !test.says}, answersAfter(ms))
			pool, ctx := newPool(t, 64), t.Context()
			if test.isKnown {
				require.NoError(t, request(ctx, pool, "http://"+address))
			}
			if test.more {
				ctx = agentconn.WithTicket(ctx, &agentconn.Ticket{HasAlternative: true})
			}
			agent.set(0, false)
			agent.end(false)
			synctest.Wait()
			began := time.Now()
			err := request(ctx, pool, "http://"+address)
			for agentconn.IsLost(err) { // the agent may have received it before it closed the connection
				err = request(ctx, pool, "http://"+address)
			}
			assert.True(t, errors.Is(err, agentconn.ErrFull) == test.says && errors.Is(err, agentconn.ErrNoResponse) != test.says, err)
			assert.InDelta(t, test.want.Seconds(), time.Since(began).Seconds(), .2)
		})
	}
}

// TestCancelledRequest cancels a request that waits for a connection, and one that waits for its response.
func TestCancelledRequest(t *testing.T) {
	for _, limit := range []int{0, 100} {
		inBubble(t, fmt.Sprintf("%d connections: the error is that of its context, and does not ask for another attempt", limit), func(t *testing.T) {
			serve(t, &agent{limit: limit}, answersAfter(time.Minute))
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, cancel)
			began := time.Now()
			inParallel(2, func(i int) {
				err := request(ctx, newPool(t, 4), "http://"+address)
				if i > 0 {
					_, err = get(ctx, connect(t), "/v1/x")
				}
				assert.ErrorIs(t, err, context.Canceled)
				assert.NotErrorIs(t, err, nomad.ErrUnavailable)
			})
			assert.Equal(t, time.Second, time.Since(began))
		})
	}
}

// TestRefusalInResponse has responses that look like a refusal.
func TestRefusalInResponse(t *testing.T) {
	for _, test := range []struct {
		name, head, body string
	}{
		{"the text of one, after the headers", "HTTP/1.1 200 OK\r\n", tooMany},
		{"the limit of a proxy", "HTTP/1.1 429 Too Many Requests\r\n", "slow down"},
		{"a log with its text", "HTTP/1.1 200 OK\r\nX-Line: too many concurrent connections\r\n", "text"},
	} {
		inBubble(t, test.name+": it is returned as it is", func(t *testing.T) {
			serve(t, &agent{limit: 100}, func(w http.ResponseWriter, r *http.Request) {
				conn, _, err := w.(http.Hijacker).Hijack()
				if err != nil {
					panic(err)
				}
				defer conn.Close()
				fmt.Fprintf(conn, "%sContent-Length: %d\r\n\r\n", test.head, len(test.body))
				time.Sleep(ms)
				io.WriteString(conn, test.body)
			})
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
			require.NoError(t, err)
			res, err := newPool(t, 4).RoundTrip(req)
			require.NoError(t, err)
			defer res.Body.Close()
			body, err := io.ReadAll(res.Body)
			assert.NoError(t, err)
			assert.Equal(t, test.body, string(body))
		})
	}
}

// endless is a body that never ends.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

// TestEndlessUpload sends a body without an end to an agent that closes the connection.
func TestEndlessUpload(t *testing.T) {
	inBubble(t, "the body is not read any more", func(t *testing.T) {
		listener, err := memnet.Listen("tcp", address)
		require.NoError(t, err)
		defer memnet.Release(address)
		defer listener.Close()
		go func() {
			if conn, err := listener.Accept(); err == nil {
				io.ReadFull(conn, make([]byte, 1<<20))
				conn.Close()
			}
		}()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address, endless{})
		require.NoError(t, err)
		_, err = newPool(t, 4).RoundTrip(req)
		assert.True(t, agentconn.IsLost(err), err)
		synctest.Wait()
	})
}

// TestTrace looks at a request with package httptrace.
func TestTrace(t *testing.T) {
	inBubble(t, "it says whether the connection is a new one", func(t *testing.T) {
		serve(t, &agent{limit: 100}, answersAfter(ms))
		var reused []bool
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { reused = append(reused, info.Reused) }})
		pool := newPool(t, 64)
		for range 2 {
			require.NoError(t, request(ctx, pool, "http://"+address))
		}
		assert.Equal(t, []bool{false, true}, reused)
		assert.NoError(t, request(httptrace.WithClientTrace(t.Context(), new(httptrace.ClientTrace)), pool, "http://"+address))
	})
}

// TestManyAgents asks a hundred agents, one after the other, as a program that runs for a year does.
func TestManyAgents(t *testing.T) {
	inBubble(t, "the Pool forgets those that it has not asked for minutes", func(t *testing.T) {
		const maxConns = 100_000 // so that an agent takes about 800 kB
		pool := newPool(t, maxConns)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		for i := range 100 {
			assert.ErrorIs(t, request(t.Context(), pool, fmt.Sprintf("http://agent-%d.test:4646", i)), syscall.ECONNREFUSED)
			time.Sleep(2 * time.Minute)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		assert.Less(t, int64(after.HeapAlloc)-int64(before.HeapAlloc), int64(20<<20))
		runtime.KeepAlive(pool)
	})
}

// TestOnlyConnection has a Client with one connection, which the agent closes after each response, and just when it has been busy for long.
func TestOnlyConnection(t *testing.T) {
	inBubble(t, "there is always another one", func(t *testing.T) {
		serve(t, &agent{limit: 100}, func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(500 * ms)
			breaks("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]", false)(w, r)
		})
		client := connect(t, nomad.WithMaxConns(1))
		for range 300 {
			took, err := get(t.Context(), client, "/v1/x")
			require.NoError(t, err)
			require.Less(t, took, 2*time.Second)
		}
	})
}

// TestCloseIdleConnections closes the last connection when it is old.
func TestCloseIdleConnections(t *testing.T) {
	inBubble(t, "it is closed, and no other one is made", func(t *testing.T) {
		agent := serve(t, &agent{limit: 100}, answersAfter(ms))
		client := connect(t)
		_, err := get(t.Context(), client, "/v1/x")
		require.NoError(t, err)
		time.Sleep(6 * time.Second)
		client.HTTPClient().CloseIdleConnections()
		time.Sleep(time.Second)
		open, _, accepted := agent.counts()
		assert.Zero(t, open)
		assert.Equal(t, 1, accepted)
	})
}

// TestDroppedPackets has a network that drops everything for a while, as a firewall does.
func TestDroppedPackets(t *testing.T) {
	inBubble(t, "the error says that there was no connection, and the next request after that succeeds at once", func(t *testing.T) {
		serve(t, &agent{limit: 100}, answersAfter(ms))
		delay := delayConnections(t, time.Hour)
		client := connect(t, nomad.WithTimeout(3*time.Second), nomad.WithRetries(0))
		began := time.Now()
		_, err := client.HTTPClient().Get("http://" + address)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Equal(t, 10*time.Second, time.Since(began), "a request without a time limit")
		inParallel(20, func(int) {
			_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/jobs"}, nil)
			assert.ErrorContains(t, err, "no connection could be made")
			assert.NotContains(t, err.Error(), "unknown whether the agent has acted")
		})
		delay.Store(0)
		took, err := get(t.Context(), client, "/v1/x")
		assert.NoError(t, err)
		assert.Equal(t, ms, took)
	})
	inBubble(t, "a request that waits for a connection ends with Client.Close", func(t *testing.T) {
		delayConnections(t, time.Hour)
		client := connect(t)
		time.AfterFunc(time.Second, func() { client.Close() })
		took, err := get(t.Context(), client, "/v1/x")
		assert.ErrorIs(t, err, nomad.ErrClosed)
		assert.Equal(t, time.Second, took)
	})
}

// After a refusal, dials take turns. Here each takes over a second, so two requests that could go to
// another agent get different answers.
func TestWaitingForTurn(t *testing.T) {
	inBubble(t, "only the request whose dial has begun keeps waiting", func(t *testing.T) {
		agent := serve(t, &agent{limit: 0}, answersAfter(ms))
		var delay atomic.Int64
		dial := memnet.DialContext(nil)
		pool := agentconn.New(&http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			time.Sleep(time.Duration(delay.Load()))
			return dial(ctx, network, address)
		}}, func(string) *tls.Config { return new(tls.Config) }, 64)
		defer pool.Close()
		send := func() (time.Duration, error) {
			began := time.Now()
			err := request(agentconn.WithTicket(t.Context(), &agentconn.Ticket{HasAlternative: true}), pool, "http://"+address)
			return time.Since(began), err
		}
		_, err := send()
		require.ErrorIs(t, err, agentconn.ErrFull)

		agent.set(100, false)
		delay.Store(int64(700 * ms))
		inParallel(2, func(i int) {
			time.Sleep(time.Duration(i) * ms)
			took, err := send()
			if i == 0 {
				assert.NoError(t, err)
				assert.Greater(t, took, time.Second)
			} else {
				assert.ErrorIs(t, err, agentconn.ErrFull)
				assert.Equal(t, time.Second, took)
			}
		})
		time.Sleep(5 * time.Second)
		_, _, accepted := agent.counts()
		assert.Equal(t, 1, accepted, "the dial of the request that gave up has ended with it")
	})
}
