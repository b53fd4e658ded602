package transport_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// serviceHost stands for a name such as nomad.service.consul. It is localhost so that HTTP_PROXY
// does not apply to it. Its connections stay in memory.
const (
	serviceHost    = "localhost:4646"
	serviceAddress = "http://" + serviceHost
)

// A namedCluster has three servers at 192.0.2.1 to 192.0.2.3, and a load balancer for them at the
// same numbers in 198.51.100.0/24. Each connection to serviceHost goes to the next of its records.
type namedCluster struct {
	*nomadtest.Cluster
	hosts   *hosts
	records []string
	dials   atomic.Int32
	log     warningLog

	// While onlyLastRecord is set, every connection to serviceHost goes to the last record.
	onlyLastRecord atomic.Bool

	// hung is the server that answers no request, or nil.
	hung atomic.Pointer[nomadtest.Agent]

	// options holds the options that connect a Client to this network.
	options []nomad.Option

	mu   sync.Mutex
	sent []*http.Request
}

// withNamedCluster runs a test twice, with the Client's own connections and with an http.Transport.
func withNamedCluster(t *testing.T, name string, servers nomadtest.Option, test func(*testing.T, *namedCluster)) {
	for _, conns := range []string{"pool", "custom transport"} {
		t.Run(name+"/"+conns, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &namedCluster{Cluster: nomadtest.New(t, servers)}
				c.hosts = hostsOf(c.Cluster)
				for _, server := range c.Agents() {
					server.Inject(c.stallIfHung(server))
				}
				c.records = []string{"192.0.2.1:4646", "192.0.2.2:4646", "192.0.2.3:4646"}
				c.options = []nomad.Option{nomad.WithAddress(serviceAddress), nomad.WithTransport(c.wrap), c.log.option()}
				if conns == "pool" {
					network := func(agentconn.Dial) agentconn.Dial { return c.dial }
					defer agentconn.Memory.Store(agentconn.Memory.Swap(&network))
				} else {
					custom := &http.Transport{DialContext: c.dial, DisableKeepAlives: true}
					c.options = append(c.options, nomad.WithHTTPClient(&http.Client{Transport: custom}))
				}
				test(t, c)
			})
		})
	}
}

// A connTo is a connection that reports the given remote address.
type connTo struct {
	net.Conn
	remote net.Addr
}

func (c connTo) RemoteAddr() net.Addr { return c.remote }

func (c *namedCluster) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dial := memnet.DialContext(nil)
	if address != serviceHost {
		return dial(ctx, network, address)
	}
	record := c.records[int(c.dials.Add(1)-1)%len(c.records)]
	if c.onlyLastRecord.Load() {
		record = c.records[len(c.records)-1]
	}
	agent, _ := c.hosts.find(strings.Replace(record, "198.51.100.", "192.0.2.", 1))
	conn, err := dial(ctx, network, strings.TrimPrefix(agent.URL(), "http://"))
	if err != nil {
		return nil, err
	}
	return connTo{conn, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(record))}, nil
}

// wrap records each request, and gives the servers their IP addresses in the responses to probes.
func (c *namedCluster) wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		c.mu.Lock()
		c.sent = append(c.sent, req)
		c.mu.Unlock()
		if bypassesName(req) {
			return c.hosts.wrap(next).RoundTrip(req)
		}
		_, toHosts := c.hosts.find(req.URL.Host)
		return sendAndRewriteStatus(next, req, toHosts)
	})
}

// sentWhere returns the requests and probes that the Client has sent and that match.
func (c *namedCluster) sentWhere(matches func(*http.Request) bool) []*http.Request {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.sent), func(req *http.Request) bool { return !matches(req) })
}

func bypassesName(req *http.Request) bool { return req.URL.Host != serviceHost }

func (c *namedCluster) connect(t *testing.T, opts ...nomad.Option) *nomad.Client {
	return testkit.NewClient(t, slices.Concat(c.options, opts)...)
}

// readSlowly makes reads that take a second, which is long enough for the monitor to check on them.
// The pauses between the reads let the connections expire, so the Client meets every record.
func (c *namedCluster) readSlowly(t *testing.T, client *nomad.Client) {
	for _, server := range c.Agents() {
		defer server.Inject(nomadtest.Delay(time.Second), nomadtest.On("/v1/jobs")).Remove()
	}
	for range 12 {
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		require.Equal(t, serviceAddress, client.CurrentAddress())
		time.Sleep(9 * time.Second)
	}
}

