package nomad_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// logging returns an agent whose log is written by write. The channel gone is closed when the caller
// disconnects.
func logAgent(write func(w io.Writer, flush func(), gone <-chan struct{})) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		flush := w.(http.Flusher).Flush
		write(w, flush, r.Context().Done())
	})
}

// sends returns an agent whose log is text. The stream ends after it.
func logOf(text string) http.Handler {
	return logAgent(func(w io.Writer, _ func(), _ <-chan struct{}) { io.WriteString(w, text) })
}

func collect(t *testing.T, stream *nomad.LogStream) (lines []string, err error) {
	t.Helper()
	for line, lineErr := range stream.Lines() {
		if lineErr != nil {
			return lines, lineErr
		}
		lines = append(lines, line)
	}
	return lines, nil
}

// TestBrokenStreams reads invalid frames and streams that break off.
func TestBrokenStreams(t *testing.T) {
	endless := logAgent(func(w io.Writer, flush func(), _ <-chan struct{}) {
		io.WriteString(w, testkit.Frame("a\n")+`{"Data":"`)
		for range 1 << 14 {
			if _, err := io.WriteString(w, strings.Repeat("QUJD", 1<<10)); err != nil {
				return
			}
		}
	})
	dies := func(text string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, text)
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		})
	}
	for _, test := range []struct {
		name  string
		agent http.Handler
		lines int
		want  string
		cause error
	}{
		{"ends in a frame", logOf(testkit.Frame("a\n") + testkit.Frame("b\n")[:12]), 1, "ErrStreamEnded", io.ErrUnexpectedEOF},
		{"dies in a frame", dies(testkit.Frame("a\n") + testkit.Frame("b\n")[:12]), 1, "ErrStreamEnded", io.ErrUnexpectedEOF},
		{"dies between frames", dies(testkit.Frame("a\n") + "{}"), 1, "ErrStreamEnded", io.ErrUnexpectedEOF},
		{"not JSON", logOf(testkit.Frame("a\n") + "oops"), 1, "ErrInvalidResponse", nil},
		{"not a frame", logOf(testkit.Frame("a\n") + "[1]"), 1, "ErrInvalidResponse", nil},
		{"not base64", logOf(testkit.Frame("a\n") + `{"Data":"*"}`), 1, "ErrInvalidResponse", nil},
		{"data of another type", logOf(testkit.Frame("a\n") + `{"Data":{}}`), 1, "ErrInvalidResponse", nil},
		{"an endless frame", endless, 1, "ErrInvalidResponse", nil},
		{"endless nesting", logOf(testkit.Frame("a\n") + `{"x":` + strings.Repeat("[", 1<<19)), 1, "ErrInvalidResponse", nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			stream, err := testkit.Serve(t, test.agent).Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			require.NoError(t, err)
			lines, err := collect(t, stream)
			assert.Len(t, lines, test.lines, "earlier lines are not lost")
			require.Error(t, err)
			assert.Equal(t, test.want, testkit.Meaning(err), "%v", err)
			if test.cause != nil {
				assert.ErrorIs(t, err, test.cause)
			}
			assert.Less(t, len(err.Error()), 1000)
			assert.Contains(t, err.Error(), "/v1/agent/monitor: ")
		})
	}
	// If the first frame is invalid, the call itself returns the error.
	for name, text := range map[string]string{"HTML": "<html>", "a list": "[]", "text": "no"} {
		_, err := testkit.Serve(t, logOf(text)).Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		assert.ErrorIs(t, err, nomad.ErrInvalidResponse, name)
	}
	_, err := testkit.Serve(t, logOf(`{"Data":"`)).Agent.Monitor(t.Context(), nomad.MonitorOptions{})
	assert.Equal(t, "ErrStreamEnded", testkit.Meaning(err))
	_, err = testkit.Serve(t, logOf("")).Agent.Monitor(t.Context(), nomad.MonitorOptions{})
	assert.Equal(t, "ErrStreamEnded", testkit.Meaning(err))
	_, err = testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/agent/self" {
			http.Error(w, "Permission denied", http.StatusForbidden)
		}
	})).Agent.Monitor(t.Context(), nomad.MonitorOptions{})
	assert.Equal(t, "ErrInvalidToken ErrPermissionDenied", testkit.Meaning(err))
}

