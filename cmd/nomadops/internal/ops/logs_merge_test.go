package ops

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// clusterWithOldLogs returns a server and its nodes, all of whose log files began an hour ago.
func clusterWithOldLogs(t *testing.T, nodeCount int, opts ...nomadtest.AgentOption) (server *nomadtest.Agent, nodes []*nomadtest.Agent) {
	t.Helper()
	agents := nomadtest.New(t, nomadtest.Servers(1, opts...), nomadtest.ClientAgents(nodeCount), nomadtest.LogFile()).Agents()
	for _, agent := range agents {
		agent.Log("info", "agent", "started")
	}
	time.Sleep(time.Hour)
	return agents[0], agents[1:]
}

// logInTurns has the agents take turns at logging count numbered entries. It returns the numbers in
// the form of entryNumbers.
func logInTurns(count int, agents ...*nomadtest.Agent) string {
	var numbers []string
	for i := range count {
		agents[i%len(agents)].Log("info", "agent", fmt.Sprintf("entry %d", i))
		numbers = append(numbers, fmt.Sprint(i))
		time.Sleep(10 * time.Millisecond)
	}
	return strings.Join(numbers, " ")
}

// entryNumbers returns the numbers of the entries in the output of logs, separated by spaces.
func entryNumbers(out string) string {
	var numbers []string
	for _, match := range regexp.MustCompile(`entry (\d+)`).FindAllStringSubmatch(out, -1) {
		numbers = append(numbers, match[1])
	}
	return strings.Join(numbers, " ")
}

// blockHTTP keeps nodes from responding at their own addresses, so that their logs are forwarded.
func blockHTTP(nodes ...*nomadtest.Agent) {
	for _, node := range nodes {
		node.Inject(nomadtest.Stall())
	}
}

// onNode returns a fault for a server that affects only the requests which it forwards to node.
func onNode(node *nomadtest.Agent, fault nomadtest.Fault) nomadtest.Fault {
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.FormValue("node_id") == node.NodeID() {
			fault(w, r, next)
			return
		}
		next(w, r)
	}
}

// A writerFunc is an io.Writer that calls a function with the text of each write.
type writerFunc func(text string)

func (f writerFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestForwardedNodesAreMerged(t *testing.T) {
	for flags, want := range map[string]string{
		"-node-id client-1 -n 1":          "4",
		"-node-id all -n 3":               "3 4 5",
		"-node-id all -n 3 -follow=false": "3 4 5",
		"-node-id all -follow=false":      "0 1 2 3 4 5",
		"-node-id all":                    "0 1 2 3 4 5",
	} {
		t.Run(flags, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, nodes := clusterWithOldLogs(t, 2)
				logInTurns(6, nodes...)
				blockHTTP(nodes...)
				got := run(t, server, strings.Fields("logs -since 5m "+flags)...)
				assert.Zero(t, got.code, got.log)
				assert.Equal(t, want, entryNumbers(got.out))
			})
		})
	}
}

// TestMergeAtTheConnectionLimit has more forwarded nodes than the server accepts connections for, and
// logs that are too long to fit into the buffers of package watch.
func TestMergeAtTheConnectionLimit(t *testing.T) {
	for _, flag := range []string{"-follow=false", "-n=2400"} {
		t.Run(flag, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, nodes := clusterWithOldLogs(t, 8, nomadtest.MaxConns(12))
				want := logInTurns(2400, nodes...)
				blockHTTP(nodes...)
				got := run(t, server, "logs", "-since", "5m", "-node-id", "all", flag)
				require.Zero(t, got.code, got.log)
				assert.Equal(t, want, entryNumbers(got.out))
			})
		})
	}
}

// TestInterruptedMerge interrupts logs at its first entry, when the others have been read ahead.
func TestInterruptedMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 1)
		logInTurns(6, nodes...)
		blockHTTP(nodes...)
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		var out string
		stdout := writerFunc(func(text string) {
			out += text
			synctest.Wait()
			interrupt()
			synctest.Wait()
		})
		args := []string{"logs", "-since", "5m", "-node-id", "all", "-follow=false", "-address", server.URL()}
		Run(ctx, args, stdout, new(buffer))
		assert.Equal(t, "0", entryNumbers(out))
	})
}

// TestMergeAfterAVanishedNode has a first node that uses up the time of the merge. The others are
// ready by then and must not be dropped. There are many, because each would be dropped at random.
func TestMergeAfterAVanishedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 20)
		var listed []nodeStub
		_, err := server.Client().Do(t.Context(), &nomad.Request{Path: "/v1/nodes"}, &listed)
		require.NoError(t, err)
		first := slices.IndexFunc(nodes, func(node *nomadtest.Agent) bool { return node.NodeID() == listed[0].ID })
		blockHTTP(nodes[first])
		server.Inject(onNode(nodes[first], nomadtest.Stall()))
		want := logInTurns(60, slices.Delete(nodes, first, first+1)...)

		got := follow(t, func() {}, "nomadops", "logs", "-since", "5m", "-node-id", "all", "-address", server.URL())
		require.Contains(t, got.log, shortID(listed[0].ID)+": outage: ")
		assert.Equal(t, 1, got.code)
		assert.Equal(t, want, entryNumbers(got.out))
	})
}

