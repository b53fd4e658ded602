package nomadtest

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/nomad-go/nomad"
)

// Cluster is a set of agents that were started together.
//
// Servers share one gossip pool, except those with the option Unjoined.
type Cluster struct {
	common  []AgentOption
	memory  bool // in-memory network
	clients *clients
	tokens  sync.Map // see machine.tokenChanges
	events  *eventLog

	// mu guards the fields below.
	agents   []*Agent
	counts   map[string]int // generated names, by kind
	complete bool           // NewCluster has added all agents
}

// Format prints the number of agents, for every verb.
func (c *Cluster) Format(f fmt.State, _ rune) {
	fmt.Fprintf(f, "nomadtest.Cluster(%d agents)", len(c.Agents()))
}

// NewCluster starts a cluster. Without Servers, ClientAgents or Both it has one server.
//
// It panics for invalid options. Call Close when the cluster is no longer needed; New does so when the test ends.
func NewCluster(opts ...Option) *Cluster {
	s := newSetup(opts)
	c := &Cluster{common: s.common, memory: s.memory, clients: newClients(), events: newEventLog(), counts: map[string]int{}}
	defer func() {
		if !c.complete { // panicked
			c.Close()
		}
	}()
	for _, g := range s.groups {
		specs, names := g.specs(c.common, c.nextName)
		for i, spec := range specs {
			c.add(names[i], spec)
		}
	}
	c.joinServers()
	return c
}

// joinServers joins the servers of NewCluster in one step, which is faster than one after the other.
func (c *Cluster) joinServers() {
	mu.Lock()
	defer mu.Unlock()
	pools := map[*pool]bool{}
	for _, a := range c.agents {
		if a.server {
			a.pool.addMember(&a.machine)
			a.logMember("EventMemberJoin", &a.machine)
		}
	}
	for _, a := range c.agents {
		if a.server && !pools[a.pool] {
			pools[a.pool] = true
			a.pool.updateRaft()
		}
		if a.client {
			c.setFirstServers(a)
		}
	}
	c.complete = true
}

func (c *Cluster) nextName(kind string) string {
	mu.Lock()
	defer mu.Unlock()
	c.counts[kind]++
	return fmt.Sprintf("%s-%d", kind, c.counts[kind])
}

// AddServer starts another server with the options of NewCluster.
//
// A leader adds it to Raft. The first server of a cluster without servers needs Expect(1) to become the leader.
func (c *Cluster) AddServer(name string, opts ...AgentOption) *Agent {
	return c.addOne(name, spec{server: true}, opts)
}

// AddClientAgent starts another agent in client mode with the options of NewCluster.
func (c *Cluster) AddClientAgent(name string, opts ...AgentOption) *Agent {
	return c.addOne(name, spec{client: true}, opts)
}

// AddClient is AddClientAgent.
//
// Deprecated: Use AddClientAgent. Cluster.Client returns an API client, which this method does not make.
func (c *Cluster) AddClient(name string, opts ...AgentOption) *Agent {
	return c.AddClientAgent(name, opts...)
}

func (c *Cluster) addOne(name string, kind spec, opts []AgentOption) *Agent {
	specs, names := group{n: 1, spec: kind, opts: append(slices.Clone(opts), Names(name))}.specs(c.common, c.nextName)
	return c.add(names[0], specs[0])
}

func (c *Cluster) add(name string, s spec) *Agent {
	s.events = c.events
	a := newAgent(name, s, c.clients, c.memory)
	a.tokenChanges = &c.tokens
	a.nodeWith = func(path string) *Agent { return c.nodeWith(a, path) }
	a.renewCertificate()
	a.makeSocketPath()
	a.listen()

	mu.Lock()
	defer mu.Unlock()
	twice := c.find(name) != nil
	closed := c.clients.isClosed()
	if twice || closed {
		a.releasePorts()
		a.discard()
		panicUnless(!closed, "the cluster is closed")
		panicUnless(!twice, "there is an agent %q already", name)
	}
	c.agents = append(c.agents, a)
	registry[a.serfAddr()] = &a.machine
	registry[a.rpcAddr()] = &a.machine
	if s.server {
		a.pool = newPool(a.gossipKey)
		if peer := c.anyServer(a); peer != nil && !s.unjoined {
			a.pool = peer.pool
		}
	}
	if c.complete {
		if s.server {
			a.pool.add(&a.machine)
		}
		if s.client {
			c.setFirstServers(a)
		}
	}
	return a
}

