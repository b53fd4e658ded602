package nomad_test

import (
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestLines reads lines that are spread over frames in different ways.
func TestLines(t *testing.T) {
	long := strings.Repeat("x", 3<<20)
	for _, test := range []struct {
		name string
		wire string
		want []string
	}{
		{"one line per frame", frame("a\n") + frame("b\n"), []string{"a", "b"}},
		{"several lines in a frame", frame("a\nb\n"), []string{"a", "b"}},
		{"a line over several frames", frame("a") + "{}" + frame("b\nc") + frame("\n"), []string{"ab", "c"}},
		{"heartbeats", "{}{}" + frame("a\n") + "{}\n{}", []string{"a"}},
		{"no newline at the end", frame("a\nb"), []string{"a", "b"}},
		{"empty lines", frame("\n\na\n"), []string{"", "", "a"}},
		{"line endings of Windows", frame("a\r\nb\r") + frame("\nc\r\n"), []string{"a", "b", "c"}},
		{"invalid UTF-8", frame("a\xffb\n"), []string{"a\xffb"}},
		{"unknown keys and null", `{"Data":null,"New":[1]}` + frame("a\n"), []string{"a"}},
		{"a long line", frame(long[:70_000]) + frame(long[:30_000]+"\n"), []string{long[:64<<10], long[:100_000-64<<10]}},
		{"only heartbeats", "{}{}", nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			stream, err := newClient(t, logOf(test.wire)).Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
			require.NoError(t, err)
			lines, err := collect(t, stream)
			require.NoError(t, err)
			assert.Equal(t, len(test.want), len(lines))
			for i := range lines {
				assert.True(t, test.want[i] == lines[i], "line %d", i)
			}
			_, err = stream.Read(make([]byte, 1))
			assert.Error(t, err, "the stream is closed at the end of the loop")
		})
	}
}

// TestEndOfBufferedLog ends the context, or the stream, while much of the log is buffered.
func TestEndOfBufferedLog(t *testing.T) {
	for _, closes := range []bool{false, true} {
		client := newClient(t, logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
			io.WriteString(w, frame(strings.Repeat("x\n", 1000)))
			flush()
			<-gone
		}))
		ctx, cancel := context.WithCancel(t.Context())
		stream, err := client.Agent.Monitor(ctx, nomad.MonitorOptions{})
		require.NoError(t, err)
		lines, last := 0, error(nil)
		for _, err := range stream.Lines() {
			if last = err; err != nil {
				break
			}
			if lines++; lines == 10 && closes {
				stream.Close()
			} else if lines == 10 {
				cancel()
			}
		}
		assert.Equal(t, 10, lines)
		_, err = stream.Read(make([]byte, 8))
		cancel()
		if closes {
			assert.NoError(t, last)
			assert.ErrorIs(t, err, nomad.ErrClosed)
		} else {
			assert.ErrorIs(t, last, context.Canceled)
			assert.ErrorIs(t, err, context.Canceled)
		}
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