// TestStall reads a stream that sends nothing and a stream whose frame arrives too slowly. A slow
// reader is no stall.
func TestStall(t *testing.T) {
	for name, write := range map[string]func(w io.Writer, flush func(), gone <-chan struct{}){
		"silence": func(w io.Writer, flush func(), gone <-chan struct{}) {
			io.WriteString(w, testkit.Frame("a\n"))
			flush()
			<-gone
		},
		"drops": func(w io.Writer, flush func(), gone <-chan struct{}) {
			io.WriteString(w, testkit.Frame("a\n")+`{"Data":"`)
			for {
				io.WriteString(w, "QUJD")
				flush()
				select {
				case <-gone:
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		},
	} {
		testkit.InBubble(t, name, logAgent(write), func(t *testing.T, client *nomad.Client) {
			stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			require.NoError(t, err)
			started := time.Now()
			lines, err := collect(t, stream)
			assert.Equal(t, []string{"a"}, lines)
			assert.Equal(t, "ErrStreamStalled", testkit.Meaning(err), "%v", err)
			assert.InDelta(t, 10, time.Since(started).Seconds(), 1)
			assert.ErrorContains(t, err, "nothing whole arrived for 10s")
		})
	}
	slow := logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
		io.WriteString(w, testkit.Frame("a\n"))
		flush()
		select {
		case <-gone:
		case <-time.After(11 * time.Second):
			io.WriteString(w, testkit.Frame("b\n"))
		}
	})
	testkit.InBubble(t, "a slow reader is no stall", slow, func(t *testing.T, client *nomad.Client) {
		stream, err := client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
		require.NoError(t, err)
		var lines []string
		for line, err := range stream.Lines() {
			require.NoError(t, err)
			if lines = append(lines, line); len(lines) == 1 {
				time.Sleep(11500 * time.Millisecond)
			}
		}
		assert.Equal(t, []string{"a", "b"}, lines)
	})
}

// TestStallIsNoDecodingError checks that the error gives the reason why the log was canceled, and
// not the JSON decoder's failure that follows from it.
func TestStallIsNoDecodingError(t *testing.T) {
	silent := logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
		io.WriteString(w, testkit.Frame("a\n"))
		flush()
		<-gone
	})
	testkit.InBubble(t, "Monitor", silent, func(t *testing.T, client *nomad.Client) {
		stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		_, err = collect(t, stream)
		assert.ErrorContains(t, err, "/v1/agent/monitor: the stream has stalled")
	})
}

// TestMessageBeforeStall reads a message of an agent that keeps the connection open after it.
func TestMessageBeforeStall(t *testing.T) {
	for message, want := range map[string]string{
		"rpc error: Permission denied": "ErrPermissionDenied",
		"oops":                         "ErrInvalidResponse",
		"<html>":                       "ErrInvalidResponse",
	} {
		says := func(text string) http.Handler {
			return logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
				io.WriteString(w, text)
				flush()
				<-gone
			})
		}
		testkit.InBubble(t, message, says(message), func(t *testing.T, client *nomad.Client) {
			_, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			assert.Equal(t, want, testkit.Meaning(err), "%v", err)
		})
		testkit.InBubble(t, "{}"+message, says("{}"+message), func(t *testing.T, client *nomad.Client) {
			stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			require.NoError(t, err)
			_, err = collect(t, stream)
			assert.Equal(t, want, testkit.Meaning(err), "%v", err)
			assert.ErrorContains(t, err, "/v1/agent/monitor: ")
		})
	}
}

