package watch_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// untilSynced returns the messages before the first event Synced, and that event.
func untilSynced(t *testing.T, agent *nomadtest.Agent, since time.Time) (messages []string, synced watch.LogEvent) {
	t.Helper()
	for event, err := range watch.LogSince(t.Context(), agent.Client().Agent, since, watch.LogOptions{}) {
		require.NoError(t, err)
		if event.Kind == watch.Synced {
			return messages, event
		}
		messages = append(messages, event.Entry.Message)
	}
	return messages, synced
}

// TestLogThatBeginsLater wants the last hour of logs that begin ten minutes ago. The entries are as Nomad 1.11.3 writes them.
func TestLogThatBeginsLater(t *testing.T) {
	raft := func(after time.Duration, message string) string {
		return strings.Replace(inText(after-10*time.Minute, "info", message), "nomad:", "nomad.raft:", 1)
	}
	start := inText(-10*time.Minute, "info", "setting up raft bolt store: no_freelist_sync=false")
	alone := raft(0, `initial configuration: index=1 servers="[{Suffrage:Voter ID:1 Address:127.0.0.5:4647}]"`)
	empty := raft(0, "initial configuration: index=0 servers=[]")
	for name, test := range map[string]struct {
		lines []string
		want  error
	}{
		"a new server":             {[]string{start, empty}, nil},
		"a new single server":      {[]string{start, alone, raft(2*time.Second, "election won: term=2 tally=1")}, nil},
		"log_json":                 {[]string{strings.Replace(inJSON(-10*time.Minute, "info", "initial configuration", "index", "0"), `"nomad"`, `"nomad.raft"`, 1)}, nil},
		"a restart":                {[]string{start, alone, raft(2*time.Second, "election won: term=3 tally=1")}, watch.ErrLogBeginsLater},
		"its data is removed late": {[]string{start, alone, raft(5*time.Minute, "initial configuration: index=0 servers=[]")}, watch.ErrLogBeginsLater},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t).Agent("server-1")
				agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) { response{w, r}.send(test.lines...) }, nomadtest.On("monitor/export"))
				time.Sleep(24 * time.Hour)
				messages, synced := untilSynced(t, agent, at(-time.Hour))
				assert.Len(t, messages, len(test.lines))
				assert.ErrorIs(t, synced.Err, test.want)
				assert.WithinDuration(t, at(-10*time.Minute), synced.Begins, 0)
			})
		})
	}
}

// TestQuietJournal has an agent that has logged nothing for a day. Nothing is missing, with new entries and without.
func TestQuietJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		time.Sleep(24 * time.Hour)
		for _, want := range [][]string{nil, {"new"}} {
			messages, synced := untilSynced(t, agent, time.Now().Add(-time.Hour))
			assert.Equal(t, want, messages)
			assert.NoError(t, synced.Err)
			assert.Zero(t, synced.Begins)
			agent.Log("info", "nomad", "new")
		}
		messages, synced := untilSynced(t, agent, time.Unix(-1e10, 0))
		assert.Len(t, messages, 5, "a time that is older than any journal")
		assert.NoError(t, synced.Err)
	})
}

// TestGapsAreFilledAfterAnUpgrade has an agent that restarts twice without the endpoint for its stored log, and then with it.
func TestGapsAreFilledAfterAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		var isUpgraded atomic.Bool
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if !isUpgraded.Load() {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			next(w, r)
		}, nomadtest.On("monitor/export"))
		time.Sleep(time.Hour)
		since := time.Now()
		agent.Log("info", "test", "gap-0")
		time.Sleep(time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			for n := 1; n <= 4; n++ {
				time.Sleep(30 * time.Second)
				agent.Log("info", "test", fmt.Sprint("live-", n))
				time.Sleep(time.Second)
				agent.Stop()
				time.Sleep(2500 * time.Millisecond)
				isUpgraded.Store(n >= 3)
				agent.Log("info", "test", fmt.Sprint("gap-", n))
				agent.Start()
			}
			time.Sleep(time.Minute)
			cancel()
		}()
		var got []string
		for event := range watch.LogSince(ctx, agent.Client().Agent, since, watch.LogOptions{}) {
			switch {
			case event.Entry.Module == "test":
				got = append(got, event.Entry.Message)
			case event.Kind == watch.Synced && event.Err != nil:
				got = append(got, "[missing]")
			case event.Kind == watch.Synced:
				got = append(got, fmt.Sprintf("[since %v]", event.Since.Sub(since).Truncate(time.Minute)))
			}
		}
		assert.Equal(t, "[missing] live-1 [missing] live-2 [missing] live-3 gap-0 gap-1 gap-2 gap-3 [since 0s] live-4 gap-4 [since 2m0s]", strings.Join(got, " "))
	})
}

// TestResume restarts a program that has not seen an entry yet, and one that has not heard yet that entries may be missing.
func TestResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile(), nomadtest.RealDelays()).Agent("server-1")
		time.Sleep(time.Hour)
		time.AfterFunc(10*time.Millisecond, func() { agent.Log("info", "nomad", "before the response") })
		messages, synced := untilSynced(t, agent, time.Time{})
		assert.Empty(t, messages)
		time.Sleep(time.Minute)
		agent.Log("info", "nomad", "while it is down")
		time.Sleep(time.Minute)
		messages, synced = untilSynced(t, agent, synced.Resume)
		assert.Equal(t, []string{"before the response", "while it is down"}, messages)
		messages, _ = untilSynced(t, agent, synced.Resume)
		assert.Equal(t, []string{"while it is down"}, messages, "only the last entry comes again")

		agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			response{w, r}.send(inText(0, "info", "after a rotation"))
		}, nomadtest.On("monitor/export"))
		time.Sleep(24 * time.Hour)
		resume := synced.Resume
		for event := range watch.LogSince(t.Context(), agent.Client().Agent, resume, watch.LogOptions{}) {
			resume = event.Resume
			break
		}
		_, synced = untilSynced(t, agent, resume)
		assert.ErrorIs(t, synced.Err, watch.ErrLogBeginsLater)
		assert.WithinDuration(t, at(0), synced.Resume, 0)
	})
}
