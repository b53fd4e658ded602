package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	ms     = time.Millisecond
	second = time.Second

	tick      = 100 * ms       // Faults begin and end at multiples of this time.
	horizon   = 240 * second   // All faults are over by then.
	never     = 24 * time.Hour // No run takes this long.
	detection = 1500 * ms      // Servers take this long to notice that they have lost the leader.
)

// A host is a machine in the cluster. The servers are numbered from 0.
type host int

const (
	remoteLeader host = -2 // the leader of the other region
	nobody       host = -1
	localAgent   host = 5
	firstProxy   host = 6
)

func (h host) isServer() bool { return h < localAgent }
func (h host) ip() string     { return fmt.Sprintf("192.0.2.%d", h+1) }

func (h host) String() string {
	switch {
	case h == nobody:
		return "the cluster"
	case h == localAgent:
		return "the local agent"
	case h >= firstProxy:
		return fmt.Sprintf("proxy %d", h-firstProxy+1)
	}
	return fmt.Sprintf("server %d", h+1)
}

// A setup is the way in which a program reaches the cluster.
type setup string

const (
	oneAddress   setup = "one address"
	allAddresses setup = "all addresses"
	agentFirst   setup = "local agent first"
	discovery    setup = "discovery"
	layer4       setup = "layer 4"
	layer7       setup = "layer 7"
	noRoute      setup = "layer 7, 404 for no route"
	errorPages   setup = "layer 7, error pages"
	rateLimit    setup = "layer 7, rate limit"
	expiringKey  setup = "layer 7, expiring key"
)

var setups = []setup{
	oneAddress, allAddresses, agentFirst, discovery, layer4,
	layer7, noRoute, errorPages, rateLimit, expiringKey,
}

func (s setup) hasProxy() bool { return strings.HasPrefix(string(s), "layer") }

// A faultKind is something that can go wrong.
type faultKind string

const (
	kill      faultKind = "kill"      // The host loses its connections and refuses new ones.
	freeze    faultKind = "freeze"    // The host receives requests, and handles them when it thaws.
	unplug    faultKind = "unplug"    // The host is frozen, and no connection to it can be made.
	partition faultKind = "partition" // The server is cut off from the other agents.
	election  faultKind = "election"  // There is no leader.
	lose      faultKind = "lose"      // The host loses or cuts a share of its responses.
	overload  faultKind = "overload"  // The leader fails requests after a delay.
	full      faultKind = "full"      // The agent is at its limit, and refuses new connections.
	blackout  faultKind = "blackout"  // Nothing gets through the program's own network.
	coldStart faultKind = "coldStart" // The server has just started, and refuses valid tokens.

	stopping   faultKind = "stopping"   // The local agent is being stopped, and sends empty responses.
	regionDown faultKind = "regionDown" // All servers of the other region are down.
	nodeAway   faultKind = "nodeAway"   // A node has yet to reconnect, because its server has died.
)

// A fault lasts from one time until another. Times count from the beginning of the run.
type fault struct {
	kind        faultKind
	host        host
	from, until time.Duration
}

