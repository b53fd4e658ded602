package docs

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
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
			assert.Regexp(t, `\A.* server-2.global may still list `+name+`: .*\n`+
				`.* server-3.global may still list `+name+`: .*\nremoved `+name+`\n\z`, output)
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

// TestRemoveAtFollowers has followers that ignore the leader's prune of server-5. In each row
// of the table, server-4 lists it as failed, and the row decides what server-2 does.
func TestRemoveAtFollowers(t *testing.T) {
	skipIfShort(t)
	const name = "server-5.global"
	source := removeProgram(t).replace(t, "survey.Run(ctx, client)", "survey.Run(ctx, client, "+addressFromTag+")")
	remove := buildProgram(t, source)

	for description, test := range map[string]struct {
		status     nomad.MemberStatus
		isReplaced bool
		refuses    string // the endpoint at which server-2 refuses the token
		warning    string
	}{
		"left":                 {status: nomad.StatusLeft},
		"alive":                {status: nomad.StatusAlive, warning: "it is listed as alive there"},
		"leaving":              {status: nomad.StatusLeaving, warning: "it is listed as leaving there"},
		"replaced":             {status: nomad.StatusLeft, isReplaced: true, warning: "server-3.global has its ID or address"},
		"the list is refused":  {status: nomad.StatusLeft, refuses: "members", warning: "it is not accepting requests yet"},
		"the prune is refused": {status: nomad.StatusLeft, refuses: "force-leave", warning: "Permission denied"},
	} {
		t.Run(description, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.Servers(1, nomadtest.Region("eu")))
			require.True(t, cluster.Agent("server-1").TakeLead())
			cluster.AddServer("down").Stop()
			tagAddresses(cluster)
			self, err := cluster.Client("server-5").Agent.Self(t.Context())
			require.NoError(t, err)
			cluster.Agent("server-5").Stop()

			dead := self.Member
			dead.Status = nomad.StatusFailed
			cluster.Agent("server-4").Inject(testkit.KeepMember(dead))
			cluster.Agent("server-6").Inject(testkit.KeepMember(dead))
			follower := cluster.Agent("server-2")
			if test.refuses != "" {
				follower.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On(test.refuses))
			}
			dead.Status = test.status
			if test.isReplaced {
				dead.Tags = maps.Clone(dead.Tags)
				dead.Tags["id"] = cluster.Agent("server-3").ServerID()
			}
			follower.Inject(testkit.KeepMember(dead))

			env := []string{"NOMAD_ADDR=" + cluster.URL("server-1")}
			if test.status == nomad.StatusAlive {
				env = []string{"NOMAD_ADDR=" + follower.URL()} // The survey then has the dead server as alive.
			}
			output, err := remove.run(t, env, name)
			require.NoError(t, err)
			if test.warning == "" {
				assert.Equal(t, "removed "+name+"\n", output)
				assert.Equal(t, []string{"server-1", "server-2", "server-4"}, pruners(cluster))
			} else {
				assert.Regexp(t, `\A.* server-2.global may still list `+name+`: .*`+test.warning+`.*\nremoved `+name+`\n\z`, output)
				assert.Equal(t, []string{"server-1", "server-4"}, pruners(cluster))
			}
			assert.NotContains(t, memberStatuses(t, cluster.Client("server-4")), name)

			output, err = remove.run(t, env, name)
			require.Error(t, err)
			assert.Contains(t, output, "has no member named")
		})
	}

	t.Run("a follower responds but is listed as failed", func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		require.True(t, cluster.Agent("server-1").TakeLead())
		tagAddresses(cluster)
		cluster.Agent("server-5").Stop()
		self, err := cluster.Client("server-4").Agent.Self(t.Context())
		require.NoError(t, err)
		self.Member.Status = nomad.StatusFailed
		cluster.Agent("server-2").Inject(testkit.KeepMember(self.Member))
		cluster.Agent("server-4").Inject(testkit.KeepMember(nomad.Member{Name: name, Status: nomad.StatusLeft}))

		_, err = remove.run(t, []string{"NOMAD_ADDR=" + cluster.URL("server-2")}, name)
		require.NoError(t, err)
		assert.Equal(t, []string{"server-1", "server-4"}, pruners(cluster))
	})

	t.Run("the server comes back", func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		leader := cluster.Agent("server-1")
		require.True(t, leader.TakeLead())
		tagAddresses(cluster)
		dead := cluster.Agent("server-5")
		dead.Stop()
		cluster.Agent("server-2").Inject(testkit.KeepMember(nomad.Member{Name: name, Status: nomad.StatusLeft}))
		// The request for the peers is the last one before the program turns to the followers.
		leader.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			dead.Start()
			nomadtest.Status(200, fmt.Sprintf("[%q]", leader.RPCAddr()))(w, r, next)
		}, nomadtest.On("/v1/status/peers"))

		output, err := remove.run(t, []string{"NOMAD_ADDR=" + leader.URL()}, name)
		require.NoError(t, err)
		assert.Contains(t, output, "server-2.global may still list "+name+": "+name+" has rejoined")
		assert.Equal(t, []string{"server-1"}, pruners(cluster))
		assert.Equal(t, nomad.StatusAlive, memberStatuses(t, leader.Client())[name])
	})

	t.Run("Raft keeps the server", func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		leader := cluster.Agent("server-1")
		require.True(t, leader.TakeLead())
		tagAddresses(cluster)
		dead := cluster.Agent("server-5")
		dead.Stop()
		cluster.Agent("server-2").Inject(testkit.KeepMember(nomad.Member{Name: name, Status: nomad.StatusLeft}))
		leader.Inject(nomadtest.Status(200, fmt.Sprintf("[%q]", dead.RPCAddr())), nomadtest.On("/v1/status/peers"))

		impatient := buildProgram(t, source.replace(t, "time.Sleep(time.Second)", "time.Sleep(time.Millisecond)"))
		output, err := impatient.run(t, []string{"NOMAD_ADDR=" + leader.URL()}, name)
		require.Error(t, err)
		assert.Contains(t, output, "is still a Raft peer")
		assert.Equal(t, []string{"server-1"}, pruners(cluster))
	})
}

// pruners returns the names of the servers that have accepted a call of ForceLeave.
func pruners(cluster *nomadtest.Cluster) []string {
	var names []string
	isAccepted := func(r nomadtest.Request) bool { return r.Path == "/v1/agent/force-leave" && r.Status == 200 }
	for _, agent := range cluster.Agents() {
		if slices.ContainsFunc(agent.Requests(), isAccepted) {
			names = append(names, agent.Name())
		}
	}
	return names
}
