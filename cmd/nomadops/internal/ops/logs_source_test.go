package ops

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// A slowContext lets all other goroutines run before it reports whether it has ended, as a busy
// machine can. It is meant for simulated time.
type slowContext struct{ context.Context }

func (ctx slowContext) Err() error {
	time.Sleep(time.Millisecond)
	return ctx.Context.Err()
}

// TestLastEntryWithUnreadableLog reads two logs as -n 1 does. The first one has the entry, so the
// merge ends the context as soon as the second source has closed its stored entries. That source
// must still report why its log is missing.
func TestLastEntryWithUnreadableLog(t *testing.T) {
	for name, test := range map[string]struct {
		endpoint string
		status   int
		follow   bool
	}{
		"the token is refused":           {endpoint: "monitor", status: 403, follow: true},
		"the agent fails":                {endpoint: "monitor", status: 500},
		"only its stored log is missing": {endpoint: "monitor/export", status: 500},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.LogFile())
				time.Sleep(time.Hour)
				cluster.Agent("server-1").Log("info", "nomad", "the last entry")
				cluster.Agent("server-2").Inject(nomadtest.Status(test.status, "unreadable"), nomadtest.On(test.endpoint))

				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				var out, log buffer
				prog := &program{stdout: &output{Writer: &out}, stderr: &output{Writer: &log}}
				opts := logsOptions{level: "info", count: 1, follow: test.follow, since: time.Now().Add(-time.Minute)}
				logOut := newLogPrinter(opts, newPrinter(prog, false), nil, cancel)
				readable := newLogSource(opts, route{name: "server-1", client: cluster.Client("server-1")}, nil, logOut)
				unreadable := newLogSource(opts, route{name: "server-2", client: cluster.Client("server-2")}, nil, logOut)

				logOut.merging.Go(func() { logOut.mergeStored([]*logSource{readable, unreadable}) })
				readErr := make(chan error)
				go func() { readErr <- readable.read(ctx) }()
				err := unreadable.read(slowContext{ctx})
				require.NoError(t, <-readErr)
				logOut.merging.Wait()
				logOut.flushNotes()

				matches(t, out.String(), `nomad: the last entry$`)
				if test.endpoint == "monitor" {
					assert.ErrorContains(t, err, "unreadable")
					return
				}
				assert.NoError(t, err)
				assert.True(t, logOut.incomplete, "the exit code must be 1")
				matches(t, log.String(), `^nomadops: server-2: entries since \S+ may be missing: .*unreadable`)
			})
		})
	}
}

// TestLatestEntriesNameUnreadLog has -n reach its count with the entries of two servers, while the
// third one has the latest entry.
func TestLatestEntriesNameUnreadLog(t *testing.T) {
	for name, fault := range map[string]func(*nomadtest.Agent){
		"healthy":     nil,
		"stopped":     (*nomadtest.Agent).Stop,
		"frozen":      func(a *nomadtest.Agent) { a.Inject(nomadtest.Stall()) },
		"only RPC":    func(a *nomadtest.Agent) { a.Inject(nomadtest.Reset()) },
		"no live log": func(a *nomadtest.Agent) { a.Inject(nomadtest.Status(500, "no"), nomadtest.On("monitor")) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
				time.Sleep(time.Hour)
				logInTurns(3, cluster.Agents()...)
				if fault != nil {
					fault(cluster.Agent("server-3"))
				}
				got := runAs(t, "nomadops", "logs", "-since", "5m", "-n", "2", "-grep", "entry", "-address", addresses(cluster))
				if fault == nil {
					assert.Zero(t, got.code, got.log)
					assert.Equal(t, "1 2", entryNumbers(got.out))
					return
				}
				require.Equal(t, "0 1", entryNumbers(got.out))
				assert.Equal(t, 1, got.code)
				matches(t, got.log, `^nomadops: server-3.global: its stored log was not read, .*: \S`)
				assert.NotRegexp(t, `server-[12].global: |interrupted`, got.log)
			})
		})
	}
}
