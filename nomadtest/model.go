package nomadtest

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// mu guards the state of all clusters. There is one lock and not one for each cluster, because agents of different clusters
// can join each other, and their pools then become one. It costs little: nothing waits, reads or writes while it is held.
//
// Exported methods take it, and decide takes it for a request. The functions of servers.go and pool.go are called with it.
var mu sync.Mutex

// registry maps gossip and RPC addresses to the agents of all clusters. Agents connect through it, without listeners.
var registry = map[string]*machine{}

// machine is an agent in memory, as the others know it and as it responds to requests. It knows nothing of listeners, of
// faults and of the Cluster.
type machine struct {
	identity
	id     string // server ID, or empty
	node   string // node ID, or empty
	memory bool   // its network is in memory

	// tokenChanges has the tokens that the cluster got or lost while it ran: the rights of each by its secret, or nil for
	// one that was revoked.
	tokenChanges *sync.Map

	handling sync.WaitGroup // requests that are being handled

	// mu guards the fields below.
	running    bool
	started    time.Time
	runContext context.Context // ends when the agent stops
	cancelRun  context.CancelFunc
	mustRejoin bool              // it has left its pool, and starts in a new one
	closed     bool              // with its cluster
	partition  *partition        // set by Cluster.Partition, or nil
	pool       *pool             // servers only
	tags       map[string]string // changes of SetTag
	config     json.RawMessage   // of Self, created on first use
	workers    workers

	// What a client knows of servers, by their RPC addresses.
	servers         []string      // those that it uses
	configured      []string      // at first
	learned         []string      // with the last heartbeat
	nextHeartbeat   time.Time     // when the next heartbeat is due
	hasRegistered   bool          // it has registered with a server since it was started
	clockOffset     time.Duration // offset from the clock, for tests
	strictHeartbeat bool          // renew the list of servers only when the heartbeat is due

	history   []entry // of its log
	listeners []*listener
}

// pool is a gossip pool. All its agents share one view.
type pool struct {
	members map[string]*member // by full name
	rafts   map[string]*raft   // by region
	keyring keyring
	queries int // number of Serf queries

	cutFrom    *pool // pool before a partition
	mergedInto *pool

	expelled  bool // pool of a server that was pruned while it was alive
	restarted bool // restarted since it was expelled
}

// member is a server as its pool knows it.
type member struct {
	agent       *machine
	status      string
	tags        map[string]string
	dead        bool            // stopped while its status was leaving
	missingKeys map[string]bool // gossip keys that were installed while it was stopped
}

// raft is the state of Raft among the servers of a region.
type raft struct {
	voters []string  // full names; empty before the first election
	leader string    // full name, or empty
	lost   time.Time // when the last leader was lost
	term   int
	index  int
	nodes  map[*machine]node

	healthChecks int // how often the leader has reported the health of its servers
}

// node is an agent in client mode as the servers of its region know it.
type node struct {
	*machine
	status         string
	runContext     context.Context // of the agent when the servers saw it last
	create, modify int             // indexes of the first and the last change
}

// partition is a part of the network whose agents reach only each other. Agents that are in none reach each other too.
type partition struct{ _ byte }

// entry is an entry of an agent's log. fields alternates names and values.
type entry struct {
	at                     time.Time
	level, module, message string
	fields                 []any
}

// listener gets the new entries of a log.
type listener struct {
	entries chan entry
	dropped atomic.Int64 // how many there were while the channel was full
}

// workers are the scheduler workers of a server.
type workers struct {
	count   int
	enabled []string
}

// keyring holds the gossip keys of a pool, which all its servers share. Without a key, gossip is not encrypted.
type keyring struct {
	keys    []string
	primary string
}

// Statuses of members, as in Serf.
const (
	alive   = "alive"
	leaving = "leaving"
	failed  = "failed"
	left    = "left"
)

// identity is the configuration, the name and the ports of an agent, in memory or real.
type identity struct {
	spec
	name            string
	http, rpc, serf int
}

// Name returns the agent's name, without its region.
func (a *identity) Name() string { return a.name }

// MemberName returns the agent's name with its region, such as server-1.global. A server has this name in the gossip
// pool.
func (a *identity) MemberName() string { return a.fullName() }

// URL returns the agent's HTTP address, such as http://127.0.0.1:40123, or https with TLS. It does not change when the
// agent is restarted.
func (a *identity) URL() string {
	if a.tls {
		return "https://" + a.httpAddr()
	}
	return "http://" + a.httpAddr()
}

// SerfAddr returns the agent's gossip address for Agent.Join of package nomad, as host:port. Agents in memory do not
// listen there: they connect without a network.
func (a *identity) SerfAddr() string { return a.serfAddr() }

// RPCAddr returns the agent's RPC address for Agent.UpdateServers of package nomad and KnownServers, as host:port.
// Agents in memory do not listen there.
func (a *identity) RPCAddr() string { return a.rpcAddr() }

func (a *identity) fullName() string { return a.name + "." + a.region }

func (a *identity) httpAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.http) }

func (a *identity) rpcAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.rpc) }

func (a *identity) serfAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.serf) }
