package ops

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/nomadtest"
)

// joinUnasked runs nomadops join with servers that it cannot ask, because those of nomadtest share an IP
// address. Package maintain tests the questions.
func joinUnasked(t *testing.T, agent *nomadtest.Agent, args ...string) result {
	t.Helper()
	return run(t, agent, append([]string{"join", "-all-checked=false"}, args...)...)
}

// TestJoinAsksFirst joins a new server, and a server that is a cluster of its own.
func TestJoinAsksFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		agent := cluster.Agent("server-1")
		fresh := cluster.AddServer("fresh", nomadtest.Unjoined(), nomadtest.Expect(3))
		got := run(t, agent, "join", "-timeout", "5s", fresh.SerfAddr())
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  \S+: cannot ask the server whether it is another cluster: .* use -port; to join it unasked, use -all-checked=false$`)
		got = run(t, agent, "join", "-port", portOf(fresh), fresh.SerfAddr())
		assert.Zero(t, got.code, got.out)

		alone := cluster.AddServer("alone", nomadtest.Unjoined(), nomadtest.Expect(1))
		started := time.Now()
		got = joinUnasked(t, agent, "-port", portOf(alone), alone.SerfAddr())
		assert.Equal(t, 1, got.code)
		assert.Less(t, time.Since(started), time.Second, "waiting does not help")
		matches(t, got.out, `^  \S+ and \S+ are separate clusters of the region global, `)
		assert.NotContains(t, got.out, "alone.global")
	})
}

// TestJoin joins a server that starts late, one that nobody runs, and one with another key, to a pool that had three members
// before.
func TestJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		late := cluster.AddServer("late", nomadtest.Unjoined())
		late.Stop()
		time.AfterFunc(time.Minute, late.Start)
		got := joinUnasked(t, agent, late.SerfAddr(), cluster.Agent("server-2").SerfAddr())
		assert.Zero(t, got.code, got.out)
		matches(t, got.out, `^all servers have joined: 4 members alive`)

		started := time.Now()
		got = joinUnasked(t, agent, cluster.Agent("server-2").SerfAddr(), "127.0.0.1:1")
		assert.Equal(t, 1, got.code, "the address that can be joined does not hide the other one")
		assert.GreaterOrEqual(t, time.Since(started), 2*time.Minute)
		matches(t, got.out, `^the join is incomplete\n  127.0.0.1:1: .*connection refused$`)
		assert.Equal(t, 1, strings.Count(got.log, "not yet: 127.0.0.1:1: "), got.log)

		started = time.Now()
		other := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Names("other")), nomadtest.GossipKey(randomGossipKey()))
		got = joinUnasked(t, agent, cluster.Agent("server-2").SerfAddr(), other.Agent("other").SerfAddr())
		assert.Equal(t, 1, got.code)
		assert.Less(t, time.Since(started), time.Second, "waiting does not help")
		matches(t, got.out, `^the join is incomplete\n  127.0.0.1:\d+: the server has a different gossip key; check server.encrypt: `)

		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		got = joinUnasked(t, agent, "-timeout", "7s", late.SerfAddr())
		matches(t, got.out, `^the join is incomplete\n  there is no leader$`)
		cluster.Agent("server-3").Start()
		got = run(t, agent, "join", "-expect", "4", "-timeout", "10s")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  3 of 4 members are alive$`)
	})
}

// TestJoinGivesUpOnlyForKey has messages about a wrong gossip key, and host names that resemble them.
func TestJoinGivesUpOnlyForKey(t *testing.T) {
	usual := reach.LookupHost
	t.Cleanup(func() { reach.LookupHost = usual })
	reach.LookupHost = func(context.Context, string) ([]netip.Addr, error) { return nil, errors.New("no such host") }
	for _, test := range []struct {
		host, message string
		isWrongKey    bool
	}{
		{"s4.crypto.internal", "failed to resolve s4.crypto.internal: lookup s4.crypto.internal: no such host", false},
		{"encrypted", "Failed to resolve encrypted: lookup encrypted on 127.0.0.1:53: server misbehaving", false},
		{"s4.crypto.internal", "Failed to join 127.0.0.1:1: No installed keys could decrypt the message", true},
		{"crypt", "failed to join 127.0.0.1:1: remote state is encrypted and encryption is not configured", true},
		{"crypt", "failed to join 127.0.0.1:1: encryption is configured but remote state is not encrypted", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Servers(1)).Agent("server-1")
			body := `{"num_joined": 0, "error": "1 error occurred:\n\t* ` + test.message + `\n\n"}`
			agent.Inject(nomadtest.Status(200, body), nomadtest.On("join"))
			started := time.Now()
			got := joinUnasked(t, agent, "-timeout", "10s", test.host)
			assert.Equal(t, 1, got.code)
			assert.Contains(t, got.out, test.message)
			assert.Equal(t, test.isWrongKey, strings.Contains(got.out, "different gossip key"), got.out)
			assert.Equal(t, test.isWrongKey, time.Since(started) < 10*time.Second, got.out)
		})
	}
}

