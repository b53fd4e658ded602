// Package agentstats provides access to the statistics that an agent reports in nomad.Self.
//
//	self, err := client.Agent.Self(ctx)
//	if err != nil {
//		return err
//	}
//	fmt.Println(self.Stats.IsLeader(), self.Stats.RaftPeers(), self.Stats["runtime"]["version"])
package agentstats

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/show"
)

// Stats holds an agent's counters and states, by group. Every agent has the group runtime. A server also has the groups nomad, raft and
// serf, and a client agent has the group client. All values are strings. The methods parse the most useful values, and return zero for
// a value that the agent does not report.
//
// Up to and including Nomad 1.9, a server also has the group vault.
type Stats map[string]map[string]string

// String returns the Raft state of a server and the node ID of a client agent.
func (s Stats) String() string {
	var parts []string
	if state := s.RaftState(); state != "" {
		parts = append(parts, fmt.Sprintf("%s in term %d at index %d", state, s.RaftTerm(), s.AppliedIndex()))
	}
	if id := s.NodeID(); id != "" {
		parts = append(parts, fmt.Sprintf("node %s with %d allocations", id, s.Allocations()))
	}
	return show.Line(strings.Join(parts, "; "))
}

// MarshalJSON encodes the groups as agents send them.
func (s Stats) MarshalJSON() ([]byte, error) { return json.Marshal(map[string]map[string]string(s)) }

// IsLeader reports whether the agent is the leader of its region.
func (s Stats) IsLeader() bool { return s["nomad"]["leader"] == "true" }

// LeaderAddr returns the Raft address (host:port) of the region's leader, as this server knows it.
// It is empty if there is no leader, and on a client agent.
func (s Stats) LeaderAddr() string { return s["nomad"]["leader_addr"] }

// KnownRegions returns the number of regions that a server knows, including its own. A region
// counts only while one of its servers is alive.
func (s Stats) KnownRegions() int { return s.count("nomad", "known_regions") }

// RaftState returns a server's Raft state: Leader, Follower or Candidate.
func (s Stats) RaftState() string { return s["raft"]["state"] }

// RaftTerm returns a server's current Raft term.
func (s Stats) RaftTerm() uint64 { return s.number("raft", "term") }

// RaftPeers returns the number of other voters that a server knows. It is 0 until the server is a
// voter itself.
func (s Stats) RaftPeers() int { return s.count("raft", "num_peers") }

// AppliedIndex returns the index of the last Raft log entry that a server has applied. It can be 0
// after a restart while there is no leader.
func (s Stats) AppliedIndex() uint64 { return s.number("raft", "applied_index") }

// CommitIndex returns the index of the last Raft log entry that a server knows to be committed, that is, stored by a quorum.
// It can be 0 after a restart while there is no leader.
func (s Stats) CommitIndex() uint64 { return s.number("raft", "commit_index") }

// LastLogIndex returns the index of the last entry in a server's Raft log.
func (s Stats) LastLogIndex() uint64 { return s.number("raft", "last_log_index") }

// LastContact returns how long ago a server last heard from its leader. It is 0 on the leader itself. The bool is false if the server
// has never heard from a leader, or if the agent is not a server.
//
// A server also resets this time when it votes for another server in an election. Before Nomad 1.9,
// this happens even if too few servers are left to elect a leader.
func (s Stats) LastContact() (time.Duration, bool) {
	text := s["raft"]["last_contact"]
	if text == "0" {
		return 0, true
	}
	d, err := time.ParseDuration(text)
	return max(d, 0), err == nil
}

// NodeID returns the ID of a client agent's node.
func (s Stats) NodeID() string { return s["client"]["node_id"] }

// KnownServers returns the RPC addresses of the servers that a client agent knows.
func (s Stats) KnownServers() []string {
	return strings.FieldsFunc(s["client"]["known_servers"], func(r rune) bool { return r == ',' })
}

// Allocations returns the number of allocations on a client agent, including those that have ended.
// It therefore does not show that a drain is over.
func (s Stats) Allocations() int { return s.count("client", "num_allocations") }

// LastHeartbeat returns how long ago a client agent's last heartbeat succeeded. Until one has
// succeeded, it returns the time since the agent started.
func (s Stats) LastHeartbeat() time.Duration { return s.duration("client", "last_heartbeat") }

// HeartbeatTTL returns the time within which a client agent must send its next heartbeat.
func (s Stats) HeartbeatTTL() time.Duration { return s.duration("client", "heartbeat_ttl") }

func (s Stats) number(group, key string) uint64 {
	n, err := strconv.ParseUint(s[group][key], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func (s Stats) count(group, key string) int {
	n, err := strconv.Atoi(s[group][key])
	if err != nil {
		return 0
	}
	return max(n, 0)
}

func (s Stats) duration(group, key string) time.Duration {
	d, err := time.ParseDuration(s[group][key])
	if err != nil {
		return 0
	}
	return max(d, 0)
}
