package maintain_test

// Controllers run Replace again after any error, so a refusal has to hold in every unchanged run. Each
// fault has a test of its own, so that the default sample runs a case of each.

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// requireRefusals checks that three runs fail with an ErrConflict that contains want, and that they
// destroy the given number of servers in all.
func (p *provider) requireRefusals(plan maintain.Plan, want string, destroyed int) {
	for range 3 {
		err := p.run(10*time.Minute, plan)
		require.ErrorIs(p.t, err, nomad.ErrConflict)
		assert.ErrorContains(p.t, err, want)
		assert.Equal(p.t, destroyed, p.destroyed)
		p.reconnect()
	}
}

// failures are the ways in which a request can fail without being refused.
var failures = []struct {
	name  string
	fault nomadtest.Fault
}{
	{"slow", nomadtest.Stall()},
	{"reset", nomadtest.Reset()},
	{"500", nomadtest.Status(http.StatusInternalServerError, "rpc error: something unforeseen")},
	{"503", nomadtest.Status(http.StatusServiceUnavailable, "<html>No server is available.</html>")},
}

func TestRetryOfImageWithBothKeys(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		want := otherKeys + ", so one has started with another cluster's data; stop and remove the new server"
		p.requireRefusals(p.planWithNewKeys(rootKeys("first"), rootKeys("foreign", "first")), want, 0)
	})
}

func TestRetryOfImageWithoutKeystore(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.requireRefusals(p.planWithNewKeys(rootKeys("first"), lacksKey("foreign")), otherKeys, 0)
	})
}

func TestRetryOfUsedImageAfterNomad16(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		for _, a := range s.old {
			a.Inject(keyring("first"), nomadtest.On(keyringPath))
		}
		p.requireRefusals(p.planWithNewKeys(noEndpoint, rootKeys("foreign")), otherKeys, 0)
	})
}

// The site's servers have Nomad 2.0.5, and so has the image until the first Destroy.
func TestRetryOfDowngradeInTheMiddle(t *testing.T) {
	inSetUps(t, "", threeServers, []setUp{allServers, loadBalancer}, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.Destroy = func(ctx context.Context, old nomad.Member) error {
			p.image = append(p.image, nomadtest.Version("1.9.7"))
			return p.destroy(ctx, old)
		}
		p.requireRefusals(plan, "new-5.global runs Nomad 1.9.7", 1)
	})
}

func TestRetryOfDowngradeOfOneServer(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		p.image = append(p.image, nomadtest.Version("1.9.7"))
		p.requireRefusals(onlyFirst(p.plan()), "new-4.global runs Nomad 1.9.7", 0)
	})
}

// The second new server has an older Nomad and counts as old, but is not the first old one by name.
func TestRetryOfDowngradeThatIsOld(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.IsOld = func(m nomad.Member) bool { return !strings.HasPrefix(m.Name, "new-") }
		plan.Create = func(ctx context.Context, old nomad.Member) (string, error) {
			if p.destroyed == 0 {
				return p.create(ctx, old)
			}
			ip := s.newIP()
			s.plug(ip, func() *nomadtest.Agent {
				return s.AddServer("stale", nomadtest.Expect(3), nomadtest.Unjoined(), nomadtest.Version("1.9.7"))
			})
			return ip + ":4648", nil
		}
		p.requireRefusals(plan, "stale.global", 1)
	})
}

// Destroy makes the server leave, and then fails. The machine starts Nomad again, which makes it the last
// Raft peer, as if it were the spare.
func TestRetryAfterOldServerHasReturned(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		plan := p.plan()
		plan.Destroy = func(context.Context, nomad.Member) error {
			s.old[0].Leave()
			return errInterrupted
		}
		require.ErrorIs(s.t, p.run(10*time.Minute, plan), errInterrupted)
		time.Sleep(20 * time.Second)
		s.old[0].Start()
		_, err := s.old[0].Client().Agent.Join(s.t.Context(), s.old[1].SerfAddr())
		require.NoError(s.t, err)
		time.Sleep(20 * time.Second)
		peers := peersOf(s.old[1])
		require.Equal(s.t, s.old[0].RPCAddr(), peers[len(peers)-1], "the old server is the last peer")
		require.NoError(s.t, p.run(time.Hour, p.plan()))
		p.assertReplaced()
	})
}

