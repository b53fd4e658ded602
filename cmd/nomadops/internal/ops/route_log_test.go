package ops

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// openServerLog opens and closes the live log of server-1 on a direct route whose address leads to
// agent. Its client does not retry, so only the route can repeat a request.
func openServerLog(t *testing.T, agent *nomadtest.Agent) error {
	t.Helper()
	client := agent.Client(nomad.WithRetries(0), nomad.WithTimeout(10*time.Second))
	direct := route{client: client, target: nomad.OnServer("server-1.global")}
	log, err := direct.Monitor(t.Context(), nomad.MonitorOptions{})
	if err != nil {
		return err
	}
	return log.Close()
}

// TestFailedSelfKeepsTheCheck has a server's address that leads to a client agent, whose Self fails
// once. Without the library's check, that agent's log would appear under the server's name.
func TestFailedSelfKeepsTheCheck(t *testing.T) {
	for name, fault := range map[string]nomadtest.Fault{
		"unavailable": nomadtest.Status(http.StatusServiceUnavailable, "Service Unavailable"),
		"refused":     nomadtest.Status(http.StatusForbidden, "Permission denied"),
		"reset":       nomadtest.Reset(),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1)).Agent("client-1")
				failure := agent.Inject(fault, nomadtest.On("self"), nomadtest.Times(1))
				err := openServerLog(t, agent)
				require.Equal(t, 1, failure.Hits())
				assert.ErrorIs(t, err, nomad.ErrServerOnly)
			})
		})
	}
}

// TestLiveLogIsRepeatedOnlyAfterAResponse counts the requests for a log that cannot be opened.
// Repeating one that got no response would double the time until the outage is reported.
func TestLiveLogIsRepeatedOnlyAfterAResponse(t *testing.T) {
	for name, test := range map[string]struct {
		fault    nomadtest.Fault
		requests int
	}{
		"error response": {fault: nomadtest.Status(http.StatusServiceUnavailable, "Service Unavailable"), requests: 2},
		"no response":    {fault: nomadtest.Stall(), requests: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := nomadtest.New(t).Agent("server-1")
				failure := server.Inject(test.fault, nomadtest.On("monitor"))
				assert.ErrorIs(t, openServerLog(t, server), nomad.ErrUnavailable)
				assert.Equal(t, test.requests, failure.Hits())
			})
		})
	}
}
