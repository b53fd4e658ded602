package nomad_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestUnavailable sends the failures of agents whose leader or server is lost, and those that do not pass by themselves. What
// may pass is sent again, but for no leader, for which the agent has waited.
func TestUnavailable(t *testing.T) {
	for _, row := range []struct {
		status   int
		text     string
		passes   bool
		requests int32
	}{
		{500, "rpc error: failed to get conn: dial tcp 127.0.0.1:4647: connect: connection refused", true, 2},
		{500, "rpc error: failed to get conn: rpc error: lead thread didn't get connection", true, 2},
		{500, "rpc error: EOF", true, 2},
		{500, "rpc error: stream closed", true, 2},
		{500, "rpc error: rpc error: EOF", true, 2},
		{500, "rpc error: msgpack encode error: stream closed", true, 2},
		{500, "rpc error: msgpack decode error [pos 0]: connection reset", true, 2},
		{500, "rpc error: connection write timeout", true, 2},
		{500, "rpc error: read tcp 127.0.0.1:41000->127.0.0.1:4647: read: connection reset by peer", true, 2},
		{500, "rpc error: failed to start stream: session shutdown", true, 2},
		{500, "dial tcp 127.0.0.1:4647: connect: connection refused", true, 2},
		{500, "rpc error: Not ready to serve consistent reads", true, 2},
		{500, "node is not the leader", true, 2},
		{500, "rpc error: leadership lost while committing log", true, 2},
		{500, "No servers", true, 2},
		{500, "No cluster leader", true, 1},
		{429, "slow down", true, 2},
		{502, "", true, 2},
		{503, "", true, 2},
		{504, "", true, 2},
		{408, "", true, 2},
		{530, "error code: 1033", true, 2},
		{500, "Permission denied", false, 1},
		{500, "rpc error: Unknown job", false, 1},
		{500, "rpc error: failed to lookup eval: eval lookup failed: index error: UUID must be 36 characters", false, 1},
		{500, "rpc error: failed to create job diff: can not diff jobs with different IDs", false, 1},
		{501, "", false, 1},
		{404, "No path to node", true, 2},
	} {
		var requests atomic.Int32
		agent := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.WriteHeader(row.status)
			io.WriteString(w, row.text)
		})
		inBubble(t, fmt.Sprint(row.status, row.text), agent, func(t *testing.T, client *nomad.Client) {
			client, err := client.With(nomad.WithRetries(1))
			require.NoError(t, err)
			_, err = client.Agent.Members(t.Context())
			require.Error(t, err)
			assert.Equal(t, row.passes, errors.Is(err, nomad.ErrUnavailable), err)
			assert.Equal(t, row.requests, requests.Load())
		})
	}
	t.Run("nobody listens", func(t *testing.T) {
		server := httptest.NewServer(nil)
		server.Close()
		_, err := clientOf(t, nomad.WithAddress(server.URL), nomad.WithRetries(0)).Agent.Members(t.Context())
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
	t.Run("the connection is lost", func(t *testing.T) {
		address := rawAgent(t, "HTTP/1.1 200 OK\r\nConte")
		_, err := clientOf(t, nomad.WithAddress(address), nomad.WithRetries(0)).Agent.Members(t.Context())
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
	t.Run("the agent hangs", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			agent.Inject(nomadtest.Stall())
			_, err := agent.Client().Agent.Members(t.Context())
			assert.ErrorIs(t, err, nomad.ErrUnavailable)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err = agent.Client().Agent.Members(ctx)
			assert.NotErrorIs(t, err, nomad.ErrUnavailable, "the program's own limit says nothing about the agent")
		})
	})
	t.Run("over lent connections", func(t *testing.T) {
		server := httptest.NewServer(nil)
		server.Close()
		_, err := clientOf(t, nomad.WithAddress(server.URL)).HTTPClient().Get(server.URL)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
	t.Run("over lent connections, while the agent is full", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.MaxConns(1)).Agent("server-1")
			agent.Inject(nomadtest.Stall())
			go agent.Client().Agent.Members(t.Context())
			synctest.Wait()
			lent := agent.Client().HTTPClient()
			lent.Timeout = time.Second
			_, err := lent.Get(agent.URL() + "/v1/jobs")
			assert.ErrorContains(t, err, "too many requests")
			var limit *url.Error
			require.ErrorAs(t, err, &limit)
			assert.True(t, limit.Timeout())
		})
	})
	t.Run("the program has ended the call", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := newClient(t, responding(503, "", "")).Agent.Members(ctx)
		assert.NotErrorIs(t, err, nomad.ErrUnavailable)
	})
}

