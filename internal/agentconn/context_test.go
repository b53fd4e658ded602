package agentconn_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/agentconn"
)

// TestEndedContext checks that the Pool does not send a write whose context has already ended, and
// keeps its idle connection.
func TestEndedContext(t *testing.T) {
	for name, cause := range map[string]error{
		"without a cause": nil,
		"the cause is the error of another request": agentconn.ErrFull,
	} {
		inBubble(t, name, func(t *testing.T) {
			a := serve(t, &agent{limit: 100}, answersAfter(ms))
			pool := newPool(t, 4)
			require.NoError(t, request(t.Context(), pool, "http://"+address))
			synctest.Wait()

			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(cause)
			req, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+address+"/v1/jobs", nil)
			require.NoError(t, err)
			_, err = pool.RoundTrip(req)
			synctest.Wait()

			assert.ErrorIs(t, err, context.Canceled)
			assert.NotErrorIs(t, err, agentconn.ErrFull)
			assert.True(t, agentconn.IsUnsent(err), "the error must say that nothing was sent")
			assert.Zero(t, a.reads("PUT /v1/jobs"))
			open, _, accepted := a.counts()
			assert.Equal(t, 1, open)
			assert.Equal(t, 1, accepted)
		})
	}
}
