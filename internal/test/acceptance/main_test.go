package acceptance_test

import (
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// inBubble runs a subtest in simulated time. Its agents are in memory, so that a busy machine changes nothing.
func inBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, test)
	})
}

var listeners atomic.Int64

// listen listens in memory, at an address of its own.
func listen(t *testing.T) *testkit.Counter {
	t.Helper()
	n := listeners.Add(1)
	listener, err := memnet.Listen("tcp", fmt.Sprintf("127.1.%d.%d:4646", n>>8, n&255))
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	return &testkit.Counter{Listener: listener}
}

// serve calls handle for each connection.
func serve(t *testing.T, handle func(net.Conn)) *testkit.Counter {
	t.Helper()
	listener := listen(t)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return listener
}

// agent starts an agent in memory and returns a Client of it.
func agent(t *testing.T, handler http.HandlerFunc, opts ...nomad.Option) *nomad.Client {
	t.Helper()
	listener, server := listen(t), &http.Server{Handler: handler}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return testkit.NewClient(t, append([]nomad.Option{nomad.WithAddress(listener.Addr().String())}, opts...)...)
}