// stallIfHung returns the fault that makes a hung server silent. It has to be the server's first
// fault, or another one could still respond.
func (c *namedCluster) stallIfHung(server *nomadtest.Agent) nomadtest.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if c.hung.Load() == server {
			nomadtest.Stall()(w, r, next)
			return
		}
		next(w, r)
	}
}

// removeThirdPeer takes the third server out of the Raft peers, but not out of the name's records.
func (c *namedCluster) removeThirdPeer() {
	for _, server := range c.Agents() {
		server.Inject(nomadtest.Status(200, `["192.0.2.1:4647","192.0.2.2:4647"]`), nomadtest.On("/v1/status/peers"))
	}
}

// hangAtThirdServer leads the next call to the third server, which hangs from then on. The name then
// starts again with its first record, so that its next probe reaches a healthy server.
func (c *namedCluster) hangAtThirdServer() {
	c.onlyLastRecord.Store(true)
	server := c.Agents()[2]
	server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		c.onlyLastRecord.Store(false)
		c.dials.Store(0)
		c.hung.Store(server)
		nomadtest.Stall()(w, r, next)
	}, nomadtest.On("/v1/jobs", "/v1/job/web"))
}

// checkReads reads for several minutes while a server hangs. Exactly one read has to meet that
// server, because the Client must not go back to the name after it has left it.
func (c *namedCluster) checkReads(t *testing.T, client *nomad.Client) {
	var delays []time.Duration
	for range 30 {
		took, err := timed(t.Context(), func(ctx context.Context) error { return getPath(ctx, client, "/v1/jobs") })
		require.NoError(t, err)
		if took > time.Second {
			delays = append(delays, took)
		}
		time.Sleep(9 * time.Second)
	}
	require.Len(t, delays, 1)
	assert.InDelta(t, 2, delays[0].Seconds(), 0.5)
	assert.NotEqual(t, serviceAddress, client.CurrentAddress())
	assert.Equal(t, 1, c.log.count("another agent is in use"))
}

func TestNameWithHungServer(t *testing.T) {
	for roles, servers := range map[string]nomadtest.Option{"servers": nomadtest.Servers(3), "both roles": nomadtest.Both(3)} {
		withNamedCluster(t, roles+"/read", servers, func(t *testing.T, c *namedCluster) {
			client := c.connect(t, nomad.WithDiscovery(0))
			c.readSlowly(t, client)
			c.hangAtThirdServer()
			c.checkReads(t, client)
		})

		withNamedCluster(t, roles+"/read soon after a probe", servers, func(t *testing.T, c *namedCluster) {
			client := c.connect(t, nomad.WithDiscovery(0))
			c.readSlowly(t, client)
			// With these records, no probe of the name reaches the hung server in time.
			c.records = append(slices.Repeat(c.records[:2], 50), c.records[2])
			time.Sleep(time.Minute)
			c.onlyLastRecord.Store(true)
			c.Agents()[2].Inject(nomadtest.Delay(time.Second), nomadtest.On("/v1/jobs"), nomadtest.Times(1))
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			time.Sleep(time.Second)
			c.hangAtThirdServer()
			c.checkReads(t, client)
		})

		withNamedCluster(t, roles+"/read at a former peer", servers, func(t *testing.T, c *namedCluster) {
			client := c.connect(t, nomad.WithDiscovery(0))
			c.readSlowly(t, client)
			c.removeThirdPeer()
			c.readSlowly(t, client)
			c.hangAtThirdServer()
			c.checkReads(t, client)
		})

		withNamedCluster(t, roles+"/write", servers, func(t *testing.T, c *namedCluster) {
			client := c.connect(t, nomad.WithDiscovery(0))
			c.readSlowly(t, client)
			c.hangAtThirdServer()
			result := make(chan error)
			go func() { result <- putJob(t.Context(), client) }()
			time.Sleep(2500 * time.Millisecond)
			assert.NotEqual(t, serviceAddress, client.CurrentAddress())
			err := <-result
			assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			assert.Len(t, c.sentWhere(func(req *http.Request) bool { return req.Method != http.MethodGet }), 1)
		})
	}
}

