package ops

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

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
		"-server-id all": `"all" does not select exactly one agent; give its full name or ID`, "-node-id all": `"all" does not select exactly one agent; give its full name or ID`,
		"-server-id server-1,server-2": `"server-1,server-2" does not select exactly one agent; give its full name or ID`,
		"-region eu":                   "the agent is in region global; select a server in eu with -server-id",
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
		assert.Equal(t, 1, Run(ctx, []string{"profile", "-duration", "60", "-address", agent.URL()}, &out, &log))
		matches(t, log.String(), `server-1 keeps profiling for another 50s, and refuses a new profile until then\n$`)
		agent.Inject(nomadtest.Status(500, "cpu profiling already in use"), nomadtest.On("pprof/"))
		matches(t, run(t, agent, "profile").log, "already in use; an earlier profile, .* is still running")
	})
	left, err := os.ReadDir(".")
	require.NoError(t, err)
	assert.Empty(t, left)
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
		assert.Equal(t, result{2, "", "nomadops: server-3: does not respond at " + cluster.URL("server-3") + ", nor within 2s through " +
			cluster.URL("server-1") + "; if it is only slow, raise -timeout\n"}, got)
		assert.Equal(t, 4*time.Second, time.Since(started), "exact in simulated time")
	})
}

func TestProfileOfShortNameWithoutNodeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs())
		cluster.Agent("server-3").Stop()
		profile := func(token, flag, name string) result {
			return run(t, cluster.Agent("server-1"), "profile", "-type", "heap", "-o", "-", "-token", token, flag, name)
		}
		for flag, name := range map[string]string{"-server-id": "server-2", "-node-id": "client-1"} {
			got := profile(nomadtest.AgentWriteToken, flag, name)
			assert.Equal(t, 2, got.code)
			matches(t, got.log, `; without node:read, give .* full name, .* full ID, and -region `)
		}
		got := profile(nomadtest.ManagementToken, "-server-id", "server-3")
		assert.Equal(t, 2, got.code)
		assert.NotContains(t, got.log, "node:read")
	})
}

func TestProfileInRegionThatDoesNotKnowToken(t *testing.T) {
	const unknown = "region eu does not know the ACL token$"
	for _, c := range []struct{ token, flags, want string }{
		{localToken, "-server-id server-2", unknown},
		{localToken, "-node-id web -region eu", unknown},
		{localToken, "-node-id web", "region eu does not know the ACL token, so the name could not be looked up"},
		{nomadtest.NodeReadToken, "-server-id server-2", "agent:write"},
		{nomadtest.ExpiredToken, "-server-id server-2.eu -region eu", "agent:write|expired"},
	} {
		synctest.Test(t, func(t *testing.T) {
			args := append([]string{"profile", "-type", "heap", "-o", "-", "-token", c.token}, strings.Fields(c.flags)...)
			got := run(t, newFederation(t).Agent("server-1"), args...)
			assert.Equal(t, 2, got.code)
			matches(t, got.log, c.want)
		})
	}
}