// TestAuthentication checks what agents say of a request without a token or with an expired identity.
func TestAuthentication(t *testing.T) {
	for _, row := range []struct {
		status     int
		text, hint string
	}{
		{401, "Unauthorized", "the task API requires a token, such as the workload identity in NOMAD_TOKEN"},
		{401, "Authorization Required", "a proxy in front of the agent requires a user and password: see WithBasicAuth"},
		{500, "Server error authenticating request\n", "the workload identity has expired, or its allocation has ended"},
	} {
		_, err := newClient(t, responding(row.status, "text/plain", row.text)).Agent.Members(t.Context())
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.ErrorContains(t, err, row.hint)
	}
}

// TestExpiredIdentity replaces the file of an identity that the agent does not accept any more.
func TestExpiredIdentity(t *testing.T) {
	path := filepath.Join(t.TempDir(), "nomad_token")
	require.NoError(t, os.WriteFile(path, []byte("old-identity"), 0o600))
	client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Nomad-Token") == "old-identity" {
			assert.NoError(t, os.WriteFile(path, []byte("new-identity"), 0o600))
			http.Error(w, "Server error authenticating request", http.StatusInternalServerError)
			return
		}
		io.WriteString(w, "[]")
	}), nomad.WithTokenFile(path))
	_, err := client.Agent.Servers(t.Context())
	assert.NoError(t, err)
}

// TestCertificateErrors connects to agents with certificates that do not fit. The error names the setting that mends it.
func TestCertificateErrors(t *testing.T) {
	pki, other := newPKI(t), newPKI(t)
	for name, row := range map[string]struct {
		auth    tls.ClientAuthType
		options nomad.TLS
		hint    string
	}{
		"another name":          {0, nomad.TLS{CAPEM: pki.CAPEM}, "server.<region>.nomad"},
		"another authority":     {0, nomad.TLS{CAPEM: other.CAPEM, ServerName: "server.global.nomad"}, "set TLS.CAFile or NOMAD_CACERT"},
		"no client certificate": {tls.RequireAndVerifyClientCert, nomad.TLS{CAPEM: pki.CAPEM, ServerName: "server.global.nomad"}, "set TLS.CertFile and KeyFile"},
		"of an unknown authority": {tls.RequireAndVerifyClientCert, nomad.TLS{CAPEM: pki.CAPEM, ServerName: "server.global.nomad", CertPEM: other.CertPEM,
			KeyPEM: nomad.NewSecret(string(other.KeyPEM))}, "does not trust the authority of the client certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewUnstartedServer(responding(200, "", "[]"))
			server.TLS = &tls.Config{Certificates: []tls.Certificate{pki.Pair}, ClientAuth: row.auth, ClientCAs: pki.Pool}
			server.Config.ErrorLog = log.New(io.Discard, "", 0)
			server.StartTLS()
			defer server.Close()
			_, err := clientOf(t, nomad.WithAddress(server.URL), nomad.WithTLS(row.options)).Agent.Servers(t.Context())
			assert.ErrorContains(t, err, row.hint)
		})
	}
}

// TestResponseThatDoesNotEnd reads an event stream with Do.
func TestResponseThatDoesNotEnd(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "{}\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	})
	inBubble(t, "event stream", agent, func(t *testing.T, client *nomad.Client) {
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/event/stream"}, nil)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.ErrorContains(t, err, "it had not ended after 3 bytes; read a stream with HTTPClient")
	})
}

// TestJoinWaitsForEachAddress joins two addresses of which the first does not respond for 30 s.
func TestJoinWaitsForEachAddress(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(31 * time.Second)
		io.WriteString(w, `{"error":"","num_joined":1}`)
	})
	inBubble(t, "one is silent", agent, func(t *testing.T, client *nomad.Client) {
		_, err := client.Agent.Join(t.Context(), "127.0.0.1:1", "127.0.0.1:2")
		assert.NoError(t, err)
	})
}

