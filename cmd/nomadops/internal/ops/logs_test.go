package ops

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/nomadtest"
)

// follow is like runAs, but interrupts the program a minute of simulated time after something happens.
func follow(t *testing.T, happens func(), name string, args ...string) result {
	t.Helper()
	require.Equal(t, programName, name)
	ctx, interrupt := context.WithCancel(t.Context())
	var out, log buffer
	var code int
	var following sync.WaitGroup
	following.Go(func() { code = Run(ctx, args, &out, &log) })
	time.Sleep(5 * time.Second)
	happens()
	time.Sleep(time.Minute)
	interrupt()
	following.Wait()
	return result{code, out.String(), log.String()}
}

// TestLogsThroughARestart logs numbered entries on a server while it restarts. What it logs before it can be followed again
// is read from its log file, or reported as missing.
func TestLogsThroughARestart(t *testing.T) {
	for name, options := range map[string][]nomadtest.Option{"log file": {nomadtest.LogFile()}, "journal": nil, "none": {nomadtest.Version("1.9.0")}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, append(options, nomadtest.Servers(3))...)
				second := cluster.Agent("server-2")
				number := 0
				got := follow(t, func() {
					for range 5 {
						for range 40 {
							second.Log("info", "nomad", fmt.Sprintf("entry %d", number), "a", 1)
							number++
							time.Sleep(7 * time.Millisecond)
						}
						second.Stop()
						time.Sleep(3 * time.Second)
						second.Start()
					}
				}, "nomadops", "logs", "-address", addresses(cluster))
				numbers := regexp.MustCompile(`(?m)^server-2.global  .*entry (\d+): a=1$`).FindAllStringSubmatch(got.out, -1)
				matches(t, got.log, `server-2.global: outage: `, `server-2.global: outage over`)
				if name == "none" {
					assert.Equal(t, 1, got.code)
					assert.Less(t, len(numbers), number)
					matches(t, got.log, `^nomadops: server-2.global: entries since 2000-01-01T00:00:05Z may be missing: Not Found: MonitorExport requires Nomad 1.10.4`)
					return
				}
				assert.Zero(t, got.code, got.log)
				require.Len(t, numbers, number, "none is missing, none is repeated")
				for i, n := range numbers {
					require.Equal(t, fmt.Sprint(i), n[1])
				}
			})
		})
	}
}

// TestSince writes numbered entries while the program starts. None may be missing or printed twice.
func TestSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.LogFile())
		agent := cluster.Agent("server-1")
		time.Sleep(time.Hour)
		var logging sync.WaitGroup
		logging.Go(func() {
			for i := range 2000 {
				agent.Log("info", "nomad", fmt.Sprintf("entry %d", i), "a", 1)
				agent.Log("debug", "nomad", "not wanted")
				time.Sleep(5 * time.Millisecond)
			}
		})
		time.Sleep(time.Second)
		got := follow(t, logging.Wait, "nomadops", "logs", "-self", "-address", agent.URL(), "-since", "30m", "-n", "2000", "-grep", `^nomad: entry \d+: a=1$`)
		assert.Zero(t, got.code, got.log)
		numbers := regexp.MustCompile(`entry (\d+)`).FindAllStringSubmatch(got.out, -1)
		require.Len(t, numbers, 2000)
		for i, n := range numbers {
			require.Equal(t, fmt.Sprint(i), n[1])
		}
	})
}

// TestJournal reads a journal of an agent whose clock is late. Nomad writes four spaces before each line.
func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		clock := time.Now().Add(-10 * time.Minute)
		at := func(age time.Duration) string { return clock.Add(-age).UTC().Format("2006-01-02T15:04:05.000Z") }
		journal := "Jan 02 15:04:05 host systemd[1]: Started Nomad.\n" +
			"Jan 02 15:04:05 host nomad[12]:     " + at(time.Hour) + " [INFO]  agent: too old\n" +
			"Jan 02 15:04:05 host nomad[12]:     " + at(time.Minute) + " [WARN]  nomad.raft: heartbeat timeout reached: last=\n" +
			`Jan 02 15:04:05 host nomad[12]:     {"@level":"error","@message":"as JSON","@module":"agent","@timestamp":"` + at(time.Second) + `","n":3}` + "\n"
		agent.Inject(nomadtest.Status(200, `{"Data":"`+base64.StdEncoding.EncodeToString([]byte(journal))+`"}`), nomadtest.On("monitor/export"))
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			w.Header().Set("Date", clock.UTC().Format(http.TimeFormat))
			next(w, r)
		}, nomadtest.On("/v1/regions"))
		got := follow(t, func() {}, "nomadops", "logs", "-self", "-address", agent.URL(), "-since", "5m", "-service", "nomad")
		assert.Zero(t, got.code, got.log)
		matches(t, got.out, `^\S+ \[WARN\]  nomad.raft: heartbeat timeout reached: last=$`, `^\S+ \[ERROR\] agent: as JSON: n=3$`)
		assert.NotContains(t, got.out, "too old")
	})
}

