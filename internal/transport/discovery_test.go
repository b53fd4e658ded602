package transport_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// hosts gives agents of nomadtest, which all have one IP address, an address each: the agent with number n is at 192.0.2.n:4646.
type hosts struct {
	mu     sync.Mutex
	agents map[int]*nomadtest.Agent
}

func hostsOf(cluster *nomadtest.Cluster) *hosts {
	h := &hosts{agents: map[int]*nomadtest.Agent{}}
	for i, agent := range cluster.Agents() {
		h.put(i+1, agent)
	}
	return h
}

func (h *hosts) put(n int, agent *nomadtest.Agent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.agents[n] = agent
}

// find returns the agent at an address, or nil, and what turns the RPC addresses of all agents into those of their hosts.
func (h *hosts) find(address string) (found *nomadtest.Agent, toHosts *strings.Replacer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var pairs []string
	for n, agent := range h.agents {
		pairs = append(pairs, agent.RPCAddr(), fmt.Sprintf("192.0.2.%d:4647", n))
		if address == fmt.Sprintf("192.0.2.%d:4646", n) {
			found = agent
		}
	}
	return found, strings.NewReplacer(pairs...)
}

func (h *hosts) wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripFunc(func(req *http.Request) (*http.Response, error) {
		agent, toHosts := h.find(req.URL.Host)
		if agent == nil {
			return nil, &net.OpError{Op: "dial", Err: errors.New("no route to host")}
		}
		req = req.Clone(req.Context())
		_, req.URL.Host, _ = strings.Cut(agent.URL(), "://")
		return sendAndRewriteStatus(next, req, toHosts)
	})
}

// sendAndRewriteStatus sends a request, and applies toHosts to a response from /v1/status/.
func sendAndRewriteStatus(next http.RoundTripper, req *http.Request, toHosts *strings.Replacer) (*http.Response, error) {
	res, err := next.RoundTrip(req)
	if err != nil || !strings.HasPrefix(req.URL.Path, "/v1/status/") {
		return res, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	res.Body = io.NopCloser(strings.NewReader(toHosts.Replace(string(text))))
	res.ContentLength = -1
	return res, err
}

// client returns a Client that knows only the agent with number 1.
func (h *hosts) client(t *testing.T, opts ...nomad.Option) *nomad.Client {
	all := []nomad.Option{nomad.WithDiscovery(0), nomad.WithAddress("http://192.0.2.1:4646"), nomad.WithTransport(h.wrap)}
	return testkit.NewClient(t, append(all, opts...)...)
}

// replace replaces three servers with three new ones, and calls between after each step.
func (h *hosts) replace(cluster *nomadtest.Cluster, order []int, between func()) {
	for _, n := range order {
		h.put(n+3, cluster.AddServer(fmt.Sprint("server-", n+3)))
		between()
		cluster.Agent(fmt.Sprint("server-", n)).Leave()
		between()
	}
}

// nameOf returns the name of the server that a Client uses.
func nameOf(t *testing.T, client *nomad.Client) string {
	members, err := client.Agent.Members(t.Context())
	require.NoError(t, err)
	return members.ServerName
}

// TestDiscovery replaces all servers while a program reads each second, also with Nomad's certificates.
func TestDiscovery(t *testing.T) {
	for _, hasTLS := range []bool{false, true} {
		for _, order := range [][]int{{1, 2, 3}, {3, 2, 1}} {
			synctest.Test(t, func(t *testing.T) {
				options := []nomadtest.Option{nomadtest.Servers(3), nomadtest.ACLs(), nomadtest.RealDelays()}
				if hasTLS {
					options = append(options, nomadtest.MutualTLS())
				}
				cluster := nomadtest.New(t, options...)
				opts := []nomad.Option{nomad.WithToken(nomadtest.ManagementToken)}
				if hasTLS {
					files := cluster.TLS()
					files.ServerName = "server.global.nomad"
					opts = append(opts, nomad.WithTLS(files), nomad.WithAddress("https://192.0.2.1:4646"))
				}
				h := hostsOf(cluster)
				client := h.client(t, opts...)
				h.replace(cluster, order, func() {
					for range 15 {
						res, err := client.HTTPClient().Get(client.Address() + "/v1/jobs")
						require.NoError(t, err)
						res.Body.Close()
						require.Equal(t, http.StatusOK, res.StatusCode)
						time.Sleep(time.Second)
					}
				})
				assert.Contains(t, []string{"server-4", "server-5", "server-6"}, nameOf(t, client))
				assert.NotContains(t, client.String(), client.Address())
			})
		}
	}
}

// TestDiscoveryWithStream has a program that only reads a busy stream, from the server that is replaced last.
func TestDiscoveryWithStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		h := hostsOf(cluster)
		client := h.client(t)
		log, err := client.Agent.Monitor(t.Context(), nomad.MonitorOptions{})
		require.NoError(t, err)
		defer log.Close()
		go io.Copy(io.Discard, log)
		h.replace(cluster, []int{3, 2, 1}, func() { time.Sleep(time.Minute) })
		assert.NotEqual(t, "server-1", nameOf(t, client))
	})
}

