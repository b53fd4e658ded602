package agentconn_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// breaks returns a handler that sends a part of a response, if any, and then closes or resets the connection.
func breaks(part string, reset bool) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			panic(err)
		}
		io.WriteString(conn, part)
		if c, ok := conn.(*serverConn); ok && reset {
			c.Conn.(interface{ SetLinger(int) error }).SetLinger(0)
		}
		conn.Close()
	}
}

// TestLostRequests counts how often the agent reads a request whose connection is lost each time.
func TestLostRequests(t *testing.T) {
	pki := testkit.NewPKI(t)
	ways := map[string]func(context.Context, *nomad.Client, *nomad.Request) error{
		"Do": func(ctx context.Context, c *nomad.Client, r *nomad.Request) error {
			_, err := c.Do(ctx, r, nil)
			return err
		},
		"HTTPClient": func(ctx context.Context, c *nomad.Client, r *nomad.Request) error {
			var body io.Reader
			if r.Body != nil {
				body = bytes.NewReader(r.Body.([]byte))
			}
			req, err := http.NewRequestWithContext(ctx, r.Method, c.Address()+r.Path, body)
			if err == nil {
				var res *http.Response
				if res, err = c.HTTPClient().Do(req); err == nil {
					res.Body.Close()
				}
			}
			return err
		},
	}
	for how, handle := range map[string]http.HandlerFunc{
		"closed": breaks("", false), "reset": breaks("", true), "closed in the headers": breaks("HTTP/1.1 200 OK\r\nA: b", false),
	} {
		for scheme, config := range map[string]*tls.Config{"http": nil, "https": {Certificates: []tls.Certificate{pki.Pair}}} {
			for _, test := range []struct {
				method  string
				body    any
				retries int
				reads   int
			}{
				{"GET", nil, 0, 1}, {"GET", nil, 2, 3}, {"POST", nil, 2, 1}, {"PUT", []byte("{}"), 2, 1}, {"DELETE", nil, 2, 1},
			} {
				name := fmt.Sprintf("%s, a connection that is %s: a %s with %d retries is read %d times", scheme, how, test.method, test.retries, test.reads)
				inBubble(t, name, func(t *testing.T) {
					agent := serve(t, &agent{limit: 100, tls: config}, func(w http.ResponseWriter, r *http.Request) {
						if r.URL.Path == "/v1/lost" {
							handle(w, r)
						}
					})
					for way, send := range ways {
						for _, isUsed := range []bool{false, true} {
							client := connect(t, nomad.WithAddress(scheme+"://"+address), nomad.WithRetries(test.retries),
								nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
							if isUsed {
								require.NoError(t, send(t.Context(), client, &nomad.Request{Method: "GET", Path: "/v1/x"}))
							}
							before := agent.reads(test.method + " /v1/lost")
							err := send(t.Context(), client, &nomad.Request{Method: test.method, Path: "/v1/lost", Body: test.body})
							assert.ErrorIs(t, err, nomad.ErrUnavailable, "%s: %s, connection used before: %v", name, way, isUsed)
							assert.Equal(t, test.reads, agent.reads(test.method+" /v1/lost")-before, "%s: %s, connection used before: %v", name, way, isUsed)
						}
					}
				})
			}
		}
	}
}

// TestNextRequest sends requests after something has happened to the connections, or while it happens.
func TestNextRequest(t *testing.T) {
	pki := testkit.NewPKI(t)
	for _, test := range []struct {
		name   string
		scheme string
		idle   time.Duration // after which connections are cut
		before func(*agent)  // between the first request and the second one
		wait   time.Duration // until the second one
		err    string        // of the second one; it succeeds if this is empty
		within time.Duration // the second one ends
		after  func(*agent)  // before the third one, which succeeds at once
		isGET  bool          // a POST can fail: nobody knows whether who closes a connection without a byte has read it
	}{
		{name: "all connections are reset", before: func(a *agent) { a.end(true) }},
		{name: "all connections are closed, as by a restart", before: func(a *agent) { a.end(false) }},
		{name: "connections are cut after a second without a request", idle: time.Second, wait: 1100 * ms},
		{name: "connections die without a word while they are idle", before: func(a *agent) { a.silence() }, wait: 11 * time.Second},
		{name: "a connection dies without a word just before a request", before: func(a *agent) { a.silence() },
			err: "no response within 30s", within: 30 * time.Second},
		{name: "a load balancer has no backend", before: func(a *agent) { a.isSilent = true; a.set(0, false); a.end(false) },
			err: "each new connection was closed without a response", within: 30 * time.Second, after: func(a *agent) { a.set(100, false) }, isGET: true},
		{name: "a load balancer has no backend for 8 s", before: func(a *agent) {
			a.isSilent = true
			a.set(0, false)
			a.end(false)
			time.AfterFunc(8*time.Second, func() { a.set(100, false) })
		}, within: 9 * time.Second, isGET: true},
		{name: "the TLS handshake hangs", scheme: "https", before: func(a *agent) { a.end(false); a.isHung.Store(true) },
			err: "no response within 30s", within: 30 * time.Second, after: func(a *agent) { a.isHung.Store(false) }},
	} {
		for _, method := range []string{"GET", "POST"} {
			if test.isGET && method != "GET" {
				continue
			}
			name := test.name + ": a " + method + " succeeds, or says why soon, and so does the next one"
			inBubble(t, name, func(t *testing.T) {
				a := &agent{limit: 100, idle: test.idle}
				scheme := "http"
				if test.scheme != "" {
					scheme, a.tls = test.scheme, &tls.Config{Certificates: []tls.Certificate{pki.Pair}}
				}
				serve(t, a, answersAfter(ms))
				client := connect(t, nomad.WithAddress(scheme+"://"+address),
					nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
				send := func() (time.Duration, error) {
					began := time.Now()
					_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: "/v1/x"}, nil)
					return time.Since(began), err
				}
				inParallel(4, func(int) {
					_, err := send()
					assert.NoError(t, err, name)
				})
				if test.before != nil {
					test.before(a)
				}
				synctest.Wait()
				time.Sleep(test.wait)
				took, err := send()
				if test.err == "" {
					assert.NoError(t, err, name)
				} else {
					assert.ErrorContains(t, err, test.err, name)
				}
				assert.LessOrEqual(t, took, max(test.within, 100*ms), name)
				if test.after != nil {
					test.after(a)
				}
				took, err = send()
				assert.NoError(t, err, name)
				assert.LessOrEqual(t, took, 100*ms, name)
			})
		}
	}
}