// TestIsLeader compares what Raft compares: the gossip address with the RPC port, whatever address the server advertises.
func TestIsLeader(t *testing.T) {
	m := nomad.Member{Addr: netip.MustParseAddr("10.0.0.1"), Port: 4648, Tags: map[string]string{"rpc_addr": "192.168.0.1", "port": "4647"}}
	assert.True(t, m.IsLeader("10.0.0.1:4647"))
	assert.False(t, m.IsLeader("192.168.0.1:4647"))
	assert.False(t, m.IsLeader("10.0.0.1:4648"))
	assert.False(t, nomad.Member{}.IsLeader(""))
	m.Addr = netip.MustParseAddr("fd00::1")
	assert.True(t, m.IsLeader("[fd00::1]:4647"))
	for status, want := range map[nomad.MemberStatus]bool{nomad.StatusAlive: true, nomad.StatusLeaving: true, nomad.StatusLeft: false, nomad.StatusFailed: false} {
		m.Status = status // the old name of a server that was renamed stays as failed or left, with the same address
		assert.Equal(t, want, m.IsLeader("[fd00::1]:4647"), status)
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

// TestRegion asks an agent about itself, and about others. With a region, an agent would answer for a server there.
func TestRegion(t *testing.T) {
	sent := ""
	client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sent = r.URL.Query().Get("region")
		w.WriteHeader(http.StatusTeapot)
	}), nomad.WithRegion("eu"))
	heap := nomad.ProfileOptions{Type: nomad.ProfileHeap}
	ofServer := heap
	ofServer.Target = nomad.OnServer("a.eu")
	for _, row := range []struct {
		want string
		call func() error
	}{
		{"", func() error { _, err := client.Agent.Health(t.Context()); return err }},
		{"", func() error { _, err := client.Agent.Profile(t.Context(), heap); return err }},
		{"eu", func() error { _, err := client.Agent.Profile(t.Context(), ofServer); return err }},
		{"eu", func() error { _, err := client.Agent.Host(t.Context(), ofServer.Target); return err }},
		{"eu", func() error { _, err := client.Status.Leader(t.Context()); return err }},
	} {
		err := row.call()
		assert.ErrorContains(t, err, "418")
		assert.Equal(t, row.want, sent, err)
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

// TestNameOfAnAgent prints an agent whose configuration has no name.
func TestNameOfAnAgent(t *testing.T) {
	var self nomad.Self
	require.NoError(t, json.Unmarshal([]byte(`{"config":{"Region":"eu"},"member":{"Name":"host-1.eu","Status":"alive"},"stats":{}}`), &self))
	assert.Contains(t, self.String(), "host-1.eu ")
}

// TestStoppingAgent sends what a client agent responds with while it is being stopped: without asking a server it says that nothing
// exists, and that it has done what it was asked for. The responses are those of Nomad 1.6.3 and 1.11.3.
func TestStoppingAgent(t *testing.T) {
	unset := http.Header{"X-Nomad-Index": {"0"}, "X-Nomad-Knownleader": {"false"}, "X-Nomad-Lastcontact": {"0"}}
	without := http.Header{"X-Nomad-Index": {"7"}, "X-Nomad-Knownleader": {"false"}, "X-Nomad-Lastcontact": {"5000"}} // by a server without a leader
	written := http.Header{"X-Nomad-Index": {"0"}}
	members := `{"Members":null,"ServerDC":"","ServerName":"","ServerRegion":""}`
	registered := `{"EvalCreateIndex":0,"EvalID":"","Index":0,"JobModifyIndex":0,"KnownLeader":false,"LastContact":0,"NextToken":"","Warnings":""}`
	for _, row := range []struct {
		method, path string
		status       int
		header       http.Header
		body         string
		requests     int // a change is not sent again
	}{
		{"GET", "/v1/jobs", 200, unset, "[]", 2},
		{"GET", "/v1/jobs?stale", 200, unset, "[]", 2},
		{"GET", "/v1/jobs", 200, without, "[]", 2},
		{"GET", "/v1/job/web", 404, unset, "job not found", 2},
		{"GET", "/v1/var/a", 404, unset, "variable not found", 2},
		{"POST", "/v1/search", 200, unset, `{"Index":0,"KnownLeader":false,"LastContact":0,"Matches":null,"NextToken":"","Truncations":null}`, 1},
		{"GET", "/v1/agent/members", 200, nil, members, 2},
		{"GET", "/v1/status/leader", 200, nil, `""`, 2},
		{"GET", "/v1/status/peers", 200, nil, "[]", 2},
		{"GET", "/v1/regions", 200, nil, "null", 2},
		{"GET", "/v1/operator/raft/configuration", 200, nil, `{"Index":0,"Servers":null}`, 2},
		{"GET", "/v1/operator/autopilot/health", 429, nil, `{"FailureTolerance":0,"Healthy":false,"Leader":"","Servers":null,"Voters":null}`, 2},
		{"PUT", "/v1/jobs", 200, written, registered, 1},
		{"PUT", "/v1/var/a", 200, written, "null", 1},
		{"DELETE", "/v1/var/a", 204, written, "", 1},
	} {
		requests := 0
		client := clientOf(t, nomad.WithRetries(1), testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
			requests++
			return row.status, row.header, row.body
		}))
		path, query, _ := strings.Cut(row.path, "?")
		values, _ := url.ParseQuery(query)
		var out any
		_, err := client.Do(t.Context(), &nomad.Request{Method: row.method, Path: path, Query: values}, &out)
		assert.ErrorIs(t, err, nomad.ErrUnavailable, row.path)
		assert.Equal(t, row.requests, requests, row.path)

		req, reqErr := http.NewRequestWithContext(t.Context(), row.method, client.Address()+row.path, nil)
		require.NoError(t, reqErr)
		res, err := client.HTTPClient().Do(req)
		if !assert.ErrorIs(t, err, nomad.ErrUnavailable, "HTTPClient: %s", row.path) {
			res.Body.Close()
		}
	}
	for call, err := range map[string]func(*nomad.Client) error{
		"Members": func(c *nomad.Client) error { _, err := c.Agent.Members(t.Context()); return err },
		"Leader":  func(c *nomad.Client) error { _, err := c.Status.Leader(t.Context()); return err },
		"Peers":   func(c *nomad.Client) error { _, err := c.Status.Peers(t.Context()); return err },
	} {
		document := map[string]string{"Members": members, "Leader": `""`, "Peers": "[]"}[call]
		assert.ErrorIs(t, err(clientOf(t, nomad.WithRetries(0), playing(200, document))), nomad.ErrUnavailable, call)
	}
}