// TestJoinAtHTTPPort has Serf's message for a response that is not encrypted, which it also gets from
// an HTTP port. Its other messages about keys can only come from a gossip port.
func TestJoinAtHTTPPort(t *testing.T) {
	for message, mayBeOtherPort := range map[string]bool{
		"encryption is configured but remote state is not encrypted": true,
		"Encryption is configured but remote state is not encrypted": true,
		"remote state is encrypted and encryption is not configured": false,
		"No installed keys could decrypt the message":                false,
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			body := `{"num_joined": 0, "error": "1 error occurred:\n\t* failed to join 127.0.0.1:1: ` + message + `\n\n"}`
			agent.Inject(nomadtest.Status(200, body), nomadtest.On("join"))
			started := time.Now()
			got := joinUnasked(t, agent, "127.0.0.1:1")
			assert.Equal(t, 1, got.code)
			assert.Less(t, time.Since(started), time.Second, "waiting does not help")
			matches(t, got.out, `^  127.0.0.1:1: the server has a different gossip key.*: `+message+`$`)
			assert.Equal(t, mayBeOtherPort, strings.Contains(got.out, "or this is not its gossip port"), got.out)
		})
	}
}

// TestRefusedMember joins a server whose name a dead one has: the agent reports success, with a warning, and the pool does not have it.
func TestRefusedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2))
		agent, address := cluster.Agent("server-1"), cluster.Agent("server-2").SerfAddr()
		agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			io.WriteString(w, `{"num_joined":1,"error":"","warning":"joining without agent:write is deprecated"}`)
		}, nomadtest.On("/v1/agent/join"))
		got := joinUnasked(t, agent, "-timeout", "5s", "127.0.0.1:1", "server-2.global/"+address)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^the join is incomplete\n  127.0.0.1:1: the server responds, but no member has this address; .* has the same name\n\n`)
		matches(t, got.log, `^nomadops: joining without agent:write is deprecated\nnomadops: joined server-2.global/`+address+`\nnomadops: not yet: 127.0.0.1:1: the server responds, but no member has this address; .*\n$`)
		assert.Equal(t, 3, strings.Count(got.log, "\n"))
		assert.Zero(t, joinUnasked(t, agent, "localhost:"+address[strings.LastIndex(address, ":")+1:]).code)
	})
}

func TestJoinWithoutToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.ACLs())
		address := cluster.AddServer("new", nomadtest.Unjoined()).SerfAddr()
		got := joinUnasked(t, cluster.Agent("server-1"), address)
		assert.Zero(t, got.code, got.out+got.log)
		matches(t, got.out, `^all servers have joined, and there is a leader$`)

		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			cluster.Agent("server-1").Inject(nomadtest.Status(403, "<html>a proxy</html>"), nomadtest.On("members"))
			next(w, r)
		}, nomadtest.On("join"))
		got = joinUnasked(t, cluster.Agent("server-1"), address)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `the join with `+address+` was made, but cannot be confirmed: `)
		assert.NotContains(t, got.log, "set -token")
	})
}

// TestJoinSaysWhyAtOnce is interrupted long before its time is over.
func TestJoinSaysWhyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		ctx, interrupt := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer interrupt()
		var log buffer
		assert.Equal(t, 2, Run(ctx, []string{"join", "-all-checked=false", "-address", agent.URL(), "127.0.0.1:1"}, io.Discard, &log))
		matches(t, log.String(), `^nomadops: not yet: 127.0.0.1:1: .*connection refused$`)
	})
}

// TestJoinTimeoutDuringAttempt has an agent that reports a separate cluster for a few attempts, and
// then holds one kind of request until the timeout ends the attempt.
func TestJoinTimeoutDuringAttempt(t *testing.T) {
	for _, endpoint := range []string{"members", "/v1/status/leader", "/v1/status/peers"} {
		t.Run(endpoint, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Expect(1)))
				agent := cluster.Agent("server-1")
				peers := agent.Inject(nomadtest.Status(200, `["`+agent.RPCAddr()+`"]`), nomadtest.On("/v1/status/peers"))
				time.AfterFunc(2500*time.Millisecond, func() {
					peers.Remove()
					agent.Inject(nomadtest.Stall(), nomadtest.On(endpoint))
				})
				got := run(t, agent, "join", "-timeout", "4s", cluster.Agent("server-2").SerfAddr())
				assert.Equal(t, 1, got.code)
				matches(t, got.out, `^the join is incomplete\n  missing from the Raft peers: server-2.global; .*\n\n`)
			})
		})
	}
}

// TestJoinTimeoutKeepsMembers has a server that joins in the last attempt, which the timeout then ends
// while it waits for the leader.
func TestJoinTimeoutKeepsMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		agent := cluster.Agent("server-1")
		late := cluster.AddServer("late", nomadtest.Unjoined())
		late.Stop()
		time.AfterFunc(2500*time.Millisecond, func() {
			late.Start()
			agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if r.URL.Query().Has("stale") { // The join itself asks so, and is to succeed.
					next(w, r)
					return
				}
				nomadtest.Stall()(w, r, next)
			}, nomadtest.On("/v1/status/leader"))
		})
		got := joinUnasked(t, agent, "-json", "-timeout", "4s", late.SerfAddr())
		assert.Equal(t, 1, got.code)
		assert.Contains(t, got.out, `"name":"late.global","status":"alive"`)
		matches(t, got.log, `^nomadops: the join is incomplete; no leader responds: timed out`)
	})
}

// TestJoinSeparateClusters joins three servers that have bootstrap_expect = 1. Unlike Nomad,
// nomadtest merges them, so the test supplies the list of peers.
func TestJoinSeparateClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1))
		agent := cluster.Agent("server-1")
		second := cluster.AddServer("server-2", nomadtest.Unjoined(), nomadtest.Expect(1)).SerfAddr()
		third := cluster.AddServer("server-3", nomadtest.Unjoined(), nomadtest.Expect(1)).SerfAddr()
		agent.Inject(nomadtest.Status(200, `["`+agent.RPCAddr()+`"]`), nomadtest.On("/v1/status/peers"), nomadtest.For(7*time.Minute))
		for _, args := range [][]string{
			{"join", "-all-checked=false", second, third},
			{"join", "-all-checked=false", second, third},
			{"join", "-expect", "3"},
		} {
			started := time.Now()
			got := run(t, agent, args...)
			assert.Equal(t, 1, got.code, args)
			assert.GreaterOrEqual(t, time.Since(started), 2*time.Minute)
			matches(t, got.out, `^  missing from the Raft peers: server-2.global, server-3.global; .*bootstrap_expect = 1`)
		}
		assert.Zero(t, run(t, agent, "join", second, third).code, "the servers become peers while the command waits")
	})
}

// TestJoinWithFormerTags joins a server whose bootstrap_expect has been corrected, while gossip still
// lists it with its former tags. It is the only server that is missing from the Raft peers.
func TestJoinWithFormerTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Expect(1)))
		agent, corrected := cluster.Agent("server-1"), cluster.Agent("server-2")
		agent.Inject(nomadtest.Status(200, `["`+agent.RPCAddr()+`"]`), nomadtest.On("/v1/status/peers"))
		var log buffer
		code := make(chan int, 1)
		go func() {
			args := []string{"join", "-address", agent.URL(), corrected.SerfAddr()}
			code <- Run(t.Context(), args, io.Discard, &log)
		}()
		time.Sleep(500 * time.Millisecond)
		matches(t, log.String(), `^nomadops: not yet: missing from the Raft peers: server-2.global; `)

		time.Sleep(3 * time.Second)
		corrected.SetTag("bootstrap", "")
		assert.Zero(t, <-code)
		assert.Equal(t, 1, strings.Count(log.String(), "not yet"), log.String())
	})
}

// TestJoinOneCluster has servers with bootstrap_expect = 1 that are no obstacle to a join.
func TestJoinOneCluster(t *testing.T) {
	for name, test := range map[string]struct {
		alsoHasTag  string
		stop, leave bool
		region      string
		wantRegions []string // the regions whose peers are requested
	}{
		"one that others join":   {},
		"one in each region":     {alsoHasTag: "server-4"},
		"one of two has failed":  {alsoHasTag: "server-3", stop: true},
		"one of two has left":    {alsoHasTag: "server-3", leave: true},
		"two that are peers":     {alsoHasTag: "server-3", wantRegions: []string{"global"}},
		"-region is another one": {alsoHasTag: "server-3", region: "eu", wantRegions: []string{"global"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(2, nomadtest.Region("eu")))
				agent := cluster.Agent("server-1")
				agent.SetTag("bootstrap", "1")
				agent.SetTag("rpc_addr", "127.0.0.9") // Raft uses the gossip address instead.
				if test.alsoHasTag != "" {
					cluster.Agent(test.alsoHasTag).SetTag("bootstrap", "1")
				}
				if test.stop {
					cluster.Agent(test.alsoHasTag).Stop()
				}
				if test.leave {
					cluster.Agent(test.alsoHasTag).Leave()
				}
				args := []string{"join", cluster.Agent("server-2").SerfAddr()}
				if test.region != "" {
					args = append(args, "-region", test.region)
				}
				got := run(t, agent, args...)
				assert.Zero(t, got.code, got.out+got.log)
				var regions []string
				for _, r := range agent.Requests() {
					if r.Path == "/v1/status/peers" && !r.Query.Has("stale") {
						regions = append(regions, r.Query.Get("region"))
					}
				}
				assert.Equal(t, test.wantRegions, regions)
			})
		})
	}
}

// TestJoinSeparateServerInOwnRegion asks an agent in the region eu, where one server is separate.
// The Raft peers of the region global would lack both of its servers.
func TestJoinSeparateServerInOwnRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(2, nomadtest.Region("eu"), nomadtest.Expect(1)))
		agent := cluster.Agent("server-2")
		agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
			if r.URL.Query().Get("region") != "eu" {
				respond(w, r)
				return
			}
			io.WriteString(w, `["`+agent.RPCAddr()+`"]`)
		}, nomadtest.On("/v1/status/peers"))
		got := run(t, agent, "join", "-expect", "3", "-timeout", "2500ms")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^the join is incomplete\n  missing from the Raft peers: server-3.eu; `)
	})
}