// setFirstServers sets the servers that a client knows at first: the ones of KnownServers, or the servers of its region.
func (c *Cluster) setFirstServers(a *Agent) {
	a.servers = a.knownServers
	for _, other := range c.agents {
		if a.knownServers == nil && other.server && other.running && other.region == a.region {
			a.servers = append(a.servers, other.rpcAddr())
		}
	}
	a.configured = a.servers
}

// nodeWith returns the first node of a server's region that has a Fault for the path of a file or log of an allocation. Agents run
// no allocations, so tests inject what a node responds.
func (c *Cluster) nodeWith(server *Agent, path string) *Agent {
	if !server.server || !strings.HasPrefix(path, "/v1/client/fs/") {
		return nil
	}
	mu.Lock()
	defer mu.Unlock()
	for _, node := range c.agents {
		if node != server && node.client && node.running && node.region == server.region && node.isInjectedFor(path) {
			return node
		}
	}
	return nil
}

// anyServer returns a server that a new server can join, or nil.
func (c *Cluster) anyServer(newcomer *Agent) *Agent {
	for _, a := range c.agents {
		if a.server && !a.unjoined && a.pool != nil && !a.pool.expelled && a.reaches(&newcomer.machine) && a.pool.keyring.shares(newcomer.pool.keyring) {
			return a
		}
	}
	return nil
}

// Agent returns the agent with a name, such as server-1, or with the name that members have, such as server-1.global. It
// panics if there is none. All methods that take the name of an agent accept both.
func (c *Cluster) Agent(name string) *Agent {
	mu.Lock()
	defer mu.Unlock()
	if a := c.find(name); a != nil {
		return a
	}
	for _, a := range c.agents {
		if a.fullName() == name {
			return a
		}
	}
	names := make([]string, len(c.agents))
	for i, a := range c.agents {
		names[i] = a.name
	}
	panic(fmt.Sprintf("nomadtest: no agent %q: there are %s", name, strings.Join(names, ", ")))
}

func (c *Cluster) find(name string) *Agent {
	for _, a := range c.agents {
		if a.name == name {
			return a
		}
	}
	return nil
}

// Agents returns all agents in the order in which they were started.
func (c *Cluster) Agents() []*Agent {
	mu.Lock()
	defer mu.Unlock()
	return slices.Clone(c.agents)
}

// Leader returns the leader of a region, by default of the region global.
//
// It returns nil if the region has no leader. It also returns nil if servers of another Cluster have joined the pool
// and one of them is the leader. It panics for more than one region.
func (c *Cluster) Leader(region ...string) *Agent {
	panicUnless(len(region) <= 1, "Leader(%q): want one region", region)
	name := "global"
	if len(region) > 0 {
		name = region[0]
	}
	mu.Lock()
	defer mu.Unlock()
	for _, a := range c.agents {
		if a.server && a.region == name && a.isLeader() {
			return a
		}
	}
	return nil
}

// URL returns the HTTP address of the named agent, such as http://127.0.0.1:40123.
//
// All agents have the same IP address, so a survey of their servers needs to be told where each listens:
//
//	survey.Run(ctx, client, survey.WithAddress(func(m nomad.Member) string { return cluster.URL(m.Name) }))
func (c *Cluster) URL(name string) string { return c.Agent(name).URL() }

// Client returns a new client of the named agent.
//
// The client has the cluster's certificates if the agent serves https, and ManagementToken if the agent has ACLs. opts
// override these. Cluster.Close closes the client.
func (c *Cluster) Client(name string, opts ...nomad.Option) *nomad.Client {
	return c.Agent(name).Client(opts...)
}

// AddToken adds a token to all agents with ACLs, and returns its secret. The rights are the same as for the option Token.
//
// It panics if a right is unknown, or if no agent has ACLs.
func (c *Cluster) AddToken(rights ...string) (secret string) {
	checkRights("AddToken", rights)
	panicUnless(slices.ContainsFunc(c.Agents(), func(a *Agent) bool { return a.acls }), "AddToken: no agent has ACLs")
	secret = idOf("token", rand.Text())
	c.tokens.Store(secret, slices.Clone(rights))
	return secret
}

// RevokeToken removes a token from all agents. Requests with it get the response to UnknownToken.
//
// It panics if no agent with ACLs has the token, and for the anonymous token, which Nomad always has.
func (c *Cluster) RevokeToken(secret string) { c.changeToken("RevokeToken", secret, nil) }

