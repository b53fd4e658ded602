package ops

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

func TestDiff(t *testing.T) {
	t.Parallel()
	got := runAs(t, "nomadops", "diff", "-demo")
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^server-3.global: does not respond: .*refused\nserver-5.global: isolated from the other servers; check its gossip key and port 4648\n5 of 6 servers compared, 1 setting differs\n\n`+
		`SERVER +SETTING +VALUE +OTHERS\nserver-4.global  Server.RaftMultiplier  5      1$`)
	assert.Equal(t, 2, strings.Count(got.out, "server-5.global"), "one problem is reported once, and its server has a row")
}

// TestAddresses has two servers and a client that share an IP address.
func TestAddresses(t *testing.T) {
	t.Parallel()
	cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.ClientAgents(1))
	got := run(t, cluster.Agent("server-1"), "diff")
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^server-2.global: cannot be queried: another agent responds at its address; its address was guessed, so list all servers in -address, or set their HTTP port with -port$`)
	got = runAs(t, "nomadops", "diff", "-address", cluster.URL("client-1")+","+cluster.URL("server-2")+","+cluster.URL("server-1"))
	assert.Zero(t, got.code, got.out)
	matches(t, got.out, `^the same view of the cluster from 2 servers\n2 of 2 servers compared, 0 settings differ$`)

	got = runAs(t, "nomadops", "diff", "-address", cluster.URL("server-1")+","+refusingAddress(t))
	matches(t, got.out, "^server-2.global: cannot be queried") // an agent that is down elsewhere does not stand for it
	cluster.Agent("server-2").Stop()
	matches(t, run(t, cluster.Agent("server-1"), "diff").out, `^server-2.global: failed$`)
	got = runAs(t, "nomadops", "diff", "-address", cluster.URL("server-1")+","+cluster.URL("server-2"))
	matches(t, got.out, `^server-2.global: does not respond: .*connection refused$`)

	alone := nomadtest.New(t, nomadtest.ClientAgents(1), nomadtest.Servers(1))
	matches(t, run(t, alone.Agent("client-1"), "diff").out, `^server-1.global: cannot be queried: another agent`)
}

// TestFewerServers has a server that is marked as left, though it has died, and named agents that refuse the request or do not respond.
func TestFewerServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(4))
		cluster.Agent("server-4").Leave()
		got := runAs(t, "nomadops", "diff", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^server-4.global: left: start it, or remove it`, `^3 of 4 servers compared`)
		assert.NotContains(t, got.out, "the same view")

		other := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		whole := nomadtest.New(t, nomadtest.Servers(2))
		assert.Zero(t, runAs(t, "nomadops", "diff", "-address", addresses(whole)).code)
		got = runAs(t, "nomadops", "diff", "-address", addresses(whole)+","+other.URL())
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^`+other.URL()+`: it refuses the ACL token, .* another cluster$`)
	})
}

// TestTwoParties cuts a pool in two halves.
func TestTwoParties(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		cluster.Partition("server-4", "server-5")
		cluster.Agent("server-2").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			old := httptest.NewRecorder() // it has not heard of server-5 yet
			next(old, r)
			io.WriteString(w, strings.ReplaceAll(old.Body.String(), "server-5.global", "server-9.global"))
		}, nomadtest.On("members"))
		got := runAs(t, "nomadops", "diff", "-only", "views", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^server-4.global, server-5.global: isolated from the other servers; check its gossip key and port 4648\nserver-2.global: sees the cluster differently: server-5.global unknown, server-9.global failed\n\nSERVER`)
	})
}

// TestRegions has a healthy federation, whose regions are set up differently, and the names that status prints.
func TestRegions(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Debug(), nomadtest.Servers(2),
			nomadtest.Servers(2, nomadtest.Region("eu"), nomadtest.Config("Server.RaftMultiplier", 5)))
		addresses := addresses(cluster)
		got := runAs(t, "nomadops", "diff", "-write", "state", "-address", addresses)
		assert.Zero(t, got.code, got.out)
		matches(t, got.out, `^the same view of the cluster from 4 servers\n4 of 4 servers compared, 0 settings differ$`)
		got = runAs(t, "nomadops", "diff", "-write", "state", "-address", addresses)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `^nomadops: state already exists$`)
		assert.Zero(t, runAs(t, "nomadops", "diff", "-only", "configuration", "-write", "state", "-f", "-address", addresses).code)

		got = runAs(t, "nomadops", "diff", "-region", "eu", "-baseline", "state", "-address", addresses)
		assert.Zero(t, got.code, got.out)
		matches(t, got.out, `^2 of 2 servers compared, 0 settings differ$`)
		assert.NotContains(t, got.out, "global")
		got = runAs(t, "nomadops", "diff", "-region", "mars", "-address", addresses)
		assert.Equal(t, result{2, "", "nomadops: unknown region \"mars\"; known regions: eu, global\n"}, got)
		for _, name := range []string{"server-3", "server-3.eu", cluster.Agent("server-1").ServerID()} {
			assert.Zero(t, run(t, cluster.Agent("server-1"), "profile", "-type", "heap", "-server-id", name).code, name)
		}
	})
}

func TestRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		views := []string{"diff", "-only", "views", "-address", agent.URL(), "-every", "20s"}
		for _, args := range [][]string{views, append(views, "-json")} {
			agent.Inject(nomadtest.Status(500, "broken"), nomadtest.On("members"), nomadtest.For(time.Second))
			got := follow(t, func() {}, "nomadops", args...)
			assert.Zero(t, got.code)
			matches(t, got.log, `^nomadops: http\S+: broken$`)
			assert.Len(t, regexp.MustCompile(`(?m)^(\{"time":")?2000-01-01[T ]\d\d:`).FindAllString(got.out, -1), map[bool]int{true: 4, false: 3}[len(args) == len(views)])
		}
	})
}