// chatter writes a log that never ends.
func chatter(w io.Writer, flush func(), gone <-chan struct{}) {
	for i := 0; ; i++ {
		if _, err := io.WriteString(w, testkit.Frame(fmt.Sprintf("line %d\n", i))); err != nil {
			return
		}
		flush()
		select {
		case <-gone:
			return
		case <-time.After(time.Millisecond):
		}
	}
}

// TestEndsOfStreams ends a stream in every way that a reader can, and checks that the agent notices.
func TestEndsOfStreams(t *testing.T) {
	for _, test := range []struct {
		name string
		read func(t *testing.T, stream *nomad.LogStream, cancel func())
	}{
		{"break", func(t *testing.T, stream *nomad.LogStream, _ func()) {
			for _, err := range stream.Lines() {
				require.NoError(t, err)
				break
			}
		}},
		{"break of entries", func(t *testing.T, stream *nomad.LogStream, _ func()) {
			for _, err := range stream.Entries() {
				require.NoError(t, err)
				break
			}
		}},
		{"a panic in the loop", func(t *testing.T, stream *nomad.LogStream, _ func()) {
			assert.Panics(t, func() {
				for range stream.Lines() {
					panic("x")
				}
			})
		}},
		{"the context", func(t *testing.T, stream *nomad.LogStream, cancel func()) {
			time.AfterFunc(20*time.Millisecond, cancel)
			_, err := collect(t, stream)
			assert.ErrorIs(t, err, context.Canceled)
		}},
		{"close", func(t *testing.T, stream *nomad.LogStream, _ func()) {
			require.NoError(t, stream.Close())
			require.NoError(t, stream.Close())
			_, err := io.ReadAll(stream)
			assert.ErrorIs(t, err, nomad.ErrClosed)
		}},
		{"close from elsewhere", func(t *testing.T, stream *nomad.LogStream, _ func()) {
			time.AfterFunc(20*time.Millisecond, func() { stream.Close() })
			_, err := collect(t, stream)
			assert.NoError(t, err, "closing the stream ends it without an error")
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			left := make(chan struct{})
			client := testkit.Serve(t, logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
				defer close(left)
				chatter(w, flush, gone)
			}), nomad.WithRetries(0))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stream, err := client.Agent.Monitor(ctx, nomad.MonitorOptions{})
			require.NoError(t, err)
			test.read(t, stream, cancel)
			select {
			case <-left:
			case <-time.After(10 * time.Second):
				t.Fatal("the agent is still sending")
			}
		})
	}
}

// TestLimitOfEmptyStreams ends streams before their first entry, as agents do if they do not know the token. The requests
// that find out why, and a second stream with a new token, have the time limit in common.
func TestLimitOfEmptyStreams(t *testing.T) {
	for name, times := range map[string]struct{ stream, check time.Duration }{
		"the check of the token hangs": {9 * time.Second, time.Hour},
	} {
		path := filepath.Join(t.TempDir(), "token")
		agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			isStream, wait := r.URL.Path == "/v1/agent/monitor", times.check
			if isStream {
				w.(http.Flusher).Flush()
				wait = times.stream
			}
			select {
			case <-r.Context().Done():
				return
			case <-time.After(wait):
			}
			if isStream {
				assert.NoError(t, os.WriteFile(path, []byte("second-token"), 0o600))
				return
			}
			io.WriteString(w, `{"config":{},"member":{},"stats":{}}`)
		})
		testkit.InBubble(t, name, agent, func(t *testing.T, client *nomad.Client) {
			require.NoError(t, os.WriteFile(path, []byte("first-token"), 0o600))
			client, err := client.With(nomad.WithTokenFile(path))
			require.NoError(t, err)
			started := time.Now()
			_, err = client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			assert.ErrorContains(t, err, "no response within")
			assert.InDelta(t, 30, time.Since(started).Seconds(), 1)
		})
	}
}

