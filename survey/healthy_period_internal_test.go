package survey

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The program is paused at the end of its last check, and the wait resumes before the heartbeat.
func TestPauseIsNoticedBeforeHeartbeatResumes(t *testing.T) {
	for pause, want := range map[time.Duration]error{4 * time.Second: nil, time.Minute: errPaused} {
		synctest.Test(t, func(t *testing.T) {
			s, err := newSettings([]Option{WithMinHealthyTime(3 * time.Second)})
			require.NoError(t, err)
			stalled := new(heartbeat)
			stalled.ctx, stalled.cancel = context.WithCancelCause(t.Context())
			stalled.lastProgress.Store(new(time.Now()))
			period := healthyPeriod{settings: s, since: time.Now(), heartbeat: stalled}
			defer period.end()

			time.Sleep(pause)
			assert.Equal(t, want, period.update(t.Context(), nil, nil), "after %v", pause)
		})
	}
}