// setJournal has journalctl print a text on an agent's machine.
func setJournal(agent *nomadtest.Agent, text *string) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.FormValue("service_name") == "" {
			next(w, r)
			return
		}
		fmt.Fprintf(w, `{"Data":%q}`, base64.StdEncoding.EncodeToString([]byte(*text)))
	}, nomadtest.On("monitor/export"))
}

// TestLinesWithoutALevel has a journal with a panic, what systemd says about it, and what journalctl says about itself.
func TestLinesWithoutALevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		time.Sleep(time.Hour)
		at := time.Now().Add(-time.Minute).In(time.FixedZone("", 5*3600))
		entry := "Jan 02 15:04:05 host nomad[12]:     " + at.Format("2006-01-02T15:04:05.000-0700")
		older := "Jan 02 13:04:05 host nomad[12]:     " + at.Add(-time.Hour).Format("2006-01-02T15:04:05.000-0700") + " [INFO]  agent: older\n"
		journal := older + "Jan 02 15:04:05 host nomad[12]: ==> Nomad agent started!\n░░ Subject: A start job has finished\n" +
			entry + " [INFO]  agent: not wanted\nJan 02 15:04:05 host nomad[12]:   | more of it\n" +
			"Jan 02 15:04:05 host nomad[12]: panic: runtime error\nJan 02 15:04:05 host nomad[12]: \tmain.go:1\n" +
			"Jan 02 15:04:05 host systemd[1]: nomad.service: A process of this unit has been killed by the OOM killer.\n" +
			entry + " [ERROR] agent: wanted\n"
		setJournal(agent, &journal)
		args := []string{"logs", "-follow=false", "-since", "5m", "-log-level", "error", "-grep", "panic|killed|wanted"}
		got := run(t, agent, args...)
		assert.Zero(t, got.code, got.log)
		assert.Equal(t, "Jan 02 15:04:05 host nomad[12]: panic: runtime error\nJan 02 15:04:05 host nomad[12]:     main.go:1\n"+
			"Jan 02 15:04:05 host systemd[1]: nomad.service: A process of this unit has been killed by the OOM killer.\n"+
			at.Local().Format("2006-01-02T15:04:05.000Z07:00")+" [ERROR] agent: wanted\n", got.out, "all times have the zone of this machine")

		journal += "Hint: You are currently not seeing messages from other users and the system.\n      Pass -q to turn off this notice.\n"
		got = run(t, agent, args...)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, "wanted$")
		matches(t, got.log, "may be missing: journalctl: Hint: You are currently not seeing messages from other users and the system.$")
		journal = "No journal files were found.\n"
		got = run(t, agent, args...)
		assert.Equal(t, result{1, "", "nomadops: server-1.global: entries since 2000-01-01T00:55:00Z may be missing: the agent has no readable log file (check its log_file setting), and its journal could not be used instead: journalctl: No journal files were found.\n"}, got)
	})
}

// TestLogFolder has an agent whose log_file is a folder: it sends no log, but has a journal.
func TestLogFolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		entry := func(at time.Time, message string) string {
			return "Jan 02 15:04:05 host nomad[12]:     " + at.UTC().Format("2006-01-02T15:04:05.000Z") + " [INFO]  agent: " + message + "\n"
		}
		journal := entry(time.Now().Add(-time.Hour), "older") + entry(time.Now(), "in the journal")
		setJournal(agent, &journal)
		agent.Inject(nomadtest.Status(200, ""), nomadtest.On("monitor/export"), nomadtest.Times(1))
		got := run(t, agent, "logs", "-follow=false", "-since", "5m")
		assert.Zero(t, got.code, got.log)
		matches(t, got.out, `\[INFO\]  agent: in the journal$`)
	})
}

