package transport_test

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// writeWithEndedContexts makes writes with a canceled and with an expired context, through a typed
// method and through HTTPClient. Each must return the context's error with a known outcome.
func writeWithEndedContexts(t *testing.T, client *nomad.Client) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	for _, ctx := range []context.Context{canceled, expired} {
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, client.Address()+"/v1/system/gc", nil)
		require.NoError(t, err)
		for name, err := range map[string]error{
			"ForceLeave": client.Agent.ForceLeave(ctx, "gone.global"),
			"HTTPClient": nomad.Classify(errorOf(client.HTTPClient().Do(req))),
		} {
			assert.ErrorIs(t, err, ctx.Err(), name)
			assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown, name)
		}
	}
}

// TestWriteWithEndedContext checks that such a write is not sent, and leaves the idle connection
// open.
func TestWriteWithEndedContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		client := agent.Client()
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		synctest.Wait()

		writeWithEndedContexts(t, client)
		synctest.Wait()
		assert.Len(t, agent.Requests(), 1)
		open, _ := agent.Connections()
		assert.Equal(t, 1, open)
	})
}

// TestEndedContextWithOwnTransport checks that such a write does not reach a custom transport.
func TestEndedContextWithOwnTransport(t *testing.T) {
	own := roundTripFunc(func(req *http.Request) (*http.Response, error) {
		t.Errorf("the transport got %s %s", req.Method, req.URL.Path)
		return nil, req.Context().Err()
	})
	writeWithEndedContexts(t, testkit.NewClient(t, nomad.WithHTTPClient(&http.Client{Transport: own})))
}

// TestEndedContextWithCause checks that the error matches both the context's error and its cause.
func TestEndedContextWithCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := nomadtest.New(t).Client("server-1")
		cause := errors.New("the program is stopping")
		canceled, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		expired, stop := context.WithTimeoutCause(t.Context(), 0, cause)
		defer stop()
		for _, ctx := range []context.Context{canceled, expired} {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, client.Address()+"/v1/jobs", nil)
			require.NoError(t, err)
			for name, err := range map[string]error{
				"Members":    errorOf(client.Agent.Members(ctx)),
				"ForceLeave": client.Agent.ForceLeave(ctx, "gone.global"),
				"HTTPClient": errorOf(client.HTTPClient().Do(req)),
			} {
				assert.ErrorIs(t, err, ctx.Err(), name)
				assert.ErrorIs(t, err, cause, name)
				assert.NotErrorIs(t, err, nomad.ErrUnavailable, name)
			}
		}
	})
}

// TestEndedContextAfterFailover checks that the error names the agent that would have got the call.
func TestEndedContextAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t)
		cluster.Agent("server-1").Stop()
		require.Equal(t, "server-2", nameOf(t, client))

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		assert.ErrorContains(t, errorOf(client.Agent.Members(ctx)), cluster.URL("server-2"))
		assert.ErrorContains(t, errorOf(client.Agent.Schedulers(ctx)), cluster.URL("server-1"))
	})
}