// TestNoReturnToNameOfServers has servers that are client agents too, so their name looks like a
// local agent.
func TestNoReturnToNameOfServers(t *testing.T) {
	withNamedCluster(t, "one server and one former peer", nomadtest.Both(3), func(t *testing.T, c *namedCluster) {
		c.records = c.records[1:]
		c.removeThirdPeer()
		client := c.connect(t, nomad.WithDiscovery(0))
		c.readSlowly(t, client)
		c.hangAtThirdServer()
		c.checkReads(t, client)
	})

	withNamedCluster(t, "its only server leaves Raft during the probe", nomadtest.Both(3), func(t *testing.T, c *namedCluster) {
		c.records = []string{"198.51.100.1:4646", "198.51.100.2:4646", "192.0.2.3:4646"}
		client := c.connect(t, nomad.WithDiscovery(0))
		c.readSlowly(t, client)
		c.hangAtThirdServer()
		time.AfterFunc(250*time.Millisecond, c.removeThirdPeer)
		for range 2 {
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		}
		assert.Equal(t, 1, c.log.count("another agent is in use"))
	})

	withNamedCluster(t, "no discovery", nomadtest.Both(3), func(t *testing.T, c *namedCluster) {
		client := c.connect(t, nomad.WithAddresses(serviceAddress, "192.0.2.1:4646"))
		c.readSlowly(t, client)
		c.leaveName(t, client)
		for range 10 {
			time.Sleep(11 * time.Second)
			require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			require.NotEqual(t, serviceAddress, client.CurrentAddress())
		}
	})
}

// leaveName makes the third server hang, and leads the name there until the Client has switched.
func (c *namedCluster) leaveName(t *testing.T, client *nomad.Client) {
	c.onlyLastRecord.Store(true)
	defer c.onlyLastRecord.Store(false)
	c.hung.Store(c.Agents()[2])
	require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	require.NotEqual(t, serviceAddress, client.CurrentAddress())
}

func TestReturnToName(t *testing.T) {
	for name, records := range map[string][]string{
		"one agent with both roles": {"192.0.2.3:4646"},
		"load balancer":             {"198.51.100.2:4646", "198.51.100.3:4646"},
	} {
		withNamedCluster(t, name, nomadtest.Both(3), func(t *testing.T, c *namedCluster) {
			c.records = records
			client := c.connect(t, nomad.WithDiscovery(0))
			c.readSlowly(t, client)
			c.leaveName(t, client)
			c.hung.Store(nil)
			for range 3 {
				time.Sleep(11 * time.Second)
				require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
			}
			assert.Equal(t, serviceAddress, client.CurrentAddress())
		})
	}
}

func TestNameOfHealthyServers(t *testing.T) {
	withNamedCluster(t, "with credentials", nomadtest.Servers(3), func(t *testing.T, c *namedCluster) {
		client := c.connect(t, nomad.WithDiscovery(0), nomad.WithToken(nomadtest.ManagementToken),
			nomad.WithBasicAuth("user", "password"), nomad.WithHeader("X-Proxy-Key", "key"))
		stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		ended := make(chan error, 1)
		go func() { ended <- errorOf(io.Copy(io.Discard, stream)) }()

		c.readSlowly(t, client)
		assert.Empty(t, ended, "the stream has ended")
		require.NoError(t, stream.Close())
		assert.Zero(t, c.log.count("WARN"))

		reads := c.sentWhere(func(req *http.Request) bool { return req.URL.Path == "/v1/jobs" })
		probes := c.sentWhere(bypassesName)
		require.NotEmpty(t, probes)
		for _, probe := range probes {
			assert.Equal(t, "/v1/status/leader", probe.URL.Path)
			for _, header := range []string{"X-Nomad-Token", "Authorization", "X-Proxy-Key"} {
				require.Contains(t, reads[0].Header, header)
				assert.NotContains(t, probe.Header, header)
			}
		}
	})
}

func TestNameWithoutAdditionalProbes(t *testing.T) {
	for name, test := range map[string]struct {
		records []string
		option  nomad.Option
	}{
		"load balancer": {[]string{"198.51.100.1:4646", "198.51.100.2:4646"}, nomad.WithDiscovery(0)},
		"one address":   {[]string{"192.0.2.1:4646"}, nomad.WithDiscovery(0)},
		"no discovery":  {[]string{"192.0.2.1:4646", "192.0.2.2:4646"}, nomad.WithAddresses(serviceAddress, "192.0.2.1:4646")},
	} {
		withNamedCluster(t, name, nomadtest.Servers(3), func(t *testing.T, c *namedCluster) {
			c.records = test.records
			c.readSlowly(t, c.connect(t, test.option))
			assert.Empty(t, c.sentWhere(bypassesName))
		})
	}
}
