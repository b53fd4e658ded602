package watch_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// An upgradedAgent has several outages without being able to send its stored log. After the last
// one it can, and it records what becomes of those responses.
type upgradedAgent struct {
	// messages holds the entries of the log, which are an hour apart. Each run of messages that
	// start with "live" is sent on one live log, and an outage follows it.
	messages []string

	usesJournal bool

	// firstStored is the oldest message that has not been rotated away, or empty if all are stored.
	firstStored string

	// breakAfter is the message after which the first response with the stored log breaks.
	breakAfter string

	mu                             sync.Mutex
	liveLogs                       int
	requests, running, closedEarly int
}

// offsetOf returns the time of a message, as an argument for at.
func (a *upgradedAgent) offsetOf(message string) time.Duration {
	return time.Duration(slices.Index(a.messages, message)-len(a.messages)) * time.Hour
}

// liveRuns returns the lines of each live log before the upgrade.
func (a *upgradedAgent) liveRuns() [][]string {
	var runs [][]string
	wasLive := false
	for _, message := range a.messages {
		isLive := strings.HasPrefix(message, "live")
		if isLive && !wasLive {
			runs = append(runs, nil)
		}
		if isLive {
			runs[len(runs)-1] = append(runs[len(runs)-1], inJSON(a.offsetOf(message), "info", message))
		}
		wasLive = isLive
	}
	return runs
}

func (a *upgradedAgent) serveLive(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	a.mu.Lock()
	run := a.liveLogs
	a.liveLogs++
	a.mu.Unlock()

	log := response{w, r}
	if runs := a.liveRuns(); run < len(runs) {
		log.send(runs[run]...)
		log.beat(3 * time.Second)
		return
	}
	log.beat(time.Hour)
}

