package ops

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// These are the beginnings of lines in a journal. Their time is the start of simulated time.
const (
	fromNomad   = "Jan 01 00:00:00 host nomad[25]: "
	fromSystemd = "Jan 01 00:00:00 host systemd[1]: "
	textEntry   = "    2000-01-01T00:00:00.000Z [ERROR] agent: "
	jsonEntry   = `{"@level":"error","@timestamp":"2000-01-01T00:00:00Z","@message":`
)

// journalOf returns lines of an agent's output as journalctl prints them, split after 48 KiB.
func journalOf(lines ...string) string {
	var journal strings.Builder
	for _, line := range lines {
		for line != "" {
			n := min(len(line), 48<<10)
			journal.WriteString(fromNomad + line[:n] + "\n")
			line = line[n:]
		}
	}
	return journal.String()
}

// syslogCopy returns the copy of an entry that enable_syslog adds to a journal. It is never split,
// and its later lines are indented instead of having a prefix.
func syslogCopy(lines ...string) string {
	return fromNomad + strings.Join(lines, "\n"+strings.Repeat(" ", len(fromNomad))) + "\n"
}

// afterFirstLine returns a journal in which other lines follow the first one.
func afterFirstLine(journal, others string) string {
	return strings.Replace(journal, "\n", "\n"+others, 1)
}

// repeatTo returns a text of the given size in KiB, with the word once in each KiB.
func repeatTo(kib int, word string) string {
	return strings.Repeat(word+strings.Repeat(".", 1024-len(word)), kib)
}

// assertBundledJournals checks that the bundle of each journal has no HIDDEN, and every SHOWN.
func assertBundledJournals(t *testing.T, journals map[string]string) {
	t.Helper()
	for name, journal := range journals {
		t.Run(name, func(t *testing.T) {
			sample.OneIn(t, 3)
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
				setJournal(agent, &journal)
				files, m, code := bundleOf(t, agent)
				require.Zero(t, code, m.Problems)
				log := files["server/server-1.global/monitor_export.log"]
				assert.Equal(t, strings.Count(journal, "\n"), strings.Count(log, "\n"), "lines")
				assert.Zero(t, strings.Count(log, "HIDDEN"), "secrets")
				assert.Equal(t, strings.Count(journal, "SHOWN"), strings.Count(log, "SHOWN"), "other text")
			})
		})
	}
}

func TestBundleHidesInterruptedScripts(t *testing.T) {
	begin := journalOf(textEntry+"SHOWN:", "  args=", "  | HIDDEN")
	rest := journalOf("  | HIDDEN")
	assertBundledJournals(t, map[string]string{
		"by a copy":                  begin + syslogCopy(" client: Task event: task=SHOWN") + rest,
		"by a copy of several lines": begin + syslogCopy("client: SHOWN:", "  error=", "  | refused") + rest,
		"by systemd":                 begin + fromSystemd + "SHOWN\n" + rest,
		"until the next field":       begin + syslogCopy("SHOWN") + rest + journalOf("  error=", "  | SHOWN"),
		"until the next entry":       begin + syslogCopy("SHOWN") + rest + journalOf(textEntry+"SHOWN", "  | SHOWN"),
	})
}

func TestBundleHidesSplitLines(t *testing.T) {
	secret := repeatTo(100, "HIDDEN")
	text := journalOf(textEntry + "SHOWN final config: " + secret)
	json := journalOf(jsonEntry + `"final config: ` + secret + `"}`)
	assertBundledJournals(t, map[string]string{
		"text":                   text,
		"JSON":                   json,
		"a script":               journalOf(textEntry+"SHOWN:", "  args=", "  | "+secret, "  | HIDDEN"),
		"a field in JSON":        journalOf(jsonEntry + `"launching","args":["-c","` + secret + `"]}`),
		"a bracket in arguments": journalOf(textEntry + `SHOWN: args=["-c", "[ -f a ] && ` + secret + `"]`),
		"a quote in a command":   journalOf(textEntry + `SHOWN: command="cd \"a\" && ` + secret + `"`),
		"interrupted text":       afterFirstLine(text, syslogCopy(" client: Task event")),
		"interrupted JSON":       afterFirstLine(json, syslogCopy(jsonEntry+`"SHOWN"}`)),
	})
}

func TestBundleShowsWhatFollowsLongLines(t *testing.T) {
	secret := repeatTo(50, "HIDDEN")
	text := journalOf(textEntry + "final config: " + secret)
	json := journalOf(jsonEntry + `"final config: ` + secret + `"}`)
	cutJSON := json[:strings.Index(json, "\n")+1]
	plain := journalOf("SHOWN")
	assertBundledJournals(t, map[string]string{
		"an entry":               text + journalOf(textEntry+"SHOWN") + plain,
		"an error":               journalOf(textEntry+"failed:", "  args=", "  | "+secret, "  error=", "  | SHOWN"),
		"an error on one line":   journalOf(textEntry+"failed:", "  args=", "  | "+secret, "   error=SHOWN"),
		"no memory":              text + journalOf("runtime: out of memory: SHOWN") + plain,
		"a notice":               text + journalOf("==> SHOWN") + plain,
		"a panic":                text + journalOf("panic: SHOWN", "goroutine 1 [running]: SHOWN"),
		"a fatal error":          text + journalOf("fatal error: SHOWN") + plain,
		"a signal":               text + journalOf("SIGSEGV: SHOWN") + plain,
		"systemd":                text + fromSystemd + "SHOWN\n" + plain,
		"after JSON":             json + plain,
		"a panic cuts JSON off":  cutJSON + journalOf("panic: SHOWN") + plain,
		"without a secret":       journalOf(textEntry+repeatTo(50, "SHOWN")) + plain,
		"too short to be split":  journalOf(textEntry+"final config: "+repeatTo(46, "HIDDEN")) + plain,
		"too long to be a piece": syslogCopy("agent: final config: "+secret) + plain,
		"short, broken JSON":     journalOf(jsonEntry + `"SHOWN`),
	})
}

func TestBundleService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		server.Log("info", "agent", "entry 0")
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.FormValue("service_name") == "nomad" {
				w.Write([]byte("{}")) // This service has no entries.
				return
			}
			next(w, r)
		}, nomadtest.On("monitor/export"))
		time.Sleep(time.Minute)
		const file = "server/server-1.global/monitor_export.log"

		_, m, code := bundleOf(t, server)
		require.Equal(t, 1, code)
		require.Contains(t, partOf(t, m, file).Error, "check the name of the agent's systemd service")

		files, m, code := bundleOf(t, server, "-service", "nomad-server")
		assert.Zero(t, code, m.Problems)
		assert.Equal(t, "0", entryNumbers(files[file]))

		_, m, code = bundleOf(t, server, "-service", "sshd")
		assert.Equal(t, 1, code)
		assert.Contains(t, partOf(t, m, file).Error, `"sshd": want the name of a systemd service that contains nomad`)
	})
}

func TestBundleServiceWithoutStoredLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		const command = "bundle -o - -pprof-duration 0 -service nomad-server "
		assert.NotContains(t, run(t, server, strings.Fields(command)...).log, "warning")
		for _, flag := range []string{"-duration 0", "-since 0"} {
			got := run(t, server, strings.Fields(command+flag)...)
			assert.Zero(t, got.code, got.log)
			assert.Contains(t, got.log, "warning: -service has no effect with "+flag)
		}
	})
}
