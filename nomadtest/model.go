package nomadtest

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// mu guards the state of all clusters. The clusters share one lock because their agents can join
// each other, which merges their gossip pools. This costs little as long as no code blocks while
// holding the lock.
//
// Exported methods lock mu themselves, and callLocked locks it for request handlers. The functions
// in servers.go, pool.go, partition.go and settle.go expect their callers to hold it.
var mu sync.Mutex

// registry maps gossip and RPC addresses to the agents of all clusters. Agents find each other
// through it instead of opening connections.
var registry = map[string]*machine{}

// A machine is the core of a simulated agent: the state that other agents can see, and the request
// handlers. It does not depend on network listeners, faults or the Cluster.
type machine struct {
	identity
	id     string // server ID; empty if the agent is not a server
	node   string // node ID; empty if the agent is not a client
	memory bool   // whether the agent uses InMemoryNetwork

	// tokenChanges holds the tokens that have changed since the cluster started, keyed by secret.
	// The value is the list of rights for an added token, nil for a revoked token, or the constant
	// expired.
	tokenChanges *sync.Map

	handling sync.WaitGroup // counts the requests in progress

	// The package-level mu guards the fields below.
	running    bool
	started    time.Time
	starts     int             // number of times that the agent has been started
	runContext context.Context // canceled when the agent stops
	cancelRun  context.CancelFunc
	mustRejoin bool              // whether the next start puts the server in a new pool
	closed     bool              // whether the agent's cluster has been closed
	partition  *partition        // nil unless set by Cluster.Partition
	pool       *pool             // nil unless the agent is a server
	tags       map[string]string // tags that were set with SetTag
	config     json.RawMessage   // configuration for /v1/agent/self, built on first use
	workers    workers

	// missingKeys holds the gossip keys of the server's pool that the server itself lacks, because
	// it was stopped or cut off when they were installed.
	missingKeys map[string]bool

	// The following fields are used by client agents. Servers are identified by RPC address.
	servers         []string      // the servers currently in use
	configured      []string      // the servers that the agent was configured with
	fallback        []string      // the servers to try if none of those in use is reachable
	learned         []string      // the servers that the last heartbeat returned
	nextHeartbeat   time.Time     // when the next heartbeat is due
	pinnedUntil     time.Time     // with RealDelays, when the list from UpdateServers expires
	hasRegistered   bool          // whether the agent has registered since it started
	clockOffset     time.Duration // added to the agent's clock by this package's tests
	strictHeartbeat bool          // whether only a due heartbeat renews the server list

	history   []entry // the most recent log entries
	listeners []*listener
}

// A pool is a gossip pool. All of its servers have the same view of the members. During a
// partition, each side has its own copy of the pool.
type pool struct {
	members map[string]*member // keyed by full name, such as server-1.global
	rafts   map[string]*raft   // keyed by region
	keyring keyring
	queries int // number of Serf queries made so far

	origin *origin // shared by all copies of the pool

	// awaitsPeer is set if the pool was created for a new server because the servers that it would
	// have joined were cut off.
	awaitsPeer bool

	// expelled is set if this pool was created for a server that was pruned while it was still
	// running. restarted is set once that server has been restarted, which allows it to rejoin.
	expelled bool

	restarted bool
}

// An origin identifies the pools that only a partition keeps apart. Like partition, the struct has
// a field so that pointers to it differ.
type origin struct{ _ byte }

// A member is a server's entry in a gossip pool.
type member struct {
	agent  *machine
	status string
	tags   map[string]string
	starts int // the agent's number of starts when the entry was made

	// dead is set if the server stopped while it had the status "leaving". Its peers keep reporting
	// that status.
	dead bool
}

// A raft holds the Raft state of one region.
type raft struct {
	voters []string  // full names of the voters; empty before the first election
	leader string    // full name of the leader; empty if there is none
	lost   time.Time // when the region last lost its leader
	term   int
	index  int
	nodes  map[*machine]node

	healthChecks int // number of Autopilot health reports served so far
}

// A node is a client agent as the servers of its region see it.
type node struct {
	*machine
	status         string
	runContext     context.Context // the agent's runContext when last seen, to detect restarts
	create, modify int             // Raft indexes of the node's creation and last change
}

// A partition is a part of the network whose agents can reach only each other. Agents with a nil
// partition form one more such part. The struct has a field because pointers to zero-size values
// may compare equal.
type partition struct{ _ byte }

// An entry is one entry in an agent's log. Its fields are alternating names and values.
type entry struct {
	at                     time.Time
	level, module, message string
	fields                 []any
}

// A listener receives the new entries of an agent's log.
type listener struct {
	entries chan entry
	dropped atomic.Int64 // number of entries dropped because the channel was full
}

// workers describes a server's scheduler workers.
type workers struct {
	count   int
	enabled []string
}

// A keyring holds the gossip keys that all servers in a pool share. If it is empty, gossip is not
// encrypted.
type keyring struct {
	keys    []string
	primary string
	uses    int // number of times that a key has been made the primary key
}

// These are the member statuses that Serf defines.
const (
	alive   = "alive"
	leaving = "leaving"
	failed  = "failed"
	left    = "left"
)

// An identity holds the configuration, name and ports of a simulated or real agent.
type identity struct {
	spec
	name            string
	http, rpc, serf int
}

// Name returns the agent's name, without its region.
func (a *identity) Name() string { return a.name }

// MemberName returns the agent's name with its region, such as server-1.global. A server has this
// name in the gossip pool.
func (a *identity) MemberName() string { return a.fullName() }

// URL returns the agent's HTTP address, such as http://127.0.0.1:40123. The scheme is https if the
// agent uses TLS. The address does not change when the agent is restarted.
func (a *identity) URL() string {
	if a.tls {
		return "https://" + a.httpAddr()
	}
	return "http://" + a.httpAddr()
}

// SerfAddr returns the agent's gossip address as host:port, for use with nomad.Agent.Join.
// Simulated agents do not actually listen on this address, because they communicate in memory.
func (a *identity) SerfAddr() string { return a.serfAddr() }

// RPCAddr returns the agent's RPC address as host:port, for use with nomad.Agent.UpdateServers and
// KnownServers. Simulated agents do not actually listen on this address.
func (a *identity) RPCAddr() string { return a.rpcAddr() }

func (a *identity) fullName() string { return a.name + "." + a.region }

func (a *identity) httpAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.http) }

func (a *identity) rpcAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.rpc) }

func (a *identity) serfAddr() string { return fmt.Sprintf("127.0.0.1:%d", a.serf) }
