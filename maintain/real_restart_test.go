//go:build linux

package maintain_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/survey"
)

// roll makes a short rolling restart, and returns how often it has called restart. Each server must be
// healthy at the time of each call.
func (c realCluster) roll(client *nomad.Client, restart func(*realcluster.Agent, nomad.Member) error, opts ...survey.Option) (calls int, err error) {
	opts = append(opts, c.logging(), survey.WithMinHealthyTime(5*time.Second))
	err = maintain.Restart(within(c.t, 5*time.Minute), client, "global", func(ctx context.Context, member nomad.Member) error {
		calls++
		for _, server := range c.Servers() {
			_, err := c.client(server, nomad.WithRetries(0)).Agent.Health(ctx)
			assert.NoError(c.t, err, "%s must be healthy before another server stops", server.Name)
		}
		return restart(c.named(member), member)
	}, opts...)
	return calls, err
}

func stopAndStart(server *realcluster.Agent, _ nomad.Member) error {
	server.Stop()
	return server.Start()
}

func TestSlowRestartJoinsServerThatLeft(t *testing.T) {
	inEachRealSetUp(t, realcluster.Options{IsEmpty: true}, func(t *testing.T, c realCluster) {
		servers := c.bootstrapLeavers()
		requireJob := c.registerJob()
		calls, err := c.roll(c.client(servers[0]), stopAndStart)
		require.NoError(t, err)
		assert.Equal(t, 3, calls)
		requireJob(servers[0])
	})
}

// A frozen server closes no connection, like a machine that has lost its power.
func TestSlowRestartWithPowerCycle(t *testing.T) {
	c := startReal(t, false)
	calls, err := c.roll(c.client(c.Servers()[0]), func(server *realcluster.Agent, _ nomad.Member) error {
		server.Freeze()
		time.AfterFunc(15*time.Second, func() {
			server.Kill()
			assert.NoError(t, server.Start())
		})
		return nil
	})
	require.NoError(t, err)
	assert.Equal(t, 3, calls)
}

func TestSlowRestartIgnoresReset(t *testing.T) {
	c := startReal(t, false)
	client, reset := c.balancer(c.Servers()...)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	calls := 0
	err := maintain.Restart(ctx, client, "global", func(context.Context, nomad.Member) error {
		calls++
		time.AfterFunc(3*time.Second, reset)
		time.AfterFunc(30*time.Second, cancel)
		return nil
	}, survey.WithUncheckedServers(), closedPort, survey.WithMinHealthyTime(0))
	assert.ErrorContains(t, err, "has not restarted")
	assert.Equal(t, 1, calls)
}

// The servers begin with the binary in NOMAD_OLD_BIN. The first roll fails at its second server.
func TestSlowResumedUpgrade(t *testing.T) {
	older, newer := os.Getenv("NOMAD_OLD_BIN"), os.Getenv("NOMAD_BIN")
	if older == "" || newer == "" {
		t.Skip("it requires two versions of Nomad in NOMAD_OLD_BIN and NOMAD_BIN")
	}
	t.Parallel()
	for name, isSecured := range map[string]bool{"plain": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			link := filepath.Join(t.TempDir(), "nomad")
			require.NoError(t, os.Symlink(older, link))
			c := startRealWith(t, realcluster.Options{Binary: link}, isSecured)
			requireJob := c.registerJob()
			client := c.client(c.Servers()[0])
			self, err := client.Agent.Self(t.Context())
			require.NoError(t, err)
			require.NoError(t, os.Remove(link))
			require.NoError(t, os.Symlink(newer, link))

			upgraded, limit := 0, 1
			upgrade := func(server *realcluster.Agent, member nomad.Member) error {
				if member.Version() != self.Member.Version() {
					return maintain.SkipServer
				}
				if upgraded == limit {
					return os.ErrClosed
				}
				upgraded++
				return stopAndStart(server, member)
			}
			_, err = c.roll(client, upgrade)
			require.ErrorIs(t, err, os.ErrClosed)
			limit = 10
			_, err = c.roll(client, upgrade)
			require.NoError(t, err)
			assert.Equal(t, 3, upgraded)
			requireJob(c.Servers()[0])
		})
	}
}

func TestSlowRestartThroughHAProxy(t *testing.T) {
	binary, err := exec.LookPath("haproxy")
	if err != nil {
		t.Skip("it requires haproxy")
	}
	t.Parallel()
	for _, mode := range []string{"tcp", "http"} {
		t.Run(mode, func(t *testing.T) {
			c := startRealWith(t, realcluster.Options{}, mode == "tcp")
			address := net.JoinHostPort(c.IP(200), "7210")
			config := fmt.Sprintf("listen nomad\n mode %s\n bind %s\n timeout connect 2s\n timeout client 1m\n timeout server 1m\n", mode, address)
			for _, server := range c.Servers() {
				config += fmt.Sprintf(" server %s %s:%d check\n", server.Name, server.IP, realcluster.HTTPPort)
			}
			path := filepath.Join(t.TempDir(), "haproxy.cfg")
			require.NoError(t, os.WriteFile(path, []byte(config), 0o600))
			proxy := exec.CommandContext(t.Context(), binary, "-db", "-f", path)
			require.NoError(t, proxy.Start())
			t.Cleanup(func() { proxy.Wait() })

			scheme, _, _ := strings.Cut(c.Servers()[0].URL(), "//")
			client := c.client(c.Servers()[0], nomad.WithAddress(scheme+"//"+address))
			for range 2 {
				calls, err := c.roll(client, stopAndStart, survey.WithUncheckedServers(), closedPort)
				require.NoError(t, err)
				assert.Equal(t, 3, calls)
			}
		})
	}
}

func TestSlowRemoveLeaderThatHasJustDied(t *testing.T) {
	for name, die := range map[string]func(*realcluster.Agent){"killed": (*realcluster.Agent).Kill, "frozen": (*realcluster.Agent).Freeze} {
		t.Run(name, func(t *testing.T) {
			inEachRealSetUp(t, realcluster.Options{}, func(t *testing.T, c realCluster) {
				leader, followers := c.roles()
				c.requireVoters(leader, 3)
				client := c.client(leader, nomad.WithAddresses(c.URLs()...))
				die(leader)
				require.NoError(t, maintain.Remove(within(t, 4*time.Minute), client, leader.Name, c.logging()))
				assert.Len(t, c.names(followers[0]), 2)
			})
		})
	}
}