// A scenario is everything that a seed determines.
type scenario struct {
	seed      uint64
	setup     setup
	servers   int
	addresses []host
	latency   time.Duration // of a round trip between the program and any host
	hasTLS    bool

	hasOtherRegion bool // Some calls are for another region.
	mayListMembers bool // The tokens have node:read.

	checkDelay   time.Duration // A proxy sees the health of the servers as it was this long ago.
	proxyTimeout time.Duration // A layer-7 proxy waits this long for a response.
	pageStatus   int           // It is the status of error pages for 5xx, or 0 to keep theirs.
	noRouteText  string        // It is the body of the 404 of a proxy that has no backend.
	keyExpiry    time.Duration // From then on the proxy accepts only the new key.

	load       string
	oneCall    bool          // Each call is made by a new Client with WithWaitForReady.
	revocation time.Duration // From then on the second token is refused.
	calls      []call

	faults        []fault
	faultShare    float64 // An overload or a loss affects this share of the requests.
	overloadDelay time.Duration
	overloadsAll  bool   // An overloaded leader fails probes too.
	leaders       []host // the leader that most servers name, at each tick

	// replacesResponses makes a proxy send an error page in place of each response that it loses.
	replacesResponses bool
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// between returns a multiple of tick that is at least low and less than high.
func between(r *rand.Rand, low, high time.Duration) time.Duration {
	return (low + r.N(high-low)).Truncate(tick)
}

// draw returns the scenario of a seed.
func draw(seed uint64) *scenario {
	r := rand.New(rand.NewPCG(seed, 0))
	s := &scenario{
		seed:          seed,
		setup:         setups[seed%uint64(len(setups))],
		servers:       oneOf(r, 3, 3, 5),
		latency:       oneOf(r, 0, ms, 2*ms, 20*ms, 80*ms, 150*ms, 300*ms),
		checkDelay:    oneOf(r, second, 2*second, 5*second),
		proxyTimeout:  oneOf(r, 15*second, 60*second),
		pageStatus:    oneOf(r, 0, 503, 404, 403),
		noRouteText:   oneOf(r, "404 page not found\n", "no route"),
		keyExpiry:     never,
		oneCall:       r.IntN(5) == 0,
		revocation:    oneOf(r, never, never, never, between(r, 0, 20*second)),
		faultShare:    oneOf(r, 0.2, 0.8, 1, 1),
		overloadDelay: oneOf(r, 100*ms, second, 3*second),
		overloadsAll:  r.IntN(2) == 0,
	}
	s.hasTLS = (!s.setup.hasProxy() || s.setup == layer4) && r.IntN(6) == 0
	s.hasOtherRegion = r.IntN(5) == 0
	s.mayListMembers = r.IntN(2) == 0
	var servers []host
	for h := range host(s.servers) {
		servers = append(servers, h)
	}
	switch s.setup {
	case oneAddress:
		s.addresses = []host{oneOf(r, 0, 0, localAgent)}
	case discovery:
		s.addresses = []host{oneOf(r, 0, localAgent)}
	case allAddresses:
		s.addresses = servers
	case agentFirst:
		s.addresses = append([]host{localAgent}, servers...)
	default:
		s.addresses = []host{firstProxy, firstProxy + 1}[:oneOf(r, 1, 1, 2)]
	}
	if s.setup == expiringKey {
		s.keyExpiry = between(r, 5*second, 30*second)
	}
	s.drawCalls(r)
	s.drawFaults(r, servers)
	return s
}

// drawFaults draws the faults, and works out which server leads at each tick.
func (s *scenario) drawFaults(r *rand.Rand, servers []host) {
	leader := oneOf(r, servers...)
	kinds := []faultKind{kill, kill, freeze, freeze, unplug, partition, election, lose, overload, full, blackout}
	if s.hasTLS {
		kinds = append(kinds, full, full, full, full)
	}
	if s.hasOtherRegion {
		kinds = append(kinds, regionDown, regionDown, regionDown, regionDown)
	}
	count := oneOf(r, 0, 1, 1, 2, 4)
	if s.drawStory(r, leader) {
		count = 0
	}
	for range count {
		f := fault{
			kind: oneOf(r, kinds...),
			host: oneOf(r, s.addresses[0], leader, oneOf(r, servers...)),
			from: max(0, oneOf(r, s.calls...).due.Truncate(tick)-between(r, 0, 3*second)),
		}
		f.until = f.from + between(r, 500*ms, oneOf(r, 3*second, 12*second, 40*second))
		if f.kind == election || f.kind == overload || f.kind == blackout || f.kind == regionDown {
			f.host = nobody
		}
		if f.kind == kill && f.host == localAgent && r.IntN(3) > 0 {
			shutdown := between(r, 500*ms, 4*second)
			s.faults = append(s.faults, fault{stopping, f.host, f.from, f.from + shutdown})
			f.from += shutdown
			f.until += shutdown
		}
		if f.kind == kill && r.IntN(4) == 0 { // The quorum is lost with it, and for longer.
			s.faults = append(s.faults, fault{election, nobody, f.from, f.until + between(r, 0, 20*second)})
		}
		s.faults = append(s.faults, f)
		if f.kind == kill && f.host.isServer() && r.IntN(2) == 0 {
			s.faults = append(s.faults, fault{coldStart, f.host, f.until, f.until + 2*second})
		}
	}

	electionTime := oneOf(r, 500*ms, 2*second, 6*second)
	var trouble, vacancy time.Duration
	for t := time.Duration(0); t < horizon; t += tick {
		voters := slices.DeleteFunc(slices.Clone(servers), func(h host) bool { return !s.isSound(h, t) })
		canElect := len(voters) > s.servers/2 && !s.has(nobody, t, election)
		trouble += tick
		if canElect && slices.Contains(voters, leader) {
			trouble = 0
		}
		hasRestarted := s.has(leader, t-tick, kill) && s.isSound(leader, t)
		if trouble > detection || s.has(nobody, t, election) || hasRestarted {
			leader = nobody
		}
		vacancy += tick
		if leader != nobody || !canElect {
			vacancy = 0
		}
		if vacancy >= electionTime {
			leader = oneOf(r, voters...)
			trouble = 0
		}
		s.leaders = append(s.leaders, leader)
	}
}

// hasFailover reports whether the Client can choose between agents by itself.
func (s *scenario) hasFailover() bool {
	return s.setup == allAddresses || s.setup == agentFirst || s.setup == discovery
}

// has reports whether a host has one of these faults at a time.
func (s *scenario) has(h host, t time.Duration, kinds ...faultKind) bool {
	for _, f := range s.faults {
		if f.host == h && f.from <= t && t < f.until && slices.Contains(kinds, f.kind) {
			return true
		}
	}
	return false
}

// hasAny reports whether any host has one of these faults at some time in an interval.
func (s *scenario) hasAny(from, until time.Duration, kinds ...faultKind) bool {
	return slices.ContainsFunc(s.faults, func(f fault) bool {
		return f.from <= until && from < f.until && slices.Contains(kinds, f.kind)
	})
}

// isSound reports whether a host runs and can reach the others.
func (s *scenario) isSound(h host, t time.Duration) bool {
	return !s.has(h, t, kill, freeze, unplug, partition)
}

// leaderOf returns the leader that a server names. Not all servers hear of a change at once.
func (s *scenario) leaderOf(h host, t time.Duration) host {
	if s.has(h, t, partition) && s.has(h, t-detection, partition) {
		return nobody
	}
	return s.leaders[min(max(0, int(t/tick)-int(h)), len(s.leaders)-1)]
}

// elections returns how often a leader is elected in the scenario.
func (s *scenario) elections() (n int) {
	for i, leader := range s.leaders[1:] {
		if leader != nobody && leader != s.leaders[i] {
			n++
		}
	}
	return n
}

// backends returns the servers that a proxy takes for healthy.
func (s *scenario) backends(t time.Duration) []host {
	t -= s.checkDelay
	var healthy []host
	for h := range host(s.servers) {
		if !s.has(h, t, kill, freeze, unplug) && s.leaderOf(h, t) != nobody {
			healthy = append(healthy, h)
		}
	}
	return healthy
}

func (s *scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "setup: %s %q, %d servers, latency %v, TLS %t\n", s.setup, s.addresses, s.servers, s.latency, s.hasTLS)
	if s.setup.hasProxy() {
		fmt.Fprintf(&b, "proxy: checks lag %v, timeout %v", s.checkDelay, s.proxyTimeout)
		if s.setup == errorPages && s.pageStatus != 0 {
			fmt.Fprintf(&b, ", turns 5xx into %d", s.pageStatus)
		}
		if s.setup == noRoute {
			fmt.Fprintf(&b, ", says %q", s.noRouteText)
		}
		if s.setup == expiringKey {
			fmt.Fprintf(&b, ", the key expires at %v", s.keyExpiry)
		}
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "workload: %d calls, %s", len(s.calls), s.load)
	if s.oneCall {
		b.WriteString(", each by a new Client")
	}
	if s.revocation < never {
		fmt.Fprintf(&b, ", the second token is revoked at %v", s.revocation)
	}
	for _, f := range s.faults {
		fmt.Fprintf(&b, "\nfault: %s of %v from %v until %v", f.kind, f.host, f.from, f.until)
	}
	fmt.Fprintf(&b, "\nleader: %v", s.leaders[0])
	for i, h := range s.leaders[1:] {
		if h != s.leaders[i] {
			name := strings.Replace(h.String(), nobody.String(), "none", 1)
			fmt.Fprintf(&b, ", %s at %v", name, time.Duration(i+1)*tick)
		}
	}
	return b.String()
}
