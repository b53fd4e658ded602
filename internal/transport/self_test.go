package transport_test

import (
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// selfAgents is a transport that plays the agents of a region, each of which names itself in its
// response to /v1/agent/self.
type selfAgents struct {
	haveNodes bool
	refusing  sync.Map // the set of hosts that refuse connections
	hung      sync.Map // the set of hosts that never respond
}

func (s *selfAgents) RoundTrip(req *http.Request) (*http.Response, error) {
	host := req.URL.Hostname()
	if _, ok := s.refusing.Load(host); ok {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	if _, ok := s.hung.Load(host); ok {
		<-req.Context().Done()
		return nil, context.Cause(req.Context())
	}
	body := `"10.0.0.2:4647"`
	switch req.URL.Path {
	case "/v1/status/peers":
		body = `["10.0.0.1:4647","10.0.0.2:4647","10.0.0.3:4647"]`
	case "/v1/agent/self":
		stats := `{"nomad":{"server":"true"}}`
		if s.haveNodes {
			stats = fmt.Sprintf(`{"nomad":{"server":"true"},"client":{"node_id":%q}}`, host)
		}
		body = fmt.Sprintf(`{"config":{"Region":"global"},"member":{"Name":%q},"stats":%s}`, host, stats)
	}
	w := httptest.NewRecorder()
	w.Header().Set("Vary", "Accept-Encoding")
	w.Header().Set("Content-Type", "application/json")
	if req.Header.Get("Accept-Encoding") == "gzip" {
		w.Header().Set("Content-Encoding", "gzip")
		zipped := gzip.NewWriter(w)
		io.WriteString(zipped, body)
		zipped.Close()
	} else {
		io.WriteString(w, body)
	}
	return w.Result(), nil
}

func (s *selfAgents) client(t *testing.T, first, second string) *nomad.Client {
	return testkit.NewClient(t, nomad.WithAddresses("http://"+first+":4646", "http://"+second+":4646"),
		nomad.WithHTTPClient(&http.Client{Transport: s}), nomad.WithCompression(true))
}

// officialSelf asks for /v1/agent/self as the official client does.
func officialSelf(t *testing.T, client *nomad.Client) (string, error) {
	return readAsOfficial(t, client, "/v1/agent/self", http.Header{"Accept-Encoding": {"gzip"}})
}

func TestSelfAfterFailover(t *testing.T) {
	for name, test := range map[string]struct {
		first, second string
		haveNodes     bool
		failsOver     bool
	}{
		"servers":                     {first: "10.0.0.1", second: "10.0.0.2", failsOver: true},
		"tunnels to servers":          {first: "127.0.0.1", second: "127.0.0.2", failsOver: true},
		"servers with nodes":          {first: "10.0.0.1", second: "10.0.0.2", haveNodes: true},
		"tunnels to nodes":            {first: "127.0.0.1", second: "127.0.0.2", haveNodes: true},
		"the local agent and a node":  {first: "127.0.0.1", second: "10.0.0.2", haveNodes: true},
		"the local agent and servers": {first: "127.0.0.1", second: "10.0.0.2"},
		"a client agent and servers":  {first: "10.0.0.50", second: "10.0.0.2"},
		"a client agent and a name":   {first: "10.0.0.50", second: "servers.test"},
		"servers behind NAT":          {first: "192.0.2.1", second: "192.0.2.2", failsOver: true},
		"names of servers":            {first: "one.test", second: "two.test", failsOver: true},
		"a name and a server":         {first: "one.test", second: "10.0.0.2", failsOver: true},
		"a tunnel and localhost":      {first: "127.0.0.1", second: "localhost", failsOver: true},
		"localhost and servers":       {first: "localhost", second: "10.0.0.2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agents := &selfAgents{haveNodes: test.haveNodes}
				client := agents.client(t, test.first, test.second)
				self, err := officialSelf(t, client)
				require.NoError(t, err)
				require.Contains(t, self, test.first)

				agents.refusing.Store(test.first, true)
				for range 2 { // The second call begins at the other agent.
					self, err = officialSelf(t, client)
					if test.failsOver {
						assert.NoError(t, err)
						assert.Contains(t, self, test.second)
					} else {
						assert.ErrorIs(t, err, nomad.ErrUnavailable)
						assert.ErrorContains(t, err, "does not fail over")
					}
				}

				own, err := client.Agent.Self(t.Context())
				require.NoError(t, err)
				assert.Equal(t, test.second, own.Member.Name)
				_, self, err = send(t, client.HTTPClient(), http.MethodGet, client.Addresses()[1]+"/v1/agent/self", nil, nil)
				require.NoError(t, err)
				assert.Contains(t, self, test.second, "the URL has named this agent")
			})
		})
	}
}

// A Client does not return to a server, but the request must not fail for as long as it runs.
func TestSelfAfterRestartOfFirstAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agents := &selfAgents{haveNodes: true}
		client := agents.client(t, "10.0.0.1", "10.0.0.2")
		agents.refusing.Store("10.0.0.1", true)
		require.NoError(t, errorOf(client.Status.Leader(t.Context())))
		agents.refusing.Clear()
		time.Sleep(time.Minute)

		self, err := officialSelf(t, client)
		require.NoError(t, err)
		assert.Contains(t, self, `"node_id":"10.0.0.1"`)
		assert.Equal(t, "http://10.0.0.2:4646", client.CurrentAddress())
	})
}

// The official client's Self takes no context, so only the Client's timeout can end it.
func TestSelfOfHungFirstAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agents := &selfAgents{haveNodes: true}
		client := agents.client(t, "10.0.0.1", "10.0.0.2")
		require.NoError(t, errorOf(officialSelf(t, client)))
		agents.hung.Store("10.0.0.1", true)

		began := time.Now()
		assert.ErrorIs(t, errorOf(officialSelf(t, client)), nomad.ErrUnavailable)
		assert.LessOrEqual(t, time.Since(began), nomad.DefaultTimeout)
	})
}
