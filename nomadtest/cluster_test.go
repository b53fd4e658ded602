package nomadtest_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestMain(m *testing.M) {
	if url := os.Getenv(fakeBinaryVariable); url != "" {
		runFakeBinary(url)
	}
	flag.Set("test.parallel", "16") // most tests wait; the flag -parallel overrides it
	goleak.VerifyTestMain(patient{m})
}

// patient runs the tests, and then waits for the half a second for which a server of net/http keeps some connections.
type patient struct{ *testing.M }

func (p patient) Run() int {
	defer time.Sleep(time.Second)
	return p.M.Run()
}

// start runs a cluster for a test.
func start(t *testing.T, opts ...nomadtest.Option) *nomadtest.Cluster {
	cluster := nomadtest.NewCluster(opts...)
	t.Cleanup(cluster.Close)
	return cluster
}

// get returns what a method of a client returns, which must not fail.
func get[T any](t *testing.T, call func(context.Context) (T, error)) T {
	t.Helper()
	value, err := call(t.Context())
	require.NoError(t, err)
	return value
}

// errOf returns the error of a call whose result does not matter.
func errOf(_ any, err error) error { return err }

// view returns the members that an agent reports, sorted and with their statuses.
func view(t *testing.T, client *nomad.Client) string {
	t.Helper()
	members := get(t, client.Agent.Members)
	slices.SortFunc(members.Members, nomad.CompareMembers)
	return strings.Trim(fmt.Sprint(members.Members), "[]")
}

func leader(c *nomadtest.Cluster, region ...string) string {
	if a := c.Leader(region...); a != nil {
		return a.Name()
	}
	return "none"
}

// TestLifeOfAServer takes a server through all its states and checks what its peers and a client report.
func TestLifeOfAServer(t *testing.T) {
	cluster := start(t, nomadtest.ClientAgents(1), nomadtest.Servers(3))
	third := cluster.Agent("server-3")
	forceLeave := func(node string, opts ...nomad.ForceLeaveOption) func() {
		return func() {
			require.NoError(t, cluster.Client("server-1").Agent.ForceLeave(t.Context(), node, opts...))
		}
	}
	join := func(a, b *nomadtest.Agent) func() {
		return func() {
			require.NoError(t, errOf(a.Client().Agent.Join(t.Context(), b.SerfAddr())))
		}
	}
	steps := []struct {
		name string
		do   func()
		want string
	}{
		{"stop", third.Stop, "failed"},
		{"stop again", third.Stop, "failed"},
		{"start", third.Start, "alive"},
		{"start again", third.Start, "alive"},
		{"force-leave while alive", forceLeave("server-3.global"), "alive"}, // the server refutes it, and its peer passes that on

		{"join again", join(third, cluster.Agent("server-1")), "alive"},
		{"force-leave while alive, and crash", func() { forceLeave("server-3.global")(); third.Stop() }, "failed"},
		{"start after that", third.Start, "alive"},
		{"prune while alive", forceLeave("server-3.global", nomad.RemoveFromMembers()), ""},
		{"restart after that", func() { third.Stop(); third.Start() }, ""},
		{"join after that", join(cluster.Agent("server-1"), third), "alive"},
		{"leave", third.Leave, "left"},
		{"start after it left", third.Start, "alive"},
		{"crash", third.Stop, "failed"},
		{"force-leave", forceLeave("server-3.global"), "left"},
		{"force-leave of a name that nobody knows", forceLeave("nobody.global"), "left"},
		{"prune", forceLeave("server-3.global", nomad.RemoveFromMembers()), ""},
		{"start after it was forgotten", third.Start, "alive"},
	}
	for _, step := range steps {
		step.do()
		want := "server-1.global (alive) server-2.global (alive)"
		if step.want != "" {
			want += " server-3.global (" + step.want + ")"
		}
		for _, observer := range []string{"server-1", "server-2", "client-1"} {
			assert.Equal(t, want, view(t, cluster.Client(observer)), "%s: %s", observer, step.name)
		}
	}
}