// TestLongStream reads 100 MB of log and checks that memory use does not grow.
func TestLongStream(t *testing.T) {
	if testing.Short() {
		t.Skip("it reads a long stream, which is slow with the race detector")
	}
	const frames, perFrame = 1600, 64 << 10
	line := strings.Repeat("x", 127) + "\n"
	text := strings.Repeat(line, perFrame/len(line))
	client := testkit.Serve(t, logAgent(func(w io.Writer, _ func(), _ <-chan struct{}) {
		piece := testkit.Frame(text)
		for range frames {
			if _, err := io.WriteString(w, piece); err != nil {
				return
			}
		}
	}))
	stream, err := client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
	require.NoError(t, err)
	heap := func() uint64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return stats.HeapAlloc
	}
	var early, late uint64
	count, total := 0, 0
	for line, err := range stream.Lines() {
		require.NoError(t, err)
		total += len(line) + 1
		switch count++; count * 128 {
		case frames * perFrame / 10:
			early = heap()
		case frames * perFrame * 99 / 100 / 128 * 128:
			late = heap()
		}
	}
	assert.Equal(t, frames*perFrame, total)
	t.Logf("%d MB read; heap %d kB after a tenth, %d kB at the end", total>>20, early>>10, late>>10)
	require.NotZero(t, late)
	assert.Less(t, late, early+2<<20)
}

// TestCompressedStream reads a log that the agent compresses.
func TestCompressedStream(t *testing.T) {
	zipped := zip(testkit.Frame("a\n") + "{}" + testkit.Frame("b\n"))
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		io.WriteString(w, zipped)
	}), nomad.WithCompression(true))
	stream, err := client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})
	require.NoError(t, err)
	lines, err := collect(t, stream)
	require.NoError(t, err)
	assert.Equal(t, []string{"a", "b"}, lines)
}

// TestCloseWhileReading closes streams from another goroutine: that never looks like a lost connection.
func TestCloseWhileReading(t *testing.T) {
	client := testkit.Serve(t, logAgent(chatter))
	for range 200 {
		stream, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		go stream.Close()
		_, err = io.Copy(io.Discard, stream)
		require.ErrorIs(t, err, nomad.ErrClosed)
	}
}

// TestStreamErrorsNameRequestOnce breaks each kind of stream, before and after its first data.
func TestStreamErrorsNameRequestOnce(t *testing.T) {
	frame := testkit.Frame("a\n")
	dies := func(text string) http.Handler {
		return logAgent(func(w io.Writer, flush func(), _ <-chan struct{}) {
			io.WriteString(w, text)
			flush()
			panic(http.ErrAbortHandler)
		})
	}
	stalls := func(text string) http.Handler {
		return logAgent(func(w io.Writer, flush func(), gone <-chan struct{}) {
			io.WriteString(w, text)
			flush()
			<-gone
		})
	}
	var (
		ended       = nomad.ErrStreamEnded
		invalid     = nomad.ErrInvalidResponse
		stalled     = nomad.ErrStreamStalled
		unavailable = nomad.ErrUnavailable
	)
	for name, test := range map[string]struct {
		agent http.Handler

		// These are the errors of a live log, a stored log and a profile.
		live, stored, profile error
	}{
		"no body":              {logOf(""), ended, invalid, unavailable},
		"half a frame":         {logOf(frame[:12]), ended, invalid, nil},
		"not JSON":             {logOf("oops"), invalid, invalid, nil},
		"too large a frame":    {logOf(`{"Data":"` + strings.Repeat("QUJD", 1<<18)), invalid, invalid, nil},
		"a message":            {logOf("No path to node"), unavailable, unavailable, nil},
		"dies":                 {dies(""), ended, invalid, invalid},
		"stalls":               {stalls(""), stalled, stalled, stalled},
		"ends after a frame":   {logOf(frame), ended, nil, nil},
		"text after a frame":   {logOf(frame + "oops"), invalid, invalid, nil},
		"dies after a frame":   {dies(frame), ended, invalid, invalid},
		"stalls after a frame": {stalls(frame), stalled, stalled, stalled},
	} {
		testkit.InBubble(t, name, test.agent, func(t *testing.T, client *nomad.Client) {
			read := func(stream io.ReadCloser, err error) error {
				if err != nil {
					return err
				}
				defer stream.Close()
				_, err = io.Copy(io.Discard, stream)
				return err
			}
			check := func(want, err error) {
				t.Helper()
				if want == nil {
					assert.NoError(t, err)
					return
				}
				require.ErrorIs(t, err, want)
				assert.Equal(t, 1, strings.Count(err.Error(), "GET "+client.Address()+"/v1/agent/"), "%v", err)
			}
			ctx := t.Context()
			check(test.live, read(client.Agent.Monitor(ctx, nomad.MonitorOptions{Target: nomad.OnNode("id")})))
			check(test.stored, read(client.Agent.MonitorExport(ctx, nomad.MonitorExportOptions{OnDisk: true})))
			check(test.profile, read(client.Agent.Profile(ctx, nomad.ProfileOptions{Type: nomad.ProfileHeap, Target: nomad.OnServer("a.global")})))
		})
	}
}