// TestNameServerThatFails has a name server on this machine that fails at first.
func TestNameServerThatFails(t *testing.T) {
	agent := testkit.Serve(t, testkit.Responding(200, "", "[]"))
	_, port, err := net.SplitHostPort(strings.TrimPrefix(agent.Address(), "http://"))
	require.NoError(t, err)
	names, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	var works atomic.Bool
	var group sync.WaitGroup
	group.Go(func() {
		for query := make([]byte, 512); ; {
			n, from, err := names.ReadFrom(query)
			if err != nil {
				return
			}
			end := 12 + bytes.IndexByte(query[12:n], 0) + 5 // of the question
			answer := append(bytes.Clone(query[:2]), 0x81, 0x82, 0, 1, 0, 0, 0, 0, 0, 0)
			if works.Load() {
				answer[3] = 0x80
			}
			answer = append(answer, query[12:end]...)
			if isA := query[end-3] == 1; works.Load() && isA {
				answer[7] = 1
				answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1)
			}
			names.WriteTo(answer, from)
		}
	})
	defer group.Wait()
	defer names.Close()
	old := net.DefaultResolver
	defer func() { net.DefaultResolver = old }()
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", names.LocalAddr().String())
	}}
	client := connect(t, nomad.WithAddress("http://agent.test.:"+port), nomad.WithRetries(1))
	_, err = client.Agent.Servers(t.Context())
	assert.ErrorContains(t, err, "lookup agent.test.")
	assert.ErrorIs(t, err, nomad.ErrUnavailable)
	works.Store(true)
	_, err = client.Agent.Servers(t.Context())
	assert.NoError(t, err)
}

// program is a context that counts what is registered in it.
type program struct {
	context.Context
	done       chan struct{}
	registered atomic.Int64
}

func (p *program) Done() <-chan struct{} { return p.done }

// AfterFunc is what package context calls for each context that ends with this one.
func (p *program) AfterFunc(func()) (stop func() bool) {
	p.registered.Add(1)
	var once sync.Once
	return func() (stopped bool) {
		once.Do(func() { p.registered.Add(-1); stopped = true })
		return stopped
	}
}