// TestLeader moves the leadership, and stops servers until there is no leader.
func TestLeader(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	healthy := func(name string) error {
		_, err := cluster.Client(name).Agent.Health(t.Context())
		return err
	}
	stat := func(name, group, key string) string { return get(t, cluster.Client(name).Agent.Self).Stats[group][key] }
	assert.Equal(t, "server-1", leader(cluster))
	assert.Equal(t, "Follower", stat("server-2", "raft", "state"))
	cluster.Agent("server-1").Stop()
	assert.Equal(t, "server-2", leader(cluster))
	assert.Equal(t, "Leader", stat("server-2", "raft", "state"))
	assert.Equal(t, cluster.Agent("server-2").RPCAddr(), stat("server-3", "nomad", "leader_addr"))
	cluster.Agent("server-1").Start()
	assert.Equal(t, "server-2", leader(cluster), "a server that returns does not become the leader")

	cluster.Agent("server-1").Stop()
	cluster.Agent("server-2").Stop()
	assert.Equal(t, "none", leader(cluster))
	assert.ErrorIs(t, healthy("server-3"), nomad.ErrNoLeader)
	require.NoError(t, cluster.Client("server-3").Agent.ForceLeave(t.Context(), "server-1.global"))
	assert.ErrorIs(t, healthy("server-3"), nomad.ErrNoLeader, "without a leader Raft keeps all peers")
	cluster.Agent("server-2").Start()
	assert.NoError(t, healthy("server-3"))
	cluster.Agent("server-2").Leave()
	assert.Equal(t, "server-3", leader(cluster), "a server that has left does not count for the quorum")
}

// TestBootstrap checks that there is a leader only when the expected number of servers has joined.
func TestBootstrap(t *testing.T) {
	cluster := start(t, nomadtest.Servers(1, nomadtest.Expect(2)))
	assert.Equal(t, "none", leader(cluster))
	cluster.AddServer("second")
	assert.Equal(t, "second", leader(cluster))
}

// TestServersOfAClient checks the server list of a client while the servers change.
func TestServersOfAClient(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	client := cluster.Client("client-1")
	known := func() []string {
		servers := get(t, client.Agent.Servers)
		var names []string
		for _, address := range servers {
			for _, a := range cluster.Agents() {
				if a.RPCAddr() == address {
					names = append(names, a.Name())
				}
			}
		}
		return names
	}
	assert.Equal(t, []string{"server-1", "server-2", "server-3"}, known())
	cluster.Agent("server-1").Stop()
	assert.Equal(t, []string{"server-2", "server-3"}, known())
	cluster.AddServer("server-4")
	assert.Equal(t, []string{"server-2", "server-3", "server-4"}, known())
	require.NoError(t, client.Agent.UpdateServers(t.Context(), cluster.Agent("server-4").RPCAddr(), "127.0.0.9:4647"))
	assert.Equal(t, []string{"server-4"}, known(), "until the next heartbeat")
	cluster.Agent("client-1").Elapse(time.Minute)
	assert.Equal(t, []string{"server-2", "server-3", "server-4"}, known())
	assert.ErrorIs(t, client.Agent.UpdateServers(t.Context(), "nowhere.example"), nomad.ErrInvalidArgument)
}

// TestDeterministic builds the same cluster twice and compares the two.
func TestDeterministic(t *testing.T) {
	build := func() (all []string) {
		cluster := start(t, nomadtest.Servers(5), nomadtest.Servers(3, nomadtest.Region("eu")))
		cluster.Agent("server-1").Stop()
		for _, a := range cluster.Agents() {
			all = append(all, a.MemberName(), a.ServerID())
		}
		return append(all, leader(cluster), leader(cluster, "eu"), view(t, cluster.Client("server-8")))
	}
	assert.Equal(t, build(), build())
}

// TestSameNames joins clusters with servers of the same name. As with real servers, that is an error.
func TestSameNames(t *testing.T) {
	a, b := start(t), start(t)
	_, err := a.Client("server-1").Agent.Join(t.Context(), b.Agent("server-1").SerfAddr())
	assert.ErrorContains(t, err, "both pools have a server server-1.global")
	assert.ErrorIs(t, err, nomad.ErrJoinFailed)
	assert.Equal(t, "server-1", leader(a)+leader(b)[8:])
}

// TestCloseOneOfTwo closes a cluster that another cluster has joined.
func TestCloseOneOfTwo(t *testing.T) {
	a := start(t, nomadtest.Servers(1, nomadtest.Names("a1")))
	b := start(t, nomadtest.Servers(1, nomadtest.Names("b1"), nomadtest.Expect(0)))
	require.NoError(t, errOf(a.Client("a1").Agent.Join(t.Context(), b.Agent("b1").SerfAddr())))
	a.Close()
	assert.Equal(t, "a1.global (failed) b1.global (alive)", view(t, b.Client("b1")))
	assert.Equal(t, "none", leader(b))
	assert.PanicsWithValue(t, "nomadtest: the cluster is closed", func() { a.Client("a1") })
}

