package docs

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// buildTaggedRestart builds the manual's rolling restart with addressFromTag, and without a minimum
// healthy time. It times out after the duration in the environment variable WAIT.
func buildTaggedRestart(t *testing.T) program {
	source := restartProgram(t).
		replace(t, "restart, logReason)", "restart, logReason, survey.WithMinHealthyTime(0), "+addressFromTag+")").
		replace(t, "ctx, cancel := context.WithTimeout(context.Background(), time.Hour)", `
			timeout, err := time.ParseDuration(os.Getenv("WAIT"))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(context.Background(), timeout)`)
	return buildProgram(t, source)
}

// restartSimulated runs the manual's rolling restart with a command that restarts a simulated server.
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
