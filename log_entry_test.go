package nomad_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestEntryWithoutTime parses what an agent writes in place of the entries that it left out.
func TestEntryWithoutTime(t *testing.T) {
	stream, err := newClient(t, logOf(frame("[WARN] Monitor dropped 7 logs during monitor request\n    2026-01-02T03:04:05.006Z [INFO]  nomad: of a journal\n"+
		`Jan 02 03:04:05 host nomad[17]: {"@level":"warn","@message":"in JSON","@module":"nomad.raft","n":1}`+"\n"))).
		Agent.Monitor(t.Context(), nomad.MonitorOptions{JSON: true})
	require.NoError(t, err)
	var entries []nomad.LogEntry
	for entry, err := range stream.Entries() {
		if err != nil {
			break
		}
		entries = append(entries, entry)
	}
	require.Len(t, entries, 3)
	assert.Equal(t, nomad.LogEntry{Level: nomad.LevelWarn, Module: "nomad.raft", Message: "in JSON", Fields: map[string]any{"n": json.Number("1")}}, entries[2])
	assert.Equal(t, nomad.LogEntry{Level: nomad.LevelWarn, Message: "Monitor dropped 7 logs during monitor request"}, entries[0])
	assert.Equal(t, "nomad", entries[1].Module)
	assert.Equal(t, "x: a=b c=\"d e\"", nomad.LogEntry{Message: "x", Fields: map[string]any{"a": "b", "c": "d e"}}.String())
	assert.Equal(t, "x: a=b=c", nomad.LogEntry{Message: "x", Fields: map[string]any{"a": "b=c"}}.String())
}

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

func TestLogLevelIncludes(t *testing.T) {
	assert.True(t, nomad.LevelInfo.Includes(nomad.LevelInfo))
	assert.True(t, nomad.LevelTrace.Includes(nomad.LevelError))
	assert.False(t, nomad.LevelWarn.Includes(nomad.LevelInfo))
	assert.False(t, nomad.LogLevel("off").Includes(nomad.LevelError))
	assert.False(t, nomad.LogLevel("").Includes(nomad.LevelError))
	assert.False(t, nomad.LevelTrace.Includes("INFO"))
}

// TestEntries parses a log in JSON. Lines that are not JSON are returned as messages.
func TestEntries(t *testing.T) {
	wire := frame(`{"@level":"warn","@message":"Election timeout reached","@module":"nomad.raft","@timestamp":"2026-11-23T18:43:00.870Z","term":3,"error":"a b"}` + "\n" +
		"plain text\n{\"half\n" + `{"@message":5,"@timestamp":"yesterday"}` + "\n" + `{"@message":"twice","a":1,"a":2}` + "\n")
	stream, err := newClient(t, logOf(wire)).Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
	require.NoError(t, err)
	var entries []nomad.LogEntry
	for entry, err := range stream.Entries() {
		require.NoError(t, err)
		entries = append(entries, entry)
	}
	assert.Equal(t, []nomad.LogEntry{
		{Time: time.Date(2026, 11, 23, 18, 43, 0, 870_000_000, time.UTC), Level: nomad.LevelWarn, Module: "nomad.raft",
			Message: "Election timeout reached", Fields: map[string]any{"term": json.Number("3"), "error": "a b"}},
		{Message: "plain text"},
		{Message: `{"half`},
		{Fields: map[string]any{"@message": json.Number("5"), "@timestamp": "yesterday"}},
		{Message: "twice", Fields: map[string]any{"a": json.Number("2")}},
	}, entries)
	assert.Equal(t, `2026-11-23T18:43:00.870Z [WARN]  nomad.raft: Election timeout reached: error="a b" term=3`, entries[0].String())
	assert.Equal(t, "plain text", entries[1].String())
	assert.Equal(t, `a\nb: x\n="\n"`, nomad.LogEntry{Message: "a\nb", Fields: map[string]any{"x\n": "\n"}}.String())
}

func TestParseLogLevel(t *testing.T) {
	for name, want := range map[string]nomad.LogLevel{"WARNING": nomad.LevelWarn, "debug": nomad.LevelDebug, "off": "off"} {
		level, err := nomad.ParseLogLevel(name)
		assert.NoError(t, err)
		assert.Equal(t, want, level)
	}
	_, err := nomad.ParseLogLevel("loud")
	assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
	assert.ErrorContains(t, err, `nomad: ParseLogLevel: "loud": want trace`)
}
