package acceptance_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// together makes n calls in goroutines of their own.
func together(t *testing.T, n int, call func() error) {
	t.Helper()
	var group sync.WaitGroup
	for range n {
		group.Go(func() { assert.NoError(t, call()) })
	}
	group.Wait()
}

// TestRetriesOfManyCalls counts the requests that an agent in trouble gets.
func TestRetriesOfManyCalls(t *testing.T) {
	inBubble(t, "a Client and its copies have 100 retries, and one more each second", func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		trouble := agent.Inject(nomadtest.Status(http.StatusServiceUnavailable, "no"))
		client := agent.Client()
		together(t, 500, func() error {
			same, err := client.With(nomad.WithRegion("global"))
			assert.Equal(t, "unavailable", outcome(callNamed("Members")(t.Context(), same)))
			return err
		})
		assert.InDelta(t, 600, trouble.Hits(), 5)
		time.Sleep(time.Minute)
		assert.Error(t, callNamed("Members")(t.Context(), client))
		assert.InDelta(t, 605, trouble.Hits(), 5)
	})
}

// TestRestart stops the agent and starts it again during a call.
func TestRestart(t *testing.T) {
	inBubble(t, "no call fails", func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		client := agent.Client()
		for range 20 {
			require.NoError(t, callNamed("Members")(t.Context(), client))
			agent.Stop()
			time.AfterFunc(200*time.Millisecond, agent.Start)
			require.NoError(t, callNamed("Members")(t.Context(), client))
		}
		agent.Stop()
		err := callNamed("Members")(t.Context(), client)
		assert.True(t, strings.HasSuffix(err.Error(), "connection refused"), "%v", err)
	})
}
