package watch_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// TestTimeoutAtFullAgent checks that a poll which times out while it waits for a connection says
// that the agent is full.
func TestTimeoutAtFullAgent(t *testing.T) {
	for name, firstError := range map[string]func(context.Context, *nomad.Agent) error{
		"Members": func(ctx context.Context, agent *nomad.Agent) error {
			for event := range watch.Members(ctx, agent, watch.Options{}) {
				return event.Err
			}
			return nil
		},
		"Health": func(ctx context.Context, agent *nomad.Agent) error {
			for event := range watch.Health(ctx, agent, watch.Options{}) {
				return event.Err
			}
			return nil
		},
		"UntilHealthy": func(ctx context.Context, agent *nomad.Agent) error {
			return watch.UntilHealthy(ctx, agent)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t).Agent("server-1")
				agent.Inject(testkit.RefuseConnection)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := firstError(ctx, agent.Client().Agent)
				assert.ErrorIs(t, err, nomad.ErrUnavailable)
				assert.ErrorIs(t, err, context.DeadlineExceeded)
				assert.ErrorIs(t, err, nomad.ErrTooManyRequests)
			})
		})
	}
}
