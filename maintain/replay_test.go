package maintain_test

// The faults in this file play what servers of Nomad 1.11.3 show:
//
//   - With stale, a new follower lists each set of peers that the log has, and names the present leader.
//     It names none during an election. With ACLs, it refuses the token until it has caught up.
//   - Without stale, it passes the request on, and responds with the leader's list. If it knows no leader,
//     or the leader is not in its gossip pool, it holds the request for up to 5 s, and then fails.
//   - Raft feeds whatever runs at a dead peer's address, also before a join, and also a cluster of one.

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

type agents = []*nomadtest.Agent

const (
	hold = 5 * time.Second // hold is how long a server waits for a leader.
	step = 2 * time.Second // step is how long a follower shows one set of peers.

	wipeAdvice = "empty data directory"
)

var (
	inEU     = nomadtest.Region("eu")
	noLeader = nomadtest.Status(500, "No cluster leader")
)

// A raftLab is a lab without a client agent, whose servers can play a follower that reads the log.
type raftLab struct {
	lab
	hasACLs bool
}

// inRaftLabs runs a test without and with ACLs.
func inRaftLabs(t *testing.T, name string, test func(raftLab)) {
	inRaftLab(t, name, false, test)
	inRaftLab(t, name+", ACLs", true, test)
}

func inRaftLab(t *testing.T, name string, hasACLs bool, test func(raftLab)) {
	t.Run(name, func(t *testing.T) {
		sample.OneIn(t, 8)
		synctest.Test(t, func(t *testing.T) {
			l := raftLab{t: t, hasACLs: hasACLs}
			l.Cluster = l.another(nomadtest.Servers(3))
			l.old = l.Agent("server-1")
			test(l)
		})
	})
}

// another starts a cluster with a gossip pool of its own.
func (l raftLab) another(opts ...nomadtest.Option) *nomadtest.Cluster {
	if l.hasACLs {
		opts = append(opts, nomadtest.ACLs())
	}
	return nomadtest.New(l.t, append(opts, nomadtest.RealDelays())...)
}

// empty returns a new server. With ACLs, it refuses every token until it has peers, as a real one does.
func (l raftLab) empty(name string, opts ...nomadtest.AgentOption) *nomadtest.Agent {
	a := l.lab.empty(name, opts...)
	l.refuseWhile(a, func() bool { return len(peersOf(a)) == 0 })
	return a
}

// stranger returns a server that is a cluster of its own, and so does not know the token.
func (l raftLab) stranger() *nomadtest.Agent {
	a := l.lab.stranger()
	l.refuseWhile(a, func() bool { return true })
	return a
}

func (l raftLab) refuseWhile(a *nomadtest.Agent, isRefusing func() bool) {
	a.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if l.hasACLs && isRefusing() {
			refusal(w, r, next)
			return
		}
		next(w, r)
	}, nomadtest.On("members"))
}

// atGossipAddress is like only, but finds a server by its address, whatever name a list gives it.
func atGossipAddress(open ...*nomadtest.Agent) survey.Option {
	return survey.WithAddress(func(m nomad.Member) string {
		for _, a := range open {
			if m.SerfAddr().String() == a.SerfAddr() {
				return a.URL()
			}
		}
		return ""
	})
}

// open finds the servers of the lab, and some others.
func (l raftLab) open(others ...*nomadtest.Agent) survey.Option {
	return atGossipAddress(slices.Concat(l.Agents(), others)...)
}

func (l raftLab) joinAt(maker *nomadtest.Agent, targets agents, opts ...survey.Option) error {
	var addresses []string
	for _, a := range targets {
		addresses = append(addresses, a.SerfAddr())
	}
	return maintain.Join(within(l.t, 30*time.Second), maker.Client(), addresses, opts...)
}

// gossip joins two servers without any check, as retry_join does.
func (l raftLab) gossip(from, to *nomadtest.Agent) {
	_, err := from.Client().Agent.Join(l.t.Context(), to.SerfAddr())
	require.NoError(l.t, err)
	from.ForgetRequests()
}

