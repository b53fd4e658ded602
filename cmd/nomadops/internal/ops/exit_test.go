package ops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/nomadtest"
)

// unwritten stands in place of an exit code if the subcommand writes nothing to that output.
const unwritten = -1

// An earlyEnd is a command line, with its exit code for each way in which it can be ended early.
type earlyEnd struct {
	// args gets the addresses of all servers by default. FIRST stands for one server alone, and DOWN
	// for all servers and an agent that has stopped. Both cause a note on standard error.
	args string

	// signalAt says when the signal arrives: with a request for this path, or else with an output
	// that contains this text.
	signalAt string

	signal                     int
	closedStdout, closedStderr int
	fullStdout, fullStderr     int
}

var earlyEnds = []earlyEnd{
	{"status", "/v1/agent/members", 2, 0, unwritten, 2, unwritten},
	{"status", "/v1/nodes", 2, 0, unwritten, 2, unwritten},
	{"status -address DOWN", "/v1/nodes", 2, 1, 1, 2, 1},
	{"status -nodes", "/v1/nodes", 2, 1, unwritten, 2, unwritten},
	{"status -self", "/v1/agent/health", 2, 0, unwritten, 2, unwritten},
	{"status -wait 5m", "/v1/agent/members", 2, 0, unwritten, 2, unwritten},
	{"status -every 2s -address DOWN", "/v1/nodes", 0, 0, 0, 2, 2},
	{"watch", "leads", 0, 0, unwritten, 2, unwritten},
	{"watch -address FIRST", "leads", 0, 0, 0, 2, 2},
	{"logs -since 10m", "entry 11", 0, 0, 0, 2, 2},
	{"logs -since 10m -follow=false", "entry 11", 2, 0, 0, 2, 2},
	{"logs -since 10m -n 3", "waiting for", 2, 0, 0, 2, 2},
	{"diff", "/v1/agent/self", 2, 0, unwritten, 2, unwritten},
	{"diff -every 2s", "compared", 0, 0, unwritten, 2, unwritten},
	{"join -expect 4", "not yet", 2, 1, 2, 2, 2},
	{"remove server-3", "/v1/agent/members", 2, unwritten, 1, unwritten, 1},
	{"bundle -since 0 -pprof-duration 0 -o -", "/v1/agent/monitor", 2, 2, 2, 2, 2},
	{"profile -o -", "/v1/agent/pprof/profile", 1, 0, 1, 2, 1},
	{"rotate-key -out new.key", "/v1/agent/keyring/install", 1, 1, 0, 2, 2},
	{"exporter -once", "/v1/agent/members", 2, 2, unwritten, 2, unwritten},
	{"exporter -listen 127.0.0.1:0", "serving", 0, unwritten, 0, unwritten, 2},
}

// A brokenOutput fails each write with err, and records that there was one.
type brokenOutput struct {
	err       error
	hasFailed atomic.Bool
}

func (o *brokenOutput) Write([]byte) (int, error) {
	o.hasFailed.Store(true)
	return 0, o.err
}

// slowStoredLog is a fault that sends 20 stored entries, with a pause in between that makes logs
// say what it is waiting for.
func slowStoredLog(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	io.WriteString(w, testkit.Frame(storedText(2*time.Hour, "agent: started")))
	for i := range 20 {
		io.WriteString(w, testkit.Frame(storedText(5*time.Minute, fmt.Sprint("agent: entry ", i))))
		http.NewResponseController(w).Flush()
		if i == 14 {
			wait.Sleep(r.Context(), mergePatience+time.Second)
		}
	}
}

// start creates a cluster for the command line, and returns it with the complete arguments.
func (e earlyEnd) start(t *testing.T) (*nomadtest.Cluster, []string) {
	t.Chdir(t.TempDir())
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile(), nomadtest.Debug(), nomadtest.GossipKey(randomGossipKey()))
	servers := addresses(cluster)
	down := cluster.AddClientAgent("client-1")
	down.Stop()
	args := expand(e.args, "FIRST", cluster.URL("server-1"), "DOWN", down.URL()+","+servers)
	if !slices.Contains(args, "-address") {
		args = append(args, "-address", servers)
	}
	cluster.Agent("server-1").Inject(slowStoredLog, nomadtest.On("monitor/export"))
	return cluster, args
}

func (e earlyEnd) testSignal(t *testing.T) {
	cluster, args := e.start(t)
	ctx, signal := context.WithCancel(t.Context())
	defer signal()
	for _, agent := range cluster.Agents() {
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.URL.Path != e.signalAt {
				next(w, r)
				return
			}
			signal()
			<-r.Context().Done()
		})
	}
	output := writerFunc(func(text string) {
		if strings.Contains(text, e.signalAt) {
			signal()
		}
	})
	code := Run(ctx, args, output, output)
	require.Error(t, ctx.Err(), "the subcommand has ended before the signal")
	assert.Equal(t, e.signal, code)
}

func (e earlyEnd) testBrokenOutput(t *testing.T, isStderr bool, err error, want int) {
	cluster, args := e.start(t)
	for _, agent := range cluster.Agents() {
		agent.Inject(fakeProfiler(time.Second), nomadtest.On("pprof/profile"))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	broken := &brokenOutput{err: err}
	var code int
	if isStderr {
		code = Run(ctx, args, io.Discard, broken)
	} else {
		code = Run(ctx, args, broken, io.Discard)
	}
	require.True(t, broken.hasFailed.Load(), "the subcommand has written nothing there")
	require.NoError(t, ctx.Err(), "the subcommand has not ended by itself")
	assert.Equal(t, want, code)
}

// TestEarlyEnd ends each subcommand by a signal, a closed pipe and a failing write. Work that was cut
// short must not exit with 0, unless its reader has gone.
func TestEarlyEnd(t *testing.T) {
	errFull := errors.New("no space left on device")
	untested := map[string]bool{}
	for _, sub := range subcommands(new(program)) {
		untested[sub.Name] = true
	}
	for _, e := range earlyEnds {
		delete(untested, strings.Fields(e.args)[0])
		t.Run(e.args+"/signal", func(t *testing.T) { synctest.Test(t, e.testSignal) })
		for name, test := range map[string]struct {
			isStderr bool
			err      error
			want     int
		}{
			"closed stdout": {false, syscall.EPIPE, e.closedStdout},
			"closed stderr": {true, syscall.EPIPE, e.closedStderr},
			"full stdout":   {false, errFull, e.fullStdout},
			"full stderr":   {true, errFull, e.fullStderr},
		} {
			if test.want == unwritten {
				continue
			}
			t.Run(e.args+"/"+name, func(t *testing.T) {
				sample.OneIn(t, 3)
				synctest.Test(t, func(t *testing.T) { e.testBrokenOutput(t, test.isStderr, test.err, test.want) })
			})
		}
	}
	assert.Empty(t, untested, "each subcommand needs a row in earlyEnds")
}

// TestSignalAfterReachedCount has a signal arrive while the entries of -n are being printed. They are
// the latest ones, so the result is complete.
func TestSignalAfterReachedCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, _ := clusterWithOldLogs(t, 1)
		logInTurns(6, server)
		ctx, signal := context.WithCancel(t.Context())
		defer signal()
		var out string
		stdout := writerFunc(func(text string) {
			out += text
			signal()
		})
		args := []string{"logs", "-since", "5m", "-follow=false", "-n", "3", "-address", server.URL()}
		assert.Zero(t, Run(ctx, args, stdout, io.Discard))
		assert.Equal(t, "3 4 5", entryNumbers(out))
	})
}
