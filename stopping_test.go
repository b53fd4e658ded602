package nomad_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acceptance/testkit"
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
		{"PUT /v1/job/web/plan", "0", `{"Annotations":null,"Diff":{"Fields":[]},"NextPeriodicLaunch":"0001-01-01T00:00:00Z"}`},
		{"GET /v1/operator/autopilot/configuration", "", `{"LastContactThreshold":"0s","CleanupDeadServers":false}`},
	} {
		for _, agent := range []struct {
			name, health string
			status       int
			answers      []string // to /v1/regions, in turn
			questions    int
			isStopped    bool
		}{
			{"a server", server, 200, nil, 1, false},
			{"a client agent", node, 200, []string{regions}, 17, false},
			{"a client agent that is being stopped", node, 200, []string{regions, regions, "null"}, 4, true},
			{"a proxy that limits the rate", "", 429, []string{""}, 2, false},
			{"a proxy that forwards only some paths", "", 404, []string{""}, 2, false},
			{"a proxy that has lost the agent", "", 502, []string{""}, 2, true},
		} {
			method, path, _ := strings.Cut(response.request, " ")
			questions := 0
			client := clientOf(t, nomad.WithRetries(0), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				header := http.Header{"Vary": {"Accept-Encoding"}}
				switch r.URL.Path {
				case "/v1/agent/health":
					questions++
					return agent.status, header, agent.health
				case "/v1/regions":
					questions++
					return agent.status, header, agent.answers[min(questions-2, len(agent.answers)-1)]
				}
				if response.index != "" {
					header.Set("X-Nomad-Index", response.index)
				}
				return 200, header, response.body
			}))
			_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: path}, nil)
			name := response.request + " at " + agent.name
			assert.Equal(t, agent.isStopped, errors.Is(err, nomad.ErrUnavailable), "%s: %v", name, err)
			assert.Equal(t, agent.isStopped && method == "PUT", errors.Is(err, nomad.ErrOutcomeUnknown), name)
			assert.Equal(t, agent.isStopped, err != nil, name)
			assert.Equal(t, agent.questions, questions, name)
		}
	}
}

// TestActions has the endpoint that always says that there is no leader. A response with content needs no question, and one without is not refused.
func TestActions(t *testing.T) {
	for body, want := range map[string]int{`[{"Name":"reload","TaskName":"web"}]`: 1, "[]": 2} {
		requests := 0
		client := clientOf(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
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
