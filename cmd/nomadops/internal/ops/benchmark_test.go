package ops

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// benchmarkServers runs nomadops for 10 and for 100 servers, with the arguments that prepare returns.
// It reports the CPU time, and for 100 servers also its ratio to that for 10, which should be at
// most 12. nomadops runs as a process of its own, so that the simulated servers do not count.
func benchmarkServers(b *testing.B, wantCode int, prepare func(b *testing.B, servers int) []string) {
	var cpuOfTen float64
	for _, servers := range []int{10, 100} {
		b.Run(fmt.Sprint(servers), func(b *testing.B) {
			args := prepare(b, servers)
			var total time.Duration
			for b.Loop() {
				var log strings.Builder
				cmd := exec.CommandContext(b.Context(), os.Args[0], args...)
				cmd.Env = append(os.Environ(), "OPS_TEST_MAIN=1")
				cmd.Stderr = &log
				err := cmd.Run()
				require.Equal(b, wantCode, cmd.ProcessState.ExitCode(), "%v: %s", err, &log)
				total += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			}
			cpu := total.Seconds() * 1000 / float64(b.N)
			b.ReportMetric(cpu, "cpu-ms/op")
			if servers == 10 {
				cpuOfTen = cpu
			} else if cpuOfTen > 0 {
				b.ReportMetric(cpu/cpuOfTen, "cpu-ratio")
			}
		})
	}
}

func BenchmarkBaseline(b *testing.B) {
	agent := nomadtest.New(b).Agent("server-1")
	benchmarkServers(b, 1, func(b *testing.B, servers int) []string {
		return []string{"diff", "-baseline", baselineWithUnknownSettings(b, servers), "-address", agent.URL()}
	})
}

// baselineWithUnknownSettings writes a baseline in which each server has five unknown settings, and
// returns its path.
func baselineWithUnknownSettings(t testing.TB, servers int) string {
	text, err := os.ReadFile("testdata/drift-state.json")
	require.NoError(t, err)
	var saved struct{ Servers map[string]map[string]any }
	require.NoError(t, json.Unmarshal(text, &saved))
	config := saved.Servers["server-1.global"]
	for i := range 5 {
		config[fmt.Sprint("Unknown", i)] = 1
	}
	for i := range servers {
		saved.Servers[fmt.Sprintf("server-%d.global", i+1)] = config
	}
	text, err = json.MarshalIndent(saved, "", "  ")
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "state.json")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	return path
}

func BenchmarkBundle(b *testing.B) {
	// Simulated servers send profiles of the process that they share, so each profile would grow with
	// their number. Those of real servers do not.
	profile := strings.Repeat("goroutine 1 [select]:\nmain.main()\n", 1000)
	fixedProfile := func(w http.ResponseWriter, _ *http.Request, _ http.HandlerFunc) { io.WriteString(w, profile) }
	benchmarkServers(b, 0, func(b *testing.B, servers int) []string {
		cluster := nomadtest.New(b, nomadtest.Servers(servers, nomadtest.Debug()))
		for _, agent := range cluster.Agents() {
			agent.Inject(fixedProfile, nomadtest.On("pprof/goroutine", "pprof/heap"))
		}
		return []string{"bundle", "-o", "-", "-duration", "0", "-pprof-duration", "0", "-address", addresses(cluster)}
	})
}
