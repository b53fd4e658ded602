package transport_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// TestDoubtfulResponses has blank responses that come from a server as well as from a client agent that is being stopped. The agent is asked which it is.
func TestDoubtfulResponses(t *testing.T) {
	const (
		server, node = `{"server":{"ok":true}}`, `{"client":{"ok":true}}`
		regions      = `["global"]`
	)
	for _, response := range []struct{ request, index, body string }{
		{"PUT /v1/job/web/scale", "0", `{"EvalCreateIndex":0,"EvalID":"","Index":0,"KnownLeader":false}`},
		{"PUT /v1/acl/policy/readers", "0", ""},
		{"PUT /v1/operator/autopilot/configuration", "", "true"},
		{"PUT /v1/system/gc", "", ""},
		{"PUT /v1/job/web/stable", "0", `{"Index":0}`},
		{"PUT /v1/job/web/plan", "0", `{"Annotations":null,"Diff":{"Fields":[]},"NextPeriodicLaunch":"0001-01-01T00:00:00Z"}`},
		{"GET /v1/operator/autopilot/configuration", "", `{"LastContactThreshold":"0s","CleanupDeadServers":false}`},
	} {
		for _, agent := range []struct {
			name, health string
			status       int
			answers      []string // to /v1/regions, in turn
			probes       int
			isStopped    bool
		}{
			{"a server", server, 200, nil, 1, false},
			{"a client agent", node, 200, []string{regions}, 17, false},
			{"a client agent that is being stopped", node, 200, []string{regions, regions, "null"}, 4, true},
			{"a proxy that limits the rate", "", 429, []string{""}, 2, false},
			{"a proxy that limits the rate as nginx does", "", 503, []string{""}, 2, false},
			{"a proxy that forwards only some paths", "", 404, []string{""}, 2, false},
			{"a proxy that has lost the agent", "", 502, []string{""}, 2, true},
		} {
			method, path, _ := strings.Cut(response.request, " ")
			probes := 0
			client := testkit.NewClient(t, nomad.WithRetries(0), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				header := http.Header{"Vary": {"Accept-Encoding"}}
				switch r.URL.Path {
				case "/v1/agent/health":
					probes++
					return agent.status, header, agent.health
				case "/v1/regions":
					probes++
					return agent.status, header, agent.answers[min(probes-2, len(agent.answers)-1)]
				}
				if response.index != "" {
					header.Set("X-Nomad-Index", response.index)
				}
				return 200, header, response.body
			}))
			_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: path}, nil)
			name := response.request + " at " + agent.name
			assert.Equal(t, agent.isStopped, errors.Is(err, nomad.ErrUnavailable), "%s: %v", name, err)
			assert.Equal(t, agent.isStopped && method == "PUT" && !strings.HasSuffix(path, "/plan"), errors.Is(err, nomad.ErrOutcomeUnknown), name)
			assert.Equal(t, agent.isStopped, err != nil, name)
			assert.Equal(t, agent.probes, probes, name)
		}
	}
}

