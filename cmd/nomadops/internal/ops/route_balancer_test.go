package ops

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// serveBalancer serves a load balancer that sends each request to the agent that choose returns, and
// returns the flags that connect to it. No server can be reached at a guessed address.
func serveBalancer(t *testing.T, choose func(*http.Request) *nomadtest.Agent) []string {
	t.Helper()
	pki := testkit.NewPKI(t, "localhost")
	balancer := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { choose(r).ServeHTTP(w, r) })
	serveTLSAt(t, "localhost:646", balancer, pki.Pair)
	return []string{"-address", "https://localhost:646", "-ca-cert", pki.CAFile}
}

// perConnection gives each new connection to the next agent of a cluster.
func perConnection(cluster *nomadtest.Cluster) func(*http.Request) *nomadtest.Agent {
	var mu sync.Mutex
	agents := cluster.Agents()
	chosen := map[string]*nomadtest.Agent{}
	return func(r *http.Request) *nomadtest.Agent {
		mu.Lock()
		defer mu.Unlock()
		if chosen[r.RemoteAddr] == nil {
			chosen[r.RemoteAddr] = agents[len(chosen)%len(agents)]
		}
		return chosen[r.RemoteAddr]
	}
}

// byPath gives the requests whose path contains part to the agent other, and the rest to usual.
func byPath(usual *nomadtest.Agent, part string, other *nomadtest.Agent) func(*http.Request) *nomadtest.Agent {
	return func(r *http.Request) *nomadtest.Agent {
		if strings.Contains(r.URL.Path, part) {
			return other
		}
		return usual
	}
}

func TestLogsThroughLoadBalancer(t *testing.T) {
	for line, want := range map[string][]string{
		"logs":                     {"server-1.global .*server-1$", "server-2.global .*server-2$", "server-3.global .*server-3$"},
		"logs -server-id server-1": {"server-1$"},
		"logs -self":               {"server-1$"},
	} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				flags := serveBalancer(t, byPath(cluster.Agent("server-1"), "/monitor", cluster.Agent("server-2")))
				args := slices.Concat(strings.Fields(line), []string{"-grep", "this is"}, flags)
				got := follow(t, func() { logNames(cluster) }, "nomadops", args...)
				assert.Zero(t, got.code, got.log)
				matches(t, got.out, want...)
				assert.Equal(t, len(want), strings.Count(got.out, "\n"), got.out)
			})
		})
	}
}

func TestLogsThroughLoadBalancerOfNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(2))
		var requests atomic.Int32
		flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent {
			if requests.Add(1) == 1 {
				return cluster.Agent("client-1")
			}
			return cluster.Agent("client-2")
		})
		args := append([]string{"logs", "-agent", "https://localhost:646", "-grep", "this is"}, flags...)
		got := follow(t, func() { logNames(cluster) }, "nomadops", args...)
		matches(t, got.log, "following client-1$")
		matches(t, got.out, `\A.*this is client-1\n\z`)
	})
}

// TestLogsOfNodeWithNewID has a tunnel to a machine whose node returns with a new ID, as it does when
// its data directory was removed.
func TestLogsOfNodeWithNewID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(2))
		var node atomic.Pointer[nomadtest.Agent]
		node.Store(cluster.Agent("client-1"))
		flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return node.Load() })
		got := follow(t, func() {
			node.Swap(cluster.Agent("client-2")).Stop()
			time.Sleep(10 * time.Second)
			logNames(cluster)
		}, "nomadops", append([]string{"logs", "-self", "-grep", "this is"}, flags...)...)
		matches(t, got.log, `client-1: outage: `, `client-1: outage over`)
		matches(t, got.out, `\A.*this is client-2\n\z`)
	})
}

// TestLoadBalancerChangesItsServer has a load balancer that looks like a tunnel until its server fails.
func TestLoadBalancerChangesItsServer(t *testing.T) {
	for _, line := range []string{"logs -server-id server-3", "logs -self"} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
				var chosen atomic.Pointer[nomadtest.Agent]
				chosen.Store(cluster.Agent("server-3"))
				flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return chosen.Load() })
				got := follow(t, func() {
					chosen.Swap(cluster.Agent("server-1")).Stop()
					time.Sleep(10 * time.Second)
					logNames(cluster)
					cluster.Agent("server-3").Start()
					time.Sleep(30 * time.Second)
					logNames(cluster)
				}, "nomadops", slices.Concat(strings.Fields(line), []string{"-grep", "this is"}, flags)...)
				assert.Equal(t, 1, got.code)
				matches(t, got.log, `server-3.global: outage: `, `may be missing: .*another agent responds`)
				matches(t, got.out, `\A.*this is server-3\n\z`)
			})
		})
	}
}

