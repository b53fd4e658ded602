package ops

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// storedText returns an entry of the given age as a text log stores it.
func storedText(age time.Duration, text string) string {
	return time.Now().Add(-age).UTC().Format("2006-01-02T15:04:05.000Z") + " [WARN]  " + text + "\n"
}

// failedJoin returns an entry with an error of several lines, in the layout of Nomad's logger.
func failedJoin(age time.Duration, reason string) string {
	return storedText(age, "agent.joiner: join failed:\n  error=\n  | 1 error occurred:\n  | \\t* dial tcp: "+reason+"\n  | \n   retry=30s")
}

// setLogFile gives an agent a log file with the text, after an entry that is two hours old.
func setLogFile(agent *nomadtest.Agent, text string) {
	agent.Inject(nomadtest.Status(200, testkit.Frame(storedText(2*time.Hour, "agent: started")+text)), nomadtest.On("monitor/export"))
}

func TestEntriesOfSeveralLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		refused := failedJoin(4*time.Minute, "connection refused")
		short := storedText(3*time.Minute, "agent: on one line")
		timedOut := failedJoin(2*time.Minute, "i/o timeout")
		setLogFile(agent, refused+short+timedOut)
		for _, test := range []struct{ args, want string }{
			{"", refused + short + timedOut},
			{"-grep connection.refused", refused},
			{"-grep joiner", refused + timedOut},
			{"-grep retry=", refused + timedOut},
			{"-grep ^1.error|one.line", refused + short + timedOut},
			{"-grep ^$", ""},
			{"-n 1", timedOut},
			{"-n 2", short + timedOut},
			{"-n 1 -grep refused", refused},
			{"-n 2 -grep dial", refused + timedOut},
			{"-n 1 -follow", timedOut},
			{"-n 3 -follow", refused + short + timedOut},
		} {
			got := run(t, agent, strings.Fields("logs -since 10m -follow=false "+test.args)...)
			assert.Zero(t, got.code, got.log)
			assert.Equal(t, test.want, got.out, test.args)
		}
	})
}

// TestMergedEntriesStayWhole has two servers whose entries of several lines alternate.
func TestMergedEntriesStayWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.LogFile())
		setLogFile(cluster.Agent("server-1"), failedJoin(4*time.Minute, "entry 1")+failedJoin(2*time.Minute, "entry 3"))
		setLogFile(cluster.Agent("server-2"), failedJoin(3*time.Minute, "entry 2")+failedJoin(time.Minute, "entry 4"))
		for flags, want := range map[string]string{"-grep entry": "1 2 3 4", "-n 3": "2 3 4", "-grep entry.[12] -n 1": "2"} {
			got := runAs(t, "nomadops", strings.Fields("logs -since 10m -follow=false -address "+addresses(cluster)+" "+flags)...)
			assert.Equal(t, want, entryNumbers(got.out), flags)
			assert.Regexp(t, `\A((server-1.*join failed:\n(server-1.*\n){5})|(server-2.*join failed:\n(server-2.*\n){5}))+\z`, got.out, flags)
		}
	})
}

// TestLastEntryAfterOutage has -n reach its count with an entry that is read from the stored log after
// an outage, once at the start and once later.
func TestLastEntryAfterOutage(t *testing.T) {
	for _, since := range []string{"10m", "0"} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
			time.Sleep(time.Hour)
			if since != "0" {
				agent.Stop()
			}
			var entry string
			got := follow(t, func() {
				agent.Stop()
				time.Sleep(2 * time.Second)
				entry = failedJoin(0, "connection refused")
				setLogFile(agent, entry)
				agent.Start()
			}, "nomadops", "logs", "-agent", agent.URL(), "-since", since, "-n", "1", "-grep", "refused")
			require.Contains(t, got.log, ": outage: ")
			assert.Equal(t, entry, got.out, since)
		})
	}
}

