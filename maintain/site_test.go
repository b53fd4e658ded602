package maintain_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// A setUp is a way of making a Client.
type setUp string

const (
	oneServer    setUp = "one"            // the first server
	allServers   setUp = "list"           // all servers
	oneDiscovers setUp = "one+discovery"  // the first server, and WithDiscovery
	allDiscovers setUp = "list+discovery" // all servers, and WithDiscovery
	agentFirst   setUp = "agent+list"     // a client agent, and then all servers
	loadBalancer setUp = "balancer"       // a load balancer
	oneTooMany   setUp = "list+surplus"   // all servers, and an address at which nothing responds
)

var (
	allSetUps = []setUp{oneServer, allServers, oneDiscovers, allDiscovers, agentFirst, loadBalancer, oneTooMany}
	listings  = []setUp{allServers, allDiscovers, agentFirst} // These tell how many servers there should be.
)

type size struct{ servers, expect int }

var (
	threeServers = size{3, 3}
	fiveServers  = size{5, 5}
	grownToFive  = size{5, 3}
)

const (
	bootTime = 15 * time.Second

	// The advice that errors have to contain.
	useDiscovery = "WithDiscovery"
	leaveOut     = "leave out"
)

// A site has the region global, whose servers begin at 10.0.0.1, and a client agent.
type site struct {
	*nomadtest.Cluster
	*network
	size
	t      *testing.T
	setUp  setUp
	client *nomad.Client
	old    []*nomadtest.Agent // old has the servers that global had at the start.
	hosts  int
	stops  int // stops counts the calls of the functions of rolls.
}

// inSetUps runs a test for each of some set-ups, at a site whose Client has been in use. In the names of
// the subtests, 5of3 stands for five servers with bootstrap_expect = 3.
func inSetUps(t *testing.T, name string, z size, all []setUp, test func(*site)) {
	for _, way := range all {
		t.Run(strings.TrimPrefix(fmt.Sprintf("%s,%dof%d,%s", name, z.servers, z.expect, way), ","), func(t *testing.T) {
			sample.OneIn(t, 12)
			synctest.Test(t, func(t *testing.T) {
				// nomadtest.New would bury a failure under the agents' logs.
				cluster := nomadtest.NewCluster(nomadtest.Servers(z.servers, nomadtest.Expect(z.expect)), nomadtest.ClientAgents(1), nomadtest.InMemoryNetwork())
				t.Cleanup(cluster.Close)
				s := &site{Cluster: cluster, network: newNetwork(t.Context().Done()), size: z, t: t, setUp: way, old: cluster.Agents()[:z.servers]}
				for _, a := range cluster.Agents() {
					s.plug(s.newIP(), func() *nomadtest.Agent { return a })
				}
				s.connect(s.old...)
				test(s)
			})
		})
	}
}

func (s *site) newIP() string {
	s.hosts++
	return fmt.Sprint("10.0.0.", s.hosts)
}

// connect makes the site's Client for the given servers, and uses it once.
func (s *site) connect(servers ...*nomadtest.Agent) {
	var ips []string
	for _, a := range servers {
		ips = append(ips, s.ipOf(a))
	}
	switch s.setUp {
	case oneServer, oneDiscovers:
		ips = ips[:1]
	case agentFirst:
		ips = append([]string{s.ipOf(s.Agent("client-1"))}, ips...)
	case loadBalancer:
		ips = []string{balancerIP}
	case oneTooMany:
		ips = append(ips, "10.0.0.99")
	}
	opts := []nomad.Option{
		nomad.WithAddresses("http://" + strings.Join(ips, ":4646,http://") + ":4646"),
		nomad.WithHTTPClient(&http.Client{Transport: s.network}),
		nomad.WithLogger(slog.New(slog.DiscardHandler)),
		nomad.WithToken(nomadtest.ManagementToken),
	}
	if s.setUp == oneDiscovers || s.setUp == allDiscovers {
		opts = append(opts, nomad.WithDiscovery(0))
	}
	client, err := nomad.NewClient(opts...)
	require.NoError(s.t, err, "NewClient")
	s.t.Cleanup(func() { client.Close() })
	s.client = client
	s.use()
}

// use makes a call with the site's Client, which moves on to a discovered server if it has to.
func (s *site) use() {
	_, err := s.client.Agent.Members(s.t.Context())
	require.NoError(s.t, err, "Members")
	time.Sleep(time.Second)
}

// start starts a server that is a member at once, as with retry_join, unless opts has Unjoined.
func (s *site) start(ip string, opts ...nomadtest.AgentOption) *nomadtest.Agent {
	opts = append([]nomadtest.AgentOption{nomadtest.Expect(s.expect)}, opts...)
	return s.plug(ip, func() *nomadtest.Agent { return s.AddServer(fmt.Sprint("new-", len(s.Agents())), opts...) })
}

// boot is like start, but takes the time of a real machine in the background.
func (s *site) boot(ip string, opts ...nomadtest.AgentOption) {
	timer := time.AfterFunc(bootTime, func() { s.start(ip, opts...) })
	s.t.Cleanup(func() { timer.Stop() })
}

// addRegion adds the region eu, whose servers are of the given size.
func (s *site) addRegion(z size) (servers []*nomadtest.Agent) {
	for range z.servers {
		servers = append(servers, s.start(s.newIP(), nomadtest.Region("eu"), nomadtest.Expect(z.expect)))
	}
	return servers
}

// running counts the running servers of global that are Raft peers.
func (s *site) running() (n int) {
	for _, a := range s.Agents() {
		if a.ServerID() != "" && a.Running() && strings.HasSuffix(a.MemberName(), ".global") && len(peersOf(a)) > 1 {
			n++
		}
	}
	return n
}

func (s *site) remove(a *nomadtest.Agent) error {
	a.Stop()
	return maintain.Remove(within(s.t, time.Minute), s.client, a.MemberName())
}

// retire removes servers with another Client than the site's.
func (s *site) retire(servers ...*nomadtest.Agent) {
	client, err := s.client.With(nomad.WithAddress("http://" + s.ipOf(s.Agent("client-1")) + ":4646"))
	require.NoError(s.t, err, "With")
	for _, a := range servers {
		a.Stop()
		require.NoError(s.t, maintain.Remove(within(s.t, time.Minute), client, a.MemberName()), "Remove by another Client")
	}
}

func (s *site) join(ip string) error {
	limit := bootTime + 10*time.Second
	if s.hangs {
		limit = 2 * time.Minute // Each observation waits for the addresses that hang.
	}
	return maintain.Join(within(s.t, limit), s.client, []string{ip + ":4648"})
}

// gate waits until it is safe to stop a server.
func (s *site) gate() error { return s.gateOf("global") }

func (s *site) gateOf(region string) error {
	return survey.WaitUntilSafeToStop(within(s.t, 30*time.Second), s.client, region, quick)
}

// roll runs Restart. It fails the test if the function is called with fewer servers than the roll began with.
func (s *site) roll(limit time.Duration, restart func(*nomadtest.Agent) error) error {
	before := s.running()
	return maintain.Restart(within(s.t, limit), s.client, "global", func(_ context.Context, m nomad.Member) error {
		assert.GreaterOrEqual(s.t, s.running(), before, "%s may stop while a server is missing", m.Name)
		err := restart(s.Agent(m.Name))
		if !errors.Is(err, maintain.SkipServer) {
			s.stops++
		}
		return err
	}, quick)
}

func reboot(a *nomadtest.Agent) error {
	a.Stop()
	time.Sleep(bootTime)
	a.Start()
	return nil
}
