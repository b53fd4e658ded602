package nomadtest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestMonitor streams log entries of the cluster and of the test, from the requested level.
func TestMonitor(t *testing.T) {
	cluster := start(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	logs, err := cluster.Client("server-2").Agent.Monitor(t.Context(), nomad.MonitorOptions{
		Level: nomad.LevelInfo, JSON: true, Target: nomad.OnServer("server-1.global"),
	})
	require.NoError(t, err)
	cluster.Agent("server-1").Log("debug", "test", "below the level")
	cluster.Agent("server-3").Stop()
	cluster.Agent("server-1").Log("error", "test", "the end", "n", 5)
	var got []string
	for entry, err := range logs.Entries() {
		require.NoError(t, err)
		assert.WithinDuration(t, time.Now(), entry.Time, time.Minute)
		got = append(got, string(entry.Level)+" "+entry.Message)
		if entry.Message == "the end" {
			assert.Equal(t, map[string]any{"n": json.Number("5")}, entry.Fields)
			break
		}
	}
	assert.Equal(t, []string{"info serf: EventMemberFailed", "error the end"}, got)
}

// TestExport reads earlier log entries and follows new ones.
func TestExport(t *testing.T) {
	cluster := start(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Version("1.6.5")))
	agent := cluster.Client("server-1").Agent
	cluster.Agent("server-1").Log("info", "test", "before")
	for _, follow := range []bool{false, true} {
		logs, err := agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{Service: "nomad", Follow: follow})
		require.NoError(t, err)
		cluster.Agent("server-1").Log("info", "test", "after")
		var text strings.Builder
		for line, err := range logs.Lines() {
			require.NoError(t, err)
			text.WriteString(line)
			if strings.Contains(line, "after") {
				break
			}
		}
		assert.Contains(t, text.String(), "test: before")
		assert.Equal(t, follow, strings.HasSuffix(text.String(), "test: after"))
	}
	assert.ErrorIs(t, errOf(agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{OnDisk: true})), nomad.ErrInvalidArgument)
	_, err := cluster.Client("server-2").Agent.MonitorExport(t.Context(), nomad.MonitorExportOptions{Service: "nomad"})
	assert.ErrorIs(t, err, nomad.ErrUnsupported)
}

// TestLoggedValues has quotes where agents write them.
func TestLoggedValues(t *testing.T) {
	cluster := start(t)
	logs, err := cluster.Client("server-1").Agent.Monitor(t.Context(), nomad.MonitorOptions{})
	require.NoError(t, err)
	cluster.Agent("server-1").Log("info", "http", "done", "path", "/v1/agent/monitor?log_level=trace", "query", "a&b", "took", "5µs", "error", "it is", "id", "")
	for line, err := range logs.Lines() {
		require.NoError(t, err)
		assert.Regexp(t, ` http: done: path=/v1/agent/monitor\?log_level=trace query="a&b" took="5µs" error="it is" id=""$`, line)
		break
	}
}

// TestServiceNames exports the journal of services that systemd can have, and of others.
func TestServiceNames(t *testing.T) {
	client := start(t).Client("server-1")
	for name, want := range map[string]string{
		"nomad": "", "nomad.service": "", "my.nomad@eu-1.service": "", "nomad_2": "",
		"nomad.conf": "invalid suffix", "nomad:2": "nomad:2 does not meet systemd conventions", "nomad@a@b": "nomad@a@b does not meet systemd conventions",
		"consul": "service name must include 'nomad", "nomad" + strings.Repeat("x", 251): "service name too long",
	} {
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/agent/monitor/export", Query: url.Values{"service_name": {name}}}, nil)
		if refused, ok := errors.AsType[*nomad.APIError](err); ok {
			assert.Equal(t, "422 "+want, fmt.Sprint(refused.StatusCode, " ", refused.Message))
		} else {
			assert.Empty(t, want, name)
		}
	}
}

// TestDroppedEntries reads a log more slowly than it is written. The agent says how many entries are missing.
func TestDroppedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		logs, err := agent.Client().Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		for range 100 {
			for range 600 { // at once, so that the stream cannot send them in between
				agent.Log("info", "nomad", strings.Repeat("x", 1000))
			}
			synctest.Wait()
		}
		for entry, err := range logs.Entries() {
			require.NoError(t, err)
			if strings.Contains(entry.Message, "dropped") {
				assert.Equal(t, nomad.LevelWarn, entry.Level)
				assert.Regexp(t, `^Monitor dropped \d+ logs during monitor request$`, entry.Message)
				return
			}
		}
	})
}

// TestExportOfAnOldNode has a node that does not know the request. Agents respond with 200 and nothing.
func TestExportOfAnOldNode(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1, nomadtest.Version("1.8.4"), nomadtest.LogFile()))
	cluster.Agent("client-1").Log("info", "nomad", "an entry")
	_, err := cluster.Client("server-1").Agent.MonitorExport(t.Context(),
		nomad.MonitorExportOptions{OnDisk: true, Target: nomad.OnNode(cluster.Agent("client-1").NodeID())})
	assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
}