// bootstrappedMembers returns two live servers at the given IP address that have bootstrap_expect = 1.
// Their RPC ports are 4647 and 5647.
func bootstrappedMembers(ip string) *nomad.Members {
	server := func(name, port string) nomad.Member {
		tags := map[string]string{"region": "global", "bootstrap": "1", "port": port}
		return nomad.Member{Name: name, Addr: netip.MustParseAddr(ip), Tags: tags, Status: nomad.StatusAlive}
	}
	servers := []nomad.Member{server("a.global", "4647"), server("b.global", "5647")}
	return &nomad.Members{ServerRegion: "global", Members: servers}
}

// TestSeparateServersIPv6 has a Raft peer whose address is in brackets, and one separate server.
func TestSeparateServersIPv6(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Status(200, `["[::1]:4647"]`), nomadtest.On("/v1/status/peers"))
		j := &joiner{client: agent.Client()}
		separate, err := j.separateServers(t.Context(), bootstrappedMembers("::1"))
		assert.NoError(t, err)
		assert.Equal(t, []string{"b.global"}, separate)
	})
}

// TestSeparateServersFailsFast asks for the Raft peers without a quorum. It calls the method itself,
// because Run gives every subcommand a context that fails fast anyway.
func TestSeparateServersFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2))
		cluster.Agent("server-2").Stop()
		j := &joiner{client: cluster.Client("server-1")}
		started := time.Now()
		_, err := j.separateServers(t.Context(), bootstrappedMembers("127.0.0.1"))
		assert.ErrorIs(t, err, nomad.ErrNoLeader)
		assert.Less(t, time.Since(started), 5*time.Second, "it must not wait for a leader")
	})
}