// ExpireToken lets a token expire on all agents. Requests with it get the response to ExpiredToken. An event stream that is open ends
// when it has its next event.
//
// It panics for the same tokens as RevokeToken.
func (c *Cluster) ExpireToken(secret string) { c.changeToken("ExpireToken", secret, expired) }

func (c *Cluster) changeToken(caller, secret string, change any) {
	panicUnless(secret != "", "%s: the secret is empty", caller)
	secret = strings.ToLower(secret)
	panicUnless(slices.ContainsFunc(c.Agents(), func(a *Agent) bool {
		_, known := a.rightsOf(secret)
		return a.acls && known
	}), "%s: no agent has this token", caller)
	c.tokens.Store(secret, change)
}

// TLS returns the TLS settings for clients of the cluster's agents, for nomad.WithTLS: the authority, a client
// certificate and its key.
func (c *Cluster) TLS() nomad.TLS { return c.clients.authority().clientTLS() }

// TLSFiles returns the settings of TLS as files in a temporary folder, for other programs. Close removes the files.
func (c *Cluster) TLSFiles() nomad.TLS {
	c.clients.mustBeOpen()
	return c.clients.authority().files()
}

// RotateTLS replaces the cluster's authority, the agents' certificates and the content of the files of TLSFiles.
//
// Open connections stay open; new connections use the new certificates. Clients that Client returned before still trust
// only the old authority. Clients that use the files follow the rotation.
func (c *Cluster) RotateTLS() {
	c.clients.mustBeOpen()
	c.clients.authority().rotate()
	for _, a := range c.Agents() {
		a.renewCertificate()
	}
}

// Close stops all agents and closes all clients that Client returned. Calling it again has no effect.
func (c *Cluster) Close() {
	mu.Lock()
	agents := c.agents
	finish := c.clients.close()
	for _, a := range agents {
		delete(registry, a.serfAddr())
		delete(registry, a.rpcAddr())
		a.releasePorts()
		a.closed = true
		if a.running {
			a.markStopped()
		}
	}
	c.failInOtherPools()
	mu.Unlock()
	finish()
	for _, a := range agents {
		a.lifecycle.Lock()
		a.discard()
		a.lifecycle.Unlock()
	}
}

// failInOtherPools marks this cluster's servers as failed in the pools that they share with other clusters.
func (c *Cluster) failInOtherPools() {
	shared := map[*pool]bool{}
	for _, other := range registry {
		if other.server && other.pool != nil {
			shared[other.pool] = true
		}
	}
	for _, a := range c.agents {
		if a.server && shared[a.pool] && a.pool.isAlive(a.fullName()) {
			a.pool.setStatus(a.fullName(), failed)
		}
	}
}

// Partition separates the named agents from all others. The named agents still reach each other. Servers see those on
// the other side as failed, and a side with a quorum elects a leader. Agents in client mode lose the servers on the
// other side. HTTP clients still reach every agent; use Agent.Inject to disturb them. Each further call separates one
// more group. An agent of an earlier group moves to the new one. Heal joins all groups again.
func (c *Cluster) Partition(names ...string) {
	agents := make([]*Agent, len(names))
	for i, name := range names {
		agents[i] = c.Agent(name)
	}
	mu.Lock()
	defer mu.Unlock()
	registerClients()
	here := new(partition)
	parts := map[*pool]*pool{}
	for _, a := range agents {
		if a.partition == here {
			continue // named twice
		}
		a.partition = here
		if !a.server {
			continue
		}
		if parts[a.pool] == nil {
			parts[a.pool] = a.pool.split()
		}
		a.pool = parts[a.pool]
	}
	seen := map[*pool]bool{}
	for _, a := range c.agents {
		if a.server && !seen[a.pool] {
			seen[a.pool] = true
			a.pool.failUnreached(func(other *machine) bool { return other.partition != a.partition })
		}
	}
}

// Heal ends all partitions: the servers see each other again, in one pool with one leader for each region.
func (c *Cluster) Heal() {
	mu.Lock()
	defer mu.Unlock()
	for _, a := range c.agents {
		a.partition = nil
	}
	for _, a := range c.agents {
		for a.server && a.pool.cutFrom != nil {
			part := a.pool
			whole := a.pool.cutFrom.mergedPool()
			part.cutFrom = nil
			whole.merge(part)
		}
	}
}