// TestSlowForwardedNode has a node that misses the deadline of the merge. None of its entries is lost.
func TestSlowForwardedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 2)
		slow := logInTurns(30, nodes[0])
		nodes[1].Log("info", "agent", "entry 30")
		blockHTTP(nodes...)
		server.Inject(onNode(nodes[0], nomadtest.Delay(15*time.Second)), nomadtest.On("monitor"))
		args := []string{"logs", "-since", "5m", "-node-id", "all", "-address", server.URL()}

		got := follow(t, func() {}, "nomadops", args...)
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, "30 "+slow, entryNumbers(got.out))

		got = runAs(t, "nomadops", append(args, "-follow=false")...)
		assert.Zero(t, got.code, got.log)
		assert.Contains(t, got.log, "waiting for the stored log of "+shortID(nodes[0].NodeID()))
		assert.Equal(t, slow+" 30", entryNumbers(got.out))
	})
}

// TestVanishedNodeDelaysNoNewEntry checks that nothing waits for an unreachable node without -since.
func TestVanishedNodeDelaysNoNewEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 2)
		blockHTTP(nodes[0])
		server.Inject(onNode(nodes[0], nomadtest.Stall()))
		time.AfterFunc(3*time.Second, func() { nodes[1].Log("info", "agent", "entry 0") })
		started := time.Now()
		got := run(t, server, "logs", "-node-id", "all", "-n", "1")
		assert.Equal(t, "0", entryNumbers(got.out))
		assert.Less(t, time.Since(started), 5*time.Second)
	})
}

// TestFrozenServerDelaysNoEntry has a server that responds neither directly nor through another one.
func TestFrozenServerDelaysNoEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		logInTurns(3, cluster.Agent("server-1"))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		for _, name := range []string{"server-1", "server-2"} {
			cluster.Agent(name).Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if r.FormValue("server_id") == "server-3.global" {
					<-r.Context().Done()
					return
				}
				next(w, r)
			})
		}
		started := time.Now()
		got := runAs(t, "nomadops", "logs", "-since", "5m", "-n", "1", "-address", addresses(cluster))
		assert.Equal(t, "2", entryNumbers(got.out))
		assert.Less(t, time.Since(started), 6*time.Second)
	})
}

// TestHungAgentCostsOneTimeout has an -agent at which the requests for the clock and the log both hang.
func TestHungAgentCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 1)
		logInTurns(3, server)
		nodes[0].Inject(nomadtest.Stall())
		started := time.Now()
		got := run(t, server, "logs", "-since", "5m", "-n", "1", "-agent", server.URL(), "-agent", nodes[0].URL())
		require.Contains(t, got.log, "waiting for the stored log of "+nodes[0].URL())
		assert.Equal(t, "2", entryNumbers(got.out))
		assert.Less(t, time.Since(started), 35*time.Second)
	})
}

// TestSlowAgentWithAWrongClock has an -agent that is slow at first, and whose clock is a minute ahead.
// Its entry must not be taken for the latest one.
func TestSlowAgentWithAWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, nodes := clusterWithOldLogs(t, 1)
		node := nodes[0]
		const layout = "2006-01-02T15:04:05.000Z"
		clock := func() time.Time { return time.Now().Add(time.Minute).UTC() }
		file := clock().Add(-time.Hour).Format(layout) + " [INFO]  agent: started\n" + clock().Format(layout) + " [INFO]  agent: entry 0\n"
		node.Inject(nomadtest.Status(200, `{"Data":"`+base64.StdEncoding.EncodeToString([]byte(file))+`"}`), nomadtest.On("monitor/export"))
		node.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			w.Header().Set("Date", clock().Format(http.TimeFormat))
			next(w, r)
		}, nomadtest.On("/v1/regions"))
		stall := node.Inject(nomadtest.Stall(), nomadtest.On("self"), nomadtest.Times(1))
		time.Sleep(20 * time.Second)
		server.Log("info", "agent", "entry 1")

		got := run(t, server, "logs", "-since", "5m", "-n", "1", "-agent", server.URL(), "-agent", node.URL())
		require.Equal(t, 1, stall.Hits())
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, "1", entryNumbers(got.out))
		assert.Contains(t, got.log, "its clock is 1m0s ahead")
	})
}

// TestLatestEntriesOfASlowServer has a server that responds only after its route has been chosen.
func TestLatestEntriesOfASlowServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		slow := cluster.Agent("server-3")
		logInTurns(6, slow)
		stall := slow.Inject(nomadtest.Stall(), nomadtest.For(3*time.Second))
		got := runAs(t, "nomadops", "logs", "-server-id", "server-3", "-since", "5m", "-n", "2", "-address", addresses(cluster))
		require.NotZero(t, stall.Hits())
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, "4 5", entryNumbers(got.out))
	})
}

