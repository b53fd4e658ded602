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
	"sync/atomic"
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
	nodeAt    string      // a host that has a node even if haveNodes is not set
	hasLeft   atomic.Bool // whether 10.0.0.1 has left the Raft peers
	refusing  sync.Map    // the set of hosts that refuse connections
	hung      sync.Map    // the set of hosts that never respond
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
		if s.hasLeft.Load() {
			body = `["10.0.0.2:4647","10.0.0.3:4647"]`
		}
	case "/v1/agent/self":
		stats := `{"nomad":{"server":"true"}}`
		if s.haveNodes || host == s.nodeAt {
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
		firstHasNode  bool
		failsOver     bool
	}{
		"servers":                        {first: "10.0.0.1", second: "10.0.0.2", failsOver: true},
		"tunnels to servers":             {first: "127.0.0.1", second: "127.0.0.2", failsOver: true},
		"servers with nodes":             {first: "10.0.0.1", second: "10.0.0.2", haveNodes: true},
		"tunnels to nodes":               {first: "127.0.0.1", second: "127.0.0.2", haveNodes: true},
		"the local agent and a node":     {first: "127.0.0.1", second: "10.0.0.2", haveNodes: true},
		"the local agent and servers":    {first: "127.0.0.1", second: "10.0.0.2"},
		"a client agent and servers":     {first: "10.0.0.50", second: "10.0.0.2", firstHasNode: true},
		"a client agent and a name":      {first: "10.0.0.50", second: "servers.test", firstHasNode: true},
		"a client agent's name":          {first: "node.test", second: "10.0.0.2", firstHasNode: true},
		"a client agent and a balancer":  {first: "10.0.0.50", second: "10.0.0.99", firstHasNode: true},
		"both roles and a server":        {first: "10.0.0.1", second: "10.0.0.2", firstHasNode: true},
		"tunnels to a node and a server": {first: "127.0.0.1", second: "127.0.0.2", firstHasNode: true},
		"a balancer and a server":        {first: "10.0.0.99", second: "10.0.0.2", failsOver: true},
		"servers behind NAT":             {first: "192.0.2.1", second: "192.0.2.2", failsOver: true},
		"names of servers":               {first: "one.test", second: "two.test", failsOver: true},
		"a name and a server":            {first: "one.test", second: "10.0.0.2", failsOver: true},
		"a tunnel and localhost":         {first: "127.0.0.1", second: "localhost", failsOver: true},
		"localhost and servers":          {first: "localhost", second: "10.0.0.2"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agents := &selfAgents{haveNodes: test.haveNodes}
				if test.firstHasNode {
					agents.nodeAt = test.first
				}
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

// A program can make its first call of the official Self when the first address is gone.
func TestFirstSelfAfterFailover(t *testing.T) {
	leader := func(t *testing.T, client *nomad.Client) error { return errorOf(client.Status.Leader(t.Context())) }
	ownSelf := func(t *testing.T, client *nomad.Client) error { return errorOf(client.Agent.Self(t.Context())) }
	for name, test := range map[string]struct {
		first     string
		hasNode   bool
		before    func(*testing.T, *nomad.Client) error
		failsOver bool
	}{
		"a server":                          {first: "10.0.0.1", before: leader, failsOver: true},
		"a name":                            {first: "one.test", before: leader, failsOver: true},
		"no Raft peer":                      {first: "10.0.0.50", hasNode: true, before: leader},
		"the local agent":                   {first: "127.0.0.1", hasNode: true, before: leader},
		"a name, after Agent.Self":          {first: "node.test", hasNode: true, before: ownSelf},
		"a load balancer, after Agent.Self": {first: "10.0.0.99", before: ownSelf, failsOver: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agents := new(selfAgents)
				if test.hasNode {
					agents.nodeAt = test.first
				}
				client := agents.client(t, test.first, "10.0.0.2")
				require.NoError(t, test.before(t, client))
				time.Sleep(time.Minute)

				agents.refusing.Store(test.first, true)
				self, err := officialSelf(t, client)
				if test.failsOver {
					assert.NoError(t, err)
					assert.Contains(t, self, "10.0.0.2")
				} else {
					assert.ErrorIs(t, err, nomad.ErrUnavailable)
				}
			})
		})
	}
}

// A server that is leaving lists the Raft peers without itself, as a client agent does.
func TestSelfAfterFirstServerHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agents := new(selfAgents)
		client := agents.client(t, "10.0.0.1", "10.0.0.2")
		for _, hasLeft := range []bool{false, true} {
			agents.hasLeft.Store(hasLeft)
			require.NoError(t, errorOf(client.Status.Leader(t.Context())))
			time.Sleep(time.Minute)
		}
		require.Equal(t, "http://10.0.0.1:4646", client.CurrentAddress())

		agents.refusing.Store("10.0.0.1", true)
		self, err := officialSelf(t, client)
		require.NoError(t, err)
		assert.Contains(t, self, "10.0.0.2")
	})
}

// A load balancer can lead to a client agent and to a server in turn.
func TestNodeOfFirstAddressIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agents := new(selfAgents)
		client := agents.client(t, "agents.test", "10.0.0.2")
		for _, nodeAt := range []string{"", "agents.test", ""} {
			synctest.Wait()
			agents.nodeAt = nodeAt
			require.NoError(t, errorOf(officialSelf(t, client)))
		}
		copied, err := client.With(nomad.WithToken("other"))
		require.NoError(t, err)

		agents.refusing.Store("agents.test", true)
		assert.ErrorIs(t, errorOf(officialSelf(t, copied)), nomad.ErrUnavailable)
	})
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