// TestDiscoveryKeepsGiven has a program that sends nothing while all servers are replaced. Its address is a name that leads to one of the new ones then.
func TestDiscoveryKeepsGiven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		h := hostsOf(cluster)
		var behindName atomic.Value
		behindName.Store("192.0.2.1:4646")
		dns := nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if req.URL.Host == "nomad.invalid:4646" {
					req.URL.Host = behindName.Load().(string)
				}
				return next.RoundTrip(req)
			})
		})
		client := h.client(t, dns, nomad.WithAddress("nomad.invalid:4646"))
		nameOf(t, client)
		cluster.Agent("server-1").Stop()
		assert.Equal(t, "server-2", nameOf(t, client))
		h.replace(cluster, []int{1, 2, 3}, func() { time.Sleep(time.Hour) })
		behindName.Store("192.0.2.6:4646")
		assert.Equal(t, "server-6", nameOf(t, client))
	})
}

// TestDiscoveryOfStranger gives the IP address of a server to somebody else: that of the first address, of the server in use, or of another one. Whatever
// the stranger responds, it gets no request and no token.
func TestDiscoveryOfStranger(t *testing.T) {
	itself := func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) { next(w, r) }
	for _, respond := range []nomadtest.Fault{itself, nomadtest.Status(429, "rate limited"), nomadtest.Status(500, "No cluster leader"), nomadtest.Stall()} {
		for n := 1; n <= 3; n++ {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				stranger := nomadtest.New(t).Agent("server-1")
				var probes atomic.Int32
				stranger.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
					probes.Add(1)
					assert.True(t, strings.HasPrefix(r.URL.Path, "/v1/status/"), r.URL.Path)
					assert.Empty(t, r.Header.Get("X-Nomad-Token"))
					assert.Empty(t, r.Header.Get("Authorization")+r.Header.Get("X-Key"))
					respond(w, r, next)
				})
				h := hostsOf(cluster)
				client := h.client(t, nomad.WithToken(nomadtest.ManagementToken), nomad.WithBasicAuth("user", "password"), nomad.WithHeader("X-Key", "secret"))
				nameOf(t, client)
				cluster.Agent("server-1").Stop()
				assert.Equal(t, "server-2", nameOf(t, client))

				cluster.Agent("server-2").Stop()
				cluster.Agent("server-3").Stop()
				h.put(n, stranger)
				time.Sleep(time.Hour)
				_, err := client.Agent.Members(t.Context())
				assert.ErrorIs(t, err, nomad.ErrUnavailable)
				assert.NotZero(t, probes.Load())
				time.Sleep(time.Minute) // until the last probe has ended
			})
		}
	}
}

// A call that has no time for a probe must fail rather than send the token to an unchecked address.
func TestStrangerGetsNoHurriedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 100 * time.Millisecond
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-1").Inject(nomadtest.Delay(latency))
		h := hostsOf(cluster)
		client := h.client(t, nomad.WithToken(nomadtest.ManagementToken))
		nameOf(t, client)

		stranger := nomadtest.New(t).Agent("server-1")
		stranger.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			assert.Empty(t, r.Header.Get("X-Nomad-Token"), r.URL.Path)
			time.Sleep(latency)
			next(w, r)
		})
		h.put(1, stranger)
		time.Sleep(time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), latency*3/2)
		defer cancel()
		_, err := client.Agent.Members(ctx)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Minute) // until the last probe has ended
	})
}

// putStranger puts a server of another cluster at the address with number n, and returns it. The
// test fails if that server gets a token.
func (h *hosts) putStranger(t *testing.T, n int) *nomadtest.Agent {
	stranger := nomadtest.New(t).Agent("server-1")
	stranger.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		assert.Empty(t, r.Header.Get("X-Nomad-Token"), r.URL.Path)
		next(w, r)
	})
	h.put(n, stranger)
	return stranger
}

