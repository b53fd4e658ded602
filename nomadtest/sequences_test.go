package nomadtest_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

var sequenceSeeds = flag.Int("seeds", 0, "the number of seeds for TestSequences; 0 means 15, or 60 with NOMAD_TEST_ALL")

// TestSequences makes random sequences of changes to a cluster. It plays each one twice: once with
// requests that check the cluster after every step, and once without any request. Both must end in
// the same state. To repeat seed 1234, use -seeds 1235 -run TestSequences/^1234$.
func TestSequences(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes many steps one after the other, which is slow with the race detector")
	}
	t.Parallel()
	seeds := 15
	if sample.All() {
		seeds = 60
	}
	if *sequenceSeeds > 0 {
		seeds = *sequenceSeeds
	}
	for seed := range seeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				observed := newSequence(t, seed)
				unobserved := newSequence(t, seed)
				for range observed.length {
					unobserved.step()
					observed.step()
					observed.check()
				}
				require.Equal(t, observed.check(), unobserved.check(), "%v", observed)
				unobserved.checkRecovery()
			})
		})
	}
}

// A sequence is a cluster, together with what the test knows about it from its own steps.
type sequence struct {
	t       *testing.T
	random  *rand.Rand
	cluster *nomadtest.Cluster
	length  int // the number of steps to make
	steps   []string
	sides   map[string]int    // the side of each agent; 0 unless Partition has named it
	stopped map[string]string // failed or left, for each stopped agent
	indexes map[string]int    // the latest index of the list of nodes at each server
}

func newSequence(t *testing.T, seed int) *sequence {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	servers := 1 + random.IntN(5)
	opts := []nomadtest.Option{nomadtest.Servers(servers), nomadtest.ClientAgents(random.IntN(3))}
	switch random.IntN(5) {
	case 0:
		opts[0] = nomadtest.Both(servers)
	case 1:
		opts = append(opts, nomadtest.RealDelays())
	}
	return &sequence{t: t, random: random, cluster: nomadtest.New(t, opts...), length: 1 + random.IntN(30),
		sides: map[string]int{}, stopped: map[string]string{}, indexes: map[string]int{}}
}

func (s *sequence) String() string {
	return fmt.Sprintf("%v after %s", s.cluster.Agents(), strings.Join(s.steps, ", "))
}

// step makes one random change.
func (s *sequence) step() {
	agents := s.cluster.Agents()
	agent := agents[s.random.IntN(len(agents))]
	added := fmt.Sprint("added-", len(agents))
	switch s.random.IntN(13) {
	case 0, 1:
		s.stop("Stop", agent, agent.Stop, "failed")
	case 2:
		s.stop("Leave", agent, agent.Leave, "left")
	case 3, 4, 5:
		if names := slices.Sorted(maps.Keys(s.stopped)); len(names) > 0 {
			agent = s.cluster.Agent(names[s.random.IntN(len(names))])
		}
		s.start(agent)
	case 6:
		s.steps = append(s.steps, "AddServer "+added)
		s.cluster.AddServer(added)
	case 7:
		s.steps = append(s.steps, "AddClientAgent "+added)
		s.cluster.AddClientAgent(added)
	case 8, 9, 10:
		var names []string
		for _, i := range s.random.Perm(len(agents))[:1+s.random.IntN(len(agents))] {
			names = append(names, agents[i].Name())
			s.sides[agents[i].Name()] = 1 + len(s.steps)
		}
		s.steps = append(s.steps, fmt.Sprint("Partition ", names))
		s.cluster.Partition(names...)
	default:
		s.heal()
	}
	if s.random.IntN(4) == 0 {
		time.Sleep(20 * time.Second) // A heartbeat becomes due.
	}
}

func (s *sequence) stop(name string, agent *nomadtest.Agent, stop func(), status string) {
	s.steps = append(s.steps, name+" "+agent.Name())
	if agent.Running() {
		s.stopped[agent.Name()] = status
	}
	stop()
}

func (s *sequence) start(agent *nomadtest.Agent) {
	s.steps = append(s.steps, "Start "+agent.Name())
	delete(s.stopped, agent.Name())
	agent.Start()
}

func (s *sequence) heal() {
	s.steps = append(s.steps, "Heal")
	clear(s.sides)
	s.cluster.Heal()
}

// get calls an agent's handler, decodes a successful response into out, and returns the response.
// It returns nil if the agent does not respond, as a client agent that has not registered.
func (s *sequence) get(agent *nomadtest.Agent, path string, out any) (response *httptest.ResponseRecorder) {
	defer func() {
		if problem := recover(); problem != nil && problem != http.ErrAbortHandler {
			panic(problem)
		}
	}()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Millisecond)
	defer cancel()
	recorder := httptest.NewRecorder()
	agent.ServeHTTP(recorder, httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
	if recorder.Code == http.StatusOK && out != nil {
		require.NoError(s.t, json.Unmarshal(recorder.Body.Bytes(), out))
	}
	return recorder
}

// A serverState is what one server reports. Servers are identified by name, because their addresses
// differ between clusters.
type serverState struct {
	Members []struct{ Name, Status string }
	Leader  string
	Voters  []string
	Nodes   []struct {
		Name, Status             string
		CreateIndex, ModifyIndex int
	}
	Index int // of the list of nodes
}