// TestJoinWithoutPeers has two servers with bootstrap_expect = 1, and cannot list the Raft peers.
func TestJoinWithoutPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Expect(1)))
		agent := cluster.Agent("server-1")
		agent.Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/status/peers"), nomadtest.For(time.Minute))
		got := run(t, agent, "join", "-expect", "2", "-timeout", "5500ms")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^the join is incomplete\n  cannot tell whether .* are one cluster: .*broken`)

		got = run(t, agent, "join", "-expect", "2")
		assert.Zero(t, got.code, "the command outlasts the failure")

		agent.Inject(nomadtest.Status(500, "No cluster leader"), nomadtest.On("/v1/status/peers", "/v1/status/leader"))
		got = run(t, agent, "join", "-expect", "2", "-timeout", "7s")
		matches(t, got.out, `^the join is incomplete\n  there is no leader\n\n`)
	})
}

// TestJoinWrongKeyWithoutLeader has two servers with bootstrap_expect = 1 and no quorum, so a
// request for the Raft peers would be held for several seconds.
func TestJoinWrongKeyWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.RealDelays(), nomadtest.GossipKey(randomGossipKey()))
		cluster.Agent("server-1").SetTag("bootstrap", "1")
		cluster.Agent("server-2").SetTag("bootstrap", "1")
		cluster.Agent("server-3").Stop()
		cluster.Agent("server-4").Stop()
		other := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Names("other")), nomadtest.GossipKey(randomGossipKey()))

		started := time.Now()
		got := joinUnasked(t, cluster.Agent("server-1"), other.Agent("other").SerfAddr())
		assert.Equal(t, 1, got.code)
		assert.Less(t, time.Since(started), time.Second, "waiting does not help")
		matches(t, got.out, `^the join is incomplete\n  127.0.0.1:\d+: the server has a different gossip key`)
	})
}

// TestJoinWithOtherRegion has one region without a quorum, which is first the agent's, then that of
// -region, and then neither.
func TestJoinWithOtherRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		for agent, region := range map[string]string{"server-1": "eu", "server-4": "global"} {
			got := run(t, cluster.Agent(agent), "join", "-region", region, "-expect", "2", "-timeout", "7500ms")
			assert.Equal(t, 1, got.code, agent)
			matches(t, got.out, `^  there is no leader$`)
		}
		got := run(t, cluster.Agent("server-4"), "join", "-expect", "2")
		assert.Zero(t, got.code, got.out)
	})
}

// TestSilentAddressIsNamed lists a server that has been removed, first without and then with a replacement.
func TestSilentAddressIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		agent := cluster.Agent("server-1")
		// The address refuses connections in memory, and has an IP address that no member has.
		const goneHost = "127.0.0.2:46471"
		listener, err := memnet.Listen("tcp", goneHost)
		require.NoError(t, err)
		listener.Close()
		defer memnet.Release(goneHost)
		gone := "http://" + goneHost
		addresses := gone + "," + agent.URL() + "," + cluster.URL("server-2") + "," + cluster.URL("server-3")

		const refusal = `: connection refused; there are fewer servers \(3\) than addresses \(4\); .* leave out an address that is gone for good$`
		got := run(t, agent, "join", "-address", addresses, "-timeout", "5s", agent.SerfAddr())
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^the join is incomplete\n  `+gone+refusal)
		got = run(t, agent, "status", "-address", addresses, "-wait", "0")
		assert.Equal(t, 1, got.code)
		matches(t, got.log, `^nomadops: not yet: `+gone+refusal)

		fresh := cluster.AddServer("fresh", nomadtest.Unjoined(), nomadtest.Expect(3))
		got = run(t, agent, "join", "-address", addresses, "-port", portOf(fresh), fresh.SerfAddr())
		assert.Zero(t, got.code, got.out)
		matches(t, got.log, `^nomadops: passed over `+gone+`, where nothing responds: connection refused$`)
		got = run(t, agent, "status", "-address", addresses, "-port", portOf(fresh), "-wait", "0", "-min-healthy-time", "0")
		assert.Zero(t, got.code, got.log)
		matches(t, got.log, `^nomadops: passed over `+gone+`: connection refused; no server is missing$`)
	})
}

// TestNoAdviceToUseDiscovery checks that the command leaves out advice for which it has no flag.
func TestNoAdviceToUseDiscovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1)).Agent("server-1")
		agent.Stop()
		for _, args := range [][]string{{"join", agent.SerfAddr()}, {"remove", "server-1"}, {"status", "-wait", "0"}} {
			got := run(t, agent, args...)
			assert.Equal(t, 2, got.code)
			matches(t, got.log, agent.URL()+`: connection refused$`)
		}
	})
}