// A call with little time fails at the agent in use, and the next discovered address belongs to a
// stranger. The call must check that address all the same, and go on to the third server.
func TestStrangerGetsNoHurriedFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		h := hostsOf(cluster)
		client := h.client(t, nomad.WithToken(nomadtest.ManagementToken))
		nameOf(t, client)
		stranger := h.putStranger(t, 2)
		cluster.Agent("server-1").Inject(nomadtest.Status(503, ""), nomadtest.On("members"))

		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		members, err := client.Agent.Members(ctx)
		require.NoError(t, err)
		assert.Equal(t, "server-3", members.ServerName)
		time.Sleep(time.Minute) // until the last probe has ended
		assert.Empty(t, stranger.Requests())
	})
}

// TestDiscoveryOfSlowServers has servers that take two seconds for everything. They can still show that they belong to the region.
func TestDiscoveryOfSlowServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		client := hostsOf(cluster).client(t, nomad.WithRetries(0))
		nameOf(t, client)
		for _, agent := range cluster.Agents() {
			agent.Inject(nomadtest.Delay(2 * time.Second))
		}
		time.Sleep(time.Minute)
		assert.Equal(t, "server-1", nameOf(t, client))
		time.Sleep(time.Minute) // until the last probe has ended
	})
}

// TestDiscoveryOfPort has a first address with another port than the servers, as that of a load balancer.
func TestDiscoveryOfPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		balancer := nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
			return roundTripFunc(func(req *http.Request) (*http.Response, error) {
				if req.URL.Host == "nomad.invalid" {
					req.URL.Host = "192.0.2.1:4646"
				}
				return next.RoundTrip(req)
			})
		})
		client := hostsOf(cluster).client(t, balancer, nomad.WithAddress("http://nomad.invalid"), nomad.WithDiscovery(4646))
		nameOf(t, client)
		cluster.Agent("server-1").Stop()
		assert.Equal(t, "server-2", nameOf(t, client))
	})
}

// The agents of nomadtest share one IP address, as do several servers on a laptop. Discovery finds
// no other agent there, but calls must work at the given address.
func TestDiscoveryWithSharedIPAddress(t *testing.T) {
	for _, first := range []string{"server-1", "server-3", "client-1"} {
		for _, port := range []int{0, 4646} {
			t.Run(fmt.Sprint(first, " with port ", port), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
					client := cluster.Client(first, nomad.WithDiscovery(port))
					for range 3 {
						began := time.Now()
						require.NoError(t, errorOf(client.Agent.Members(t.Context())))
						assert.Zero(t, time.Since(began))
						time.Sleep(15 * time.Second) // The next call probes the agent again.
					}
				})
			})
		}
	}
}

// Servers that share an IP address allow failover if the Client is given all their addresses.
func TestFailoverWithSharedIPAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, client := three(t, nomad.WithDiscovery(0))
		assert.Equal(t, "server-1", nameOf(t, client))
		cluster.Agent("server-1").Stop()
		assert.Equal(t, "server-2", nameOf(t, client))
	})
}

// TestDiscoveryOfCopies has copies of a Client. One for a certain agent does not move to another one.
func TestDiscoveryOfCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		client := hostsOf(cluster).client(t)
		same, err := client.With(nomad.WithNamespace("web"))
		require.NoError(t, err)
		direct, err := client.With(nomad.WithAddress("http://192.0.2.1:4646"))
		require.NoError(t, err)
		nameOf(t, client)
		nameOf(t, direct)
		cluster.Agent("server-1").Stop()
		assert.Equal(t, "server-2", nameOf(t, same))
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err = direct.Agent.Members(ctx)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
	})
}

func TestWithDiscovery(t *testing.T) {
	for want, opts := range map[string][]nomad.Option{
		"want a port":          {nomad.WithDiscovery(-1)},
		"WithDiscovery(65536)": {nomad.WithDiscovery(65536)},
		"a unix socket":        {nomad.WithDiscovery(0), nomad.WithAddress("unix:///run/nomad.sock")},
	} {
		_, err := nomad.NewClient(opts...)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
		assert.ErrorContains(t, err, want)
	}
}

// TestDiscoveryOfLastServer replaces the only server of a region while a program reads each second.
func TestDiscoveryOfLastServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		h := hostsOf(cluster)
		client := h.client(t)
		h.replace(cluster, []int{1}, func() {
			for range 15 {
				require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
				time.Sleep(time.Second)
			}
		})
	})
}