// TestGrepIgnoresJournalPrefix searches a journal, which has the host and the program on each line.
func TestGrepIgnoresJournalPrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		journal := ""
		for line := range strings.Lines(storedText(2*time.Hour, "agent: started") + failedJoin(time.Minute, "connection refused") + "\n") {
			journal += "Jan 02 15:04:05 myhost nomad[12]: " + line
		}
		setJournal(agent, &journal)
		for pattern, wantLines := range map[string]int{"refused": 7, "^1 error": 7, "myhost": 0, "nomad": 0, `\|`: 0} {
			got := run(t, agent, "logs", "-since", "10m", "-follow=false", "-grep", pattern)
			assert.Zero(t, got.code, got.log)
			assert.Equal(t, wantLines, strings.Count(got.out, "\n"), "%s:\n%s", pattern, got.out)
		}
	})
}

func TestNewEntriesAreNotDelayed(t *testing.T) {
	for _, flags := range []string{"-grep wanted", "-grep wanted -since 10m -n 5"} {
		synctest.Test(t, func(t *testing.T) {
			agent, _ := clusterWithOldLogs(t, 1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			logged := time.Now().Add(10 * time.Second)
			time.AfterFunc(time.Until(logged), func() { agent.Log("info", "agent", "wanted") })
			var printed time.Time
			stdout := writerFunc(func(string) { printed = time.Now() })
			Run(ctx, strings.Fields("logs -address "+agent.URL()+" "+flags), stdout, new(buffer))
			assert.WithinDuration(t, logged, printed, time.Second, flags)
		})
	}
}

// TestSelectorBoundsMemory has an entry that is too long, in which either the first or the last line matches.
func TestSelectorBoundsMemory(t *testing.T) {
	const count = 1200
	for _, pattern := range []string{"first", "last"} {
		var passed []watch.LogEvent
		cuts := 0
		selector := entrySelector{
			pattern:   regexp.MustCompile(pattern),
			pass:      func(lines ...watch.LogEvent) { passed = append(passed, lines...) },
			reportCut: func() { cuts++ },
		}
		add := func(entry nomad.LogEntry) {
			selector.add(watch.LogEvent{Kind: watch.Entry, Entry: entry})
			require.LessOrEqual(t, len(selector.lines), 1024)
		}
		add(nomad.LogEntry{Level: nomad.LevelWarn, Message: "first"})
		for range count {
			add(nomad.LogEntry{Message: "  | " + strings.Repeat("x", 1020)})
		}
		add(nomad.LogEntry{Message: "  | last"})
		selector.flush()

		require.NotEmpty(t, passed)
		assert.Equal(t, "first", passed[0].Entry.Message)
		assert.Equal(t, "  | last", passed[len(passed)-1].Entry.Message)
		assert.Equal(t, pattern == "first", len(passed) == count+2)
		assert.Equal(t, pattern == "last", cuts == 1, "lines that are left out are reported")

		cuts = 0
		add(nomad.LogEntry{Level: nomad.LevelWarn, Message: pattern})
		selector.flush()
		assert.Equal(t, pattern, passed[len(passed)-1].Entry.Message)
		assert.Zero(t, cuts, "the next entry is whole")
	}
}

// TestDroppedEntries has an agent that warns of dropped entries, as it does when the reader pauses.
func TestDroppedEntries(t *testing.T) {
	for _, pattern := range []string{"", "entry"} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
				fmt.Fprint(w, testkit.Frame("[WARN] Monitor dropped 512 logs during monitor request\n"))
				for ; r.Context().Err() == nil; wait.Sleep(r.Context(), time.Second) {
					fmt.Fprint(w, "{}")
					http.NewResponseController(w).Flush()
				}
			}, nomadtest.On("monitor"))
			var log buffer
			code := Run(ctx, []string{"logs", "-grep", pattern, "-address", agent.URL()}, new(buffer), &log)
			assert.Equal(t, 1, code)
			matches(t, log.String(), `^nomadops: server-1.global: entries are missing: the agent has dropped them`)
		})
	}
}

