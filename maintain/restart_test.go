package maintain_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// A rebooter restarts the servers of a simulated cluster.
type rebooter struct {
	t       *testing.T
	cluster *nomadtest.Cluster

	// delay is the time from the command to the stop, and downtime is that from the stop to the start.
	delay, downtime time.Duration

	names  []string
	backAt time.Time
}

func (r *rebooter) restart(_ context.Context, server nomad.Member) error {
	assert.GreaterOrEqual(r.t, time.Since(r.backAt), 30*time.Second, "the previous server has not been back for long enough")
	r.names = append(r.names, server.Name)
	r.backAt = time.Now().Add(r.delay + r.downtime)
	agent := r.cluster.Agent(server.Name)
	time.AfterFunc(r.delay, func() {
		agent.Stop()
		time.AfterFunc(r.downtime, agent.Start)
	})
	return nil
}

func TestRestart(t *testing.T) {
	for name, test := range map[string]struct {
		delay, downtime time.Duration
		isUnchecked     bool
	}{
		"no downtime":                        {},
		"a quick restart":                    {downtime: 2 * time.Second},
		"a late stop":                        {delay: 45 * time.Second, downtime: time.Minute},
		"a late and quick restart":           {delay: 45 * time.Second, downtime: 10 * time.Millisecond},
		"a late stop of an unchecked server": {delay: 45 * time.Second, downtime: time.Minute, isUnchecked: true},
	} {
		t.Run(name, func(t *testing.T) {
			inEachSetUp(t, func(t *testing.T, setUp ...nomadtest.Option) {
				cluster := nomadtest.New(t, append(setUp, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))...)
				require.True(t, cluster.Agent("server-2").TakeLead())
				opt := urls(cluster)
				if test.isUnchecked {
					opt = survey.WithUncheckedServers()
				}
				r := &rebooter{t: t, cluster: cluster, delay: test.delay, downtime: test.downtime}
				began := time.Now()
				require.NoError(t, maintain.Restart(within(t, time.Hour), cluster.Client("server-1"), "global", r.restart, opt))
				assert.Equal(t, []string{"server-1.global", "server-3.global", "server-2.global"}, r.names)
				assert.GreaterOrEqual(t, time.Since(r.backAt), 30*time.Second, "the last server must be healthy too")
				assert.Less(t, time.Since(began), 3*time.Minute+3*(test.delay+test.downtime))
			})
		})
	}
}

func TestRestartEndsAtFirstServer(t *testing.T) {
	errCommand := errors.New("exit status 255")
	for name, test := range map[string]struct {
		restart func(*nomadtest.Agent) error
		want    string
	}{
		"the command restarts nothing": {
			func(*nomadtest.Agent) error { return nil },
			"^server-2.global has not been seen to stop within 5m0s of its restart",
		},
		"the server only hangs for a while": {
			func(a *nomadtest.Agent) error { a.Inject(nomadtest.Stall(), nomadtest.For(time.Minute)); return nil },
			"^server-2.global has not been seen to stop",
		},
		"a connection breaks": {
			func(a *nomadtest.Agent) error {
				a.Inject(nomadtest.ResetAfter(0), nomadtest.On("/v1/nodes"), nomadtest.Times(1))
				return nil
			},
			"^server-2.global has not been seen to stop",
		},
		"the command fails": {
			func(*nomadtest.Agent) error { return errCommand },
			"^restarting server-2.global: exit status 255$",
		},
		"the server does not come back": {
			func(a *nomadtest.Agent) error { a.Stop(); return nil },
			"^after the restart of server-2.global: timed out: server-2.global failed",
		},
		"the server keeps crashing": {
			func(a *nomadtest.Agent) error {
				for crash := time.Duration(0); crash < 10*time.Minute; crash += 20 * time.Second {
					time.AfterFunc(crash, a.Stop)
					time.AfterFunc(crash+time.Second, a.Start)
				}
				return nil
			},
			"^after the restart of server-2.global: timed out: .*server-2.global",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				calls := 0
				restart := func(_ context.Context, server nomad.Member) error {
					calls++
					return test.restart(cluster.Agent(server.Name))
				}
				err := maintain.Restart(within(t, 10*time.Minute), cluster.Client("server-1"), "global", restart, urls(cluster))
				require.Error(t, err)
				assert.Regexp(t, test.want, err.Error())
				assert.Equal(t, 1, calls)
			})
		})
	}
}

func TestRestartDoesNotBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		client, r := cluster.Client("server-1"), &rebooter{t: t, cluster: cluster}
		assert.ErrorIs(t, maintain.Restart(t.Context(), client, "global", r.restart), survey.ErrNotChecked)
		assert.ErrorIs(t, maintain.Restart(t.Context(), client, "mars", r.restart, urls(cluster)), nomad.ErrNotFound)
		assert.ErrorContains(t, maintain.Restart(within(t, time.Minute), client, "eu", r.restart, urls(cluster)),
			"no server was restarted: timed out: region eu has only one server")
		assert.Empty(t, r.names)
	})
}

// The Client's server is in another region, and still lists a server as left that eu has removed.
func TestRestartSkipsRemovedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(4, nomadtest.Region("eu")))
		cluster.Agent("server-5").Leave()
		// Simulated servers share one list of members, so the outdated list has to be injected.
		global := cluster.Agent("server-1")
		var outdated json.RawMessage
		_, err := global.Client().Do(t.Context(), &nomad.Request{Path: "/v1/agent/members"}, &outdated)
		require.NoError(t, err)
		global.Inject(nomadtest.Status(200, string(outdated)), nomadtest.On("members"))
		require.NoError(t, maintain.Remove(t.Context(), global.Client(), "server-5", urls(cluster)))
		require.Equal(t, nomad.StatusLeft, statuses(t, global)["server-5.eu"])

		r := &rebooter{t: t, cluster: cluster}
		require.NoError(t, maintain.Restart(within(t, time.Hour), global.Client(), "eu", r.restart, urls(cluster)))
		assert.ElementsMatch(t, []string{"server-2.eu", "server-3.eu", "server-4.eu"}, r.names)
	})
}

// The Client lists a client agent first, and then a server behind a proxy that ends each request after 30 s.
func TestRestartThroughProxyThatEndsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		limit := cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
			defer cancel()
			next(w, r.WithContext(ctx))
		}, nomadtest.On("monitor"))
		client := cluster.Client("client-1", nomad.WithAddresses(cluster.URL("client-1"), cluster.URL("server-1")))
		r := &rebooter{t: t, cluster: cluster, delay: 90 * time.Second, downtime: 2 * time.Minute}
		require.NoError(t, maintain.Restart(within(t, time.Hour), client, "global", r.restart, survey.WithUncheckedServers()))
		assert.Greater(t, limit.Hits(), 6, "the proxy has ended some logs")
		assert.Len(t, r.names, 3)
	})
}
