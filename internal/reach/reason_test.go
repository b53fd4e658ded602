package reach_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestReason(t *testing.T) {
	for want, fault := range map[string]nomadtest.Fault{
		"broken":      nomadtest.Status(500, "broken"),
		"no response": nomadtest.Stall(),
		"a proxy refused the request (401 Unauthorized)":                         nomadtest.Status(401, "Authorization Required"),
		"a proxy refused the request (403 Forbidden)":                            nomadtest.Status(403, "<html>denied</html>"),
		"a proxy or another program responded with a web page (502 Bad Gateway)": nomadtest.Status(502, "<html>oops</html>"),
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			agent.Inject(fault)
			_, err := agent.Client(nomad.WithRetries(0)).Agent.Members(t.Context())
			assert.Equal(t, want, reach.Reason(err))
			assert.Equal(t, want, reach.Reason(fmt.Errorf("region eu: %w", err)))
		})
	}
}
