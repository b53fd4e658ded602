package nomad_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestNamespaceOfJob has requests with a body that names a namespace and a region, or seems to.
func TestNamespaceOfJob(t *testing.T) {
	const (
		wish      = `{"Job":{"Namespace":"test","Region":"us"}}`
		canonical = `{"Job":{"Namespace":"default","Region":"global"}}`
		ofJob     = "namespace=test&region=us"
		ofClient  = "namespace=prod&region=eu"
	)
	for _, row := range []struct{ request, body, want string }{
		{"PUT /v1/jobs", wish, ofJob},
		{"POST /v1/job/web", wish, ofJob},
		{"PUT /v1/job/team/web/plan", wish, ofJob},
		{"PUT /v1/job/dispatch", wish, ofJob},
		{"PUT /v1/jobs", canonical, ofClient},
		{"PUT /v1/job/web/plan", canonical, ofClient},
		{"PUT /v1/job/pay/dispatch", wish, ofClient},
		{"PUT /v1/job/pay/dispatch/payload", wish, ofClient},
		{"PUT /v1/jobs/parse", wish, ofClient},
		{"DELETE /v1/job/web", wish, ofClient},
	} {
		var got []string
		client := clientOf(t, nomad.WithNamespace("prod"), nomad.WithRegion("eu"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			got = append(got, r.URL.RawQuery)
			return 200, nil, "{}"
		}))
		method, path, _ := strings.Cut(row.request, " ")
		_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: path, Body: []byte(row.body)}, nil)
		require.NoError(t, err)
		req, err := http.NewRequestWithContext(t.Context(), method, client.Address()+path, strings.NewReader(row.body))
		require.NoError(t, err)
		res, err := client.HTTPClient().Do(req)
		require.NoError(t, err)
		res.Body.Close()
		assert.Equal(t, []string{row.want, row.want}, got, "%s %s", row.request, row.body)
	}
}

// TestLentAutopilotHealth has the status 429 that means unhealthy. It is a response, and no reason to retry.
func TestLentAutopilotHealth(t *testing.T) {
	const unhealthy = `{"Healthy":false,"Leader":"a"}`
	requests := 0
	client := clientOf(t, testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
		requests++
		return http.StatusTooManyRequests, nil, unhealthy
	}))
	res, err := client.HTTPClient().Get(client.Address() + "/v1/operator/autopilot/health")
	require.NoError(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	assert.Equal(t, []any{429, unhealthy, 1}, []any{res.StatusCode, string(text), requests})

	classified := nomad.Classify(statusError{res.StatusCode, string(text)})
	assert.ErrorIs(t, classified, nomad.ErrUnhealthy)
	assert.NotErrorIs(t, classified, nomad.ErrTooManyRequests)
}

// TestLentErrorNamesAgent has a change that fails at another agent than the one in its URL.
func TestLentErrorNamesAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Inject(nomadtest.Reset(), nomadtest.On("/v1/jobs"))
		err := postAsOthers(client)
		assert.ErrorContains(t, err, "POST "+cluster.URL("server-2")+"/v1/jobs")
		assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown)
	})
}

// TestLentEventsBegin has an agent at which the event stream does not begin, in each way. It is opened at the next one.
func TestLentEventsBegin(t *testing.T) {
	ends := func(http.ResponseWriter, *http.Request, http.HandlerFunc) {}
	isSilent := func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}
	for _, fault := range []nomadtest.Fault{ends, isSilent, nomadtest.Status(500, "EventBroker not configured")} {
		synctest.Test(t, func(t *testing.T) {
			cluster, client := three(t)
			cluster.Agent("server-1").Inject(fault, nomadtest.On("/v1/event/stream"))
			res, err := client.HTTPClient().Get(client.Address() + "/v1/event/stream")
			require.NoError(t, err)
			defer res.Body.Close()
			first := make([]byte, 2)
			_, err = io.ReadFull(res.Body, first)
			require.NoError(t, err)
			assert.Equal(t, "{}", string(first))
		})
	}
}

// TestLentEventsOfRegion has an agent that ends a stream without a byte, whatever the reason is. The Client finds out if that is the region.
func TestLentEventsOfRegion(t *testing.T) {
	for region, want := range map[string]error{"eu": nomad.ErrUnavailable, "mars": nomad.ErrNotFound, "global": nomad.ErrPermissionDenied} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")))
			cluster.Agent("server-2").Stop()
			cluster.Agent("server-1").Inject(nomadtest.Status(200, ""), nomadtest.On("/v1/event/stream"))
			client := cluster.Client("server-1", nomad.WithRegion(region), nomad.WithRetries(0))
			_, err := client.HTTPClient().Get(client.Address() + "/v1/event/stream")
			assert.ErrorIs(t, err, want, region)
			assert.Equal(t, region == "global", errors.Is(err, nomad.ErrPermissionDenied), region)
		})
	}
}
