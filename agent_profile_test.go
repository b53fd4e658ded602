package nomad_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// commandLineOf returns the command line of the agent that Profile chooses by default. In nomadtest,
// it contains the agent's name.
func commandLineOf(t *testing.T, client *nomad.Client) (string, error) {
	profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileCmdline})
	if err != nil {
		return "", err
	}
	defer profile.Close()
	text, err := io.ReadAll(profile)
	return string(text), err
}

func TestProfileOfTheAgentThatIsAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(2), nomadtest.ACLs())
		token := nomad.WithToken(cluster.AddToken("agent:write"))
		for _, name := range []string{"server-2", "client-2"} {
			for _, region := range []string{"", "another"} {
				got, err := commandLineOf(t, cluster.Client(name, token, nomad.WithRegion(region)))
				require.NoError(t, err)
				assert.Contains(t, got, name)
			}
		}
	})
}

func TestProfileWithoutSelf(t *testing.T) {
	for want, fault := range map[error]nomadtest.Fault{
		nomad.ErrPermissionDenied: nomadtest.Status(403, "blocked"),
		nomad.ErrUnavailable:      nomadtest.Status(503, "later"),
		context.DeadlineExceeded:  nomadtest.Stall(),
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.Debug())
			for _, agent := range cluster.Agents() {
				agent.Inject(fault, nomadtest.On("self"))
			}
			got, err := commandLineOf(t, cluster.Client("server-1"))
			require.NoError(t, err)
			assert.Contains(t, got, "server-1")

			_, err = commandLineOf(t, cluster.Client("client-1"))
			assert.ErrorIs(t, err, want, "the profile would be a server's")
		})
	}
}