func TestRetryWithFailedListOfKeys(t *testing.T) {
	for _, failure := range failures {
		inSetUps(t, failure.name, threeServers, listOnly, func(s *site) {
			p := newProvider(s)
			p.requireRefusals(p.planWithNewKeys(rootKeys("a"), changes(failure.fault, 6*time.Second, rootKeys("b"))), otherKeys, 0)
		})
	}
}

// The keyring lists the key for every server, so only the request that fails could show that one lacks it.
func TestRetryWithOnlyTheKeyring(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		spare := p.addSpare()
		spare.Inject(keyring("a"), nomadtest.On(keyringPath))
		ofNew := changes(nomadtest.Status(http.StatusServiceUnavailable, ""), 6*time.Second, lacksKey("a"))
		var log strings.Builder
		err := p.run(time.Hour, p.planWithNewKeys(rootKeys("a"), ofNew), collectReasons(&log))
		assert.Contains(s.t, log.String(), "the root keys of new-4.global cannot be listed")
		assert.ErrorContains(s.t, err, "new-4.global lacks a root key")
		assert.NotErrorIs(s.t, err, nomad.ErrConflict)
		assert.Zero(s.t, p.destroyed)
	})
}

func TestRetryWithFailingListOfNodes(t *testing.T) {
	for _, failure := range failures {
		inSetUps(t, failure.name, threeServers, listOnly, func(s *site) {
			p := newProvider(s)
			plan := p.planWith(func(a *nomadtest.Agent) { a.Inject(failure.fault, nomadtest.On(nodesPath)) })
			for range 2 {
				var log strings.Builder
				err := p.run(2*time.Minute, plan, collectReasons(&log))
				assert.ErrorIs(s.t, err, context.DeadlineExceeded)
				assert.ErrorContains(s.t, err, "the client agents cannot be listed")
				assert.Contains(s.t, log.String(), "the client agents cannot be listed")
			}
			assert.Empty(s.t, p.created)
		})
	}
}

func TestRetryWithTooManyNodes(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		client, err := s.client.With(nomad.WithMaxResponseSize(50_000))
		require.NoError(s.t, err)
		s.client = client
		p := newProvider(s)
		nodes := slices.Repeat([]node{readyNode("a")}, 1000)
		plan := p.planWithNodes(p.changing(nodes, nodes), func(string) bool { return true })
		for range 2 {
			err := p.run(2*time.Second, plan)
			assert.ErrorIs(s.t, err, nomad.ErrResponseTooLarge)
			assert.NotErrorIs(s.t, err, context.DeadlineExceeded)
			assert.ErrorContains(s.t, err, "WithMaxResponseSize")
		}
		assert.Empty(s.t, p.created)
	})
}

// A request that fails at once is not repeated at once, even without a minimum of healthy time.
func TestReplacePausesBetweenFailedLists(t *testing.T) {
	inSetUps(t, "", threeServers, listOnly, func(s *site) {
		p := newProvider(s)
		var requests atomic.Int32
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		defer cancel()
		plan := p.planWith(func(a *nomadtest.Agent) {
			a.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if requests.Add(1) > 100 {
					cancel()
				}
				nomadtest.Status(http.StatusInternalServerError, "something unforeseen")(w, r, next)
			}, nomadtest.On(nodesPath))
		})
		assert.ErrorIs(s.t, maintain.Replace(ctx, s.client, "global", plan, survey.WithMinHealthyTime(0)), context.DeadlineExceeded)
		assert.Greater(s.t, requests.Load(), int32(1))
	})
}