// stateCluster has the servers of testdata/drift-state.json, which commit f899b5d wrote.
func stateCluster(t *testing.T) string {
	cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Names("server-1")),
		nomadtest.Servers(1, nomadtest.Names("server-2"), nomadtest.Config("Server.RaftMultiplier", 5)), nomadtest.Config("Server.RaftMultiplier", 1))
	return addresses(cluster)
}

// TestVersions compares servers of different versions. What only one of them knows, or has by default, is no difference.
func TestVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const version = `(?m)^server-2.global +Version.Version +1.11.3 +1.8.4$`
		path := filepath.Join(t.TempDir(), "state")
		before := nomadtest.New(t, nomadtest.Servers(2), nomadtest.Version("1.8.4"), nomadtest.Expect(1))
		assert.Zero(t, runAs(t, "nomadops", "diff", "-write", path, "-address", addresses(before)).code)
		cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Version("1.8.4")),
			nomadtest.Servers(1, nomadtest.Version("1.11.3"), nomadtest.Config("TLSConfig.Checksum", "its own")))
		for _, args := range [][]string{{"diff"}, {"diff", "-baseline", path}} {
			got := runAs(t, "nomadops", append(args, "-address", addresses(cluster))...)
			assert.Equal(t, 1, got.code)
			matches(t, got.out, `^2 of 2 servers compared, 1 setting differs$`, version)
		}
		cluster = nomadtest.New(t, nomadtest.Servers(1, nomadtest.Version("1.8.4")), nomadtest.Servers(1, nomadtest.Version("1.11.3"),
			nomadtest.Config("Server.RaftMultiplier", 5), nomadtest.Config("Client.Meta", map[string]string{"rack": "1"}), nomadtest.Config("Client.Enabled", true)))
		got := runAs(t, "nomadops", "diff", "-address", addresses(cluster))
		matches(t, got.out, version, `^server-2.global +Server.RaftMultiplier +5 +\(not set\)$`, `^server-2.global +Client.Meta\[rack\] +1 +\(not set\)$`)
	})
}

// TestBaselineOfOtherTools reads a state as it was written, and as spreadsheets and Windows save it.
func TestBaselineOfOtherTools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addresses := stateCluster(t)
		text, err := os.ReadFile("testdata/drift-state.json")
		require.NoError(t, err)
		number, boolean := regexp.MustCompile(`: (\d+)(,?\n)`), regexp.MustCompile(`: (true|false)(,?\n)`)
		path := filepath.Join(t.TempDir(), "state.json")
		forms := map[string][]byte{
			"as written":      text,
			"numbers as text": number.ReplaceAll(text, []byte(`: "$1"$2`)), "fractions": number.ReplaceAll(text, []byte(`: $1.0$2`)),
			"exponents": number.ReplaceAll(text, []byte(`: ${1}E+0$2`)), "flags as text": boolean.ReplaceAllFunc(text, func(b []byte) []byte {
				return []byte(strings.NewReplacer("true", `"TRUE"`, "false", `"FALSE"`).Replace(string(b)))
			}),
		}
		maps.Copy(forms, windowsEncodings(t, strings.ReplaceAll(string(text), "\n", "\r\n")))
		for name, changed := range forms {
			require.NoError(t, os.WriteFile(path, changed, 0o600))
			got := runAs(t, "nomadops", "diff", "-only", "configuration", "-baseline", path, "-address", addresses)
			assert.Zero(t, got.code, "%s: %s%s", name, got.out, got.log)
			matches(t, got.out, `^2 of 2 servers compared, 0 settings differ$`)
		}
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(string(text), `"RaftMultiplier": 5`, `"RaftMultiplier": 7`)), 0o600))
		got := runAs(t, "nomadops", "diff", "-only", "configuration", "-baseline", path, "-address", addresses)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^SERVER +SETTING +VALUE  BEFORE\nserver-2.global  Server.RaftMultiplier  5      7$`)
	})
}

// TestViewsHaveNoBaseline does not take servers whose configurations are not compared for gone.
func TestViewsHaveNoBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := runAs(t, "nomadops", "diff", "-only", "views", "-baseline", "testdata/drift-state.json", "-address", stateCluster(t))
		assert.Zero(t, got.code, got.log)
		assert.NotContains(t, got.out, "gone")
	})
}

func TestBaseline(t *testing.T) {
	const planted = "pl4nted-s3cret"
	agent := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Config("ACL.ReplicationToken", planted),
		nomadtest.Config("Consuls", []map[string]any{{"Name": "default", "Token": planted, "Addr": "127.0.0.1:8500"}})).Agent("server-1")
	t.Setenv("NOMAD_TOKEN", nomadtest.ManagementToken)
	file := filepath.Join(t.TempDir(), "state.json")
	got := run(t, agent, "diff", "-write", file)
	assert.Zero(t, got.code, got.log)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.NotContains(t, string(text), planted)
	assert.Zero(t, run(t, agent, "diff", "-baseline", file, "-all").code, "unchanged secrets do not differ")

	require.NoError(t, os.WriteFile(file, []byte(strings.ReplaceAll(string(text), "server-1.global", "server-9.global")), 0o600))
	got = run(t, agent, "diff", "-baseline", file)
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^server-9.global  \(server\)  gone   in the pool$`, "the server is not in the baseline$")
}

