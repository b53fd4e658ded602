package watch_test

import (
	"context"
	"fmt"
	"net/http"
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

const (
	day          = 24 * time.Hour
	wholeJournal = 20 * 365 * day
)

// A slowJournal answers the requests for an agent's journal, and records what becomes of them.
type slowJournal struct {
	// ages holds how old the entries are, oldest first.
	ages []time.Duration

	// delay is the time until a response begins. tail is how long it goes on after its first entry,
	// with one more line per second. The first response has no tail.
	delay, tail time.Duration

	mu sync.Mutex
	// periods holds how far back each request went, in whole hours.
	periods []time.Duration
	// completed counts the responses that were not closed before their end.
	completed int
}

func (j *slowJournal) serve(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	period, _ := time.ParseDuration(r.FormValue("logs_since"))
	j.mu.Lock()
	j.periods = append(j.periods, period.Truncate(time.Hour))
	hasTail := len(j.periods) > 1
	j.mu.Unlock()

	time.Sleep(j.delay)
	log := response{w, r}
	log.send("-- Boot 1 --")
	for _, age := range j.ages {
		if age > period {
			continue
		}
		line := "Jan 01 00:00:00 host nomad[1]:     " + inText(-age, "info", "entry")
		log.send(line)
		for end := time.Now().Add(j.tail); hasTail && time.Now().Before(end); {
			select {
			case <-r.Context().Done():
				return
			case <-time.After(time.Second):
				log.send(line)
			}
		}
		hasTail = false
	}
	j.mu.Lock()
	j.completed++
	j.mu.Unlock()
}

// start returns a cluster whose server sends the journal, and advances the time to at(0).
func (j *slowJournal) start(t *testing.T) *nomadtest.Cluster {
	t.Helper()
	time.Sleep(time.Until(at(0)))
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
	cluster.Agent("server-1").Inject(j.serve, nomadtest.On("monitor/export"))
	return cluster
}

// readJournal reads the last ten minutes of a journal, and stops at Synced, as nomadops bundle does.
func readJournal(ctx context.Context, cluster *nomadtest.Cluster, target nomad.Target) (entries []watch.LogEvent, synced watch.LogEvent, err error) {
	defer synctest.Wait()
	opts := watch.LogOptions{Target: target, Service: "nomad"}
	for event, err := range watch.LogSince(ctx, cluster.Client("server-1").Agent, at(-10*time.Minute), opts) {
		if err != nil || event.Kind != watch.Entry {
			return entries, event, err
		}
		entries = append(entries, event)
	}
	return entries, synced, nil
}

// TestJournalIsReadToItsEnd has quiet agents, whose journals are searched for an older entry. A real
// agent can keep a connection for good if such a response is closed early.
func TestJournalIsReadToItsEnd(t *testing.T) {
	for name, test := range map[string]struct {
		ages                      []time.Duration
		wantEntries, wantRequests int
	}{
		"no new entry": {[]time.Duration{5 * time.Hour}, 0, 2},
		"a new entry":  {[]time.Duration{30 * day, time.Minute}, 1, 4},
	} {
		for _, onNode := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, on a node: %v", name, onNode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					journal := slowJournal{ages: test.ages, tail: 50 * time.Second}
					cluster := journal.start(t)
					var target nomad.Target
					if onNode {
						target = nomad.OnNode(cluster.Agent("client-1").NodeID())
					}
					entries, synced, err := readJournal(t.Context(), cluster, target)
					require.NoError(t, err)
					assert.NoError(t, synced.Err)
					assert.Len(t, journal.periods, test.wantRequests)
					assert.Equal(t, test.wantRequests, journal.completed)
					assert.Len(t, entries, test.wantEntries)
					for _, entry := range entries {
						assert.WithinDuration(t, at(0), entry.Time, 2*time.Second, "only Synced may wait")
					}
				})
			})
		}
	}
}

// TestJournalPeriods checks which periods are requested in the search for an older entry.
func TestJournalPeriods(t *testing.T) {
	type durations = []time.Duration
	const second, minute, hour = time.Second, time.Minute, time.Hour
	all := durations{hour, 12 * hour, 7 * day, wholeJournal}
	for name, test := range map[string]struct {
		ages    durations
		delay   time.Duration
		want    durations
		wantErr string
	}{
		"not quiet":                  {ages: durations{30 * day, hour}, want: all[:1]},
		"quiet for 12 hours":         {ages: durations{30 * day, 12*hour + 5*minute}, want: all[:2]},
		"quiet for days":             {ages: durations{30 * day, 6 * day}, want: all[:3]},
		"quiet for weeks":            {ages: durations{30 * day}, want: all},
		"no older entry":             {ages: durations{minute}, want: all, wantErr: "the journal begins later"},
		"no entry at all":            {want: all, wantErr: "the journal has no entries"},
		"slow":                       {ages: durations{30 * day}, delay: 3 * second, want: durations{hour, 12 * hour, wholeJournal}},
		"slower":                     {ages: durations{30 * day}, delay: 6 * second, want: durations{hour, wholeJournal}},
		"slow, and an entry waits":   {ages: durations{30 * day, minute}, delay: second, want: durations{hour, 12 * hour, wholeJournal}},
		"slower, and an entry waits": {ages: durations{30 * day, minute}, delay: 2 * second, want: durations{hour, wholeJournal}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				journal := slowJournal{ages: test.ages, delay: test.delay}
				_, synced, err := readJournal(t.Context(), journal.start(t), nomad.Target{})
				require.NoError(t, err)
				assert.Equal(t, test.want, journal.periods)
				if test.wantErr == "" {
					assert.NoError(t, synced.Err)
				} else {
					assert.ErrorContains(t, synced.Err, test.wantErr)
				}
			})
		})
	}
}

// TestSlowJournalArchive has a journalctl that takes 35 s to open its older files. Two such requests
// must not add up to the minute after which an agent counts as silent.
func TestSlowJournalArchive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(at(0)))
		journal := slowJournal{ages: []time.Duration{30 * day, 2 * time.Minute, time.Minute}}
		cluster := nomadtest.New(t)
		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if period, _ := time.ParseDuration(r.FormValue("logs_since")); period > day {
				response{w, r}.beat(35 * time.Second)
			}
			journal.serve(w, r, next)
		}, nomadtest.On("monitor/export"))
		entries, synced, err := readJournal(t.Context(), cluster, nomad.Target{})
		require.NoError(t, err)
		assert.NoError(t, synced.Err)
		assert.Len(t, entries, 2)
		assert.Greater(t, time.Since(at(0)), time.Minute)
	})
}

func TestWaitForJournalEndsAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		journal := slowJournal{ages: []time.Duration{5 * time.Hour}, tail: time.Hour}
		_, synced, err := readJournal(t.Context(), journal.start(t), nomad.Target{})
		require.NoError(t, err)
		assert.NoError(t, synced.Err, "no entry is missing")
		assert.WithinDuration(t, at(time.Minute), synced.Time, 2*time.Second)
	})
}

func TestWaitForJournalEndsWithContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		journal := slowJournal{ages: []time.Duration{5 * time.Hour}, tail: 30 * time.Second}
		cluster := journal.start(t)
		ctx, cancel := context.WithDeadline(t.Context(), at(10*time.Second))
		defer cancel()
		_, _, err := readJournal(ctx, cluster, nomad.Target{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		assert.WithinDuration(t, at(10*time.Second), time.Now(), 0)

		synctest.Sleep(time.Minute)
		assert.Len(t, journal.periods, 2)
		assert.Equal(t, 1, journal.completed, "the second response must not outlive the call")
	})
}
