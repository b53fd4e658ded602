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

// TestNoMembers has a reaper that can never list the members. With -once, it gives up after a minute.
func TestNoMembers(t *testing.T) {
	for name, fail := range map[string]func(*nomadtest.Cluster, string){
		"the token has expired": (*nomadtest.Cluster).ExpireToken,
		"the agent is down":     func(c *nomadtest.Cluster, _ string) { c.Agent("server-1").Stop() },
		"the agent hangs":       func(c *nomadtest.Cluster, _ string) { c.Agent("server-1").Inject(nomadtest.Stall()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.ACLs())
				token := cluster.AddToken("management")
				client := cluster.Client("server-1", nomad.WithToken(token))
				fail(cluster, token)
				log := captureLog()
				runForAnHour := func() error {
					ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					return run(ctx, client.Agent, client)
				}

				setFlag(t, once, true)
				began := time.Now()
				assert.ErrorContains(t, runForAnHour(), "the members could not be listed")
				assert.WithinRange(t, time.Now(), began.Add(time.Minute), began.Add(time.Minute+nomad.DefaultTimeout))
				assert.Contains(t, log.String(), "nothing is done until the members can be listed")

				setFlag(t, once, false)
				assert.ErrorIs(t, runForAnHour(), context.DeadlineExceeded)
			})
		})
	}
}

// TestOnceOutlastsRestart restarts the reaper's server before and after the first list of members.
func TestOnceOutlastsRestart(t *testing.T) {
	for name, test := range map[string]struct{ stop, start, interval time.Duration }{
		"at the start":         {0, 45 * time.Second, 5 * time.Second},
		"with a long interval": {0, 45 * time.Second, 2 * time.Minute},
		"later":                {30 * time.Second, 5 * time.Minute, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				setFlag(t, once, true)
				setFlag(t, interval, test.interval)
				setFlag(t, after, 2*time.Minute)
				setFlag(t, keep, 3)
				setFlag(t, dryRun, false)
				cluster := nomadtest.New(t, nomadtest.Servers(5))
				cluster.Agent("server-5").Stop()
				server := cluster.Agent("server-1")
				time.AfterFunc(test.stop, server.Stop)
				time.AfterFunc(test.start, server.Start)
				synctest.Wait()

				log := captureLog()
				client := server.Client()
				assert.NoError(t, run(t.Context(), client.Agent, client))
				assert.Contains(t, log.String(), "nothing is done until the members can be listed")
				assert.Contains(t, log.String(), `msg="forced to leave" server=server-5.global`)
			})
		})
	}
}