// TestServersThatAreAlike has servers with a zone and a token for Consul of their own. It is a difference only if one has none.
func TestServersThatAreAlike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := func(own, level string, others ...string) nomadtest.Option {
			return nomadtest.Servers(1, nomadtest.Config("Server.RedundancyZone", own), nomadtest.Config("LogLevel", level),
				nomadtest.Config("Consuls", []map[string]any{{"Name": "default", "Token": own}}), nomadtest.Config("Server.ServerJoin.RetryJoin", others))
		}
		cluster := nomadtest.New(t, nomadtest.Expect(3), server("a", "INFO", "b", "c"), server("b", "info", "a", "c"), server("c", "INFO", "b", "a"))
		got := runAs(t, "nomadops", "diff", "-only", "configuration", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.out)
		matches(t, runAs(t, "nomadops", "diff", "-only", "configuration", "-all", "-address", addresses(cluster)).out, "Server.RedundancyZone")
		cluster = nomadtest.New(t, nomadtest.Expect(2), server("a", "INFO"), server("", "INFO"))
		matches(t, runAs(t, "nomadops", "diff", "-only", "configuration", "-address", addresses(cluster)).out, "2 settings differ$", "Server.RedundancyZone", `Consuls\[0\].Token`)
	})
}

// TestNewServerThatIsCutOff is said not to be in the baseline although it has another problem.
func TestNewServerThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "state")
		assert.Zero(t, runAs(t, "nomadops", "diff", "-only", "configuration", "-write", path, "-address", addresses(nomadtest.New(t, nomadtest.Servers(2)))).code)
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Partition("server-3")
		got := runAs(t, "nomadops", "diff", "-baseline", path, "-address", addresses(cluster))
		matches(t, got.out, "^server-3.global: isolated", "^server-3.global: its configuration was not compared: the server is not in the baseline$")
	})
}

// TestDiffHearsAllWitnesses has the first agent cut off, an agent in no pool with the others, and a proxy as the only way to a server.
func TestDiffHearsAllWitnesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		got := run(t, cluster.Agent("server-1"), "diff", "-port", "1")
		matches(t, got.out, `\Aserver-2.global, server-3.global: cannot be queried at its guessed address: .*refused; list .* -address, or set their HTTP port with -port\n1 of 3 servers compared`)

		alone := cluster.AddServer("alone", nomadtest.Unjoined())
		cluster.Partition("server-1")
		got = runAs(t, "nomadops", "diff", "-only", "views", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `\Aserver-1.global: isolated from the other servers; check its gossip key and port 4648\n`+alone.URL()+`: it responds as alone.global, which is not in the same gossip pool as the other agents\n\n`)
	})
}

func TestWriteSaysWhyNoServerSentItsConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		got := run(t, agent, "diff", "-write", "-", "-only", "views")
		assert.Equal(t, 2, got.code)
		assert.Contains(t, got.log, "-write and -only views cannot be used together")
		assert.Empty(t, agent.Requests())

		got = run(t, agent, "diff", "-write", "-", "-token", nomadtest.NodeReadToken)
		assert.Equal(t, 2, got.code)
		assert.Empty(t, got.out)
		matches(t, got.log, `^nomadops: server-1.global: .* agent:read\nnomadops: no server sent its configuration`)
	})
}

func TestConfigurationOfServerThatHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		args := []string{"diff", "-only", "configuration", "-json", "-address", addresses(cluster)}
		assert.Equal(t, result{}, runAs(t, "nomadops", args...))
		cluster.Agent("server-3").Leave()
		const note = "nomadops: server-3.global has left, and its configuration was not compared\n"
		assert.Equal(t, result{1, "", note}, runAs(t, "nomadops", args...))
		assert.Contains(t, runAs(t, "nomadops", "diff", "-h").out, "and with 1 if that server has left")
	})
}
