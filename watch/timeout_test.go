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

// TestTimeoutOfPoll checks that a poll times out with the same meaning as a call of the Client, which
// tells a full agent from a hung one.
func TestTimeoutOfPoll(t *testing.T) {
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
		timeoutWith := func(t *testing.T, fault nomadtest.Fault) error {
			agent := nomadtest.New(t).Agent("server-1")
			agent.Inject(fault)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := firstError(ctx, agent.Client().Agent)
			assert.ErrorIs(t, err, nomad.ErrUnavailable)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			return err
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				assert.ErrorIs(t, timeoutWith(t, testkit.RefuseConnection), nomad.ErrTooManyRequests)
				assert.NotErrorIs(t, timeoutWith(t, nomadtest.Stall()), nomad.ErrTooManyRequests)
			})
		})
	}
}
