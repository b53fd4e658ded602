package maintain_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// The new server crashes while Raft still has the destroyed one.
func TestReplaceAdvisesWithoutLeader(t *testing.T) {
	const advice = "start the failed new server again with its data, like any other that has crashed, " +
		"but empty no disk and add no server; if it cannot return, follow Nomad's outage recovery"
	inSetUps(t, "", threeServers, usableSetUps, func(s *site) {
		p := newProvider(s)
		spare := p.addSpare()
		plan := p.plan()
		plan.Destroy = func(ctx context.Context, old nomad.Member) error {
			if p.destroyed == 0 {
				time.AfterFunc(time.Second, spare.Stop)
			}
			return p.destroy(ctx, old)
		}
		err := p.run(10*time.Minute, plan)
		require.ErrorIs(s.t, err, nomad.ErrNoLeader)
		assert.ErrorContains(s.t, err, advice)

		s.connect(s.old[1:]...)
		var log strings.Builder
		assert.ErrorContains(s.t, p.run(3*time.Minute, plan, collectReasons(&log)), advice)
		assert.Contains(s.t, log.String(), advice)

		spare.Start()
		require.NoError(s.t, p.run(time.Hour, plan))
		p.assertReplaced()
	})
	inSetUps(t, "the_usual_election", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.Destroy = func(ctx context.Context, old nomad.Member) error {
			for _, server := range p.members() {
				forwardFails := nomadtest.Status(http.StatusInternalServerError, "rpc error: failed to get conn: connection refused")
				server.Inject(forwardFails, nomadtest.On(leaderPath), nomadtest.For(8*time.Second))
			}
			return p.destroy(ctx, old)
		}
		var log strings.Builder
		require.NoError(s.t, p.run(time.Hour, plan, collectReasons(&log)))
		require.Contains(s.t, log.String(), "removing a server requires a leader")
		assert.NotContains(s.t, log.String(), advice)
	})
}

func TestReplaceAdvisesOnDestroyedServer(t *testing.T) {
	for _, status := range []string{"left", "failed"} {
		inSetUps(t, status, threeServers, []setUp{allServers, loadBalancer}, func(s *site) {
			p := newProvider(s)
			p.addSpare()
			if status == "left" {
				s.old[0].Leave()
			} else {
				s.old[0].Stop()
			}
			advice := "server-1.global " + status + ": do not start it, because Replace will remove it"
			var log strings.Builder
			err := p.run(time.Minute, p.plan(), collectReasons(&log))
			require.ErrorContains(s.t, err, advice)
			assert.Contains(s.t, log.String(), advice)
			assert.NotContains(s.t, log.String()+err.Error(), "start it, or")
		})
	}
	inSetUps(t, "another_server_has_left", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.addSpare()
		s.old[1].Leave()
		assert.ErrorContains(s.t, p.run(time.Minute, p.plan()), "server-2.global left: start it, or")
	})
	inSetUps(t, "it_has_crashed", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.addSpare()
		time.AfterFunc(2*time.Second, s.old[0].Stop)
		assert.ErrorContains(s.t, p.run(time.Minute, p.plan()), "bring it back, or destroy its machine yourself")
	})
}

func TestReplaceAdvisesOnNewServer(t *testing.T) {
	const waits = "Replace waits for the new server at 10.0.0.5:4648: "
	inSetUps(t, "it_does_not_boot", threeServers, usableSetUps, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.Create = func(context.Context, nomad.Member) (string, error) { return s.newIP() + ":4648", nil }
		var log strings.Builder
		assert.ErrorContains(s.t, p.run(time.Minute, plan, collectReasons(&log)), "maintain.WithUncheckedJoins")
		assert.Regexp(s.t, waits+"cannot ask the server .*connection refused\n", log.String())
	})
	inSetUps(t, "it_has_joined_and_refuses_the_token", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.image = nil
		plan := p.planWith(func(a *nomadtest.Agent) {
			if a.Name() == "new-4" {
				a.Inject(refusal, nomadtest.On("members", "self"))
			}
		})
		var log strings.Builder
		assert.ErrorContains(s.t, p.run(time.Minute, plan, collectReasons(&log)), "give its address as new-4.global/10.0.0.5:4648")
		assert.Regexp(s.t, waits+".* refuses to tell its name\n", log.String())
	})
	inSetUps(t, "no_server_can_be_checked", threeServers, []setUp{loadBalancer}, func(s *site) {
		p := newProvider(s)
		closed := survey.WithAddress(func(nomad.Member) string { return "http://10.0.0.98:4646" })
		var log strings.Builder
		assert.ErrorContains(s.t, p.run(time.Minute, p.plan(), closed, collectReasons(&log)), "survey.WithUncheckedServers")
		assert.Contains(s.t, log.String(), "not checked")
		assert.NotContains(s.t, log.String(), "WithUnchecked")
	})
	// The region has a leader, although the new server never hears from it.
	inSetUps(t, "it_knows_no_leader", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		spare := p.addSpare()
		spare.Inject(nomadtest.Status(http.StatusInternalServerError, `{"server":{"ok":false,"message":"No cluster leader"}}`), nomadtest.On("health"))
		spare.Inject(nomadtest.Status(http.StatusInternalServerError, "No cluster leader"), nomadtest.On(leaderPath))
		assert.ErrorContains(s.t, p.run(2*time.Minute, p.plan()), "stop it and remove it")
	})
	inSetUps(t, "it_is_cut_off", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		s.Partition(p.addSpare().Name())
		assert.ErrorContains(s.t, p.run(2*time.Minute, p.plan()), "stop it and remove it")
	})
}