// TestLastEntries prints the end of the stored logs, as tail does, and wants a level that the agents do not store.
func TestLastEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		time.Sleep(time.Hour)
		for i := range 30 {
			cluster.Agents()[i%3].Log("info", "nomad", fmt.Sprintf("entry %d", i))
			time.Sleep(time.Second)
		}
		args := []string{"nomadops", "logs", "-follow=false", "-since", "4m", "-n", "2", "-address", addresses(cluster)}
		got := runAs(t, args[0], args[1:]...)
		assert.Zero(t, got.code, got.log)
		matches(t, got.out, `^server-2.global  .*: entry 28\nserver-3.global  .*: entry 29\n$`)
		assert.Equal(t, 2, strings.Count(got.out, "\n"))
		got = runAs(t, args[0], append(args[1:], "-log-level", "debug")...)
		assert.Equal(t, 1, got.code)
		matches(t, got.log, "^nomadops: server-1.global, server-2.global, server-3.global: entries since 2000-01-01T00:56:30Z may be missing: its log_level stores only info and above$")
	})
}

// TestStartOf reads ages and times as people write them, a few minutes after midnight.
func TestStartOf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Date(2000, 1, 3, 0, 10, 0, 0, time.Local)
		time.Sleep(time.Until(now))
		for text, want := range map[string]time.Time{
			"0": {}, "5": now.Add(-5 * time.Second), "1d": now.Add(-24 * time.Hour), "00:04": now.Add(-6 * time.Minute),
			"23:30": now.Add(-40 * time.Minute), "23:30:05": now.Add(-40*time.Minute + 5*time.Second), "2000-01-02 00:10": now.Add(-24 * time.Hour),
			"946857000": time.Unix(946857000, 0), "@946857000.25": time.Unix(946857000, 25e7), "946857000250": time.Unix(946857000, 25e7),
			now.Add(-time.Minute).UTC().Format(time.RFC3339): now.Add(-time.Minute),

			"2000-01-02T12:00:00.250+0530": time.Date(2000, 1, 2, 6, 30, 0, 25e7, time.UTC), // as in Nomad's log
		} {
			got, err := parseSince(text)
			assert.NoError(t, err, text)
			assert.True(t, want.Equal(got), "%s: %v", text, got)
		}
		for text, want := range map[string]string{"-5": "want 0s or more, or a time in the past", "2000-01-04": "want 0s or more, or a time in the past",
			"1798231185": "want 0s or more, or a time in the past", "yesterday": "want a duration such as 30s, 5m or 1d, or a time such as 14:30 or 2006-01-02 14:30"} {
			assert.EqualError(t, new(flagSet).since(new(time.Time), "0s", "").(*valueFlag).fullFlag.(*cli.StringFlag).Validator(text), want)
		}
	})
}

// TestStoredLogsOfOthers names one of three servers that share an IP address: the others' stored logs are one problem.
func TestStoredLogsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		time.Sleep(time.Hour)
		got := follow(t, func() {}, "nomadops", "logs", "-since", "30m", "-address", cluster.URL("server-1"))
		assert.Equal(t, 1, got.code)
		assert.Equal(t, "nomadops: following server-1.global, server-2.global, server-3.global\nnomadops: server-2.global, server-3.global: "+
			"entries since 2000-01-01T00:30:00Z may be missing: cannot be queried: another agent responds at its address; its address was guessed, so "+addressAdvice+"\n", got.log)
	})
}

// TestStoredLogs prints what three servers have logged in turns, and ends. The log file of one was renamed before it restarted.
func TestStoredLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		for i := range 300 {
			cluster.Agents()[i*i%3].Log("info", "nomad", fmt.Sprintf("entry %d", i))
			time.Sleep(time.Second)
		}
		rotated := fmt.Sprintf("%[1]s [INFO]  nomad: serf: EventMemberJoin: server-3.global 127.0.0.1\n%[1]s [INFO]  nomad: entry 300\n",
			time.Now().UTC().Format("2006-01-02T15:04:05.000Z"))
		cluster.Agent("server-3").Inject(nomadtest.Status(200, `{"Data":"`+base64.StdEncoding.EncodeToString([]byte(rotated))+`"}`), nomadtest.On("monitor/export"))
		got := runAs(t, "nomadops", "logs", "-follow=false", "-since", "4m", "-grep", "entry", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		assert.Equal(t, "nomadops: server-3.global: entries since 2000-01-01T00:01:00Z may be missing: the log file begins later than requested; look for earlier entries in the agent's rotated log files\n", got.log)
		lines := strings.Split(strings.TrimSpace(got.out), "\n")
		assert.Len(t, lines, 241)
		for i, line := range lines {
			assert.Regexp(t, fmt.Sprintf(`^server-[123].global  .*: entry %d$`, 60+i), line)
		}
	})
}

