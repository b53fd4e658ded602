package nomad_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestEntriesWithLocation reads entries as agents with log_include_location write them: the file and line are the field
// @caller, in text as in JSON.
func TestEntriesWithLocation(t *testing.T) {
	wire := frame(`2026-11-26T00:50:51.618Z [DEBUG] agent/http.go:747: http: request complete: method=GET path=/v1/regions` + "\n" +
		`ноя 26 01:50:51 host nomad[12]:     2026-11-26T01:50:51.618+0100 [WARN]  go-hclog@v1.6.3/stdlog.go:58: nomad: memberlist: slow` + "\n" +
		`{"@caller":"/src/agent/http.go:747","@level":"debug","@message":"request complete","@module":"http","@timestamp":"2026-11-26T00:50:51.618000Z","n":1}` + "\n" +
		`2026-11-26T00:50:51.618Z [ERROR] agent: cannot parse a.go:1: nothing` + "\n")
	stream, err := newClient(t, logOf(wire)).Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
	require.NoError(t, err)
	var entries []nomad.LogEntry
	for entry, err := range stream.Entries() {
		require.NoError(t, err)
		assert.Equal(t, 618, entry.Time.Nanosecond()/1e6)
		entry.Time = time.Time{}
		entries = append(entries, entry)
	}
	assert.Equal(t, []nomad.LogEntry{
		{Level: nomad.LevelDebug, Module: "http", Message: "request complete: method=GET path=/v1/regions", Fields: map[string]any{"@caller": "agent/http.go:747"}},
		{Level: nomad.LevelWarn, Module: "nomad", Message: "memberlist: slow", Fields: map[string]any{"@caller": "go-hclog@v1.6.3/stdlog.go:58"}},
		{Level: nomad.LevelDebug, Module: "http", Message: "request complete", Fields: map[string]any{"@caller": "/src/agent/http.go:747", "n": json.Number("1")}},
		{Level: nomad.LevelError, Module: "agent", Message: "cannot parse a.go:1: nothing"},
	}, entries)
}

// BenchmarkEntries reads a log file of an agent.
func BenchmarkEntries(b *testing.B) {
	for name, line := range map[string]string{
		"text": `2026-11-26T00:50:51.618Z [DEBUG] http: request complete: method=GET path=/v1/agent/self duration="81.861µs"`,
		"JSON": `{"@level":"debug","@message":"request complete","@module":"http","@timestamp":"2026-11-26T00:50:51.618000Z","path":"/v1/agent/self"}`,
	} {
		b.Run(name, func(b *testing.B) {
			wire := strings.Repeat(frame(strings.Repeat(line+"\n", 500)), 20)
			client := newClient(b, logOf(wire))
			b.SetBytes(int64(len(line)+1) * 500 * 20)
			for b.Loop() {
				stream, err := client.Agent.MonitorExport(b.Context(), nomad.MonitorExportOptions{OnDisk: true})
				require.NoError(b, err)
				for _, err := range stream.Entries() {
					require.NoError(b, err)
				}
			}
		})
	}
}

// TestWholeEntries reads an entry that is longer than 64 KiB, and a log file in which a power failure has left zeros.
func TestWholeEntries(t *testing.T) {
	long, zeros := strings.Repeat("x", 300<<10), strings.Repeat("\x00", 100<<10)
	entry := "2026-01-02T15:04:05.000Z [INFO]  http: "
	log := frame(entry+long[:200<<10]) + frame(long[200<<10:]+"\n\n"+entry+"b"+zeros[:50<<10]) + frame(zeros[50<<10:]+entry+"c\n"+zeros+"\n"+entry+"d")
	stream, err := newClient(t, logOf(log)).Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
	require.NoError(t, err)
	var got []string
	for e, err := range stream.Entries() {
		require.NoError(t, err)
		assert.Equal(t, e.Message == "", e.Level == "")
		got = append(got, e.Message)
	}
	assert.True(t, slices.Equal([]string{long, "", "b", "c", "d"}, got), "%d entries", len(got))
}

// TestContinues has lines of a log file and of a journal.
func TestContinues(t *testing.T) {
	for line, want := range map[string]bool{
		"": true, "  | a": true, "\tmain.go:7 +0x1d": true, "panic: x": false, "goroutine 1 [running]:": false,
		"Jan 02 15:04:05 host nomad[1]:   | a": true, "Jan 02 15:04:05 host nomad[1]: ": true, "Jan 02 15:04:05 host nomad[1]: panic: x [y]:  z": false,
	} {
		assert.Equal(t, want, nomad.LogEntry{Message: line}.Continues(), line)
	}
	assert.False(t, nomad.LogEntry{Level: nomad.LevelInfo}.Continues())
}

// TestLogOfARegionThatDoesNotKnowTheToken has the agent itself accept the token. The other region ends the log without a word.
func TestLogOfARegionThatDoesNotKnowTheToken(t *testing.T) {
	agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu"))).Agent("server-1")
	agent.Inject(nomadtest.Status(200, ""), nomadtest.On("/v1/agent/monitor"))
	agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("/v1/acl/token/self"))
	for region, want := range map[string]error{"eu": nomad.ErrInvalidToken, "": nomad.ErrStreamEnded} {
		client := agent.Client(nomad.WithRegion(region))
		_, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{Target: nomad.OnServer("server-2.eu")})
		assert.ErrorIs(t, err, want)
	}
}

func TestLogLevelIncludes(t *testing.T) {
	assert.True(t, nomad.LevelInfo.Includes(nomad.LevelInfo))
	assert.True(t, nomad.LevelTrace.Includes(nomad.LevelError))
	assert.False(t, nomad.LevelWarn.Includes(nomad.LevelInfo))
	assert.False(t, nomad.LogLevel("off").Includes(nomad.LevelError))
	assert.False(t, nomad.LogLevel("").Includes(nomad.LevelError))
	assert.False(t, nomad.LevelTrace.Includes("INFO"))
}
