package watch_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// response sends a log as an agent does.
type response struct {
	w http.ResponseWriter
	r *http.Request
}

func (r response) send(lines ...string) {
	for text := strings.Join(lines, "\n") + "\n"; text != ""; {
		n := min(len(text), 60<<10)
		frame, _ := json.Marshal(map[string]any{"Data": []byte(text[:n])})
		r.w.Write(frame)
		text = text[n:]
	}
	http.NewResponseController(r.w).Flush()
}

// beat sends only heartbeats for a time.
func (r response) beat(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && r.r.Context().Err() == nil; time.Sleep(time.Second) {
		fmt.Fprint(r.w, "{}")
		http.NewResponseController(r.w).Flush()
	}
}

// at returns a time close to the beginning of the tests below.
func at(after time.Duration) time.Time { return time.Date(2000, 1, 2, 0, 0, 0, 0, time.UTC).Add(after) }

// inJSON returns an entry as the live log has it. fields alternates names and values.
func inJSON(after time.Duration, level, message string, fields ...string) string {
	entry := map[string]any{"@timestamp": at(after), "@level": level, "@module": "nomad", "@message": message}
	for i := 0; i < len(fields); i += 2 {
		entry[fields[i]] = fields[i+1]
	}
	text, _ := json.Marshal(entry)
	return string(text)
}

// inText returns an entry as a log file has it.
func inText(after time.Duration, level, message string) string {
	return fmt.Sprintf("%s %-7s nomad: %s", at(after).Format("2006-01-02T15:04:05.000Z0700"), "["+strings.ToUpper(level)+"]", message)
}

