package ops

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// taskEntry returns an entry of a task's runner with the given message.
func taskEntry(message string) nomad.LogEntry {
	return nomad.LogEntry{Time: time.Unix(1, 0), Level: "info", Module: "client.alloc_runner.task_runner", Message: message}
}

// redactLines returns the redacted messages of consecutive lines of a log.
func redactLines(entries ...nomad.LogEntry) []string {
	var state multilineState
	var messages []string
	for _, e := range entries {
		messages = append(messages, redactor{}.entry(e, &state).Message)
	}
	return messages
}

// TestRedactTaskEvents has messages in the shapes that Nomad gives them, with the secret XX. In want, #
// stands for the redaction mark, and an empty text for no change.
func TestRedactTaskEvents(t *testing.T) {
	const download = "failed to download artifact"
	for text, want := range map[string]string{
		download + ` "https://host/XX/a": Get "https://host/XX/a": refused`:  download + ` "#": Get "#": refused`,
		download + `: unable to access 'https://host/XX/a.git/': can't dial`: download + `: unable to access '#': can't dial`,
		download + `: repository 'host:XX' XX' not found`:                    download + `: repository '#' not found`,
		download + ` "http://deploy:XX XX@host/app": refused`:                download + ` "#": refused`,
		download + ` "http://deploy:XX\": XX@host/app": refused`:             download + ` "#": refused`,
		download + ` "http://host/app?key=XX'XX XX": refused`:                download + ` "#": refused`,
		download + ` "cut short XX`:                                          download + ` "#`,
		`Template failed: executing "" at <base64Decode "XX">: illegal`:      `Template failed: executing "" at <base64Decode "#">: illegal`,
		"Template failed: at <parseInt `X X`>: parsing \"X X\": invalid":     "Template failed: at <parseInt `#`>: parsing \"#\": invalid",
		`prestart hook "template" failed: bad value "XX"`:                    `prestart hook "template" failed: bad value "#"`,
		`Get "https://host:5000/v2/XX/": refused, as http://host/XX: 404`:    `Get "https://host:5000/#": refused, as http://host/#: 404`,
		`Exit Code: 137, Exit Message: "OOM Killed"`:                         "",
		`failed to find plugin "bridge" in path [/opt/cni/bin]`:              "",
		`cannot connect to unix:///var/run/docker.sock or http://host/`:      "",
	} {
		want = strings.ReplaceAll(want, "#", "<redacted>")
		if want == "" {
			want = text
		}
		event := func(text string) string {
			document, err := json.Marshal(text)
			require.NoError(t, err)
			return `[{"TaskStates":{"web":{"Events":[{"Details":{"message":` + string(document) + `}}]}}}]`
		}
		document, err := redactor{}.json([]byte(event(text)))
		require.NoError(t, err)
		assert.JSONEq(t, event(want), string(document))

		// Nomad's logger escapes the quotes in a field, but not the backslashes.
		field := func(text string) string {
			return `Task event: type="Not Restarting" msg="` + strings.ReplaceAll(text, `"`, `\"`) + `" reason="a b"`
		}
		assert.Equal(t, []string{field(want)}, redactLines(taskEntry(field(text))))
		assert.Equal(t, "  | "+want, redactLines(taskEntry("failed:"), nomad.LogEntry{Message: "  | " + text})[1])

		inJSON := taskEntry("Task event")
		inJSON.Fields = map[string]any{"msg": text}
		assert.Equal(t, want, redactor{}.entry(inJSON, new(multilineState)).Fields["msg"])
	}
}

func TestRedactArtifactSources(t *testing.T) {
	for _, source := range []string{`git@host:XX/a.git`, `"http://deploy:XX XX@host/a"`, `"XX\" XX"`} {
		assert.Equal(t, []string{`get: source=<redacted> user=""`, `downloading: artifact=<redacted>`},
			redactLines(taskEntry(`get: source=`+source+` user=""`), taskEntry(`downloading: artifact=`+source)))
	}
	inJSON := taskEntry("get")
	inJSON.Fields = map[string]any{"source": "XX", "artifact": "XX", "resource": "cpu"}
	assert.Equal(t, map[string]any{"source": "<redacted>", "artifact": "<redacted>", "resource": "cpu"},
		redactor{}.entry(inJSON, new(multilineState)).Fields)

	fromSyslog := nomad.LogEntry{Message: fromNomad + "client.artifact: get: source=XX"}
	assert.NotContains(t, redactLines(fromSyslog)[0], "XX")
}

// TestRedactTaskRulesEndWithTheEntry has an error of several lines, and then an entry about no task.
func TestRedactTaskRulesEndWithTheEntry(t *testing.T) {
	other := nomad.LogEntry{Time: time.Unix(2, 0), Level: "warn", Module: "client.consul", Message: `source=a url=http://host/v1/agent`}
	assert.Equal(t, []string{"failed:", "  error=", "  | failed to download artifact: git exited", "  | fatal: '<redacted>' not found",
		`   type="Not Restarting"`, other.Message, `  | "shown"`},
		redactLines(taskEntry("failed:"), nomad.LogEntry{Message: "  error="},
			nomad.LogEntry{Message: "  | failed to download artifact: git exited"}, nomad.LogEntry{Message: "  | fatal: 'XX' not found"},
			nomad.LogEntry{Message: `   type="Not Restarting"`}, other, nomad.LogEntry{Message: `  | "shown"`}))
}

func TestRedactSpaceBesideEquals(t *testing.T) {
	for _, equals := range []string{" =", "= ", " = ", "  =\t", " == "} {
		for _, value := range []string{"XX", "XX&XX", `"X X"`, "XX=="} {
			assertRedacted(t, redactor{}, "provider=aws secret_access_key"+equals+value+" tag=a",
				"provider=aws secret_access_key"+equals+"<redacted> tag=a")
		}
		assertRedacted(t, redactor{}, "encrypted"+equals+"true", "")
	}
}

func TestBundleHidesScriptsAndLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		agent.Inject(nomadtest.Status(200, `{"Gauges":[{"Name":"a","Labels":{"job":"web","dsn":"XX"}}]}`), nomadtest.On("/v1/metrics"))
		setStoredLog(agent, "2000-01-01T00:00:00.000Z [INFO]  client.driver_mgr.raw_exec: starting task:\n"+
			"  driver_cfg=\n  | {Args:[-c XX\n[WARN] Monitor dropped 1 logs during monitor request\n  | db -p XX\n"+
			"2000-01-01T00:00:00.001Z [INFO]  client: next\n  | shown\n")
		files, _, _ := bundleOf(t, agent)
		assert.JSONEq(t, `{"Gauges":[{"Name":"a","Labels":{"job":"web","dsn":"<redacted>"}}]}`, files["server/server-1.global/metrics.json"])
		log := files["server/server-1.global/monitor_export.log"]
		assert.NotContains(t, log, "XX")
		matches(t, log, "Monitor dropped", `\| shown`)
	})
}
