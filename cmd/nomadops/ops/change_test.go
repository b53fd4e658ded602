package ops

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestJoin joins a server that starts late, one that nobody runs, and one with another key, to a pool that had three members
// before.
func TestJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomKey()))
		agent := cluster.Agent("server-1")
		late := cluster.AddServer("late", nomadtest.Unjoined())
		late.Stop()
		time.AfterFunc(time.Minute, late.Start)
		got := run(t, agent, "join", late.SerfAddr(), cluster.Agent("server-2").SerfAddr())
		assert.Zero(t, got.code, got.out)
		matches(t, got.out, `^all is joined: 4 members alive`)

		started := time.Now()
		got = run(t, agent, "join", cluster.Agent("server-2").SerfAddr(), "127.0.0.1:1")
		assert.Equal(t, 1, got.code, "the address that can be joined does not hide the other one")
		assert.GreaterOrEqual(t, time.Since(started), 2*time.Minute)
		matches(t, got.out, `^not joined\n  127.0.0.1:1: .*connection refused$`)
		assert.Equal(t, 1, strings.Count(got.log, "not yet: 127.0.0.1:1: "), got.log)

		started = time.Now()
		other := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Names("other")), nomadtest.GossipKey(randomKey()))
		got = run(t, agent, "join", cluster.Agent("server-2").SerfAddr(), other.Agent("other").SerfAddr())
		assert.Equal(t, 1, got.code)
		assert.Less(t, time.Since(started), time.Second, "waiting does not help")
		matches(t, got.out, `^not joined\n  127.0.0.1:\d+: it has another gossip key: `)

		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		got = run(t, agent, "join", "-timeout", "7s", late.SerfAddr())
		matches(t, got.out, `^not joined\n  there is no leader$`)
		cluster.Agent("server-3").Start()
		got = run(t, agent, "join", "-expect", "4", "-timeout", "10s")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  3 of 4 members are alive$`)
	})
}

// TestRefusedMember joins a server whose name a dead one has: the agent reports success, with a warning, and the pool does not have it.
func TestRefusedMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2))
		agent, address := cluster.Agent("server-1"), cluster.Agent("server-2").SerfAddr()
		agent.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) {
			io.WriteString(w, `{"num_joined":1,"error":"","warning":"joining without agent:write is deprecated"}`)
		}, nomadtest.On("/v1/agent/join"))
		got := run(t, agent, "join", "-timeout", "5s", "127.0.0.1:1", "server-2.global/"+address)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^not joined\n  127.0.0.1:1: it responds, but is no member: another server may have its name, also a dead one\n\n`)
		matches(t, got.log, `^nomadops: joining without agent:write is deprecated\nnomadops: not yet: 127.0.0.1:1: it responds, but is no member: .*\nnomadops: joined server-2.global/`+address+`\n$`)
		assert.Equal(t, 3, strings.Count(got.log, "\n"))
		assert.Zero(t, run(t, agent, "join", "localhost:"+address[strings.LastIndex(address, ":")+1:]).code)
	})
}

// TestUnnamedAgent profiles an agent without a configured name.
func TestUnnamedAgent(t *testing.T) {
	t.Chdir(t.TempDir())
	cluster := nomadtest.New(t, nomadtest.Debug(), nomadtest.Config("NodeName", ""), nomadtest.ClientAgents(1), nomadtest.Servers(1))
	assert.Zero(t, run(t, cluster.Agent("server-1"), "profile", "-type", "heap").code)
	assert.FileExists(t, "server-1-heap.pprof")
	assert.Zero(t, run(t, cluster.Agent("client-1"), "profile", "-type", "heap").code)
	assert.FileExists(t, cluster.Agent("client-1").NodeID()[:8]+"-heap.pprof")
}

// TestProfileOfOneAgent names several agents, one in another region, and one with a token that may not list the members.
func TestProfileOfOneAgent(t *testing.T) {
	t.Chdir(t.TempDir())
	cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Servers(2), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ClientAgents(1))
	agent := cluster.Agent("server-1")
	for args, want := range map[string]string{
		"-server-id all": `want the name or ID of one agent, and not "all"`, "-node-id all": `want the name or ID of one agent, and not "all"`,
		"-server-id server-1,server-2": `want the name or ID of one agent, and not "server-1,server-2"`,
		"-region eu":                   "the agent is in region global: name one in eu with -server-id",
	} {
		got := run(t, agent, append([]string{"profile", "-type", "heap", "-token", nomadtest.ManagementToken}, strings.Fields(args)...)...)
		assert.Equal(t, result{2, "", "nomadops: " + want + "\n"}, got)
	}
	for _, args := range []string{"-server-id leader", "-server-id server-2.global", "-node-id " + cluster.Agent("client-1").NodeID()} {
		got := run(t, agent, append([]string{"profile", "-type", "heap", "-f", "-token", nomadtest.AgentWriteToken}, strings.Fields(args)...)...)
		assert.Zero(t, got.code, got.log)
	}
}