// TestDiscoveryOfLastServerShrunk shrinks a region to the server whose address the program has given.
func TestDiscoveryOfLastServerShrunk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2))
		client := hostsOf(cluster).client(t)
		nameOf(t, client)
		cluster.Agent("server-2").Leave()
		time.Sleep(time.Minute)
		assert.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		time.Sleep(time.Minute)
	})
}

// TestDiscoveryWithPassword has a proxy on each server that requires a password.
func TestDiscoveryWithPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, agent := range cluster.Agents() {
			agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if r.Header.Get("Authorization") == "" {
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				next(w, r)
			})
		}
		client := hostsOf(cluster).client(t, nomad.WithBasicAuth("user", "password"))
		require.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		time.Sleep(11 * time.Second)
		assert.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
	})
}

// TestDiscoveryWithReopenedStream has a program that only reads a stream, and opens it again when it ends, while all servers are replaced.
func TestDiscoveryWithReopenedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		h := hostsOf(cluster)
		client := h.client(t)
		ctx, cancel := context.WithCancel(t.Context())
		var reader sync.WaitGroup
		reader.Go(func() {
			for ctx.Err() == nil {
				log, err := client.Agent.Monitor(ctx, nomad.MonitorOptions{})
				if err == nil {
					io.Copy(io.Discard, log)
					log.Close()
				}
				time.Sleep(time.Second)
			}
		})
		h.replace(cluster, []int{1, 3, 2}, func() { time.Sleep(time.Minute) })
		assert.NoError(t, getPath(t.Context(), client, "/v1/jobs"))
		cancel()
		reader.Wait()
		time.Sleep(time.Minute)
	})
}

// TestDiscoveryAfterIdleReplacement replaces two of three servers while the program is idle. The
// Client cannot tell the third one from a stranger, so it must refuse it and say what helps.
func TestDiscoveryAfterIdleReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		h := hostsOf(cluster)
		atServer := h.client(t)
		atClientAgent := h.client(t, nomad.WithAddress("http://192.0.2.4:4646"))
		require.NoError(t, errorOf(atServer.Agent.Members(t.Context())))
		require.NoError(t, errorOf(atClientAgent.Agent.Members(t.Context())))
		h.replace(cluster, []int{2, 3}, func() { time.Sleep(time.Minute) })

		_, err := atServer.Agent.Members(t.Context())
		require.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.ErrorContains(t, err, "192.0.2.1:4646 may belong to another cluster")
		assert.ErrorContains(t, err, "restart the program")

		assert.Equal(t, "server-1", nameOf(t, h.client(t)), "after a restart")
		assert.NoError(t, errorOf(atClientAgent.Agent.Members(t.Context())))
	})
}

// TestCopyForDiscoveredServerKeepsPassword makes a copy for the server in use, as survey.Look does.
// The password in the first address must go there, but not to any other new address.
func TestCopyForDiscoveredServerKeepsPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, agent := range cluster.Agents() {
			agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
				if _, _, hasPassword := r.BasicAuth(); !hasPassword {
					w.WriteHeader(http.StatusUnauthorized)
					return
				}
				next(w, r)
			}, nomadtest.On("members"))
		}
		client := hostsOf(cluster).client(t, nomad.WithAddress("http://user:password@192.0.2.1:4646"))
		require.NoError(t, errorOf(client.Agent.Members(t.Context())))
		time.Sleep(time.Second)
		cluster.Agent("server-1").Stop()
		// The agent in use changes only when a probe has confirmed its failure. One call does not
		// always lead to that, but the regular probe does.
		for range 15 {
			require.NoError(t, errorOf(client.Agent.Members(t.Context())))
			time.Sleep(time.Second)
		}
		inUse := client.CurrentAddress()
		require.NotEqual(t, client.Address(), inUse)

		membersOfCopy := func(opts ...nomad.Option) error {
			single, err := client.With(opts...)
			require.NoError(t, err)
			return errorOf(single.Agent.Members(t.Context()))
		}
		for _, address := range []string{"http://192.0.2.2:4646", "http://192.0.2.3:4646"} {
			if address == inUse {
				assert.NoError(t, membersOfCopy(nomad.WithAddress(address)))
			} else {
				assert.ErrorIs(t, membersOfCopy(nomad.WithAddress(address)), nomad.ErrPermissionDenied)
			}
		}
		otherProxy := nomad.WithAddress("http://user:other@192.0.2.9:4646")
		assert.ErrorIs(t, membersOfCopy(otherProxy, nomad.WithAddress(inUse)), nomad.ErrPermissionDenied)
	})
}