// TestServerIsReplacedByClientAgent has a direct route whose address comes to lead to a client agent.
func TestServerIsReplacedByClientAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		var chosen atomic.Pointer[nomadtest.Agent]
		chosen.Store(cluster.Agent("server-3"))
		flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return chosen.Load() })
		got := follow(t, func() {
			chosen.Swap(cluster.Agent("client-1")).Stop()
			time.Sleep(10 * time.Second)
			logNames(cluster)
		}, "nomadops", append([]string{"logs", "-server-id", "server-3", "-grep", "this is"}, flags...)...)
		assert.Equal(t, 1, got.code)
		assert.Empty(t, got.out)
		assert.NotContains(t, got.log, "outage over")
	})
}

func TestStoredLogThroughLoadBalancer(t *testing.T) {
	args := []string{"logs", "-server-id", "server-1", "-since", "1h", "-follow=false", "-grep", "this is"}
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		logNames(cluster)
		got := runAs(t, "nomadops", append(args, serveBalancer(t, perConnection(cluster))...)...)
		assert.NotZero(t, got.code)
		assert.Empty(t, got.out)
		matches(t, got.log, "another agent responds at https://localhost:646; if that is a load balancer")
	})
	// A tunnel or a proxy for one server can deliver its stored log, even if it blocks Self.
	for _, blocksSelf := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
			logNames(cluster)
			server := cluster.Agent("server-1")
			server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if blocksSelf && r.URL.Path == "/v1/agent/self" {
					http.Error(w, "<html>Forbidden</html>", http.StatusForbidden)
					return
				}
				next(w, r)
			})
			flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return server })
			got := runAs(t, "nomadops", append(args, flags...)...)
			assert.Zero(t, got.code, got.log)
			matches(t, got.out, `\A.*this is server-1\n\z`)
		})
	}
}

// TestLogsWithoutSelf has a server whose Self hangs, as it does in Nomad 1.6 while the leader waits for
// Vault, or that a proxy fails. The library would not open the server's log by name.
func TestLogsWithoutSelf(t *testing.T) {
	for name, fault := range map[string]nomadtest.Fault{"hang": nomadtest.Stall(), "503": nomadtest.Status(503, "no"), "reset": nomadtest.Reset()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				cluster.Agent("server-1").Inject(fault, nomadtest.On("self"))
				got := follow(t, func() {
					time.Sleep(time.Minute)
					logNames(cluster)
				}, "nomadops", "logs", "-server-id", "server-1", "-grep", "this is", "-address", cluster.URL("server-1"))
				assert.Zero(t, got.code, got.log)
				matches(t, got.out, `\A.*this is server-1\n\z`)
			})
		})
	}
	t.Run("once, at a load balancer", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			cluster.Agent("server-1").Inject(nomadtest.Status(503, "no"), nomadtest.On("self"), nomadtest.Times(1))
			flags := serveBalancer(t, byPath(cluster.Agent("server-1"), "/monitor", cluster.Agent("server-2")))
			args := append([]string{"logs", "-server-id", "server-1", "-grep", "this is"}, flags...)
			got := follow(t, func() { logNames(cluster) }, "nomadops", args...)
			matches(t, got.out, `\A.*this is server-1\n\z`)
		})
	})
}