// TestSecretInPlaceOfFrame has a proxy repeat the token in a text that is too long for the error. The
// token is at each position at which the cut would leave a part of it.
func TestSecretInPlaceOfFrame(t *testing.T) {
	const token = "0f5e1b7c-3a9d-4c62-8e41-7b2d9a6c5f03"
	for shown := 4; shown < len(token); shown++ {
		text := strings.Repeat("x", 200-shown) + token + " is unknown"
		client := testkit.NewClient(t, testkit.WithResponse(http.StatusOK, text), nomad.WithToken(token))
		_, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.ErrorIs(t, err, nomad.ErrInvalidResponse)
		require.ErrorContains(t, err, "in place of a frame")
		assert.NotContains(t, err.Error(), token[:4])
	}
}

// ownEncoding hides its Secret from everything but its own MarshalJSON.
type ownEncoding struct{ password nomad.Secret }

func (o ownEncoding) MarshalJSON() ([]byte, error) { return json.Marshal(o.password) }

// putBody sends body with Do, and returns what the agent has received.
func putBody(t *testing.T, body any) (received string, err error) {
	client := testkit.NewClient(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		text, _ := io.ReadAll(r.Body)
		received = string(text)
		return http.StatusOK, nil, "{}"
	}))
	_, err = client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/var/db", Body: body}, nil)
	return received, err
}

func TestSecretInBodyIsRefused(t *testing.T) {
	password := nomad.NewSecret("s3cr3t")
	for name, body := range map[string]any{
		"alone":       password,
		"a variable":  struct{ Items map[string]nomad.Secret }{map[string]nomad.Secret{"password": password}},
		"a pointer":   &struct{ Password *nomad.Secret }{&password},
		"a list":      []any{nil, 1, [1]nomad.Secret{password}},
		"a key":       map[nomad.Secret]int{password: 1},
		"MarshalJSON": ownEncoding{password},
	} {
		received, err := putBody(t, body)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument, name)
		assert.ErrorContains(t, err, "Secret.Reveal", name)
		assert.Empty(t, received, name)
	}
}

func TestBodiesThatLoseNoSecret(t *testing.T) {
	type node struct {
		Text   string
		Empty  nomad.Secret
		Hidden nomad.Secret `json:"-"`
		parent *node
	}
	cycle := &node{Text: "<redacted>", Hidden: nomad.NewSecret("s3cr3t")}
	cycle.parent = cycle
	for want, body := range map[string]any{
		`{"Text":"<redacted>","Empty":""}`: cycle,
		`{"password":"s3cr3t"}`:            map[string]string{"password": nomad.NewSecret("s3cr3t").Reveal()},
		`{}`:                               struct{ unsent nomad.Secret }{nomad.NewSecret("s3cr3t")},
	} {
		received, err := putBody(t, body)
		require.NoError(t, err)
		assert.JSONEq(t, want, received)
	}
}