// requireUntouched checks the kind of an error, and that neither the lab's servers nor some others were
// asked to join.
func (l raftLab) requireUntouched(err, kind error, others ...*nomadtest.Agent) {
	l.t.Helper()
	require.ErrorIs(l.t, err, kind)
	isJoin := func(r nomadtest.Request) bool { return r.Path == "/v1/agent/join" }
	for _, a := range slices.Concat(l.Agents(), others) {
		require.False(l.t, slices.ContainsFunc(a.Requests(), isJoin), "%s has made a join", a.Name())
	}
}

// requireOneCluster checks that there is no error, and that each of the others is a Raft peer of first.
func (l raftLab) requireOneCluster(err error, first *nomadtest.Agent, others ...*nomadtest.Agent) {
	l.t.Helper()
	require.NoError(l.t, err)
	l.requirePeers(first, others...)
}

// A view is what a server's Raft shows for some time.
type view struct {
	region  string     // region is empty for global.
	peers   [][]string // peers has a set for each step. The view ends after the last.
	leader  string
	unknown time.Duration // unknown is how long the server names no leader.

	// reaches reports whether the server can pass a request on to its leader. It is nil if it always can.
	reaches func() bool
}

// play shows a view from now on, and returns a function that reports whether it still lasts. If the agent is in
// another region, it passes on the view of the server that it happens to ask.
func play(a *nomadtest.Agent, v view) (lasts func() bool) {
	began := time.Now()
	lasts = func() bool { return time.Since(began) < step*time.Duration(len(v.peers)) }
	_, own, _ := strings.Cut(a.MemberName(), ".")
	a.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		query := r.URL.Query()
		wait := v.unknown - time.Since(began)
		switch {
		case isFromPeersOf(r) || !lasts() || cmp.Or(query.Get("region"), own) != cmp.Or(v.region, "global"):
			next(w, r)
		case !query.Has("stale") && (wait > hold || v.reaches != nil && !v.reaches()):
			nomadtest.Delay(hold)(w, r, func(w http.ResponseWriter, r *http.Request) { noLeader(w, r, nil) })
		case !query.Has("stale"):
			nomadtest.Delay(max(wait, 0))(w, r, next)
		case r.URL.Path == peersPath:
			reply(w, r, v.peers[time.Since(began)/step])
		case wait > 0:
			reply(w, r, "")
		default:
			reply(w, r, v.leader)
		}
	}, nomadtest.On(peersPath, leaderPath))
	return lasts
}

// replay makes a server read the log of the lab's cluster from now on.
func (l raftLab) replay(follower *nomadtest.Agent, unknown time.Duration, past [][]string) {
	isMember := func() bool { return slices.Contains(peersOf(l.old), follower.RPCAddr()) }
	l.refuseWhile(follower, play(follower, view{peers: past, leader: l.Leader().RPCAddr(), unknown: unknown, reaches: isMember}))
}

// memberAt returns a member of the region global that has had an agent's addresses.
func memberAt(a *nomadtest.Agent, name string, status nomad.MemberStatus) nomad.Member {
	address := netip.MustParseAddrPort(a.SerfAddr())
	_, port, _ := strings.Cut(a.RPCAddr(), ":")
	tags := map[string]string{"region": "global", "port": port, "id": "0d0d0d0d-0d0d-0d0d-0d0d-0d0d0d0d0d0d"}
	return nomad.Member{Name: name, Addr: address.Addr(), Port: address.Port(), Status: status, Tags: tags}
}

// alsoList adds a member to the list of one server, until it has one with that name.
func alsoList(lister *nomadtest.Agent, member func() nomad.Member) {
	editMembers(lister, func(list *nomad.Members) {
		if m := member(); !slices.ContainsFunc(list.Members, func(listed nomad.Member) bool { return listed.Name == m.Name }) {
			list.Members = append(list.Members, m)
		}
	})
}

// deadPeerAt gives the lab's cluster a dead member and Raft peer with the name and the addresses of a server.
func (l raftLab) deadPeerAt(rebuilt *nomadtest.Agent) {
	for _, a := range l.Agents()[:3] {
		alsoList(a, func() nomad.Member { return memberAt(rebuilt, rebuilt.MemberName(), nomad.StatusFailed) })
		edit(a, peersPath, func(peers *[]string) {
			if slices.Contains(*peers, l.old.RPCAddr()) && !slices.Contains(*peers, rebuilt.RPCAddr()) {
				*peers = append(*peers, rebuilt.RPCAddr())
			}
		})
	}
}