// TestSimilarWordsAreNoWarning has the words of the warning in a stored log, and in a new entry.
func TestSimilarWordsAreNoWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const words = "Monitor dropped 5 logs during monitor request"
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		setLogFile(agent, storedText(time.Minute, words)+words+"\n[WARN] "+words+"\n")
		got := follow(t, func() { agent.Log("warn", "", words) }, "nomadops", "logs", "-since", "10m", "-address", agent.URL())
		require.Equal(t, 4, strings.Count(got.out, words), got.out)
		assert.Zero(t, got.code)
		assert.NotContains(t, got.log, "missing")
	})
}

// TestInterruptedLatestEntries interrupts -n while a stored log is still arriving.
func TestInterruptedLatestEntries(t *testing.T) {
	for name, test := range map[string]struct {
		follow, missesMerge bool
	}{
		"-follow=false":               {},
		"-follow":                     {follow: true},
		"the agent was down at first": {follow: true, missesMerge: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
				export := agent.Inject(endlessStoredLog, nomadtest.On("monitor/export"))
				if test.missesMerge {
					agent.Stop()
				}
				got := follow(t, agent.Start, "nomadops", "logs", "-agent", agent.URL(), "-since", "10m", "-n", "3", fmt.Sprint("-follow=", test.follow))
				require.NotZero(t, export.Hits())
				assert.Equal(t, 2, got.code)
				assert.Empty(t, got.out)
			})
		})
	}
}

// endlessStoredLog is a fault that sends one stored entry per second, until the request ends.
func endlessStoredLog(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
	fmt.Fprint(w, testkit.Frame(storedText(2*time.Hour, "agent: started")))
	for i := 0; r.Context().Err() == nil; i++ {
		fmt.Fprint(w, testkit.Frame(storedText(5*time.Minute, fmt.Sprint("agent: entry ", i))))
		http.NewResponseController(w).Flush()
		wait.Sleep(r.Context(), time.Second)
	}
	panic(http.ErrAbortHandler) // Otherwise the log of an agent that stops could look complete.
}

// TestInterruptedAfterSecondOutage has an agent that misses the merge, and then stops for good in the
// middle of its stored log, after more entries than -n allows.
func TestInterruptedAfterSecondOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		agent.Inject(endlessStoredLog, nomadtest.On("monitor/export"))
		agent.Stop()
		got := follow(t, func() {
			agent.Start()
			time.Sleep(10 * time.Second)
			agent.Stop()
		}, "nomadops", "logs", "-agent", agent.URL(), "-since", "10m", "-n", "3")
		require.Equal(t, 2, strings.Count(got.log, ": outage: "), got.log)
		assert.Equal(t, 2, got.code)
		assert.Empty(t, got.out)
	})
}

// TestInterruptedWhileFillingGap interrupts -n while it reads the entries of an outage. The last one
// that has arrived is still waiting for further lines, and must not be lost.
func TestInterruptedWhileFillingGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		time.Sleep(time.Hour)
		agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			fmt.Fprint(w, testkit.Frame(storedText(time.Hour, "agent: started")+storedText(0, "agent: entry 1")))
			for ; r.Context().Err() == nil; wait.Sleep(r.Context(), time.Second) {
				fmt.Fprint(w, "{}")
				http.NewResponseController(w).Flush()
			}
		}, nomadtest.On("monitor/export"))
		time.AfterFunc(5*time.Second, agent.Stop)
		time.AfterFunc(10*time.Second, agent.Start)
		ctx, interrupt := context.WithTimeout(t.Context(), 30*time.Second)
		defer interrupt()
		var out, log buffer
		Run(ctx, []string{"logs", "-agent", agent.URL(), "-n", "5", "-grep", "entry"}, &out, &log)
		require.Contains(t, log.String(), ": outage over")
		assert.Equal(t, "1", entryNumbers(out.String()))
	})
}