// TestLogsOfOthers stops the server that forwards the log of a client agent. Another one does.
func TestLogsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.ClientAgents(1))
		node := cluster.Agent("client-1").NodeID()[:8]
		cluster.Agent("client-1").Inject(nomadtest.Reset(), nomadtest.On("self")) // It cannot be asked itself.
		got := follow(t, func() {
			for _, agent := range cluster.Agents() {
				agent.Log("warn", "worker", "evaluated", "job", "a")
				agent.Log("warn", "worker", "evaluated", "job", "c")
			}
			cluster.Agent("server-1").Stop()
			time.Sleep(10 * time.Second)
			cluster.Agent("client-1").Log("warn", "worker", "evaluated", "job", "b")
		}, "nomadops", "logs", "-address", cluster.URL("server-1")+","+cluster.URL("server-2"), "-server-id", "server-2.global", "-node-id", node, "-json", "-grep", "job=(a|b)$")
		matches(t, got.log, `^nomadops: `+node+`: outage over`)
		lines := regexp.MustCompile(`(?m)^{"agent":"(server-2.global|`+node+`)",.*"kind":"entry".*job("|=|:)+[ab]".*}$`).FindAllString(got.out, -1)
		assert.Len(t, lines, 3, got.out)
	})
}

// TestHostileAgent has an agent whose name and log would control a terminal.
func TestHostileAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Names("a", "b\x1b[2J\x1b]0;mine\x07"+strings.Repeat("c", 200))))
		second := cluster.Agents()[1]
		got := follow(t, func() { second.Log("info", "nomad", "hello\x1b[2J"); time.Sleep(time.Second); second.Stop() },
			"nomadops", "logs", "-agent", cluster.URL("a"), "-agent", second.URL(), "-color", "never")
		matches(t, got.out, `^b\\x1b\[2J\\x1b\]0;mine\\ac+ .*hello`)
		matches(t, got.log, `^nomadops: b\\x1b\[2J\\x1b\]0;mine\\ac+ …: outage`)
		assert.NotRegexp(t, `[^[:print:]\n…]`, got.out+got.log)
	})
}

func TestRefusedLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open, closed := nomadtest.New(t), nomadtest.New(t, nomadtest.ACLs())
		got := runAs(t, "nomadops", "logs", "-agent", closed.URL("server-1"))
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `^nomadops: .*: Permission denied: it requires`)
		assert.Equal(t, 1, strings.Count(got.log, "denied"))
		got = follow(t, func() { open.Agent("server-1").Log("info", "nomad", "it goes on") }, "nomadops", "logs", "-agent", closed.URL("server-1"), "-agent", open.URL("server-1"))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, "it goes on$")

		cluster := nomadtest.New(t, nomadtest.Servers(2))
		second := cluster.Agent("server-2") // It has just started.
		second.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("monitor"), nomadtest.For(4*time.Second))
		got = follow(t, func() { time.Sleep(time.Second); second.Log("info", "nomad", "it began") }, "nomadops", "logs", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.log)
		matches(t, got.log, "the request without an ACL token was refused; retrying for up to 10s")
		matches(t, got.out, "it began$")
	})
}

// TestAllNodes has a region that does not list its nodes: those of the others are not all.
func TestAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ClientAgents(1))
		cluster.Agent("server-2").Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/nodes"))
		got := runAs(t, "nomadops", "logs", "-node-id", "all", "-address", cluster.URL("server-2"))
		assert.Equal(t, 2, got.code)
		matches(t, got.log, "^nomadops: cannot list the nodes of region (eu|global): .*broken$")
		matches(t, run(t, nomadtest.New(t).Agent("server-1"), "logs", "-node-id", "xyz").log, `^nomadops: -node-id: no node has the name "xyz", or an ID that begins with it$`)
		matches(t, run(t, nomadtest.New(t).Agent("server-1"), "logs", "-node-id", "all").log, `^nomadops: the cluster has no running client nodes$`)
	})
}

// TestHungServer has a server that does not respond. Others' stored logs do not wait for it, and what it has is missing.
func TestHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		started := time.Now()
		got := runAs(t, "nomadops", "logs", "-follow=false", "-since", "5m", "-grep", "nothing", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.log, "^nomadops: server-3.global: does not respond at its own address$")
		assert.Less(t, time.Since(started), 6*time.Second)

		got = runAs(t, "nomadops", "logs", "-since", "5m", "-n", "1", "-address", addresses(cluster))
		assert.Less(t, time.Since(started), 12*time.Second)
		matches(t, got.out, "^server-[12].global")
	})
}

// TestInterruptedInAnOutage ends while a server is down.
func TestInterruptedInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.LogFile())
		got := follow(t, cluster.Agent("server-2").Stop, "nomadops", "logs", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
	})
}

