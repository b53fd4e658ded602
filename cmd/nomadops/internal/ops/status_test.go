package ops

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestStatus(t *testing.T) {
	t.Parallel()
	matches(t, runAs(t, "nomadops", "status", "-h").out, `exit\s+code\s+1\s+as\s+a\s+warning`, `-self -quiet \|\| exit 2$`)
	got := runAs(t, "nomadops", "status", "-demo")
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^eu: server-6 leads, 0 more can fail safely; 1 of 1 server alive$`,
		`^global: server-1 leads, 1 more can fail safely; 4 of 5 servers alive\n  server-3.global failed\neu: `, `^NAME +ADDRESS +STATUS`,
		`^server-3.global +127\.0\.0\.1:\d+ +failed +false +2\.0\.5 +dc1 +global +true +false`)
	matches(t, got.log, `a server has failed on purpose, so the exit code is 1$`)

	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-3").Stop()
	matches(t, run(t, cluster.Agent("server-2"), "status").out, `^global: server-1 leads, 0 more can fail safely; 2 of 3 servers alive, 1 of them only according to the leader$`)
	cluster.Agent("server-2").Inject(nomadtest.Status(401, "Authorization Required"))
	matches(t, run(t, cluster.Agent("server-2"), "status").log, `check the user and password in NOMAD_HTTP_AUTH=user:password`)
}

// addresses returns the addresses of all agents of a cluster, for -address.
func addresses(cluster *nomadtest.Cluster) string {
	var all []string
	for _, agent := range cluster.Agents() {
		all = append(all, agent.URL())
	}
	return strings.Join(all, ",")
}

// TestNamedAgents has agents at -address that do not respond, or refuse the request. What the leader says of them does not help.
func TestNamedAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.Servers(1, nomadtest.Region("eu")))
		cluster.Agent("server-5").Inject(nomadtest.Stall())
		got := runAs(t, "nomadops", "status", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^global: server-1 leads, 2 more can fail safely; 5 of 5 servers alive\n  server-5.global cannot be checked: no response\neu: `)
		cluster.Agent("server-4").Inject(nomadtest.Status(403, "Permission denied"))
		got = runAs(t, "nomadops", "status", "-address", addresses(cluster), "-wait", "5s", "-region", "global")
		assert.Equal(t, result{1, "", "nomadops: not yet: server-4.global cannot be checked: it is not accepting requests yet, which is normal just after a start; server-5.global cannot be checked: no response\n" +
			"nomadops: timed out; do not stop another server\n"}, got)

		got = runAs(t, "nomadops", "status", "-region", "eu", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.log)
		assert.NotContains(t, got.out, "global")
		down := refusingAddress(t)
		got = runAs(t, "nomadops", "status", "-region", "eu", "-address", addresses(cluster)+","+down)
		assert.Equal(t, 1, got.code, "an agent of which nobody knows the region")
		matches(t, got.log, "^nomadops: "+regexp.QuoteMeta(down)+": .*refused$")
		matches(t, runAs(t, "nomadops", "status", "-region", "mars", "-address", addresses(cluster)).log, `unknown region "mars"; known regions: eu, global$`)
	})
}

