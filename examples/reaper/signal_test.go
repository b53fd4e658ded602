//go:build unix

package main

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestMain also runs the program, for tests that need a process.
func TestMain(m *testing.M) {
	if os.Getenv("REAPER_TEST_PROGRAM") != "" {
		main()
		return
	}
	testkit.ClearEnvironment()
	m.Run()
}

// reaperCommand returns a command that runs the reaper at server-1, for two minutes at most.
func reaperCommand(t *testing.T, cluster *nomadtest.Cluster, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), "REAPER_TEST_PROGRAM=1", "NOMAD_ADDR="+cluster.URL("server-1"))
	return cmd
}

// TestSignal interrupts a reaper that has seen a failed server, and waits for the time of -after.
func TestSignal(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(5))
	cluster.Agent("server-5").Stop()
	for name, test := range map[string]struct {
		args     []string
		signal   os.Signal
		exitCode int
	}{
		"SIGINT with -once":  {[]string{"-once"}, syscall.SIGINT, 1},
		"SIGTERM with -once": {[]string{"-once"}, syscall.SIGTERM, 1},
		"SIGINT":             {nil, syscall.SIGINT, 0},
		"SIGTERM":            {nil, syscall.SIGTERM, 0},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := reaperCommand(t, cluster, test.args...)
			stdout, err := cmd.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())

			log := bufio.NewReader(stdout)
			line, err := log.ReadString('\n')
			assert.NoError(t, err)
			assert.Contains(t, line, "msg=failed server=server-5.global")
			assert.NoError(t, cmd.Process.Signal(test.signal))
			rest, err := io.ReadAll(log)
			assert.NoError(t, err)
			cmd.Wait() // Its error only repeats the exit code.
			assert.Equal(t, test.exitCode, cmd.ProcessState.ExitCode(), string(rest))
			if test.exitCode != 0 {
				assert.Contains(t, string(rest), context.Canceled.Error(), "the signal must be the reason")
			}
		})
	}
}

// TestErrorWithoutSignal checks that a reaper without -once fails if an error ends its watch. It
// uses an interval that package watch rejects, because failed requests do not end a watch.
func TestErrorWithoutSignal(t *testing.T) {
	out, err := reaperCommand(t, nomadtest.New(t), "-interval", "1us").Output()
	assert.EqualError(t, err, "exit status 1")
	assert.Contains(t, string(out), "watch.Members: Interval")
}