// TestAddDuringPartition checks that servers that are added during a partition join only the servers that they reach.
func TestAddDuringPartition(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3))
	cluster.Partition("server-1")
	cluster.AddServer("server-4")
	assert.Equal(t, "server-1.global (failed) server-2.global (alive) server-3.global (alive) server-4.global (alive)", view(t, cluster.Client("server-2")))
	cluster.Partition("server-1")
	cluster.Partition("server-1", "server-2")
	cluster.Heal()
	whole := "server-1.global (alive) server-2.global (alive) server-3.global (alive) server-4.global (alive)"
	for _, a := range cluster.Agents() {
		assert.Equal(t, whole, view(t, a.Client()))
	}

	prune := func(caller, node string) {
		require.NoError(t, cluster.Client(caller).Agent.ForceLeave(t.Context(), node+".global", nomad.RemoveFromMembers()))
	}
	prune("server-2", "server-1")
	cluster.AddServer("server-5")
	assert.Equal(t, "server-2.global (alive) server-3.global (alive) server-4.global (alive) server-5.global (alive)", view(t, cluster.Client("server-5")))
	prune("server-1", "server-2") // the view of a removed server does not matter
	assert.Equal(t, "server-2.global (alive) server-3.global (alive) server-4.global (alive) server-5.global (alive)", view(t, cluster.Client("server-2")))
	assert.NotEqual(t, "none", leader(cluster))
	cluster.Agent("server-3").Stop()
	assert.Contains(t, view(t, cluster.Client("server-1")), "server-3.global (failed)")
}

// TestKeysApart uses servers with different gossip keys in one cluster.
func TestKeysApart(t *testing.T) {
	cluster := start(t, nomadtest.Servers(1, nomadtest.GossipKey(firstKey)), nomadtest.Servers(1))
	assert.Equal(t, "server-1.global (alive)", view(t, cluster.Client("server-1")))
	assert.Equal(t, "server-2.global (alive)", view(t, cluster.Client("server-2")))
}

// TestStopWithoutNetwork checks that stopping an agent ends requests that were made without a network.
func TestStopWithoutNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, end := range []func(*nomadtest.Cluster){func(c *nomadtest.Cluster) { c.Agent("server-1").Stop() }, (*nomadtest.Cluster).Close} {
			for _, path := range []string{"/v1/agent/monitor", "/v1/agent/members"} {
				cluster := nomadtest.New(t)
				cluster.Agent("server-1").Inject(nomadtest.Stall(), nomadtest.On("members"))
				ended := make(chan any)
				go func() {
					defer func() { ended <- recover() }()
					cluster.Agent("server-1").ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", path, nil))
				}()
				synctest.Wait()
				end(cluster)
				assert.Equal(t, http.ErrAbortHandler, <-ended, path)
			}
		}
	})
}

// TestHistories makes random changes to a cluster. After each step it checks invariants of real servers: there is at
// most one leader, and servers with a leader report it as alive or leaving. In the end all servers must form one pool
// again.
func TestHistories(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes many steps one after the other, which is slow with the race detector")
	}
	t.Parallel()
	seeds := uint64(2)
	if sample.All() {
		seeds = 30
	}
	for seed := range seeds {
		random := rand.New(rand.NewPCG(seed, 0))
		cluster := start(t, nomadtest.Servers(5), nomadtest.ClientAgents(1))
		servers := cluster.Agents()[:5]
		var history []string
		for range 40 {
			a, b := servers[random.IntN(5)], servers[random.IntN(5)]
			step := random.IntN(8)
			history = append(history, fmt.Sprint(step, " ", a.Name(), " ", b.Name()))
			[]func(){
				a.Stop, a.Stop, a.Start, a.Start, cluster.Heal, func() { a.TakeLead() },
				func() { cluster.Partition(a.Name(), b.Name()) }, func() { forceLeave(t, a, b.MemberName()) },
			}[step]()
			leaders := map[string][]string{} // servers by the leader that they report
			for _, s := range servers {
				if !s.Running() {
					continue
				}
				self := get(t, s.Client().Agent.Self)
				led := self.Stats["nomad"]["leader_addr"]
				leaders[led] = append(leaders[led], s.Name())
				members := get(t, s.Client().Agent.Members)
				for _, m := range members.Members {
					if fmt.Sprintf("%s:%d", m.RPCAddr().Addr().Unmap(), m.RPCAddr().Port()) == led {
						assert.Contains(t, []nomad.MemberStatus{nomad.StatusAlive, nomad.StatusLeaving}, m.Status, "seed %d: %v: the leader of %s", seed, history, s.Name())
					}
				}
			}
			delete(leaders, "")
			assert.LessOrEqual(t, len(leaders), 1, "seed %d: %v: %v", seed, history, leaders)
		}
		cluster.Heal()
		for _, s := range servers {
			s.Start()
		}
		whole := "server-1.global (alive) server-2.global (alive) server-3.global (alive) server-4.global (alive) server-5.global (alive)"
		for _, s := range servers { // joining corrects the status of servers that were reported wrongly
			require.NoError(t, errOf(s.Client().Agent.Join(t.Context(), servers[0].SerfAddr())))
		}
		for _, s := range cluster.Agents() {
			assert.Equal(t, whole, view(t, s.Client()), "seed %d: %v", seed, history)
		}
		require.NotNil(t, cluster.Leader(), "seed %d: %v", seed, history)
		cluster.Close()
		if t.Failed() {
			return
		}
	}
}