// TestLogsOfANewServer wants an hour of a server that has run for a minute.
func TestLogsOfANewServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, options := range [][]nomadtest.Option{nil, {nomadtest.LogFile()}} {
			agent, started := nomadtest.New(t, options...).Agent("server-1"), time.Now()
			time.Sleep(time.Minute)
			got := run(t, agent, "logs", "-follow=false", "-since", "1h")
			assert.Zero(t, got.code)
			assert.Equal(t, "nomadops: server-1.global: its log begins at "+started.Format(time.RFC3339)+", when it was first started\n", got.log)
		}
	})
}

// TestWrongClock has a server whose clock is ten minutes ahead. Its entries are printed where they belong.
func TestWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.LogFile(), nomadtest.Debug())
		time.Sleep(time.Hour)
		entry := func(after time.Duration, message string) string {
			return time.Now().Add(10*time.Minute+after).UTC().Format("2006-01-02T15:04:05.000Z") + " [INFO]  nomad: " + message + "\n"
		}
		file := entry(-time.Hour, "old") + entry(0, "entry 1")
		time.Sleep(5 * time.Second)
		cluster.Agent("server-1").Log("info", "nomad", "entry 2")
		time.Sleep(5 * time.Second)
		file += entry(0, "entry 3")
		ahead := cluster.Agent("server-2")
		ahead.Inject(nomadtest.Status(200, `{"Data":"`+base64.StdEncoding.EncodeToString([]byte(file))+`"}`), nomadtest.On("monitor/export"))
		ahead.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			w.Header().Set("Date", time.Now().Add(10*time.Minute).UTC().Format(http.TimeFormat))
			next(w, r)
		}, nomadtest.On("/v1/regions"))
		got := runAs(t, "nomadops", "logs", "-follow=false", "-since", "5m", "-address", addresses(cluster))
		assert.Zero(t, got.code)
		matches(t, got.out, `entry 1\n.*entry 2\n.*entry 3$`)
		assert.Equal(t, "nomadops: server-2.global: its clock is 10m0s ahead of this machine's, and its entries show its own time\n", got.log)
		_, m, _ := bundleOf(t, cluster.Agent("server-1"), "-address", ahead.URL(), "-since", "5m")
		assert.Equal(t, namesByMessage{"its clock is 10m0s ahead of this machine's": {"server-2.global"}}, m.Notes)
	})
}

// TestHungJournal has a server whose stored log has only heartbeats. The others' logs are there in the end.
func TestHungJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
		cluster.Agent("server-3").Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
			for ; r.Context().Err() == nil; wait.Sleep(r.Context(), time.Second) {
				fmt.Fprint(w, "{}")
				http.NewResponseController(w).Flush()
			}
		}, nomadtest.On("monitor/export"))
		time.Sleep(time.Hour)
		cluster.Agent("server-1").Log("info", "nomad", "of another one")
		started := time.Now()
		got := runAs(t, "nomadops", "logs", "-follow=false", "-since", "5m", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, "of another one$")
		matches(t, got.log, `\Anomadops: waiting for the stored log of server-3.global\nnomadops: server-3.global: .* sent nothing from its stored log for 1m0s; .*\n\z`)
		files, m, code := bundleOf(t, cluster.Agent("server-1"), "-address", addresses(cluster))
		assert.Equal(t, 1, code)
		assert.Equal(t, namesByMessage{"the agent sent nothing from its stored log for 1m0s; check whether its disk or journalctl is slow": {"server-3.global"}}, m.Problems)
		assert.Contains(t, files["server/server-1.global/monitor_export.log"], "of another one")
		assert.Less(t, time.Since(started), 130*time.Second)
	})
}

// TestLogsThroughAnUpgrade has an agent that cannot send its stored log until it restarts for the second time. Then nothing is missing.
func TestLogsThroughAnUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.LogFile()).Agent("server-1")
		time.Sleep(time.Hour)
		tooOld := agent.Inject(nomadtest.Status(404, ""), nomadtest.On("monitor/export"))
		restart := func(message string) {
			agent.Log("info", "nomad", "it stops")
			time.Sleep(time.Second)
			agent.Stop()
			time.Sleep(3 * time.Second)
			agent.Log("info", "nomad", message)
			agent.Start()
			time.Sleep(30 * time.Second)
		}
		got := follow(t, func() {
			restart("in the first gap")
			tooOld.Remove()
			restart("in the second gap")
		}, "nomadops", "logs", "-address", agent.URL())
		assert.Zero(t, got.code, got.log)
		matches(t, got.out, "in the first gap$", "in the second gap$")
		matches(t, got.log, "may be missing: ", "server-1.global: the entries since .* are no longer missing$")
	})
}
