package watch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
)

// TestLostSince stops the program while it follows a log, as when its machine is moved.
func TestLostSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		running := time.Now().Round(0)
		p := &pulse{last: running} // nothing calls beat, so it does not run
		time.Sleep(40 * time.Second)
		assert.Equal(t, running, p.lostSince(nomad.ErrStreamEnded), "the agent has closed the connection")
		time.Sleep(2 * time.Second)
		assert.Equal(t, running, p.lostSince(nomad.ErrStreamStalled), "the limit is reached later")

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		p = startPulse(ctx)
		time.Sleep(time.Minute)
		now := time.Now().Round(0)
		assert.Equal(t, now, p.lostSince(nomad.ErrStreamEnded))
		assert.Equal(t, now.Add(-10*time.Second), p.lostSince(nomad.ErrStreamStalled))
	})
}
