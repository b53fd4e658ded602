package transport_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// agentBehind returns an agent whose responses name the given server.
func agentBehind(t *testing.T, server string) *recordingAgent {
	return newRecordingAgent(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Server", server)
		io.WriteString(w, `{"EvalID":"1"}`)
	})
}

func TestWritesOfJobsBehindNginx(t *testing.T) {
	for _, test := range []struct{ server, method, path, want string }{
		{"nginx/1.22.1", "PUT", "/v1/jobs", "POST"},
		{"nginx", "PUT", "/v1/job/a/dispatch", "POST"},
		{"nginx", "PUT", "/v1/job/a/dispatch?idempotency_token=1", "POST"},
		{"openresty/1.25.3.1", "PUT", "/v1/job/a/scale", "POST"},
		{"nginx", "PUT", "/v1/job/a/plan", "PUT"},
		{"nginx", "DELETE", "/v1/job/a", "DELETE"},
		{"nginx", "PUT", "/v1/var/a", "PUT"},
		{"Caddy", "PUT", "/v1/jobs", "PUT"},
		{"", "PUT", "/v1/jobs", "PUT"},
	} {
		agent := agentBehind(t, test.server)
		client := agent.client(t).HTTPClient()
		get(t, client, agent.URL+"/v1/jobs")
		_, _, err := send(t, client, test.method, agent.URL+test.path, strings.NewReader("{}"), nil)
		require.NoError(t, err)
		got := agent.last(t)
		assert.Equal(t, test.want+" "+test.path+" {}", got.Method+" "+got.URI+" "+got.Body, test.server)
	}
}

func TestMethodOfDoBehindNginx(t *testing.T) {
	agent := agentBehind(t, "nginx")
	client := agent.client(t)
	methodOf := func(isIdempotent bool) string {
		_, err := client.Do(t.Context(), &nomad.Request{Method: "PUT", Path: "/v1/jobs", Idempotent: isIdempotent}, nil)
		require.NoError(t, err)
		return agent.last(t).Method
	}
	assert.Equal(t, "PUT", methodOf(false), "the first request cannot know the server")
	assert.Equal(t, "POST", methodOf(false))
	assert.Equal(t, "PUT", methodOf(true), "nginx may repeat an idempotent write")
}
