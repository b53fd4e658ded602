package agentconn_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const (
	done       = "HTTP/1.1 200 OK\r\nX-Nomad-Index: 7\r\nContent-Length: 0\r\n\r\n"
	badRequest = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
)

// serveRaw starts a server with TLS that runs every request which it reads, whatever it responds. respond gets the number of the connection, from 0 on.
// After an empty response, or one that says so, the connection is closed. methods returns the methods of all requests so far.
func serveRaw(t *testing.T, respond func(conn int, method string) string) (client *nomad.Client, methods func() string) {
	return serveRawWith(t, "https", respond)
}

func serveRawWith(t *testing.T, scheme string, respond func(conn int, method string) string) (client *nomad.Client, methods func() string) {
	pki := testkit.NewPKI(t)
	listener, err := memnet.Listen("tcp", address)
	require.NoError(t, err)
	t.Cleanup(func() {
		listener.Close()
		memnet.Release(address)
	})
	var mu sync.Mutex
	var seen []string
	handle := func(n int, conn net.Conn) {
		defer conn.Close()
		reader := bufio.NewReader(conn)
		for {
			req, err := http.ReadRequest(reader)
			if err != nil {
				return
			}
			io.Copy(io.Discard, req.Body)
			mu.Lock()
			seen = append(seen, req.Method)
			mu.Unlock()
			response := respond(n, req.Method)
			io.WriteString(conn, response)
			if response == "" || strings.Contains(response, "Connection: close") {
				return
			}
		}
	}
	go func() {
		for n := 0; ; n++ {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			if scheme == "https" {
				conn = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pki.Pair}})
			}
			go handle(n, conn)
		}
	}()
	client = connect(t, nomad.WithAddress(scheme+"://"+address), nomad.WithTLSConfig(&tls.Config{RootCAs: pki.Pool, ServerName: "server.global.nomad"}))
	return client, func() string {
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(seen, " ")
	}
}

func dispatch(ctx context.Context, client *nomad.Client, body any) error {
	_, err := client.Do(ctx, &nomad.Request{Method: http.MethodPost, Path: "/v1/job/pay/dispatch", Body: body}, nil)
	return err
}

// TestChangeAtFullAgent has an agent that runs the request on a connection which it refuses, as one with TLS can.
func TestChangeAtFullAgent(t *testing.T) {
	for name, refusal := range map[string]string{"with a 429": tooMany, "without a word": ""} {
		inBubble(t, "two connections are refused "+name+": the change is sent once, and succeeds", func(t *testing.T) {
			client, methods := serveRaw(t, func(conn int, _ string) string {
				if conn < 2 {
					return refusal
				}
				return done
			})
			assert.NoError(t, dispatch(t.Context(), client, io.MultiReader(strings.NewReader("a body that can be read once"))))
			assert.Equal(t, "OPTIONS OPTIONS OPTIONS POST", methods())
		})
	}
	inBubble(t, "all connections are refused: the change is never sent", func(t *testing.T) {
		client, methods := serveRaw(t, func(int, string) string { return tooMany })
		_, err := client.HTTPClient().Post(client.Address()+"/v1/jobs", "application/json", strings.NewReader("{}"))
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotContains(t, err.Error(), "unknown")
		assert.NotContains(t, methods(), "POST")
	})
	inBubble(t, "all connections are closed without a word: the change is sent once, and its outcome is unknown", func(t *testing.T) {
		client, methods := serveRaw(t, func(int, string) string { return "" })
		assert.ErrorIs(t, dispatch(t.Context(), client, nil), nomad.ErrOutcomeUnknown)
		assert.Equal(t, "OPTIONS OPTIONS OPTIONS POST", methods())
	})
	inBubble(t, "a proxy drops each ping: the change succeeds", func(t *testing.T) {
		client, _ := serveRaw(t, func(_ int, method string) string {
			if method == http.MethodOptions {
				return ""
			}
			return done
		})
		assert.NoError(t, dispatch(t.Context(), client, nil))
	})
}

