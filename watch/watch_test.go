package watch_test

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// events collects what a watch reports.
type events struct {
	mu   sync.Mutex
	text []string
}

// collect watches until the test ends.
func collect[E fmt.Stringer](t *testing.T, watched iter.Seq2[E, error], each func(E)) *events {
	collected := new(events)
	var group sync.WaitGroup
	t.Cleanup(group.Wait)
	group.Go(func() {
		for event, err := range watched {
			if err != nil {
				assert.Equal(t, context.Canceled, err)
				return
			}
			text, _, _ := strings.Cut(event.String(), ":")
			text, _, _ = strings.Cut(text, " after ")
			collected.mu.Lock()
			collected.text = append(collected.text, strings.ReplaceAll(text, ".global", ""))
			collected.mu.Unlock()
			if each != nil {
				each(event)
			}
		}
	})
	return collected
}

// take returns what was reported since the last call.
func (e *events) take() []string {
	synctest.Wait()
	e.mu.Lock()
	defer e.mu.Unlock()
	text := e.text
	e.text = nil
	return text
}

// soonAfter waits until a change must have been reported.
func soonAfter() {
	synctest.Sleep(10 * time.Second)
}

// follow watches the members and the health that an agent reports.
func follow(t *testing.T, client *nomad.Client) (members, health *events) {
	return collect(t, watch.Members(t.Context(), client.Agent, watch.Options{}), nil),
		collect(t, watch.Health(t.Context(), client.Agent, watch.Options{}), nil)
}

// TestBadDay takes a cluster of three through what happens to one in a year. Each change is reported once, within 10 s.
func TestBadDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
		first, second, third := cluster.Agent("server-1"), cluster.Agent("server-2"), cluster.Agent("server-3")
		members, health := follow(t, first.Client())
		for _, step := range []struct {
			name            string
			do              func()
			members, health []string
		}{
			{"the start", func() {}, []string{"server-1 joined", "server-2 joined", "server-3 joined", "synced"}, []string{"healthy"}},
			{"a server is killed", second.Stop, []string{"server-2 failed"}, nil},
			{"it is started", second.Start, []string{"server-2 recovered"}, nil},
			{"another one is killed", third.Stop, []string{"server-3 failed"}, nil},
			{"it is started", third.Start, []string{"server-3 recovered"}, nil},
			{"the agent itself is killed", first.Stop, []string{"outage"}, []string{"outage"}},
			{"it is started", first.Start, []string{"outage over", "synced"}, []string{"outage over", "healthy"}},
			{"a server hangs", func() { cluster.Partition("server-3") }, []string{"server-3 failed"}, nil},
			{"it goes on", cluster.Heal, []string{"server-3 recovered"}, nil},
			{"there is no quorum", func() { second.Stop(); third.Stop() }, []string{"server-2 failed", "server-3 failed"}, nil},
			{"the agent has waited for a leader, twice", func() {}, nil, []string{"unhealthy"}},
			{"there is one", func() { second.Start(); third.Start() }, []string{"server-2 recovered", "server-3 recovered"}, []string{"healthy"}},
			{"nothing", func() { time.Sleep(time.Hour) }, nil, nil},
		} {
			step.do()
			soonAfter()
			assert.Equal(t, step.members, members.take(), step.name)
			assert.Equal(t, step.health, health.take(), step.name)
		}
	})
}

// TestShortRefusal restarts the agent within 8 s. A Client that waits so long has no outage, and neither has a watch.
func TestShortRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		members, health := follow(t, agent.Client(nomad.WithRetries(20)))
		soonAfter()
		members.take()
		health.take()
		agent.Stop()
		time.Sleep(8 * time.Second)
		agent.Start()
		soonAfter()
		assert.Empty(t, members.take())
		assert.Empty(t, health.take())
	})
}

// TestTokenIsReplaced revokes a token after its file has another one.
func TestTokenIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		file := filepath.Join(t.TempDir(), "token")
		require.NoError(t, os.WriteFile(file, []byte(nomadtest.NodeReadToken), 0o600))
		members, _ := follow(t, agent.Client(nomad.WithTokenFile(file)))
		soonAfter()
		assert.Equal(t, []string{"server-1 joined", "synced"}, members.take())

		require.NoError(t, os.WriteFile(file, []byte(nomadtest.ManagementToken), 0o600))
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.Header.Get("X-Nomad-Token") == nomadtest.NodeReadToken {
				nomadtest.Status(403, "Permission denied")(w, r, next)
				return
			}
			next(w, r)
		})
		soonAfter()
		assert.Empty(t, members.take())
		require.NoError(t, os.WriteFile(file, []byte(nomadtest.UnknownToken), 0o600))
		soonAfter()
		assert.Equal(t, []string{"outage"}, members.take())
		require.NoError(t, os.WriteFile(file, []byte(nomadtest.ManagementToken), 0o600))
		soonAfter()
		assert.Equal(t, []string{"outage over", "synced"}, members.take())
	})
}