// serveStored sends one line per second, so that it notices if the response is closed early.
func (a *upgradedAgent) serveStored(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.liveLogs <= len(a.liveRuns()) {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	if a.usesJournal && r.FormValue("on_disk") != "" {
		http.Error(w, "No nomad log file defined", http.StatusBadRequest)
		return
	}
	a.requests++
	isFirst := a.requests == 1
	a.running++
	defer func() { a.running-- }()

	for _, message := range a.messages[max(0, slices.Index(a.messages, a.firstStored)):] {
		line := inText(a.offsetOf(message), "info", message)
		if a.usesJournal {
			if period, _ := time.ParseDuration(r.FormValue("logs_since")); time.Since(at(a.offsetOf(message))) > period+time.Minute {
				continue
			}
			line = "Jan 01 00:00:00 host nomad[1]:     " + line
		}
		a.mu.Unlock()
		response{w, r}.send(line)
		time.Sleep(time.Second)
		a.mu.Lock()
		if r.Context().Err() != nil {
			a.closedEarly++
			return
		}
		if isFirst && message == a.breakAfter {
			panic(http.ErrAbortHandler)
		}
	}
}

// start returns a Client's Agent for the agent, and advances the time to at(0).
func (a *upgradedAgent) start(t *testing.T) *nomad.Agent {
	t.Helper()
	time.Sleep(time.Until(at(0)))
	agent := nomadtest.New(t).Agent("server-1")
	agent.Inject(a.serveLive, nomadtest.On("monitor"))
	agent.Inject(a.serveStored, nomadtest.On("monitor/export"))
	return agent.Client().Agent
}

// fillGaps follows the log until the first Synced after the upgrade. It returns that event, and the
// messages that came from the stored log.
func (a *upgradedAgent) fillGaps(t *testing.T, since time.Time) (messages string, synced watch.LogEvent) {
	t.Helper()
	var stored []string
	unfilled := 0
	for event, err := range watch.LogSince(t.Context(), a.start(t), since, watch.LogOptions{}) {
		require.NoError(t, err)
		switch {
		case event.Kind == watch.Entry:
			stored = append(stored, event.Entry.Message)
		case event.Kind == watch.OutageOver:
			stored = nil
		case event.Kind == watch.Synced && unfilled < len(a.liveRuns()):
			require.ErrorIs(t, event.Err, nomad.ErrUnsupported)
			unfilled++
		case event.Kind == watch.Synced:
			synced = event
		}
		if synced.Kind == watch.Synced {
			break
		}
	}
	// The handlers need up to a second to notice that a response was closed.
	synctest.Sleep(2 * time.Second)
	return strings.Join(stored, " "), synced
}

// TestGapsShareOneResponse fills several gaps after an upgrade. A real agent can keep a connection
// for good if a response with its stored log is closed early.
func TestGapsShareOneResponse(t *testing.T) {
	const (
		history = "old gap-0 live-1 live-2 gap-1 gap-2 live-3 live-4 live-5 gap-3 live-6 live-7 gap-4"
		allGaps = "gap-0 gap-1 gap-2 gap-3 gap-4"
	)
	for name, test := range map[string]struct {
		history, firstStored, breakAfter string

		// since is the message from which the log is requested. The default is gap-0.
		since string

		want    string
		wantErr error

		// wantRequests is not checked if it is zero.
		wantRequests int
	}{
		"several gaps": {history: history, want: allGaps, wantRequests: 1},
		"one entry between two outages": {
			history: "old gap-0 live-1 gap-1 live-2 gap-2 live-3 gap-3", want: "gap-0 gap-1 gap-2 gap-3", wantRequests: 1,
		},
		"the response breaks between two gaps": {history: history, breakAfter: "live-4", want: allGaps, wantRequests: 2},
		"the response breaks after a gap":      {history: history, breakAfter: "gap-2", want: allGaps, wantRequests: 2},
		"the response breaks before a gap":     {history: history, breakAfter: "live-5", want: allGaps, wantRequests: 2},
		"the response breaks in a gap":         {history: history, breakAfter: "gap-1", want: allGaps, wantRequests: 2},
		"older gaps were rotated away": {
			history: history, firstStored: "live-4", want: "gap-3 gap-4", wantErr: watch.ErrLogBeginsLater,
		},
		"a gap was rotated in its middle": {
			history: history, firstStored: "gap-2", want: "gap-2 gap-3 gap-4", wantErr: watch.ErrLogBeginsLater,
		},
		"the agent's clock is behind": {history: history, since: "gap-3", want: "gap-1 gap-2 gap-3 gap-4", wantRequests: 1},
		"the agent's clock is behind, and its log begins with a live entry": {
			history: history, since: "gap-3", firstStored: "live-1", want: "gap-1 gap-2 gap-3 gap-4", wantRequests: 1,
		},
	} {
		for _, usesJournal := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, in a journal: %v", name, usesJournal), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					agent := upgradedAgent{
						messages:    strings.Fields(test.history),
						usesJournal: usesJournal,
						firstStored: test.firstStored,
						breakAfter:  test.breakAfter,
					}
					messages, synced := agent.fillGaps(t, at(agent.offsetOf(cmp.Or(test.since, "gap-0"))))
					assert.Equal(t, test.want, messages)
					assert.ErrorIs(t, synced.Err, test.wantErr)
					assert.Zero(t, agent.closedEarly, "responses that were closed before their end")
					assert.Zero(t, agent.running, "responses that are still open")
					if test.wantRequests != 0 {
						assert.Equal(t, test.wantRequests, agent.requests)
					}
				})
			})
		}
	}
}

// TestLoopEndsWhileGapsAreFilled stops in the second of three gaps. synctest fails the test if a
// goroutine is left behind.
func TestLoopEndsWhileGapsAreFilled(t *testing.T) {
	for _, byContext := range []bool{false, true} {
		t.Run(fmt.Sprint("by its context: ", byContext), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// The gap is longer than LogSince's buffer, so that the reader of the stored log is
				// waiting for the loop when that ends.
				agent := upgradedAgent{messages: []string{"old", "gap-0", "live-1"}}
				for i := range 300 {
					agent.messages = append(agent.messages, fmt.Sprint("gap-1-", i))
				}
				agent.messages = append(agent.messages, "live-2", "gap-2")

				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				for event := range watch.LogSince(ctx, agent.start(t), at(agent.offsetOf("gap-0")), watch.LogOptions{}) {
					if event.Entry.Message != "gap-1-0" {
						continue
					}
					time.Sleep(150 * time.Second)
					if !byContext {
						break
					}
					cancel()
				}
				synctest.Sleep(2 * time.Second)
				assert.Equal(t, 1, agent.requests)
				assert.Equal(t, 1, agent.closedEarly)
				assert.Zero(t, agent.running)
			})
		})
	}
}
