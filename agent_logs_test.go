package nomad_test

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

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

// TestStoredLogs exports logs as agents do that cannot send them.
func TestStoredLogs(t *testing.T) {
	self := `{"config":{},"member":{"Name":"a.global","Status":"alive","Tags":{"id":"1234"}},"stats":{"nomad":{"leader":"true"}}}`
	for name, row := range map[string]struct {
		log    string
		target nomad.Target
		want   error
	}{
		"a log":                              {frame("a\n"), nomad.Target{}, nil},
		"the agent cannot read it":           {"", nomad.Target{}, nomad.ErrInvalidResponse},
		"the live log of another server":     {frame("live\n"), nomad.OnServer("b.global"), nomad.ErrUnsupported},
		"its own, by its name":               {frame("a\n"), nomad.OnServer("a.global"), nil},
		"its own, by its ID":                 {frame("a\n"), nomad.OnServer("1234"), nil},
		"its own, as the leader":             {frame("a\n"), nomad.OnServer("leader"), nil},
		"a node whose journal begins slowly": {"{}" + frame("a\n"), nomad.OnNode("id"), nil},
	} {
		t.Run(name, func(t *testing.T) {
			client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				text := self
				if r.URL.Path == "/v1/agent/monitor/export" {
					text = row.log
				}
				io.WriteString(w, text)
			}))
			logs, err := client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true, Target: row.target})
			assert.ErrorIs(t, err, row.want)
			if err == nil {
				text, err := io.ReadAll(logs)
				assert.NoError(t, err)
				assert.Equal(t, "a\n", string(text))
				logs.Close()
			}
		})
	}
}

// TestLeaderOfAnotherRegion asks for the log of a leader. An agent knows only that of its own region.
func TestLeaderOfAnotherRegion(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/agent/monitor":
			io.WriteString(w, frame("a\n"))
		case r.URL.Path == "/v1/agent/self":
			io.WriteString(w, `{"config":{},"member":{"Name":"a.global","Status":"alive"},"stats":{}}`)
		case r.URL.Query().Get("region") == "europe":
			io.WriteString(w, `"10.1.0.1:4647"`)
		default:
			io.WriteString(w, `"10.0.0.1:4647"`)
		}
	})
	for region, want := range map[string]error{"": nil, "global": nil, "europe": nomad.ErrInvalidArgument} {
		logs, err := newClient(t, agent, nomad.WithRegion(region)).Agent.Monitor(t.Context(), nomad.MonitorOptions{Target: nomad.OnServer("leader")})
		assert.ErrorIs(t, err, want, region)
		if err == nil {
			logs.Close()
		}
	}
}

// TestLogOfAServerThroughANode asks a client agent for the log of a server. It would send its own.
func TestLogOfAServerThroughANode(t *testing.T) {
	client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/agent/self" {
			io.WriteString(w, `{"config":{},"member":{"Addr":null,"Name":"","Status":"none","Tags":null},"stats":{}}`)
			return
		}
		io.WriteString(w, frame("of the node\n"))
	}))
	for _, name := range []string{"a.global", "leader", "nobody"} {
		_, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{Target: nomad.OnServer(name)})
		assert.ErrorIs(t, err, nomad.ErrServerOnly)
		_, err = client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true, Target: nomad.OnServer(name)})
		assert.ErrorIs(t, err, nomad.ErrUnsupported)
	}
}

// TestLogOfANodeElsewhere asks for the log of a node. Agents look for it in their own region, whatever the request says.
func TestLogOfANodeElsewhere(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, "/v1/agent/monitor"):
			http.Error(w, `RPC Error:: 404,Unknown node "1234"`, http.StatusInternalServerError)
		case r.URL.Query().Get("region") == "europe":
			io.WriteString(w, `"10.1.0.1:4647"`)
		default:
			io.WriteString(w, `"10.0.0.1:4647"`)
		}
	})
	for region, want := range map[string]error{"": nomad.ErrNotFound, "global": nomad.ErrNotFound, "europe": nomad.ErrUnsupported} {
		client := newClient(t, agent, nomad.WithRegion(region))
		_, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{Target: nomad.OnNode("1234")})
		assert.ErrorIs(t, err, want, region)
		_, err = client.Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true, Target: nomad.OnNode("1234")})
		assert.ErrorIs(t, err, want, region)
	}
}

// TestLogWithNewToken opens a log with a token that is replaced at that moment. Agents respond with an empty log.
func TestLogWithNewToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte("old-token"), 0o600))
	client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Nomad-Token") == "new-token" {
			io.WriteString(w, frame("a\n"))
			return
		}
		assert.NoError(t, os.WriteFile(path, []byte("new-token"), 0o600))
	}), nomad.WithTokenFile(path))
	logs, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
	require.NoError(t, err)
	logs.Close()
}