// TestChangeWithoutTLS has a refusal on a connection without TLS, which gets no ping before a POST. The agent's own refusal proves that nothing was done. One
// that a proxy has passed on does not, because the proxy may use TLS.
func TestChangeWithoutTLS(t *testing.T) {
	passedOn := strings.Replace(tooMany, "Content-Type", "content-type", 1)
	for refusal, want := range map[string]string{tooMany: "POST POST", passedOn: "POST"} {
		inBubble(t, want, func(t *testing.T) {
			client, methods := serveRawWith(t, "http", func(conn int, _ string) string {
				if conn == 0 {
					return refusal
				}
				return done
			})
			_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPost, Path: "/v1/job/pay/dispatch"}, nil)
			assert.Equal(t, refusal == passedOn, errors.Is(err, nomad.ErrOutcomeUnknown), err)
			assert.Equal(t, refusal == tooMany, err == nil)
			assert.Equal(t, want, methods())
		})
	}
}

func TestNoPingAfterServerHeader(t *testing.T) {
	for header, want := range map[string]string{"Server": "OPTIONS POST POST", "Other": "OPTIONS POST OPTIONS POST"} {
		inBubble(t, header, func(t *testing.T) {
			client, methods := serveRaw(t, func(int, string) string {
				return strings.Replace(done, "\r\n", "\r\n"+header+": gateway\r\n", 1)
			})
			require.NoError(t, dispatch(t.Context(), client, nil))
			time.Sleep(time.Minute) // The next write needs a new connection.
			require.NoError(t, dispatch(t.Context(), client, nil))
			assert.Equal(t, want, methods())
		})
	}
}

// TestPings counts the pings.
func TestPings(t *testing.T) {
	inBubble(t, "there is one for a connection", func(t *testing.T) {
		client, methods := serveRaw(t, func(int, string) string { return done })
		for range 3 {
			require.NoError(t, dispatch(t.Context(), client, nil))
			time.Sleep(ms)
		}
		assert.Equal(t, "OPTIONS POST POST POST", methods())
	})
	for _, method := range []string{http.MethodPost, http.MethodDelete, http.MethodPatch} {
		inBubble(t, "there is one before a "+method, func(t *testing.T) {
			client, methods := serveRaw(t, func(int, string) string { return done })
			_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: "/v1/job/pay"}, nil)
			require.NoError(t, err)
			assert.Equal(t, "OPTIONS "+method, methods())
		})
	}
	inBubble(t, "there is none for a read, or after one", func(t *testing.T) {
		client, methods := serveRaw(t, func(int, string) string { return done })
		_, err := get(t.Context(), client, "/v1/x")
		require.NoError(t, err)
		time.Sleep(ms)
		require.NoError(t, dispatch(t.Context(), client, nil))
		assert.Equal(t, "GET POST", methods())
	})
	inBubble(t, "a change is not sent if its ping gets no response", func(t *testing.T) {
		client, methods := serveRaw(t, func(int, string) string {
			<-t.Context().Done()
			return ""
		})
		err := dispatch(t.Context(), client, nil)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.NotContains(t, err.Error(), "unknown")
		assert.Equal(t, "OPTIONS", methods())
	})
}

// TestPauseAfterPing holds up a program between a ping and its write, as a shortage of CPU can. The
// connection's timer fires meanwhile.
func TestPauseAfterPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, methods := serveRaw(t, func(conn int, _ string) string {
			assert.Zero(t, conn, "the write must use the connection that was pinged")
			return done
		})
		trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { time.Sleep(time.Second) }}
		assert.NoError(t, dispatch(httptrace.WithClientTrace(t.Context(), trace), client, nil))
		assert.Equal(t, "OPTIONS POST", methods())
	})
}

// TestChangeThroughProxy has a proxy in front of the agent. A ping says nothing about the connection between these two.
func TestChangeThroughProxy(t *testing.T) {
	for _, test := range []struct {
		name, ping, change string
		want               error
	}{
		{"it closes the connection after a ping", badRequest, done, nil},
		{"it does that, and passes on a refusal", badRequest, tooMany, nomad.ErrTooManyRequests},
		{"it responds to a ping, and passes on a refusal", done, tooMany, nomad.ErrTooManyRequests},
	} {
		inBubble(t, test.name+": the change is sent once", func(t *testing.T) {
			client, methods := serveRaw(t, func(_ int, method string) string {
				if method == http.MethodOptions {
					return test.ping
				}
				return test.change
			})
			assert.ErrorIs(t, dispatch(t.Context(), client, nil), test.want)
			assert.Equal(t, "OPTIONS POST", methods())
		})
	}
}