// TestLatestEntriesOfARestartingAgent has an agent with six stored entries, and a new one later.
func TestLatestEntriesOfARestartingAgent(t *testing.T) {
	for count, want := range map[string]string{"2": "4 5", "7": "0 1 2 3 4 5 6"} {
		t.Run(count, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, nodes := clusterWithOldLogs(t, 1)
				node := nodes[0]
				logInTurns(6, node)
				node.Stop()
				time.AfterFunc(5*time.Second, node.Start)
				time.AfterFunc(20*time.Second, func() { node.Log("info", "agent", "entry 6") })
				started := time.Now()
				got := run(t, node, "logs", "-self", "-since", "5m", "-grep", "entry", "-n", count)
				require.Contains(t, got.log, ": outage: ")
				assert.Zero(t, got.code, got.log)
				assert.Equal(t, want, entryNumbers(got.out))
				assert.Less(t, time.Since(started), 30*time.Second)
			})
		})
	}
}

// TestHeldEntriesAreNotLost has an agent that misses the merge, and then stops for good in the middle
// of its stored log. The entries that it has sent are printed when the command is interrupted.
func TestHeldEntriesAreNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, _ := clusterWithOldLogs(t, 1)
		file := fmt.Sprintf("%[1]s [INFO]  agent: entry 0\n%[1]s [INFO]  agent: entry 1\n%[1]s [INFO]  agent: more\n",
			time.Now().UTC().Format("2006-01-02T15:04:05.000Z"))
		server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			fmt.Fprintf(w, `{"Data":%q}`, base64.StdEncoding.EncodeToString([]byte(file)))
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
			panic(http.ErrAbortHandler)
		}, nomadtest.On("monitor/export"))
		server.Stop()
		got := follow(t, func() {
			server.Start()
			time.Sleep(5 * time.Second)
			server.Stop()
		}, "nomadops", "logs", "-agent", server.URL(), "-since", "5m", "-n", "10")
		require.Equal(t, 2, strings.Count(got.log, ": outage: "), got.log)
		assert.Equal(t, 1, got.code)
		assert.Equal(t, "0 1", entryNumbers(got.out))
	})
}

// TestHeldEntriesArePrintedOnce has an agent that misses the merge, and has fewer entries than -n
// allows. They must not be printed again when the command is interrupted.
func TestHeldEntriesArePrintedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := clusterWithOldLogs(t, 1)
		node := nodes[0]
		want := logInTurns(3, node)
		node.Stop()
		got := follow(t, node.Start, "nomadops", "logs", "-agent", node.URL(), "-since", "5m", "-grep", "entry", "-n", "10")
		require.Contains(t, got.log, ": outage: ")
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, want, entryNumbers(got.out))
	})
}

// TestLateAgentWaitsForTheMerge has a server that misses the merge, but sends its stored log while the
// merge still waits for another server. Its older entries get only what the merge leaves of -n.
func TestLateAgentWaitsForTheMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		late := cluster.Agent("server-3")
		merged := cluster.Agent("server-2")
		logInTurns(3, late)
		merged.Log("info", "agent", "entry 3")
		stall := late.Inject(nomadtest.Stall(), nomadtest.For(3*time.Second))
		merged.Inject(nomadtest.Delay(20*time.Second), nomadtest.On("monitor/export"))
		got := runAs(t, "nomadops", "logs", "-since", "5m", "-grep", "entry", "-n", "2", "-address", addresses(cluster))
		require.NotZero(t, stall.Hits())
		require.Contains(t, got.log, "waiting for the stored log of server-2")
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, "3 2", entryNumbers(got.out))
	})
}

// TestLatestEntriesOfTwoLateAgents has two agents compete for what is left of -n. If they took turns,
// neither would get to its last entry. Simulated time stands still while a goroutine waits for a
// mutex, so this test uses real time.
func TestLatestEntriesOfTwoLateAgents(t *testing.T) {
	var entries []watch.LogEvent
	for i := range 10 {
		entries = append(entries, watch.LogEvent{Kind: watch.Entry, Entry: nomad.LogEntry{Message: fmt.Sprintf("entry %d", i)}})
	}
	var out string
	stdout := writerFunc(func(text string) {
		out += text
		time.Sleep(2 * time.Millisecond)
	})
	prog := &program{stdout: &output{Writer: stdout}, stderr: &output{Writer: new(buffer)}}
	logOut := newLogPrinter(logsOptions{count: 12}, newPrinter(prog, false), nil, func() {})
	inParallel(2, func(int) { logOut.printLatest("agent", entries) })
	assert.Equal(t, "0 1 2 3 4 5 6 7 8 9 8 9", entryNumbers(out))
}