// TestSelfHangsAfterRestart has a server whose Self works when the command starts, but not when the log
// has to be opened again. Nomad 1.6 has no stored log, so the live log must return soon.
func TestSelfHangsAfterRestart(t *testing.T) {
	for _, line := range []string{"logs -server-id server-1", "logs -self"} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Version("1.6.3"))
				server := cluster.Agent("server-1")
				got := follow(t, func() {
					server.Stop()
					server.Inject(nomadtest.Stall(), nomadtest.On("self"))
					time.Sleep(3 * time.Second)
					server.Start()
					time.Sleep(5 * time.Second)
					logNames(cluster)
				}, "nomadops", append(strings.Fields(line), "-grep", "this is", "-address", server.URL())...)
				matches(t, got.log, `server-1.global: outage: `, `server-1.global: outage over`)
				matches(t, got.out, `\A.*this is server-1\n\z`)
			})
		})
	}
	t.Run("at a load balancer", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			var chosen atomic.Pointer[nomadtest.Agent]
			chosen.Store(cluster.Agent("server-1"))
			hang := cluster.Agent("server-2").Inject(nomadtest.Stall(), nomadtest.On("self"))
			flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return chosen.Load() })
			got := follow(t, func() {
				chosen.Swap(cluster.Agent("server-2")).Stop()
				time.Sleep(3 * time.Second)
				cluster.Agent("server-1").Start()
				time.Sleep(30 * time.Second)
				logNames(cluster)
			}, "nomadops", append([]string{"logs", "-self", "-grep", "this is"}, flags...)...)
			require.NotZero(t, hang.Hits())
			matches(t, got.out, `\A.*this is server-1\n\z`)
		})
	})
}

// TestLogsThroughRateLimit has a proxy for one server that allows one request a second, so it refuses a
// request for the log that directly follows one for Self.
func TestLogsThroughRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1))
		server := cluster.Agent("server-1")
		var mu sync.Mutex
		var lastAllowed time.Time
		var refusedLogs atomic.Int32
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			mu.Lock()
			isAllowed := time.Since(lastAllowed) >= time.Second
			if isAllowed {
				lastAllowed = time.Now()
			}
			mu.Unlock()
			if isAllowed {
				next(w, r)
				return
			}
			if r.URL.Path == "/v1/agent/monitor" {
				refusedLogs.Add(1)
			}
			http.Error(w, "<html>Service Unavailable</html>", http.StatusServiceUnavailable)
		})
		got := follow(t, func() {
			time.Sleep(10 * time.Second)
			logNames(cluster)
		}, "nomadops", "logs", "-agent", server.URL(), "-grep", "this is", "-address", server.URL())
		require.NotZero(t, refusedLogs.Load())
		matches(t, got.log, "following server-1.global$")
		matches(t, got.out, `\A.*this is server-1\n\z`)
	})
}

// TestSlowProbesKeepTheOrder has distant servers, whose probes take long because each needs a new connection.
func TestSlowProbesKeepTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Delay(1800*time.Millisecond), nomadtest.On("self"))
		}
		for range 3 {
			for _, agent := range cluster.Agents() {
				time.Sleep(time.Second)
				agent.Log("info", "nomad", "this is "+agent.Name())
			}
		}
		got := follow(t, func() {}, "nomadops", "logs", "-since", "1h", "-grep", "this is", "-address", addresses(cluster))
		matches(t, got.out, `\A(.*server-1\n.*server-2\n.*server-3\n){3}\z`)
	})
}

// profiledServers returns the value of server_id in each request for a profile that an agent has got.
func profiledServers(agent *nomadtest.Agent) []string {
	var names []string
	for _, request := range agent.Requests() {
		if strings.Contains(request.Path, "/pprof/") {
			names = append(names, request.Query.Get("server_id"))
		}
	}
	return names
}

func TestProfileThroughLoadBalancer(t *testing.T) {
	for _, line := range []string{"profile -type heap", "profile -type heap -server-id server-1"} {
		t.Run(line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
				flags := serveBalancer(t, byPath(cluster.Agent("server-1"), "/pprof/", cluster.Agent("server-2")))
				got := runAs(t, "nomadops", append(strings.Fields(line), flags...)...)
				assert.Zero(t, got.code, got.log)
				matches(t, got.out, "^server-1-heap.pprof: ")
				assert.Equal(t, []string{"server-1.global"}, profiledServers(cluster.Agent("server-2")))
			})
		})
	}
}

// TestProfileRetryKeepsItsServer has a load balancer that moves on after a server has refused the token,
// as one does that has just started. The file is named before the first request.
func TestProfileRetryKeepsItsServer(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		refusal := cluster.Agent("server-1").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("pprof/heap"))
		flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent {
			if refusal.Hits() == 0 {
				return cluster.Agent("server-1")
			}
			return cluster.Agent("server-2")
		})
		got := runAs(t, "nomadops", append([]string{"profile", "-type", "heap", "-token", nomadtest.ManagementToken}, flags...)...)
		matches(t, got.log, "the ACL token was refused; retrying")
		assert.Zero(t, got.code, got.log)
		matches(t, got.out, "^server-1-heap.pprof: ")
		assert.Equal(t, []string{"server-1.global"}, profiledServers(cluster.Agent("server-2")))
	})
}

