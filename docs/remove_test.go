package docs

import (
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestRemoveDeadServer covers what the real agents of TestProgramsOnRealServers cannot show, such as
// the status "failed", which a dead server keeps only since Nomad 2.0.
//
// Each simulated agent has its own port, so the program can reach only the one in NOMAD_ADDR.
func TestRemoveDeadServer(t *testing.T) {
	skipIfShort(t)
	remove := buildProgram(t, removeProgram(t))

	// start returns a cluster that server-1 leads, and in which server-4 has failed.
	start := func(t *testing.T) (cluster *nomadtest.Cluster, env []string) {
		cluster = nomadtest.New(t, nomadtest.Servers(5), nomadtest.Servers(1, nomadtest.Region("eu")))
		require.True(t, cluster.Agent("server-1").TakeLead())
		cluster.Agent("server-4").Stop()
		return cluster, []string{"NOMAD_ADDR=" + cluster.URL("server-1")}
	}
	requireRefusal := func(t *testing.T, cluster *nomadtest.Cluster, env []string, name, reason string) {
		t.Helper()
		output, err := remove.run(t, env, name)
		require.EqualError(t, err, "exit status 1", name)
		require.Contains(t, output, reason)
		for _, agent := range cluster.Agents() {
			for _, request := range agent.Requests() {
				require.NotEqual(t, "/v1/agent/force-leave", request.Path)
			}
		}
	}

	t.Run("failed and left servers", func(t *testing.T) {
		cluster, env := start(t)
		cluster.Agent("server-5").Leave()
		for _, name := range []string{"server-4.global", "server-5.global"} {
			output, err := remove.run(t, env, name)
			require.NoError(t, err)
			assert.Equal(t, "removed "+name+"\n", output)
		}
		assert.Equal(t, map[string]nomad.MemberStatus{
			"server-1.global": nomad.StatusAlive,
			"server-2.global": nomad.StatusAlive,
			"server-3.global": nomad.StatusAlive,
			"server-6.eu":     nomad.StatusAlive,
		}, memberStatuses(t, cluster.Client("server-1")))
	})

	t.Run("wrong names", func(t *testing.T) {
		cluster, env := start(t)
		cluster.Agent("server-6").Stop()
		for name, reason := range map[string]string{
			"server-1.global": "server-1.global is still running",
			"server-2.global": "server-2.global is listed as alive",
			"server-9.global": `region global has no member named "server-9.global"`,
			"server-4":        `region global has no member named "server-4"`,
			"server-6.eu":     `region global has no member named "server-6.eu"`,
		} {
			requireRefusal(t, cluster, env, name, reason)
		}
	})

	t.Run("replaced servers", func(t *testing.T) {
		cluster, env := start(t)
		cluster.AddServer("same-id").SetTag("id", cluster.Agent("server-4").ServerID())
		requireRefusal(t, cluster, env, "server-4.global", "same-id.global has the ID or address of server-4.global")

		cluster.Agent("server-5").Leave()
		_, port, err := net.SplitHostPort(cluster.Agent("server-5").RPCAddr())
		require.NoError(t, err)
		cluster.AddServer("same-address").SetTag("port", port)
		requireRefusal(t, cluster, env, "server-5.global", "same-address.global has the ID or address of server-5.global")
	})

	t.Run("no quorum", func(t *testing.T) {
		cluster, env := start(t)
		for _, name := range []string{"server-2", "server-3", "server-5"} {
			cluster.Agent(name).Stop()
		}
		requireRefusal(t, cluster, env, "server-4.global", "removing a server requires a leader")
	})

	t.Run("only a follower can be reached", func(t *testing.T) {
		cluster, _ := start(t)
		env := []string{"NOMAD_ADDR=" + cluster.URL("server-2")}
		requireRefusal(t, cluster, env, "server-4.global", "cannot reach the leader's HTTP API")
	})

	// The program waits 10 s in each of the following cases, so they run at the same time.
	t.Run("the leader keeps the member", func(t *testing.T) {
		t.Parallel()
		cluster, env := start(t)
		leader := cluster.Agent("server-1")
		leader.Inject(nomadtest.Status(200, ""), nomadtest.On("force-leave"))
		leader.Inject(nomadtest.Status(200, fmt.Sprintf("[%q]", leader.RPCAddr())), nomadtest.On("/v1/status/peers"))
		output, err := remove.run(t, env, "server-4.global")
		require.Error(t, err)
		assert.Contains(t, output, "server-4.global is still a member")
	})

	t.Run("Raft keeps the server", func(t *testing.T) {
		t.Parallel()
		cluster, env := start(t)
		address := cluster.Agent("server-4").RPCAddr()
		cluster.Agent("server-1").Inject(nomadtest.Status(200, fmt.Sprintf("[%q]", address)), nomadtest.On("/v1/status/peers"))
		output, err := remove.run(t, env, "server-4.global")
		require.Error(t, err)
		assert.Contains(t, output, address+" is still a Raft peer")
	})
}