// TestActions has the endpoint that always says that there is no leader. A response with content needs no probe, and one without is not refused.
func TestActions(t *testing.T) {
	for body, want := range map[string]int{`[{"Name":"reload","TaskName":"web"}]`: 1, "[]": 2} {
		requests := 0
		client := testkit.NewClient(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			requests++
			if r.URL.Path == "/v1/agent/health" {
				return 200, nil, `{"server":{"ok":true}}`
			}
			return 200, http.Header{"X-Nomad-Index": {"0"}, "X-Nomad-Knownleader": {"false"}, "X-Nomad-Lastcontact": {"0"}}, body
		}))
		var got []byte
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/job/web/actions"}, &got)
		assert.NoError(t, err)
		assert.Equal(t, body, string(got))
		assert.Equal(t, want, requests)
	}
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
		requests     int // a write is not sent again
	}{
		{"GET", "/v1/jobs", 200, unset, "[]", 2},
		{"GET", "/v1/jobs?stale", 200, unset, "[]", 2},
		{"GET", "/v1/jobs", 200, without, "[]", 2},
		{"GET", "/v1/job/web", 404, unset, "job not found", 2},
		{"GET", "/v1/var/a", 404, unset, "variable not found", 2},
		{"POST", "/v1/search", 200, unset, `{"Index":0,"KnownLeader":false,"LastContact":0,"Matches":null,"NextToken":"","Truncations":null}`, 2},
		{"GET", "/v1/agent/members", 200, nil, members, 2},
		{"GET", "/v1/status/leader", 200, nil, `""`, 2},
		{"GET", "/v1/status/peers", 200, nil, "[]", 2},
		{"GET", "/v1/regions", 200, nil, "null", 2},
		{"GET", "/v1/operator/raft/configuration", 200, nil, `{"Index":0,"Servers":null}`, 2},
		{"GET", "/v1/operator/autopilot/health", 429, nil, `{"FailureTolerance":0,"Healthy":false,"Leader":"","Servers":null,"Voters":null}`, 2},
		{"GET", "/v1/agent/pprof/profile", 200, nil, "", 2},
		{"PUT", "/v1/jobs", 200, written, registered, 1},
		{"PUT", "/v1/var/a", 200, written, "null", 1},
		{"DELETE", "/v1/var/a", 204, written, "", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			client := testkit.NewClient(t, nomad.WithRetries(1), testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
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
		})
	}
	for call, err := range map[string]func(*nomad.Client) error{
		"Members": func(c *nomad.Client) error { _, err := c.Agent.Members(t.Context()); return err },
		"Leader":  func(c *nomad.Client) error { _, err := c.Status.Leader(t.Context()); return err },
		"Peers":   func(c *nomad.Client) error { _, err := c.Status.Peers(t.Context()); return err },
	} {
		document := map[string]string{"Members": members, "Leader": `""`, "Peers": "[]"}[call]
		assert.ErrorIs(t, err(testkit.NewClient(t, nomad.WithRetries(0), testkit.WithResponse(200, document))), nomad.ErrUnavailable, call)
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
		{"GET", "/v1/jobs/statuses", meta("false", "0", "0"), "[]"},
		{"GET", "/v1/acl/policy/self", meta("false", "0", "0"), "[]"},
		{"PUT", "/v1/job/web/revert", meta("false", "0", "7"), `{"Index":7}`},
		{"PUT", "/v1/node/x/eligibility", http.Header{"X-Nomad-Index": {"0"}}, `{"EvalCreateIndex":0,"EvalIDs":null,"Index":0,"NodeModifyIndex":0}`},
		{"DELETE", "/v1/job/web", http.Header{"X-Nomad-Index": {"0"}}, `{"EvalCreateIndex":0,"EvalID":"","Index":0,"JobModifyIndex":0}`},
		{"DELETE", "/v1/var/a", http.Header{"X-Nomad-Index": {"7"}}, ""},
	} {
		client := testkit.NewClient(t, testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return 200, row.header, row.body }))
		path, query, _ := strings.Cut(row.path, "?")
		values, _ := url.ParseQuery(query)
		var raw []byte
		_, err := client.Do(t.Context(), &nomad.Request{Method: row.method, Path: path, Query: values}, &raw)
		assert.NoError(t, err, row.path)
		assert.Equal(t, row.body, string(raw), row.path)
	}
}

// TestAgentEndsDuringProbes has a client agent that closes several connections before it refuses new ones, and a proxy that drops all probes.
func TestAgentEndsDuringProbes(t *testing.T) {
	for lost, want := range map[int]error{5: nomad.ErrOutcomeUnknown, 1000: nil} {
		synctest.Test(t, func(t *testing.T) {
			agent := roundTripFunc(func(r *http.Request) (*http.Response, error) {
				if r.Method == http.MethodPost {
					return &http.Response{StatusCode: 200, Header: http.Header{"Vary": {"Accept-Encoding"}, "X-Nomad-Index": {"0"}}, Body: http.NoBody}, nil
				}
				lost--
				if lost >= 0 {
					return nil, io.EOF
				}
				return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
			})
			client := testkit.NewClient(t, nomad.WithHTTPClient(&http.Client{Transport: agent}))
			_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/namespace"}, nil)
			assert.ErrorIs(t, err, want)
		})
	}
}

// Another call finds the agent down while the probes are running. They may then have succeeded only
// because they reached the restarted agent.
func TestAgentRestartsDuringProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := roundTripFunc(func(r *http.Request) (*http.Response, error) {
			res := &http.Response{StatusCode: 200, Header: http.Header{"Vary": {"Accept-Encoding"}}, Body: http.NoBody}
			switch r.URL.Path {
			case "/v1/namespace":
				res.Header.Set("X-Nomad-Index", "0")
			case "/v1/agent/health":
				time.Sleep(time.Second)
				res.Body = io.NopCloser(strings.NewReader(`{"client":{"ok":true}}`))
			case "/v1/regions":
				res.Body = io.NopCloser(strings.NewReader(`["global"]`))
			default:
				return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
			}
			return res, nil
		})
		client := testkit.NewClient(t, nomad.WithHTTPClient(&http.Client{Transport: agent}), nomad.WithRetries(0))
		write := &nomad.Request{Method: http.MethodPut, Path: "/v1/namespace"}
		require.NoError(t, errorOf(client.Do(t.Context(), write, nil)), "the probes alone show nothing")

		time.AfterFunc(time.Second/2, func() { assert.Error(t, getPath(t.Context(), client, "/v1/jobs")) })
		assert.ErrorIs(t, errorOf(client.Do(t.Context(), write, nil)), nomad.ErrOutcomeUnknown)
	})
}

// A server that has only just lost its leader answers a stale read like an agent that is being stopped.
// That may cost a retry, but no wait for a leader.
func TestStaleReadAsTheQuorumIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Stop()
		began := time.Now()
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/nodes", Query: url.Values{"stale": {""}}}, nil)
		assert.NoError(t, err)
		assert.Less(t, time.Since(began), time.Second)
	})
}