func (s *sequence) stateOf(server *nomadtest.Agent) (state serverState) {
	names := map[string]string{}
	for _, agent := range s.cluster.Agents() {
		names[agent.RPCAddr()] = agent.Name()
	}
	s.get(server, "/v1/agent/members", &state)
	s.get(server, "/v1/status/leader?stale", &state.Leader)
	state.Leader = names[state.Leader]
	s.get(server, "/v1/status/peers?stale", &state.Voters)
	for i, address := range state.Voters {
		state.Voters[i] = names[address]
	}
	var err error
	state.Index, err = strconv.Atoi(s.get(server, "/v1/nodes?stale", &state.Nodes).Header().Get("X-Nomad-Index"))
	require.NoError(s.t, err)
	return state
}

// reaches reports whether the named agent is running on the side of server.
func (s *sequence) reaches(server *nomadtest.Agent, name string) bool {
	agent := s.cluster.Agent(name)
	return agent.Running() && s.sides[agent.Name()] == s.sides[server.Name()]
}

// check sends requests to all running agents, and checks the responses. It returns the state of each
// server, and for each client agent whether it reaches a server.
func (s *sequence) check() map[string]any {
	states := map[string]any{}
	leaders := map[string]bool{}
	for _, agent := range s.cluster.Agents() {
		switch {
		case !agent.Running():
		case agent.ServerID() == "":
			s.get(agent, "/v1/agent/servers", nil)
			response := s.get(agent, "/v1/agent/members", nil)
			states[agent.Name()] = response != nil && response.Code == http.StatusOK
		default:
			state := s.stateOf(agent)
			s.checkMembers(agent, state)
			s.checkLeader(agent, state)
			s.checkNodes(agent, state)
			states[agent.Name()] = state
			if state.Leader != "" {
				leaders[state.Leader] = true
			}
		}
	}
	want := map[string]bool{}
	if leader := s.cluster.Leader(); leader != nil {
		want[leader.Name()] = true
	}
	require.Equal(s.t, want, leaders, "the leaders of %v", s)
	return states
}

// checkMembers checks that the alive members are the running servers on this side, and that without
// a partition each stopped server has the status with which it stopped.
func (s *sequence) checkMembers(server *nomadtest.Agent, state serverState) {
	var want, got []string
	for _, agent := range s.cluster.Agents() {
		if agent.ServerID() != "" && s.reaches(server, agent.Name()) {
			want = append(want, agent.MemberName())
		}
	}
	slices.Sort(want)
	for _, m := range state.Members {
		if m.Status == "alive" {
			got = append(got, m.Name)
		} else if len(s.sides) == 0 {
			require.Equal(s.t, s.stopped[s.cluster.Agent(m.Name).Name()], m.Status, "%s at %s: %v", m.Name, server.Name(), s)
		}
	}
	require.Equal(s.t, want, got, "the alive members at %s: %v", server.Name(), s)
}

// checkLeader checks that the server has a running leader on its side if that side has a quorum, and
// otherwise none.
func (s *sequence) checkLeader(server *nomadtest.Agent, state serverState) {
	reached := 0
	for _, name := range state.Voters {
		if s.reaches(server, name) {
			reached++
		}
	}
	hasQuorum := reached > len(state.Voters)/2
	require.Equal(s.t, hasQuorum, state.Leader != "", "whether %s has a leader: %v", server.Name(), s)
	if hasQuorum {
		require.True(s.t, s.reaches(server, state.Leader), "%s follows %s: %v", server.Name(), state.Leader, s)
	}
}

// checkNodes checks that the index has not gone back, and that a leader calls no node ready that it
// cannot reach.
func (s *sequence) checkNodes(server *nomadtest.Agent, state serverState) {
	least := s.indexes[server.Name()]
	if len(s.sides) == 0 && len(state.Voters) > 0 {
		// Without a partition, a server has caught up with what any server has reported.
		for _, index := range s.indexes {
			least = max(least, index)
		}
	}
	require.GreaterOrEqual(s.t, state.Index, least, "the index at %s: %v", server.Name(), s)
	s.indexes[server.Name()] = state.Index
	for _, n := range state.Nodes {
		if state.Leader != "" && !s.reaches(server, n.Name) {
			require.Equal(s.t, "down", n.Status, "%s at %s: %v", n.Name, server.Name(), s)
		}
	}
}

// checkRecovery heals the cluster and starts all agents. There must then be a leader, and every node
// must be ready.
func (s *sequence) checkRecovery() {
	s.heal()
	s.check()
	var want, got []string
	for _, agent := range s.cluster.Agents() {
		s.start(agent)
		if agent.NodeID() != "" {
			want = append(want, agent.Name()+" ready")
		}
	}
	s.check()
	require.NotNil(s.t, s.cluster.Leader(), "%v", s)
	for _, n := range s.stateOf(s.cluster.Leader()).Nodes {
		got = append(got, n.Name+" "+n.Status)
	}
	require.ElementsMatch(s.t, want, got, "%v", s)
}