// TestProfileOfLeavingServer has a server that is stuck in its shutdown. Nomad finds only live servers
// by name, so the request must not name it.
func TestProfileOfLeavingServer(t *testing.T) {
	for _, line := range []string{"profile -type goroutine", "profile -type goroutine -server-id server-1"} {
		t.Run(line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			synctest.Test(t, func(t *testing.T) {
				server := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
				server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
					if r.URL.Path == "/v1/agent/self" {
						w.Write([]byte(`{"config": {"Region": "global", "Server": {"Enabled": true}},
							"member": {"Name": "server-1.global", "Addr": "127.0.0.1", "Status": "leaving"}, "stats": {}}`))
						return
					}
					next(w, r)
				})
				got := run(t, server, strings.Fields(line)...)
				assert.Zero(t, got.code, got.log)
				assert.Equal(t, []string{""}, profiledServers(server))
			})
		})
	}
}

func TestProfileWithOtherRegion(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("NOMAD_REGION", "eu")
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.Debug())
		got := run(t, cluster.Agent("server-1"), "profile", "-type", "heap")
		assert.Equal(t, 2, got.code)
		assert.Equal(t, "nomadops: the agent is in region global; select a server in eu with -server-id\n", got.log)
		assert.Empty(t, profiledServers(cluster.Agent("server-1")))
	})
}

func TestBundleThroughLoadBalancer(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile(), nomadtest.Debug())
		args := []string{"bundle", "-json", "-duration", "5s", "-pprof-duration", "0"}
		got := runAs(t, "nomadops", append(args, serveBalancer(t, perConnection(cluster))...)...)
		assert.Equal(t, 1, got.code, got.log)
		var m manifest
		require.NoError(t, json.Unmarshal([]byte(got.out), &m))
		require.Equal(t, 3, m.agentCount())
		for _, agent := range m.Agents[1:] {
			assert.NotEmpty(t, partOf(t, m, agent.Folder+"/agent-self.json").Error)
			assert.NotEmpty(t, partOf(t, m, agent.Folder+"/monitor_export.log").Error)
			assert.NotZero(t, partOf(t, m, agent.Folder+"/heap_0000.prof").Bytes)
		}
		for _, agent := range cluster.Agents() {
			assert.NotContains(t, profiledServers(agent), "")
		}
	})
}

// TestBundleReportsNoClockOfAnotherServer has a load balancer that sends the probes, which close their
// connections, and the request for the time to a server whose clock is wrong.
func TestBundleReportsNoClockOfAnotherServer(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.LogFile(), nomadtest.Debug())
		ahead := cluster.Agent("server-2")
		wrongClock := ahead.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			w.Header().Set("Date", time.Now().Add(10*time.Minute).UTC().Format(http.TimeFormat))
			next(w, r)
		}, nomadtest.On("/v1/regions"))
		flags := serveBalancer(t, func(r *http.Request) *nomadtest.Agent {
			if r.Close || r.URL.Path == "/v1/regions" {
				return ahead
			}
			return cluster.Agent("server-1")
		})
		args := []string{"bundle", "-server-id", "server-1", "-json", "-duration", "5s", "-pprof-duration", "0"}
		got := runAs(t, "nomadops", append(args, flags...)...)
		var m manifest
		require.NoError(t, json.Unmarshal([]byte(got.out), &m), got.log)
		require.NotZero(t, wrongClock.Hits())
		assert.Empty(t, m.Notes)
		assert.Contains(t, partOf(t, m, "server/server-1.global/agent-self.json").Error, "another agent responds")
	})
}

func TestBaselineThroughLoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		flags := serveBalancer(t, byPath(cluster.Agent("server-1"), "/self", cluster.Agent("server-2")))
		got := runAs(t, "nomadops", append([]string{"diff", "-write", "-"}, flags...)...)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, "server-1.global: .*several agents respond at https://localhost:646", "no baseline was written")
	})
}