// TestLentResponses sends a thousand requests with the one context of a program that lives for days.
func TestLentResponses(t *testing.T) {
	large := strings.Repeat("x", 1<<20)
	for _, test := range []struct {
		name   string
		handle http.HandlerFunc
		n      int
		url    string // in place of the agent's
		own    string // the Client's address, in place of the agent's
		read   bool   // to the end
		most   int    // connections a second; 0 for any number
	}{
		{name: "responses that are read", handle: answersAfter(ms), n: 1000, read: true, most: 2},
		{name: "small responses that are closed unread", handle: answersAfter(ms), n: 1000, most: 2},
		{name: "large responses that are closed unread", handle: func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, large) }, n: 200},
		{name: "errors of the agent", handle: func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no", http.StatusNotFound) }, n: 1000, most: 2},
		{name: "connections that are lost", handle: breaks("", false), n: 1000},
		{name: "connections to another host that are lost", handle: breaks("", false), n: 1000, own: "127.0.0.1:46471"},
		{name: "requests that cannot be sent", handle: answersAfter(ms), n: 1000, url: "http://127.0.0.1:46471/v1/x"},
	} {
		if testing.Short() {
			test.n /= 4
		}
		name := test.name + ": nothing is left in the program's context, and few connections are made"
		inBubble(t, name, func(t *testing.T) {
			if test.url != "" {
				listener, err := memnet.Listen("tcp", "127.0.0.1:46471")
				require.NoError(t, err)
				listener.Close()
				defer memnet.Release("127.0.0.1:46471")
			}
			agent := serve(t, &agent{limit: 100}, test.handle)
			client := connect(t, nomad.WithRetries(0), nomad.WithAddress(cmp.Or(test.own, address)))
			lent := client.HTTPClient()
			ctx := &program{Context: t.Context(), done: make(chan struct{})}
			began, goroutines := time.Now(), runtime.NumGoroutine()
			for range test.n {
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, cmp.Or(test.url, "http://"+address+"/v1/x"), nil)
				require.NoError(t, err)
				res, err := lent.Do(req)
				if err != nil {
					continue
				}
				if test.read {
					io.Copy(io.Discard, res.Body)
				}
				res.Body.Close()
			}
			took := time.Since(began)
			synctest.Wait()
			assert.LessOrEqual(t, ctx.registered.Load(), int64(1), name)
			assert.LessOrEqual(t, runtime.NumGoroutine()-goroutines, 20, name)
			if _, _, accepted := agent.counts(); test.most > 0 {
				assert.LessOrEqual(t, accepted, 3+int(took.Seconds())*test.most, name)
			}
		})
	}
}

// TestClose closes a Client in the middle of its work.
func TestClose(t *testing.T) {
	inBubble(t, "after Client.Close, and the end of the requests in progress, no connection and no goroutine is left", func(t *testing.T) {
		agent := serve(t, &agent{limit: 100}, answersAfter(100*ms))
		client := connect(t)
		var group sync.WaitGroup
		for range 200 {
			group.Go(func() {
				for {
					if _, err := client.Agent.Servers(t.Context()); err != nil {
						assert.ErrorIs(t, err, nomad.ErrClosed)
						return
					}
				}
			})
		}
		time.Sleep(time.Second + 50*ms)
		_, _, before := agent.counts()
		client.Close()
		group.Wait()
		synctest.Wait()
		open, most, all := agent.counts()
		assert.Greater(t, most, 16)
		assert.Zero(t, open)
		assert.Equal(t, before, all, "connections that were made after Close")
	})
}

// TestUnaskedBytes has an agent send something between two requests.
func TestUnaskedBytes(t *testing.T) {
	pki := testkit.NewPKI(t)
	for scheme, config := range map[string]*tls.Config{"http": nil, "https": {Certificates: []tls.Certificate{pki.Pair}}} {
		for _, text := range []string{"x", "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n[\"bad\"]", "HTTP/1.1 408 Request Timeout\r\nConnection: close\r\n\r\n"} {
			for _, after := range []time.Duration{time.Microsecond, 10 * ms} {
				name := fmt.Sprintf("%s, %q, %v after a response: it reaches neither the next response nor the standard log", scheme, text, after)
				inBubble(t, name, func(t *testing.T) {
					serve(t, &agent{limit: 100, tls: config}, func(w http.ResponseWriter, r *http.Request) {
						conn, _, err := w.(http.Hijacker).Hijack()
						if err != nil {
							panic(err)
						}
						io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n[\"good\"]")
						time.Sleep(after)
						io.WriteString(conn, text)
						time.Sleep(50 * ms)
						conn.Close()
					})
					client := connect(t, nomad.WithAddress(scheme+"://"+address),
						nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
					for range 5 {
						servers, err := client.Agent.Servers(t.Context())
						assert.NoError(t, err, name)
						assert.Equal(t, []string{"good"}, servers, name)
						time.Sleep(20 * ms)
					}
				})
			}
		}
	}
}
