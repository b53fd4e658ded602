package docs

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// buildTaggedRestart builds the guide's rolling restart with addressFromTag in place of the minimum
// healthy time. Each wait times out after the duration in the environment variable WAIT.
func buildTaggedRestart(t *testing.T) program {
	source := restartProgram(t).
		replace(t, "survey.WithMinHealthyTime(30*time.Second)", addressFromTag).
		replace(t, "ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)", `
			timeout, err := time.ParseDuration(os.Getenv("WAIT"))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)`)
	return buildProgram(t, source)
}

// restartSimulated runs the guide's rolling restart with a command that restarts a simulated server.
// It returns the names that the command was given, and the program's output.
func restartSimulated(t *testing.T, p program, cluster *nomadtest.Cluster, env []string, region string) (names []string, output string, err error) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("the program runs its command with sh")
	}
	cmd := p.command(t, env, region, `echo "command: $SERVER_NAME" && read -r line`)
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())

	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		t.Log(lines.Text())
		output += lines.Text() + "\n"
		if name, isCommand := strings.CutPrefix(lines.Text(), "command: "); isCommand {
			names = append(names, name)
			if server := cluster.Agent(name); server.Running() {
				server.Stop()
				server.Start()
			}
			fmt.Fprintln(stdin)
		}
	}
	return names, output, cmd.Wait()
}

// TestRollingRestartSkipsRemovedServer restarts the region eu through a server of another region,
// which still lists a server as left that eu has removed.
func TestRollingRestartSkipsRemovedServer(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	restart := buildTaggedRestart(t)
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(4, nomadtest.Region("eu")))
	tagAddresses(cluster)
	cluster.Agent("server-5").Leave()

	// Simulated servers share one list of members, so the outdated list has to be injected.
	global := cluster.Agent("server-1")
	var outdated json.RawMessage
	_, err := global.Client().Do(t.Context(), &nomad.Request{Path: "/v1/agent/members"}, &outdated)
	require.NoError(t, err)
	global.Inject(nomadtest.Status(200, string(outdated)), nomadtest.On("members"))
	eu := cluster.Client("server-2")
	require.NoError(t, eu.Agent.ForceLeave(t.Context(), "server-5.eu", nomad.RemoveFromMembers()))
	require.NotContains(t, memberStatuses(t, eu), "server-5.eu")
	require.Equal(t, nomad.StatusLeft, memberStatuses(t, global.Client())["server-5.eu"])

	names, output, err := restartSimulated(t, restart, cluster, []string{"NOMAD_ADDR=" + global.URL(), "WAIT=1m"}, "eu")
	require.NoError(t, err)
	assert.Contains(t, output, "skipping server-5.eu, which is listed as left")
	assert.Equal(t, 1, strings.Count(output, "skipping"), "servers of other regions are not named")
	assert.ElementsMatch(t, []string{"server-2.eu", "server-3.eu", "server-4.eu"}, names)
}
