package ops

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad/nomadtest"
)

// TestWait has a server that came back without its data: Raft knows its former ID for a while. The region with one server does
// not know the token.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		agent, started := cluster.Agent("server-1"), time.Now()
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.FormValue("region") == "eu" {
				http.Error(w, "Permission denied", http.StatusForbidden)
				return
			}
			answer := httptest.NewRecorder()
			next(answer, r)
			text := answer.Body.String()
			if time.Since(started) < 74*time.Second {
				text = strings.Replace(text, cluster.Agent("server-3").ServerID(), "former", 1)
			}
			io.WriteString(w, text)
		}, nomadtest.On("/v1/operator/autopilot/health", "/v1/acl/token/self"))
		got := run(t, agent, "status")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^global: server-1 leads, 0 more can fail safely; 3 of 3 servers alive, 1 of them only according to the leader\n  server-3.global has a new ID, but Raft still lists its old one$`,
			`^eu: server-4 leads, it is unknown how many more can fail safely; 1 of 1 server alive according to gossip, which can lag by 40 s\n  it does not know the ACL token: Permission denied$`)
		got = run(t, agent, "status", "-wait", "30s", "-region", "global")
		assert.Equal(t, result{1, "", "nomadops: not yet: server-3.global has a new ID, but Raft still lists its old one; region global has no server to spare\n" +
			"nomadops: timed out; do not stop another server\n"}, got)
		got = run(t, agent, "status", "-wait", "5m", "-region", "global", "-all-checked=false")
		assert.Zero(t, got.code, got.log)
		assert.GreaterOrEqual(t, time.Since(started), 74*time.Second)
		got = run(t, agent, "status", "-wait", "1m", "-region", "eu")
		assert.Equal(t, 2, got.code, "the only region refuses the token")
	})
}

// TestWaitWithoutLeader has a region whose only server does not come back.
func TestWaitWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		cluster.Agent("server-4").Stop()
		got := run(t, cluster.Agent("server-1"), "status", "-wait", "30s")
		assert.Equal(t, 1, got.code)
		matches(t, got.log, `^nomadops: not yet: region eu: no leader responded .*; server-4.eu failed; region eu has only one server, .*; to ask about one region only, use -region$`)
	})
}

// TestWaitSaysWhy gives less time than one check takes, and still expects the reason.
func TestWaitSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Stop()
		got := run(t, cluster.Agent("server-1"), "status", "-wait", "1ms")
		assert.Equal(t, result{1, "", "nomadops: not yet: server-3.global failed; region global has no server to spare\nnomadops: timed out; do not stop another server\n"}, got)
	})
}

// TestWaitEndsWithoutAResult has what waiting cannot mend, and an agent that never responds.
func TestWaitEndsWithoutAResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		agent := cluster.Agent("server-1")
		for _, test := range []struct {
			token, region, want string
			took                time.Duration
		}{
			{nomadtest.ManagementToken, "Global", `unknown region "Global"; known regions: global`, 0},
			{nomadtest.NodeReadToken, "", `region global: the ACL token lacks operator:read: Permission denied`, 2 * time.Second},
			{"", "", agent.URL() + `: Permission denied: it requires a valid ACL token with node:read`, 2 * time.Second},
		} {
			started := time.Now()
			t.Setenv("NOMAD_REGION", test.region)
			got := run(t, agent, "status", "-wait", "5m", "-token", test.token)
			assert.Equal(t, result{2, "", "nomadops: " + test.want + "\n"}, got)
			assert.Equal(t, test.took, time.Since(started), "exact in simulated time")
		}
		agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(1500*time.Millisecond))
		assert.Zero(t, run(t, agent, "status", "-wait", "0", "-all-checked=false", "-token", nomadtest.ManagementToken).code, "it has just started")

		agent.Stop()
		assert.Equal(t, 2, run(t, agent, "status", "-wait", "10s").code)
		time.AfterFunc(time.Minute, agent.Start)
		assert.Zero(t, run(t, agent, "status", "-wait", "5m", "-all-checked=false", "-token", nomadtest.ManagementToken).code, "the agent is the one that restarts")
	})
}

// TestWaitForTheAgent has the only agent fail for a minute, as it or a proxy in front of it does during a restart.
func TestWaitForTheAgent(t *testing.T) {
	for name, fault := range map[string]nomadtest.Fault{
		"it hangs":      nomadtest.Stall(),
		"a reset":       nomadtest.Reset(),
		"a cut body":    nomadtest.Truncate(10),
		"no backend":    nomadtest.Status(502, "<html>Bad Gateway</html>"),
		"too many":      nomadtest.Status(429, "Your IP is issuing too many concurrent connections"),
		"no servers":    nomadtest.Status(500, "no servers"),
		"no leader":     nomadtest.Status(500, "No cluster leader"),
		"a dead server": nomadtest.Status(500, "rpc error: EOF"),
		"an error":      nomadtest.Status(500, "Internal Server Error"),
		"no route":      nomadtest.Status(404, "404 page not found"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1")
				agent.Inject(fault, nomadtest.For(time.Minute))
				got := run(t, agent, "status", "-wait", "5m", "-all-checked=false")
				assert.Zero(t, got.code, got.log)
			})
		})
	}
}

// TestWaitEndsOnTime checks in simulated time that a check in progress does not extend the wait.
func TestWaitEndsOnTime(t *testing.T) {
	for name, test := range map[string]struct {
		disturb func(*nomadtest.Cluster)
		code    int
	}{
		"a server is down": {func(c *nomadtest.Cluster) { c.Agent("server-3").Stop() }, 1},
		"a server hangs":   {func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(nomadtest.Stall()) }, 1},
		"no leader":        {func(c *nomadtest.Cluster) { c.Partition("server-1"); c.Partition("server-2") }, 1},
		"all agents hang": {func(c *nomadtest.Cluster) {
			for _, agent := range c.Agents() {
				agent.Inject(nomadtest.Stall())
			}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
				test.disturb(cluster)
				for _, wait := range []time.Duration{5 * time.Second, 10 * time.Second, 11 * time.Second} {
					started := time.Now()
					got := runAs(t, "nomadops", "status", "-wait", wait.String(), "-address", addresses(cluster))
					assert.Equal(t, wait, time.Since(started))
					assert.Equal(t, test.code, got.code)
					matches(t, got.log, `\Anomadops: not yet: `, `do not stop another server\n\z`)
					assert.NotContains(t, got.log, "context")
				}
			})
		})
	}
}

// TestShortWaitCanSucceed waits for less time than the check of a healthy region takes.
func TestShortWaitCanSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
		got := runAs(t, "nomadops", "status", "-wait", "1ms", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.log)
	})
}

// TestWaitForAnUnhealthyServer has a follower that its leader calls healthy, and that fails its own
// health check, as it does if it cannot open RPC connections.
func TestWaitForAnUnhealthyServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		unhealthy := nomadtest.Status(500, `{"server":{"ok":false,"message":"rpc error: EOF"}}`)
		cluster.Agent("server-3").Inject(unhealthy, nomadtest.On("health"), nomadtest.For(time.Minute))
		started := time.Now()
		got := runAs(t, "nomadops", "status", "-wait", "5m", "-address", addresses(cluster))
		assert.Zero(t, got.code)
		assert.GreaterOrEqual(t, time.Since(started), time.Minute)
		matches(t, got.log, `^nomadops: not yet: server-3.global reports itself unhealthy`)
	})
}

// TestWaitForAllServersToBeChecked gives only one address. The other servers cannot be guessed.
func TestWaitForAllServersToBeChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		agent := cluster.Agent("server-1")
		assert.Zero(t, run(t, agent, "status", "-wait", "1m", "-all-checked=false").code)
		got := run(t, agent, "status", "-wait", "1m")
		assert.Equal(t, 2, got.code, "another agent has the guessed address, so waiting cannot help")
		matches(t, got.log, `^nomadops: server-2.global, server-3.global were not checked at .* use -port; .* use -all-checked=false$`)
		assert.NotContains(t, got.log, "survey.")
		got = runAs(t, "nomadops", "status", "-wait", "1m", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.log)
	})
}

func TestWaitWithMinHealthyTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
		agent := cluster.Agent("server-1")
		for args, seconds := range map[string]float64{
			"-wait 0": 30, "-wait 10s": 30, "-wait 5m": 30, "-wait 5m -min-healthy-time 0": 0, "-wait 10s -min-healthy-time 2m": 120,
		} {
			started := time.Now()
			got := runAs(t, "nomadops", append([]string{"status", "-address", addresses(cluster)}, strings.Fields(args)...)...)
			assert.Zero(t, got.code, got.log)
			assert.InDelta(t, seconds+5, time.Since(started).Seconds(), 5, args)
		}

		for args, want := range map[string]string{
			"status -all-checked":          "-all-checked requires -wait",
			"status -min-healthy-time 30s": "-min-healthy-time requires -wait",
		} {
			assert.Equal(t, result{2, "", "nomadops: " + want + "\n"}, run(t, agent, strings.Fields(args)...))
		}
	})
}

// A server crashes every 20 s. The period that has begun when -wait runs out ends with the next crash.
func TestWaitForAServerThatKeepsCrashing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, crash := range []time.Duration{20 * time.Second, 40 * time.Second} {
			time.AfterFunc(crash, cluster.Agent("server-3").Stop)
			time.AfterFunc(crash+time.Second, cluster.Agent("server-3").Start)
		}
		started := time.Now()
		got := runAs(t, "nomadops", "status", "-wait", "30s", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		assert.InDelta(t, 41, time.Since(started).Seconds(), 2)
		matches(t, got.log, `not yet: server-3.global .*\nnomadops: timed out; do not stop another server\n\z`)
	})
}