// TestUntilHealthy waits for a cluster whose servers start one after the other, with ACLs that nobody has bootstrapped.
func TestUntilHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs(), nomadtest.RealDelays())
		client := cluster.Client("server-1", nomad.WithToken(""))
		for _, agent := range cluster.Agents() {
			agent.Stop()
		}
		wait := func(limit time.Duration, roles ...nomad.Role) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			return watch.UntilHealthy(ctx, client.Agent, roles...)
		}
		began := time.Now()
		err := wait(time.Minute)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.ErrorContains(t, err, "connection refused")
		assert.Equal(t, time.Minute, time.Since(began))

		cluster.Agent("server-1").Start()
		err = wait(time.Minute, nomad.RoleServer)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.ErrorIs(t, err, nomad.ErrNoLeader)

		began = time.Now()
		time.AfterFunc(30*time.Second, cluster.Agent("server-2").Start)
		require.NoError(t, wait(time.Minute))
		assert.InDelta(t, 30, time.Since(began).Seconds(), 7, "the agent waits for a leader for up to 5 s")

		began = time.Now()
		assert.ErrorIs(t, wait(time.Minute, nomad.RoleClient), nomad.ErrClientOnly)
		assert.ErrorIs(t, wait(time.Minute, "chief"), nomad.ErrInvalidArgument)
		client.Close()
		assert.ErrorIs(t, wait(time.Minute), nomad.ErrClosed)
		assert.Zero(t, time.Since(began), "waiting cannot help")

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		assert.ErrorIs(t, watch.UntilHealthy(ctx, cluster.Client("server-2").Agent), context.Canceled)

		s := &script{health: func(since time.Duration) (*nomad.Health, error) {
			if since < 20*time.Second { // a client agent that has just started
				return &nomad.Health{Client: &nomad.RoleHealth{Message: "no known servers"}}, nomadtest.Error(nomad.ErrUnhealthy)
			}
			return &nomad.Health{Client: &nomad.RoleHealth{OK: true}}, nil
		}}
		assert.NoError(t, watch.UntilHealthy(t.Context(), s))
	})
}

// TestWaitingDoesNotHelp has a wrong address and a wrong authority. Both are told at once.
func TestWaitingDoesNotHelp(t *testing.T) {
	for name, test := range map[string]struct {
		option func(*nomadtest.Cluster) nomad.Option
		is     func(error) bool
	}{
		"http for https": {
			func(c *nomadtest.Cluster) nomad.Option {
				return nomad.WithAddress(strings.Replace(c.URL("server-1"), "https", "http", 1))
			},
			func(err error) bool { return errors.Is(err, http.ErrSchemeMismatch) },
		},
		"an unknown authority": {
			func(*nomadtest.Cluster) nomad.Option { return nomad.WithTLS(nomad.TLS{}) },
			func(err error) bool { return errors.As(err, new(x509.UnknownAuthorityError)) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.TLS())
				agent, began := cluster.Client("server-1", test.option(cluster)).Agent, time.Now()
				err := watch.UntilHealthy(t.Context(), agent)
				assert.True(t, test.is(err), err)
				for event, err := range watch.Members(t.Context(), agent, watch.Options{}) {
					assert.NoError(t, err)
					assert.Equal(t, watch.Outage, event.Kind)
					assert.True(t, test.is(event.Err) && !errors.Is(event.Err, nomad.ErrUnavailable), event)
					break
				}
				assert.Zero(t, time.Since(began))
			})
		})
	}
}

// A server that cannot reach its leader has still responded, although its error is ErrUnavailable.
func TestHealthAfterLeaderHasDied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Status(500, `{"server":{"ok":false,"message":"rpc error: EOF"}}`), nomadtest.On("health"))
		for event, err := range watch.Health(t.Context(), agent.Client().Agent, watch.Options{}) {
			require.NoError(t, err)
			assert.Equal(t, watch.Unhealthy, event.Kind)
			assert.ErrorIs(t, event.Err, nomad.ErrUnavailable)
			break
		}
	})
}