// TestLogSinceInTrouble has what users of programs that follow logs have reported. An agent sends its live log, whose requests have numbers
// from 1, and the stored one. What is wanted has reasons why entries may be missing in brackets, and … for anything.
func TestLogSinceInTrouble(t *testing.T) {
	const second, minute, hour = time.Second, time.Minute, time.Hour
	const idle = "the agent sent nothing from its stored log for 1m0s; check whether its disk or journalctl is slow"
	for name, test := range map[string]struct {
		since     time.Duration // 0 to begin with new entries
		inJournal bool
		live      func(log response, n int)
		stored    func(log response)
		want      string
	}{
		"journalctl hangs": {
			inJournal: true,
			live: func(log response, n int) {
				log.send(inJSON(0, "info", fmt.Sprint("live-", n)))
				log.beat(5 * second)
				if n > 1 {
					log.send(inJSON(10*second, "info", "new"))
					log.beat(hour)
				}
			},
			stored: func(log response) { log.beat(hour) },
			want:   "[] live-1 [" + idle + "] live-2 new",
		},
		"journalctl hangs, and the live log breaks all the time": {
			inJournal: true,
			live: func(log response, n int) {
				log.send(inJSON(0, "info", fmt.Sprint("live-", n)))
				log.beat(20 * second)
			},
			stored: func(log response) { log.beat(hour) },
			want:   "[] live-1 [" + idle + "] live-2 [" + idle + "] live-3",
		},
		"the log file cannot be read, and the live log breaks all the time": {
			live: func(log response, n int) {
				log.send(inJSON(0, "info", fmt.Sprint("live-", n)))
				log.beat(5 * second)
			},
			stored: func(log response) { http.Error(log.w, "permission denied", http.StatusInternalServerError) },
			want:   "[] live-1 […permission denied] live-2 live-3 …",
		},
		"the clock was an hour ahead": {
			live: func(log response, n int) {
				if n == 1 {
					log.send(inJSON(hour, "info", "wrong"))
					log.beat(3 * second)
					return
				}
				log.send(inJSON(5*second, "info", "right"))
				log.beat(hour)
			},
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"), inText(hour-second, "info", "old"), inText(hour, "info", "wrong"), inText(4*second, "info", "missed"))
			},
			want: "[] wrong missed [] right",
		},
		"the machine restarts with an old time": {
			live: func(log response, n int) {
				if n == 1 {
					log.send(inJSON(0, "info", "before"))
					log.beat(3 * second)
					return
				}
				log.beat(hour)
			},
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"), inText(0, "info", "before"), inText(-minute, "error", "missed-1"), inText(4*second, "info", "missed-2"))
			},
			want: "[] before missed-1 missed-2 []",
		},
		"the log file takes long and has no debug entries": {
			since: -minute,
			live: func(log response, _ int) {
				log.send(inJSON(0, "info", "info-1"), inJSON(0, "debug", "debug-1"))
				log.beat(3 * second)
				log.send(inJSON(3*second, "info", "info-2"), inJSON(3*second, "debug", "debug-2"))
				log.beat(hour)
			},
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"), inText(-second, "info", "missed"), inText(0, "info", "info-1"))
				log.beat(20 * second)
				log.send(inText(3*second, "info", "info-2"))
			},
			want: "missed info-1 info-2 [] debug-1 debug-2",
		},
		"the live log breaks all the time while the log file is read": {
			since: -minute,
			live: func(log response, n int) {
				log.beat(5 * second)
				log.send(inJSON(time.Duration(n)*hour, "debug", fmt.Sprint("live-", n)))
				if n == 2 {
					log.beat(hour)
				}
			},
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"))
				log.beat(20 * second)
				log.send(inText(0, "info", "missed"))
			},
			want: "missed [] live-1 [] live-2",
		},
		"the journal is in memory, and the machine has restarted": {
			since: -24 * hour, inJournal: true,
			live: func(log response, _ int) { log.beat(hour) },
			stored: func(log response) {
				log.send("-- Journal begins at Sat 2000-01-01 23:00:00 UTC, ends at Sun 2000-01-02 00:00:00 UTC. --",
					"Jan 01 23:00:00 host nomad[1]:     "+inText(-hour, "info", "first"))
			},
			want: "first [the journal begins later than requested; check how long journald keeps entries, and whether it keeps them across reboots]",
		},
		"an entry is longer than 64 KiB": {
			live: func(log response, _ int) {
				log.send(inJSON(0, "error", "long", "path", strings.Repeat("x", 200<<10)), inJSON(0, "info", "short"))
				log.beat(hour)
			},
			want: "[] long short",
		},
		"a power failure has left zeros in the log file": {
			since: -minute,
			live:  func(log response, _ int) { log.beat(hour) },
			stored: func(log response) {
				log.send(inText(-hour, "info", "old")+strings.Repeat("\x00", 100<<10)+inText(-second, "error", "first"), inText(0, "info", "second"))
			},
			want: "first second []",
		},
		"a message has several lines": {
			live: func(log response, n int) {
				if n == 1 {
					log.send(inJSON(0, "error", "failed\n* a\n* b", "retry", "3s"))
					log.beat(second)
					return
				}
				log.beat(hour)
			},
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"), inText(0, "error", "failed"), "* a", "* b: retry=3s", "panic: missed")
			},
			want: "[] failed\n* a\n* b panic: missed []",
		},
		"the log file breaks off in an error of several lines": {
			since: -minute,
			live:  func(log response, _ int) { log.beat(hour) },
			stored: func(log response) {
				log.send(inText(-hour, "info", "old"), inText(-second, "error", "failed"), "  | a")
				if time.Since(at(0)) < second {
					panic(http.ErrAbortHandler)
				}
				log.send("  | b", inText(0, "info", "next"))
			},
			want: "failed   | a   | b next []",
		},
		"an error has several lines": {
			live: func(log response, n int) {
				if n == 1 {
					log.send(inJSON(0, "warn", "join-failed", "mode", "server", "error", "2 errors occurred:\n\t* a\n\t* b\n\n", "retry", "3s"))
					log.beat(second)
					return
				}
				log.beat(hour)
			},
			stored: func(log response) { // as Nomad 1.11.3 writes it
				log.send(inText(-hour, "info", "old"), inText(0, "warn", "join-failed: mode=server"), "  error=", "  | 2 errors occurred:", `  | \t* a`, `  | \t* b`, "  | ",
					"   retry=3s", inText(second, "info", "missed"))
			},
			want: "[] join-failed missed []",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent, n := nomadtest.New(t).Agent("server-1"), 0
				agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
					n++
					test.live(response{w, r}, n)
				}, nomadtest.On("monitor"))
				agent.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
					if test.inJournal && r.FormValue("on_disk") != "" {
						http.Error(w, "No nomad log file defined", http.StatusBadRequest)
						return
					}
					test.stored(response{w, r})
				}, nomadtest.On("monitor/export"))
				time.Sleep(24 * time.Hour)
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				var since time.Time
				if test.since != 0 {
					since = at(test.since)
				}
				var got []string
				for event, err := range watch.LogSince(ctx, agent.Client().Agent, since, watch.LogOptions{Level: nomad.LevelDebug}) {
					switch {
					case err != nil:
					case event.Kind == watch.Entry:
						got = append(got, event.Entry.Message)
					case event.Kind == watch.Synced && event.Err != nil:
						got = append(got, "["+event.Err.Error()+"]")
					case event.Kind == watch.Synced:
						got = append(got, "[]")
					}
				}
				assert.Regexp(t, "^"+strings.ReplaceAll(regexp.QuoteMeta(test.want), "…", ".*")+"$", strings.Join(got, " "))
			})
		})
	}
}
