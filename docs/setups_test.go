package docs

import (
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// A setup is a way to give a program its agents. server-1 is the one server that may be dead.
type setup struct {
	name   string
	agents []string // the agents in NOMAD_ADDR
}

var (
	oneServer   = setup{"one server", []string{"server-2"}}
	deadFirst   = setup{"a dead server first", []string{"server-1", "server-2", "server-3"}}
	clientFirst = setup{"a client agent first", []string{"client-1", "server-1", "server-2", "server-3"}}
	clientAlone = setup{"a client agent alone", []string{"client-1"}}
)

// start returns a cluster of three servers that server-3 leads and one client agent, and the
// environment of a program in this setup.
func (s setup) start(t *testing.T) (cluster *nomadtest.Cluster, env []string) {
	cluster = nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	require.True(t, cluster.Agent("server-3").TakeLead())
	tagAddresses(cluster)
	var addresses []string
	for _, name := range s.agents {
		addresses = append(addresses, cluster.URL(name))
	}
	return cluster, []string{"NOMAD_ADDR=" + strings.Join(addresses, ",")}
}

// buildExample builds a program in the folder examples.
func buildExample(t *testing.T, name string) program {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "main.exe")
	output, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, "../examples/"+name).CombinedOutput()
	require.NoError(t, err, "%s", output)
	return program(binary)
}

// TestProgramsInEachSetup runs the programs that act on servers in each setup that the manual
// recommends. A program either does its job, or changes nothing and ends with the cause.
func TestProgramsInEachSetup(t *testing.T) {
	skipUnlessAll(t)
	t.Parallel()
	agent := buildExample(t, "agent")
	reaper := buildExample(t, "reaper")
	remove := buildProgram(t, removeProgram(t).
		replace(t, "maintain.Remove(ctx, client, name)", "maintain.Remove(ctx, client, name, "+addressFromTag+")").
		replace(t, `nomad/maintain"`, `nomad/maintain"; "github.com/nomad-go/nomad/survey"`))
	restart := buildTaggedRestart(t)

	// An attempt runs a program in a setup. It returns what the program did to the cluster, and the
	// program's output and error.
	type attempt func(*testing.T, setup) (effect, output string, err error)

	// The effect of a program that deals with a dead server is the status of that server afterwards.
	onDeadServer := func(p program, args ...string) attempt {
		return func(t *testing.T, s setup) (string, string, error) {
			cluster, env := s.start(t)
			cluster.Agent("server-1").Stop()
			leader := cluster.Client("server-3")
			require.Equal(t, nomad.StatusFailed, memberStatuses(t, leader)["server-1.global"])
			output, err := p.run(t, env, args...)
			status, isListed := memberStatuses(t, leader)["server-1.global"]
			if !isListed {
				return "removed", output, err
			}
			return string(status), output, err
		}
	}
	attempts := map[string]attempt{
		"agent":  onDeadServer(agent, "-force-leave", "server-1.global"),
		"reaper": onDeadServer(reaper, "-once", "-keep=2", "-after=100ms", "-interval=50ms"),
		"remove": onDeadServer(remove, "server-1.global"),

		// The effect of the rolling restart is the list of the servers that it restarted.
		"restart": func(t *testing.T, s setup) (string, string, error) {
			cluster, env := s.start(t)
			wait := "WAIT=5m"
			if s.name == deadFirst.name {
				cluster.Agent("server-1").Stop()
				wait = "WAIT=10s"
			}
			names, output, err := restartSimulated(t, restart, cluster, append(env, wait), "global")
			return strings.Join(names, " "), output, err
		},
	}

	const allServers = "server-1.global server-2.global server-3.global"
	var running sync.WaitGroup
	for _, test := range []struct {
		program string
		setup   setup
		effect  string
		cause   string // a part of the last line of a program that fails
	}{
		{"agent", oneServer, "left", ""},
		{"agent", deadFirst, "left", ""},
		{"agent", clientFirst, "left", ""},
		{"agent", clientAlone, "failed", "this agent is not a server"},
		{"reaper", oneServer, "left", ""},
		{"reaper", deadFirst, "left", ""},
		{"reaper", clientFirst, "left", ""},
		{"reaper", clientAlone, "failed", "server not enabled"},
		{"remove", oneServer, "removed", ""},
		{"remove", deadFirst, "removed", ""},
		{"remove", clientFirst, "removed", ""},
		{"remove", clientAlone, "removed", ""},
		{"restart", oneServer, allServers, ""},
		{"restart", deadFirst, "", "timed out: server-1.global failed"},
		{"restart", clientFirst, allServers, ""},
		{"restart", clientAlone, allServers, ""},
	} {
		// The programs mostly wait, so more of them run at once than t.Parallel would allow.
		running.Go(func() {
			t.Run(test.program+"/"+test.setup.name, func(t *testing.T) {
				effect, output, err := attempts[test.program](t, test.setup)
				assert.Equal(t, test.effect, effect)
				if test.cause == "" {
					assert.NoError(t, err)
					return
				}
				assert.EqualError(t, err, "exit status 1")
				lines := strings.Split(strings.TrimSpace(output), "\n")
				assert.Contains(t, lines[len(lines)-1], test.cause)
			})
		})
	}
	running.Wait()
}