// forceLeave calls ForceLeave and ignores the result.
func forceLeave(t *testing.T, a *nomadtest.Agent, node string) {
	client := a.Client(nomad.WithRetries(0))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond) // the agent may stall because of a fault
	defer cancel()
	_ = client.Agent.ForceLeave(ctx, node)
}

// TestEverythingAtOnce makes all changes from many goroutines, to find data races and deadlocks.
func TestEverythingAtOnce(t *testing.T) {
	t.Parallel()
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	ctx, cancel := context.WithTimeout(t.Context(), 700*time.Millisecond)
	defer cancel()
	done := make(chan struct{})
	jobs := []func(*nomadtest.Agent){
		func(a *nomadtest.Agent) { a.Stop() },
		func(a *nomadtest.Agent) { a.Start() },
		func(a *nomadtest.Agent) { a.Leave(); a.Start() },
		func(a *nomadtest.Agent) {
			a.TakeLead()
			a.SetTag("x", "y")
			a.Log("info", "test", "log", "odd")
		},
		func(a *nomadtest.Agent) { cluster.Partition(a.Name()) },
		func(*nomadtest.Agent) { cluster.Heal() },
		func(a *nomadtest.Agent) {
			fault := a.Inject(nomadtest.Stall(), nomadtest.Times(1))
			defer fault.Remove()
			a.Requests()
			time.Sleep(time.Millisecond)
		},
		func(a *nomadtest.Agent) { forceLeave(t, a, cluster.Agents()[0].MemberName()) },
		func(a *nomadtest.Agent) {
			short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
			defer cancel()
			client := a.Client(nomad.WithRetries(0))
			defer client.Close()
			client.Agent.Self(short)
			client.Agent.Join(short, cluster.Agents()[1].SerfAddr())
			if logs, err := client.Agent.Monitor(short, nomad.MonitorOptions{}); err == nil {
				logs.Close()
			}
		},
	}
	for i, job := range slices.Concat(jobs, jobs) {
		go func() {
			defer func() { done <- struct{}{} }()
			random := rand.New(rand.NewPCG(uint64(i), 0))
			for ctx.Err() == nil {
				job(cluster.Agents()[random.IntN(4)])
			}
		}()
	}
	for range 2 * len(jobs) {
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Fatal("deadlock")
		}
	}
	cluster.Close()
}

func TestAddServerWithRemovedName(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	old, client := cluster.Agent("server-3"), cluster.Client("server-1")
	old.Stop()
	assert.Panics(t, func() { cluster.AddServer("server-3") }, "the name is still a member's")

	require.NoError(t, client.Agent.ForceLeave(t.Context(), "server-3.global", nomad.RemoveFromMembers()))
	added := cluster.AddServer("server-3")
	old.Start()
	assert.False(t, old.Running())
	assert.Same(t, added, cluster.Agent("server-3"))
	assert.NotEqual(t, old.ServerID(), added.ServerID())
	peers, err := client.Status.Peers(t.Context())
	require.NoError(t, err)
	assert.Equal(t, []string{cluster.Agent("server-1").RPCAddr(), cluster.Agent("server-2").RPCAddr(), added.RPCAddr()}, peers)
}

func TestAddServerInPlaceOfRemovedOne(t *testing.T) {
	check := func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		client, old := cluster.Client("server-1"), cluster.Agent("server-3")
		rebuild := func(name string) *nomadtest.Agent { return cluster.AddServer(name, nomadtest.InPlaceOf(old)) }
		for _, name := range []string{"server-3", "renamed"} {
			assert.Panics(t, func() { rebuild(name) }, "the old server is running")
			old.Stop()
			assert.Panics(t, func() { rebuild(name) }, "the old server is a member")
			require.NoError(t, client.Agent.ForceLeave(t.Context(), old.MemberName(), nomad.RemoveFromMembers()))

			rebuilt := rebuild(name)
			assert.Panics(t, func() { rebuild("third") }, "the addresses are taken")
			assert.Equal(t, []string{old.URL(), old.RPCAddr(), old.SerfAddr()}, []string{rebuilt.URL(), rebuilt.RPCAddr(), rebuilt.SerfAddr()})
			assert.NotEqual(t, old.ServerID(), rebuilt.ServerID())
			old.Start()
			assert.False(t, old.Running())
			members, err := old.Client().Agent.Members(t.Context())
			require.NoError(t, err)
			assert.Equal(t, name, members.ServerName)
			assert.Len(t, members.Members, 3)
			old = rebuilt
		}
	}
	t.Run("on loopback", check)
	t.Run("in memory", func(t *testing.T) { synctest.Test(t, check) })
}
