package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestCannotAct has a server that stays failed, and an error that keeps the reaper from forcing it
// to leave. With -once, the reaper ends with that error. Otherwise it warns in each period.
func TestCannotAct(t *testing.T) {
	for name, test := range map[string]struct {
		agent string
		token string
		want  error
	}{
		"at a lone client agent": {"client-1", nomadtest.ManagementToken, nomad.ErrServerOnly},
		"without agent:write":    {"server-1", nomadtest.NodeReadToken, nomad.ErrPermissionDenied},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				setFlag(t, after, time.Minute)
				setFlag(t, keep, 2)
				setFlag(t, dryRun, false)
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.ACLs())
				cluster.Agent("server-3").Stop()
				client := cluster.Client(test.agent, nomad.WithToken(test.token))

				log := captureLog()
				ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
				defer cancel()
				assert.ErrorIs(t, run(ctx, client.Agent, client), context.DeadlineExceeded)
				assert.Equal(t, 2, strings.Count(log.String(), `msg="not forced to leave"`), log.String())

				setFlag(t, once, true)
				err := run(t.Context(), client.Agent, client)
				assert.ErrorIs(t, err, test.want)
				assert.ErrorContains(t, err, "server-3.global was not forced to leave")
			})
		})
	}
}