// TestCrashedLeader has an agent respond as real ones do in the seconds after the leader crashed.
func TestCrashedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		gone := nomadtest.Status(500, "rpc error: failed to get conn: dial tcp 127.0.0.1:7251: connect: connection refused")
		cluster.Agent("server-1").Inject(gone, nomadtest.On("/v1/status/leader", "/v1/operator/autopilot/health"))
		got := run(t, cluster.Agent("server-1"), "status")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^global: it is unknown who leads; 3 of 3 servers alive according to gossip, which can lag by 40 s\n  no leader responded when asked through server-1.global: .*connection refused$`,
			`^  server-2.global, server-3.global cannot be checked at the guessed address .*\n  if a guessed address is wrong, .* -address, .* -port$`)
		matches(t, run(t, cluster.Agent("server-1"), "status", "-json").out, `"leader":null`)
	})
}

// TestStatusWithNodeReadToken has a token that can list the members, but cannot read the leader's report.
func TestStatusWithNodeReadToken(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.ACLs())
	cluster.Agent("server-4").Leave()
	args := []string{"-address", cluster.URL("server-1"), "-token", nomadtest.NodeReadToken}
	got := runAs(t, "nomadops", append([]string{"status"}, args...)...)
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `; 3 of 4 servers alive according to gossip, which can lag by 40 s\n  the ACL token lacks operator:read: Permission denied\n  server-4.global left: start it, or remove it `)
}

func TestStatusFlagLimitsOnlyTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		agent := cluster.Agent("server-1")
		assert.Zero(t, run(t, agent, "status", "-status", "alive").code)
		assert.Equal(t, result{1, "", "nomadops: no matching server was found\n"}, run(t, agent, "status", "-status", "failed"))

		cluster.Agent("server-3").Stop()
		got := run(t, agent, "status", "-status", "alive")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `; 2 of 3 servers alive, 1 of them only according to the leader\n  server-3.global failed$`, `^server-2.global `)
		assert.NotContains(t, got.out, "\nserver-3.global ")
		assert.Equal(t, run(t, agent, "status", "-quiet"), run(t, agent, "status", "-quiet", "-status", "alive"))

		got = run(t, agent, "status", "-status", "alive", "-json")
		assert.Equal(t, 1, got.code)
		assert.NotContains(t, got.out, "server-3")
		matches(t, got.log, `^nomadops: server-3.global failed$`)
	})
}

// TestQuiet prints only what is wrong.
func TestQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		agent := cluster.Agent("server-1")
		assert.Equal(t, result{}, run(t, agent, "status", "-quiet"))
		assert.Equal(t, result{}, run(t, agent, "status", "-quiet", "-self"))
		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		assert.Equal(t, result{1, "global: NO LEADER; 1 of 3 servers alive according to gossip, which can lag by 40 s\n  server-2.global, server-3.global failed\n", ""}, run(t, agent, "status", "-quiet"))
		assert.Equal(t, result{1, "unhealthy: server: No cluster leader\n", ""}, run(t, agent, "status", "-quiet", "-self"))
	})
}

// TestTerminal has long names. Lines are as long as a terminal is wide, and longer in a pipe.
func TestTerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		long := strings.Repeat("long-", 20)
		cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Names("\x1b[31m"+long), nomadtest.Datacenter(long)), nomadtest.Servers(2))
		cluster.Agent("server-2").Stop()
		args := []string{"status", "-address", cluster.Agents()[0].URL()}
		got := runAs(t, "nomadops", args...)
		assert.NotContains(t, got.out, "\x1b")
		assert.NotContains(t, got.out, "…", "the whole width in a pipe")
		terminal := &buffer{width: 80}
		assert.Equal(t, 1, Run(t.Context(), args, terminal, io.Discard))
		matches(t, terminal.String(), `^  server-2.global failed$`, `^server-2.global +127.0.0.1:\d+ +failed`)
		_, table, _ := strings.Cut(terminal.String(), "\n\n")
		matches(t, table, `^NAME +ADDRESS +STATUS +LEADER +BUILD +VOTER`)
		for line := range strings.Lines(table) {
			assert.LessOrEqual(t, len([]rune(line)), 81, line)
		}
	})
}

// TestHealthIsThatOfTheAgent checks that -self reports no other region's leader, whatever NOMAD_REGION is.
func TestHealthIsThatOfTheAgent(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
	cluster.Agent("server-2").Stop()
	cluster.Agent("server-3").Stop()
	for _, region := range []string{"", "eu", "mars"} {
		t.Setenv("NOMAD_REGION", region)
		assert.Equal(t, 1, run(t, cluster.Agent("server-1"), "status", "-self").code)
		assert.Equal(t, 0, run(t, cluster.Agent("server-4"), "status", "-self").code)
	}
}

// TestOnlyServerWithNewAddress has the report that a real server gives after its IP address has changed.
func TestOnlyServerWithNewAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		report := `{"Healthy":true,"Servers":[{"ID":"` + agent.ServerID() + `","Name":"server-1.global","Address":"192.0.2.1:4647",` +
			`"SerfStatus":"alive","LastContact":"0s","Leader":false,"Healthy":true,"Voter":true}]}`
		agent.Inject(nomadtest.Status(200, report), nomadtest.On("/v1/operator/autopilot/health"))
		got := run(t, agent, "status")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  server-1.global is still in Raft as 192.0.2.1:4647, so no other server can become a voter: .* peers.json$`)
	})
}

