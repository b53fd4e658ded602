package nomad_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
)

// A fake in a program's own test returns a bare sentinel, which must match what a real error matches.
func TestSentinelsMatchGeneralErrors(t *testing.T) {
	for narrow, general := range map[error]error{
		nomad.ErrNoLeader:        nomad.ErrUnavailable,
		nomad.ErrTooManyRequests: nomad.ErrUnavailable,
		nomad.ErrInvalidToken:    nomad.ErrPermissionDenied,
	} {
		assert.ErrorIs(t, narrow, general)
		assert.ErrorIs(t, fmt.Errorf("wrapped: %w", narrow), general)
		assert.False(t, errors.Is(general, narrow), narrow)
	}
	assert.NotErrorIs(t, nomad.ErrNoLeader, nomad.ErrTooManyRequests)
}
