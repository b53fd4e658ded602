package ops

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestBundleKeepsOnlyTheServersOwnFiles has a load balancer that sends all probes to one server, and
// the request for one file to another.
func TestBundleKeepsOnlyTheServersOwnFiles(t *testing.T) {
	endpoints := map[string]string{
		"agent-self.json":    "/v1/agent/self",
		"agent-health.json":  "/v1/agent/health",
		"schedulers.json":    "/v1/agent/schedulers",
		"metrics.json":       "/v1/metrics",
		"monitor_export.log": "/v1/agent/monitor/export",
		"none":               "",
	}
	for wrongFile, endpoint := range endpoints {
		t.Run(wrongFile, func(t *testing.T) {
			sample.OneIn(t, 3)
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile(), nomadtest.Debug())
				logNames(cluster)
				var diverted atomic.Int32
				var isCollecting atomic.Bool
				flags := serveBalancer(t, func(r *http.Request) *nomadtest.Agent {
					isCollecting.CompareAndSwap(false, strings.Contains(r.URL.Path, "/keyring/"))
					// Self is also requested to find the server, and by the probes.
					isProbe := r.URL.Path == "/v1/agent/self" && (r.Close || !isCollecting.Load())
					if r.URL.Path == endpoint && !isProbe {
						diverted.Add(1)
						return cluster.Agent("server-2")
					}
					return cluster.Agent("server-1")
				})
				started := time.Now()
				files, m, code := bundleAt(t, append(flags, "-server-id", "server-1")...)
				if endpoint == "" {
					assert.Zero(t, code, m.Problems)
					assert.Less(t, time.Since(started), 7*time.Second)
				} else {
					require.NotZero(t, diverted.Load())
					assert.Equal(t, 1, code)
				}
				for file := range endpoints {
					name := path.Join("server/server-1.global", file)
					switch {
					case file == "none":
					case file == wrongFile:
						assert.NotContains(t, files, name)
						assert.Regexp(t, "another agent (may have|has) responded", partOf(t, m, name).Error)
					default:
						assert.NotEmpty(t, files[name], name)
					}
				}
			})
		})
	}
}

// TestBundleFindsAServerAgainAtALoadBalancer has a route that is forwarded at first. The load balancer
// then seems to be the server's own address, but sends the request for the stored log elsewhere.
func TestBundleFindsAServerAgainAtALoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile(), nomadtest.Debug())
		logNames(cluster)
		var isCollecting, isDiverted atomic.Bool
		flags := serveBalancer(t, func(r *http.Request) *nomadtest.Agent {
			switch {
			case strings.Contains(r.URL.Path, "/keyring/"):
				isCollecting.Store(true)
			case strings.HasSuffix(r.URL.Path, "/export"):
				isDiverted.Store(true)
			case isCollecting.Load():
				return cluster.Agent("server-2")
			}
			return cluster.Agent("server-1")
		})
		files, _, code := bundleAt(t, append(flags, "-server-id", "server-2")...)
		require.True(t, isDiverted.Load())
		assert.Equal(t, 1, code)
		assert.NotContains(t, files, "server/server-2.global/monitor_export.log")
	})
}

// TestBundleAtAServersOwnAddress checks that no further live log is opened where nothing is in doubt.
func TestBundleAtAServersOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		_, m, code := bundleOf(t, agent, "-duration", "0")
		require.Zero(t, code, m.Problems)
		for _, request := range agent.Requests() {
			assert.NotContains(t, request.Path, "/monitor")
		}
	})
}

// TestBundleWithAnotherServersSelf has a load balancer at which one server lists the members, and
// another one handles every other request.
func TestBundleWithAnotherServersSelf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile(), nomadtest.Debug())
		other := cluster.Agent("server-2")
		flags := serveBalancer(t, byPath(other, "/members", cluster.Agent("server-1")))
		time.AfterFunc(3*time.Second, func() { logNames(cluster) })
		files, _, code := bundleAt(t, append(flags, "-server-id", "server-1")...)
		assert.Equal(t, 1, code)
		assert.NotContains(t, files, "server/server-1.global/agent-self.json")
		assert.Contains(t, files["server/server-1.global/monitor.log"], "this is server-1")
		assert.NotContains(t, profiledServers(other), "server-2.global")
	})
}

// TestBundleAtAProxyThatBuffers has a proxy that holds back live logs, as nginx does by default.
func TestBundleAtAProxyThatBuffers(t *testing.T) {
	for servers, wantCode := range map[int]int{1: 0, 3: 1} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(servers), nomadtest.Debug())
			agent := cluster.Agent("server-1")
			agent.Inject(nomadtest.Stall(), nomadtest.On("monitor"))
			flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return agent })
			began := time.Now()
			files, m, code := bundleAt(t, append(flags, "-server-id", "server-1", "-duration", "0")...)
			assert.Equal(t, wantCode, code, m.Problems)
			assert.Less(t, time.Since(began), 15*time.Second)
			assert.Contains(t, files, "server/server-1.global/agent-self.json")
			assert.Equal(t, wantCode != 0, strings.Contains(fmt.Sprint(m.Problems), "proxy_buffering"), m.Problems)
		})
	}
}

// On a slow link, the log begins late, because the downloads of the bundle fill the link.
func TestBundleThroughSlowTunnel(t *testing.T) {
	for timeout, delay := range map[string]time.Duration{"8s": 4 * time.Second, "30s": 8 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug()).Agent("server-1")
			late := agent.Inject(nomadtest.Delay(delay), nomadtest.On("monitor"))
			flags := serveBalancer(t, func(*http.Request) *nomadtest.Agent { return agent })
			_, m, code := bundleAt(t, append(flags, "-server-id", "server-1", "-duration", "0", "-timeout", timeout)...)
			require.Positive(t, late.Hits())
			assert.Zero(t, code, m.Problems)
		})
	}
}
