package agentconn

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestTimerAroundPing checks that a connection stays open from its ping to its write. It calls the
// timer's code directly, because some of these moments are too short to hit with a clock.
func TestTimerAroundPing(t *testing.T) {
	for name, ping := range map[string]func(*testing.T, *conn){
		"the timer fires between the ping and the write": func(t *testing.T, c *conn) {
			require.NoError(t, c.ping(t.Context()))
			time.Sleep(slowRequest + time.Millisecond)
		},
		"the timer fires just as the ping ends": func(t *testing.T, c *conn) {
			// net/http calls the hook once the connection is free, before it returns the response.
			hasFired := false
			c.clientConn.SetStateHook(func(clientConn *http.ClientConn) {
				clientConn.SetStateHook(c.stateChanged)
				hasFired = true
				c.timerFired()
			})
			require.NoError(t, c.ping(t.Context()))
			require.True(t, hasFired)
		},
		"the timer has found the connection idle before the ping, and acts after it": func(t *testing.T, c *conn) {
			require.NoError(t, c.ping(t.Context()))
			c.closeIfIdle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, methods := reserveOnPipe(t)
				ping(t, c)
				req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://agent.test/v1/jobs", nil)
				require.NoError(t, err)
				res, err := c.roundTrip(req)
				require.NoError(t, err)
				res.Body.Close()
				assert.Equal(t, []string{http.MethodOptions, http.MethodPut}, *methods)
			})
		})
	}
}

// reserveOnPipe returns a new, reserved connection to a fake agent, and the methods of the requests
// to which that agent has responded. It must be called in a synctest bubble.
func reserveOnPipe(t *testing.T) (c *conn, methods *[]string) {
	methods = new([]string)
	near, far := net.Pipe()
	t.Cleanup(func() { far.Close() })
	go func() {
		reader := bufio.NewReader(far)
		for {
			req, err := http.ReadRequest(reader)
			if err != nil {
				return
			}
			*methods = append(*methods, req.Method)
			io.WriteString(far, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		}
	}()
	dial := func(context.Context, string, string) (net.Conn, error) { return near, nil }
	pool := New(&http.Transport{DialContext: dial}, func(string) *tls.Config { return new(tls.Config) }, 1)
	t.Cleanup(pool.Close)
	address := &url.URL{Scheme: "http", Host: "agent.test"}
	c, err := pool.agent(agentKey{scheme: address.Scheme, host: address.Host}, address).get(t.Context(), time.Now())
	require.NoError(t, err)
	synctest.Wait()
	return c, methods
}
