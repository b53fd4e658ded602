package survey_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// TestLookNamesRefusalOfLaterAgent checks that the message gives one refusal, and that the error still
// matches only what the first agent's error matches.
func TestLookNamesRefusalOfLaterAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		var agents []*nomad.Client
		for _, agent := range cluster.Agents() {
			agents = append(agents, cluster.Client(agent.Name(), nomad.WithToken("0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a")))
		}
		_, err := survey.Look(t.Context(), agents)
		require.ErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.Equal(t, 1, strings.Count(err.Error(), "Permission denied"), err)

		cluster.Agent("server-1").Stop()
		_, err = survey.Look(t.Context(), agents)
		require.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotErrorIs(t, err, nomad.ErrPermissionDenied)
		assert.NotErrorAs(t, err, new(*nomad.APIError))
		assert.ErrorContains(t, err, "; "+cluster.URL("server-2")+": Permission denied")
		assert.Equal(t, 1, strings.Count(err.Error(), "Permission denied"), err)
	})
}