// TestNothingThere sends responses that are as empty as those of an agent that is being stopped, and true.
func TestNothingThere(t *testing.T) {
	meta := func(known, contact, index string) http.Header {
		return http.Header{"X-Nomad-Index": {index}, "X-Nomad-Knownleader": {known}, "X-Nomad-Lastcontact": {contact}}
	}
	for _, row := range []struct {
		method, path string
		header       http.Header
		body         string
	}{
		{"GET", "/v1/jobs", meta("true", "0", "0"), "[]"},
		{"GET", "/v1/jobs?stale", meta("false", "7000", "0"), "[]"}, // of a server without a leader
		{"GET", "/v1/jobs", nil, "[]"},
		{"GET", "/v1/status/leader?stale", nil, `""`},
		{"GET", "/v1/volumes/external", meta("false", "0", "0"), "[]"},
		{"GET", "/v1/acl/policy/self", meta("false", "0", "0"), "[]"},
		{"PUT", "/v1/job/web/revert", meta("false", "0", "7"), `{"Index":7}`},
		{"PUT", "/v1/node/x/eligibility", http.Header{"X-Nomad-Index": {"0"}}, `{"EvalCreateIndex":0,"EvalIDs":null,"Index":0,"NodeModifyIndex":0}`},
		{"DELETE", "/v1/job/web", http.Header{"X-Nomad-Index": {"0"}}, `{"EvalCreateIndex":0,"EvalID":"","Index":0,"JobModifyIndex":0}`},
		{"DELETE", "/v1/var/a", http.Header{"X-Nomad-Index": {"7"}}, ""},
	} {
		client := clientOf(t, testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return 200, row.header, row.body }))
		path, query, _ := strings.Cut(row.path, "?")
		values, _ := url.ParseQuery(query)
		var raw []byte
		_, err := client.Do(t.Context(), &nomad.Request{Method: row.method, Path: path, Query: values}, &raw)
		assert.NoError(t, err, row.path)
		assert.Equal(t, row.body, string(raw), row.path)
	}
}