// TestInterruptedProfile says that the agent goes on, and what its next refusal means.
func TestInterruptedProfile(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		agent.Inject(nomadtest.Stall(), nomadtest.On("pprof/"), nomadtest.Times(1)) // as it records
		ctx, interrupt := context.WithCancel(t.Context())
		time.AfterFunc(10*time.Second, interrupt)
		var out, log buffer
		assert.Equal(t, 1, Run(ctx, "nomadops", []string{"profile", "-seconds", "60", "-address", agent.URL()}, &out, &log))
		matches(t, log.String(), `server-1 goes on profiling for 50s and refuses another profile until then\n$`)
		agent.Inject(nomadtest.Status(500, "cpu profiling already in use"), nomadtest.On("pprof/"))
		matches(t, run(t, agent, "profile").log, "already in use: somebody else's profile has not ended, or one that was interrupted$")
	})
	left, err := os.ReadDir(".")
	require.NoError(t, err)
	assert.Empty(t, left)
}

// TestRotationNamesTheServer has a server not respond to a change of keys. Agents report only how many did.
func TestRotationNamesTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.GossipKey(randomKey()))
		agent := cluster.Agent("server-1")
		agent.Inject(nomadtest.Status(500, "3/4 nodes reported success"), nomadtest.On("keyring/install"))
		cluster.Agent("server-4").Inject(nomadtest.Reset()) // It has crashed, and the others have not noticed.
		key := filepath.Join(t.TempDir(), "key")
		got := runAs(t, "nomadops", "rotate-key", "-out", key, "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^install +failed .*3/4 nodes reported success: server-4.global: does not respond: .*$`)
		matches(t, got.log, `^nomadops: not rotated, but the servers work: repair this and run it again with -key-file `)
		assert.Equal(t, 1, strings.Count(got.out+got.log, "3/4"))
		text, err := os.ReadFile(key)
		require.NoError(t, err)
		assert.NotContains(t, got.out+got.log, strings.TrimSpace(string(text)))

		matches(t, run(t, nomadtest.New(t).Agent("server-1"), "rotate-key", "-out", key+"2").out, `^check +failed +gossip is not encrypted`)
		assert.NoFileExists(t, key+"2")
	})
}

// TestRotationWithoutADeadServer has a server that has died, which Nomad takes for one that has left. It could not return without the key.
func TestRotationWithoutADeadServer(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomKey()))
	cluster.Agent("server-3").Leave()
	got := run(t, cluster.Agent("server-1"), "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^check +failed +not ready: server-3.global would miss the change, because its status is left: start it, or remove it`)
}

// TestDigest has the digest that base64 -d key | sha256sum prints.
func TestDigest(t *testing.T) {
	assert.Equal(t, "630dcd29", digest(nomad.NewSecret("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")))
}

// TestJoinSaysWhyAtOnce is interrupted long before its time is over.
func TestJoinSaysWhyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		ctx, interrupt := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer interrupt()
		var log buffer
		assert.Equal(t, 2, Run(ctx, "nomadops", []string{"join", "-address", agent.URL(), "127.0.0.1:1"}, io.Discard, &log))
		matches(t, log.String(), `^nomadops: not yet: 127.0.0.1:1: .*connection refused$`)
	})
}

// TestProfileOfHungServer names the server that hangs, and not the one that forwards the request to it.
func TestProfileOfHungServer(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		args := []string{"profile", "-type", "heap", "-server-id", "server-3", "-address", addresses(cluster)}
		got := runAs(t, "nomadops", args...)
		assert.Zero(t, got.code, "only its HTTP hangs: %s", got.log)

		cluster.Agent("server-1").Inject(nomadtest.Stall(), nomadtest.On("pprof/"))
		started := time.Now()
		got = runAs(t, "nomadops", args...)
		assert.Equal(t, result{2, "", "nomadops: server-3: it does not respond at " + cluster.URL("server-3") + ", nor within 2s through " +
			cluster.URL("server-1") + ": a longer -timeout gives it more time\n"}, got)
		assert.Equal(t, 4*time.Second, time.Since(started), "exact in simulated time")
	})
}

// TestRotationNamesAHungServer says so before the first step, which waits for it.
func TestRotationNamesAHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomKey()))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		got := runAs(t, "nomadops", "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster))
		matches(t, got.log, `\Anomadops: server-3.global: it does not respond at its own address$`)
	})
}