// TestSilentServer has a server that the leader does not reach. It is asked itself why: its certificate has expired, or it responds, and
// only its RPC port is closed.
func TestSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			answer := httptest.NewRecorder()
			next(answer, r)
			id := `,"ID":"` + cluster.Agent("server-3").ServerID()
			io.WriteString(w, regexp.MustCompile(`"[^"]*"`+id).ReplaceAllString(answer.Body.String(), `"77ms"`+id))
		}, nomadtest.On("/v1/operator/autopilot/health"))
		args := []string{"status", "-address", addresses(cluster)}
		got := runAs(t, "nomadops", args...)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  server-3.global did not respond to the leader, but responds at `+cluster.URL("server-3")+`$`)
		cluster.Agent("server-3").Inject(nomadtest.Reset())
		matches(t, runAs(t, "nomadops", args...).out, `^  server-3.global did not respond to the leader: .*connection`)
		matches(t, run(t, cluster.Agent("server-1"), args[0]).out, `^  server-3.global did not respond to the leader$`) // Another one responds at the address.
	})
}

// TestNewAgent has an agent refuse a valid token, as it does for up to 2 s after its start.
func TestNewAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		for _, sub := range []string{"status", "diff"} {
			agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(1500*time.Millisecond))
			got := run(t, agent, sub, "-token", nomadtest.ManagementToken)
			assert.Zero(t, got.code, got.log)
		}
	})
}

// TestNoneToSpare has two servers. That is a problem of status only if bootstrap_expect asks for more, and always a no of -wait.
func TestNoneToSpare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(2)).Agent("server-1")
		assert.Zero(t, run(t, agent, "status").code)
		assert.Equal(t, result{1, "", "nomadops: not yet: region global has no server to spare\nnomadops: do not stop another server\n"}, run(t, agent, "status", "-wait", "0"))
		agent.SetTag("expect", "3")
		got := run(t, agent, "status")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `\Aglobal: server-1 leads, 0 more can fail safely; 2 of 2 servers alive, 1 of them only according to the leader\n  it has 2 of the 3 servers that bootstrap_expect asks for$`)
	})
}

// TestIsolatedServer has a follower that works in Raft and lists only itself, as after a restart with a wrong gossip key.
func TestIsolatedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			response := httptest.NewRecorder()
			next(response, r)
			var members nomad.Members
			assert.NoError(t, json.Unmarshal(response.Body.Bytes(), &members))
			members.Members = slices.DeleteFunc(members.Members, func(m nomad.Member) bool { return m.Name != "server-3.global" })
			json.NewEncoder(w).Encode(members)
		}, nomadtest.On("members"))
		got := runAs(t, "nomadops", "status", "-wait", "0", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.log, `^nomadops: not yet: server-3.global is isolated: [^;]*; region global has no server to spare$`)
		matches(t, runAs(t, "nomadops", "diff", "-address", addresses(cluster)).out, `\Aserver-3.global: isolated from the other servers; check its gossip key and port 4648\n3 of 3`)

		got = run(t, cluster.Agent("server-1"), "status", "-wait", "0", "-all-checked=false") // The others cannot be found at their IP address.
		assert.Zero(t, got.code)
		const unchecked = `not checked: server-2.global, server-3.global: another agent responds at its address$`
		matches(t, got.out, `\Aglobal: server-1 leads, 1 more can fail safely; 3 of 3 servers alive, 2 of them only according to the leader\n  `+unchecked)
		matches(t, run(t, cluster.Agent("server-1"), "status", "-json").log, `^nomadops: global: `+unchecked)
	})
}

// TestNotCheckedNamesEveryServer reaches the region only through one address at which no server is
// guessed, as with a proxy. The server that responds there is not checked either.
func TestNotCheckedNamesEveryServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(9))
		for _, args := range [][]string{{"status"}, {"status", "-wait", "0", "-all-checked=false"}} {
			got := run(t, cluster.Agent("server-1"), append(args, "-port", "1")...)
			assert.Zero(t, got.code, got.log)
			matches(t, got.out,
				`^  not checked: server-1.global: it responded only through http://\S+, which may be a proxy`,
				`^  not checked: (server-[2-8].global, ){7}server-9.global: .*refused$`)
		}
		assert.NotContains(t, runAs(t, "nomadops", "status", "-address", addresses(cluster)).out, "not checked")
	})
}

// TestJSONWithoutLeader checks for a note, because no server's object says that the region has no
// leader.
func TestJSONWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		args := []string{"status", "-json", "-address", addresses(cluster)}
		assert.Empty(t, runAs(t, "nomadops", args...).log)
		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		got := runAs(t, "nomadops", args...)
		assert.Equal(t, 1, got.code)
		assert.Equal(t, "nomadops: global: no cluster leader\n", got.log)
		assert.Regexp(t, `^(\{.*\}\n){3}$`, got.out)
	})
}

// TestDeadAddressAndRefusedToken has a first address that is dead, and others that refuse the token.
// The message gives both reasons, but the first one decides how long the command waits.
func TestDeadAddressAndRefusedToken(t *testing.T) {
	const token = "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a"
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		cluster.Agent("server-1").Stop()
		want := cluster.URL("server-1") + ": connection refused; " + cluster.URL("server-2") + ": Permission denied"
		for line, wait := range map[string]time.Duration{
			"status": 0, "status -nodes": 0, "status -wait 1m": time.Minute, "diff": 0, "logs": 0,
		} {
			started := time.Now()
			got := runAs(t, "nomadops", append(strings.Fields(line), "-token", token, "-address", addresses(cluster))...)
			assert.Equal(t, 2, got.code, line)
			assert.Equal(t, wait, time.Since(started).Truncate(time.Second), line)
			assert.Equal(t, 1, strings.Count(got.log, want), "%s: %s", line, got.log)
			assert.NotContains(t, got.log, token, line)
		}
	})
}

// TestNoMatchingServer checks that a filter without a match does not hide the problems of a region.
func TestNoMatchingServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const noMatch = "nomadops: no matching server was found\n"
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		args := []string{"status", "-status", "left", "-address", addresses(cluster)}
		assert.Equal(t, result{1, "", noMatch}, runAs(t, "nomadops", args...))

		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		got := runAs(t, "nomadops", args...)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^global: NO LEADER.*1 of 3 servers alive`, `^  server-2.global, server-3.global `)
		assert.NotContains(t, got.out, "NAME")
		assert.True(t, strings.HasSuffix(got.log, noMatch), got.log)

		got = runAs(t, "nomadops", append(args, "-json")...)
		assert.Equal(t, 1, got.code)
		assert.Empty(t, got.out)
		matches(t, got.log, `^nomadops: global: .*leader`, `^nomadops: server-3.global `)
	})
}
