package survey_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// lookAt looks at a cluster through some of its agents. All other servers are found at their addresses.
func lookAt(t *testing.T, cluster *nomadtest.Cluster, agents string, opts ...survey.Option) *survey.Cluster {
	t.Helper()
	var clients []*nomad.Client
	for name := range strings.FieldsSeq(agents) {
		clients = append(clients, cluster.Client(name))
	}
	found := survey.WithAddress(func(m nomad.Member) string { return cluster.URL(m.Name) })
	seen, err := survey.Look(t.Context(), clients, append([]survey.Option{found}, opts...)...)
	require.NoError(t, err)
	return seen
}

// nowhere is for a look from which the servers cannot be reached at their addresses.
var nowhere = survey.WithAddress(func(nomad.Member) string { return refusingAddress })

// refusingAddress is an address on loopback that refuses connections. TestMain sets it.
var refusingAddress string

func TestMain(m *testing.M) {
	// A look resolves the name of an agent that has failed, also if its context has just ended. The
	// resolver creates channels on first use. If that happened in a bubble of package synctest, every
	// later lookup outside that bubble would crash.
	net.LookupHost("localhost")

	// The local port of an open connection belongs to this process, and nothing listens on it.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	refusingAddress = "http://" + conn.LocalAddr().String()
	m.Run()
}

// unhealthy is the health response of a follower that cannot open RPC connections.
var unhealthy = nomadtest.Status(500, `{"server":{"ok":false,"message":"rpc error: bad certificate"}}`)

// listing has an agent list the members as change leaves them.
func listing(agent *nomadtest.Agent, change func(members []nomad.Member) []nomad.Member) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		response := httptest.NewRecorder()
		next(response, r)
		var members nomad.Members
		if err := json.Unmarshal(response.Body.Bytes(), &members); err != nil {
			panic(err)
		}
		members.Members = change(members.Members)
		json.NewEncoder(w).Encode(members)
	}, nomadtest.On("members"))
}

// allAlive is how a real server lists the others for a while after they have crashed, or after it was cut off.
func allAlive(members []nomad.Member) []nomad.Member {
	for i := range members {
		members[i].Status = nomad.StatusAlive
	}
	return members
}

// only is how a server lists the pool if it has never heard of the members with other names.
func only(names ...string) func([]nomad.Member) []nomad.Member {
	return func(members []nomad.Member) []nomad.Member {
		return slices.DeleteFunc(members, func(m nomad.Member) bool { return !slices.Contains(names, m.Name) })
	}
}

func TestLook(t *testing.T) {
	const well = "global: server-1 leads, 1 more can fail safely"
	const tight = "global: server-1 leads, 0 more can fail safely"
	for name, test := range map[string]struct {
		change  func(cluster *nomadtest.Cluster)
		agents  string
		opts    []survey.Option
		first   string // what the region says
		against string // a regular expression for the error of MayStop; empty for none
	}{
		"all is well":            {agents: "server-2", first: well},
		"through a client agent": {agents: "client-1", first: well},
		"only one agent can be reached": {
			agents: "server-2", opts: []survey.Option{nowhere}, first: well,
			against: "^server-1.global, server-3.global were not checked at addresses such as .*: connection refused; server-2.global was not",
		},
		"only one agent can be reached, which is accepted": {
			agents: "server-2", opts: []survey.Option{nowhere, survey.WithUncheckedServers()}, first: well,
		},
		"the only given agent is cut off, and lists all as alive": {
			change: func(c *nomadtest.Cluster) { listing(c.Agent("server-3"), allAlive); c.Partition("server-3") },
			agents: "server-3", first: tight, against: "^server-3.global is running but cannot reach the leader: check port 4647 and its certificate, and also its gossip key and port 4648; region global has no server to spare$",
		},
		"the only given agent is cut off, and lists all as failed": {
			change: func(c *nomadtest.Cluster) { c.Partition("server-3") },
			agents: "server-3", first: tight, against: "^server-3.global is running but cannot reach the leader: check port 4647 and its certificate, and also its gossip key and port 4648;",
		},
		"only a server that is cut off can be reached": {
			change: func(c *nomadtest.Cluster) {
				listing(c.Agent("server-3"), allAlive)
				c.Partition("server-3")
				c.Agent("server-1").Inject(nomadtest.Stall())
				c.Agent("server-2").Inject(nomadtest.Stall())
			},
			agents: "server-3", first: "global: it is unknown who leads",
			against: "^region global: one of its servers knows no leader, but that server may be cut off, .*; server-1.global cannot be checked at the guessed address .*: no response;",
		},
		"only a server that is cut off can be reached, and all guessed addresses are wrong": {
			change: func(c *nomadtest.Cluster) { listing(c.Agent("server-3"), allAlive); c.Partition("server-3") },
			agents: "server-3", opts: []survey.Option{nowhere}, first: "global: it is unknown who leads",
			against: "^region global: one of its servers knows no leader, but that server may be cut off, .*; server-1.global cannot be checked at the guessed address .*refused;",
		},
		"the quorum is lost, and gossip has not noticed": {
			change: func(c *nomadtest.Cluster) {
				listing(c.Agent("server-1"), allAlive)
				c.Agent("server-2").Stop()
				c.Agent("server-3").Stop()
			},
			agents: "server-1", first: "global: NO LEADER",
			against: "^region global: no cluster leader; server-2.global does not respond at .*refused; server-3.global does not respond at .*refused$",
		},
		"the quorum is lost, and the last server refuses the token": {
			change: func(c *nomadtest.Cluster) {
				listing(c.Agent("server-4"), allAlive)
				c.Agent("server-4").Inject(nomadtest.Status(500, "rpc error: failed to get conn: connection refused"), nomadtest.On("/v1/operator/", "/v1/status/"))
				c.Agent("server-1").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("members"))
				c.Agent("server-2").Stop()
				c.Agent("server-3").Stop()
			},
			agents: "server-4", first: "global: NO LEADER", against: "^region global: no cluster leader; ",
		},
		"a follower has a wrong gossip key": {
			change: func(c *nomadtest.Cluster) { listing(c.Agent("server-3"), only("server-3.global")) },
			agents: "server-1", first: tight, against: "^server-3.global is isolated: [^;]*; region global has no server to spare$",
		},
		"the leader has a wrong gossip key": {
			change: func(c *nomadtest.Cluster) { listing(c.Agent("server-1"), only("server-1.global")) },
			agents: "client-1 server-2", first: tight, against: "^server-1.global is isolated: [^;]*; region global has no server to spare$",
		},
		"a follower comes up with a wrong gossip key during the look": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(503, "starting"), nomadtest.For(100*time.Millisecond))
				time.AfterFunc(100*time.Millisecond, func() { listing(c.Agent("server-3"), only("server-3.global")) })
			},
			agents: "server-1", first: tight, against: "^server-3.global is isolated: ",
		},
		"a follower does not see one other server": {
			change: func(c *nomadtest.Cluster) { listing(c.Agent("server-3"), only("server-1.global", "server-3.global")) },
			agents: "server-1", first: tight, against: "^server-3.global does not see server-2.global alive in the gossip pool; region global has no server to spare$",
		},
		"a follower does not see another region": {
			change: func(c *nomadtest.Cluster) {
				listing(c.Agent("server-3"), only("server-1.global", "server-2.global", "server-3.global"))
			},
			agents: "server-1", first: well,
		},
		"a follower reports itself unhealthy, although its leader does not": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(unhealthy, nomadtest.On("health")) },
			agents: "server-1", first: tight,
			against: `^server-3.global reports itself unhealthy \(rpc error: bad certificate\): check port 4647 and its certificate; region global has no server to spare$`,
		},
		"the given agent reports itself unhealthy, and Self is requested": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(unhealthy, nomadtest.On("health")) },
			agents: "server-3", opts: []survey.Option{survey.WithSelf()}, first: tight, against: "^server-3.global reports itself unhealthy",
		},
		"a follower becomes unhealthy during the look": {
			change: func(c *nomadtest.Cluster) {
				time.AfterFunc(100*time.Millisecond, func() { c.Agent("server-3").Inject(unhealthy, nomadtest.On("health")) })
			},
			agents: "server-1", first: tight, against: "^server-3.global reports itself unhealthy",
		},
		"a follower comes up unhealthy during the look, and Self is requested": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(503, "starting"), nomadtest.For(100*time.Millisecond))
				time.AfterFunc(100*time.Millisecond, func() { c.Agent("server-3").Inject(unhealthy, nomadtest.On("health")) })
			},
			agents: "server-1", opts: []survey.Option{survey.WithSelf()}, first: tight, against: "^server-3.global reports itself unhealthy",
		},
		"a follower becomes healthy during the look": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(unhealthy, nomadtest.On("health"), nomadtest.For(100*time.Millisecond))
			},
			agents: "server-1", first: well,
		},
		"a follower takes too long to report its health": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(nomadtest.Stall(), nomadtest.On("health")) },
			agents: "server-1", first: "global: server-1 leads, it is unknown how many more can fail safely",
			against: `^server-3.global did not report its health \(no response\)`,
		},
		"a follower knows no leader, although it responds to one": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(200, `""`), nomadtest.On("/v1/status/leader"))
			},
			agents: "server-1", first: tight, against: "^server-3.global is running but cannot reach the leader",
		},
		"only the client role of a follower is unhealthy": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(500, `{"server":{"ok":true},"client":{"ok":false}}`), nomadtest.On("health"))
			},
			agents: "server-1", first: well,
		},
		"a follower has no health endpoint": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(404, ""), nomadtest.On("health"))
			},
			agents: "server-1", first: well, against: "^server-3.global was not checked at .*: it did not report its health",
		},
		"a follower responds as Nomad, but does not list its members": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(nomadtest.Stall(), nomadtest.On("members")) },
			agents: "server-1", first: "global: server-1 leads, it is unknown how many more can fail safely",
			against: "^server-3.global cannot be checked: no response$",
		},
		"an unhealthy follower is too slow for the first request": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Stall(), nomadtest.On("/v1/status/leader"), nomadtest.Times(1))
				c.Agent("server-3").Inject(unhealthy, nomadtest.On("health"))
			},
			agents: "server-1", first: tight, against: "^server-3.global reports itself unhealthy",
		},
		"a follower refuses the token": {
			change: func(c *nomadtest.Cluster) { c.Agent("server-3").Inject(nomadtest.Status(403, "Permission denied")) },
			agents: "server-1", first: "global: server-1 leads, it is unknown how many more can fail safely",
			against: "^server-3.global cannot be checked: it is not accepting requests yet, which is normal just after a start$",
		},
		"a follower refuses the token until it has started": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(100*time.Millisecond))
			},
			agents: "server-1", first: well,
		},
		"a relay fails again and again": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-4").Inject(nomadtest.Status(500, "rpc error: failed to get conn: connection refused"), nomadtest.On("/v1/operator/"), nomadtest.Times(5))
			},
			agents: "server-4", opts: []survey.Option{nowhere, survey.WithUncheckedServers()}, first: well,
		},
		"a relay always fails": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-4").Inject(nomadtest.Status(500, "rpc error: failed to get conn: connection refused"), nomadtest.On("/v1/operator/"))
			},
			agents: "server-4", opts: []survey.Option{nowhere}, first: "global: it is unknown who leads",
			against: "^region global: no leader responded when asked through server-4.eu: .*connection refused;",
		},
		"a server that has left hangs": {
			change: func(c *nomadtest.Cluster) {
				for _, agent := range c.Agents()[:2] {
					listing(agent, func(members []nomad.Member) []nomad.Member {
						members[slices.IndexFunc(members, func(m nomad.Member) bool { return m.Name == "server-3.global" })].Status = nomad.StatusLeft
						return members
					})
				}
				c.Agent("server-3").Inject(nomadtest.Stall())
			},
			agents: "server-1", first: tight, against: `^server-3.global left, and does not respond at \S+: restart it, or remove it`,
		},
		"only one server still lists one that has left": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Leave()
				listing(c.Agent("server-1"), func(members []nomad.Member) []nomad.Member {
					return slices.DeleteFunc(members, func(m nomad.Member) bool { return m.Name == "server-3.global" })
				})
			},
			agents: "server-1", first: tight,
			against: `^server-3.global left: start it, or remove it with nomad server force-leave -prune -address=\S+ server-3.global, because server-2.global still lists it;`,
		},
		"two servers where bootstrap_expect is 3": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Leave()
				c.Client("server-1").Agent.ForceLeave(context.Background(), "server-3.global", nomad.RemoveFromMembers())
			},
			agents: "server-1", first: tight, against: "^region global: it has 2 of the 3 servers that bootstrap_expect asks for; region global has no server to spare$",
		},
		"a server runs in another region": {
			change: func(c *nomadtest.Cluster) {
				c.Agent("server-3").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
					response := httptest.NewRecorder()
					next(response, r)
					io.WriteString(w, strings.NewReplacer(`"server-3.global"`, `"server-3.mars"`, `"ServerRegion":"global"`, `"ServerRegion":"mars"`).Replace(response.Body.String()))
				}, nomadtest.On("members"))
			},
			agents: "server-1", first: tight, against: "^server-3.global has been replaced: server-3.mars is running at its address; ",
		},
		"a given agent is in another pool": {
			change: func(c *nomadtest.Cluster) { c.AddServer("alone", nomadtest.Unjoined()) },
			agents: "alone server-1", first: well, against: `^http://\S+: it responds as alone.global, which is not in the same gossip pool as the other agents$`,
		},
		"too little time for the leader": {
			agents: "server-1", opts: []survey.Option{survey.WithPatience(400 * time.Millisecond)}, first: well,
			against: "^server-2.global was not confirmed by the leader before the check ended; ",
		},
		"too little time, and no other witness": {
			agents: "server-1", opts: []survey.Option{survey.WithPatience(400 * time.Millisecond), nowhere},
			first: "global: server-1 leads, it is unknown how many more can fail safely", against: "was not confirmed by the leader",
		},
		"the leader is not asked": {
			agents: "server-2", opts: []survey.Option{survey.WithPatience(0)},
			first: "global: server-1 leads, it is unknown how many more can fail safely", against: "^region global: it is unknown how many more servers can fail$",
		},
		"the leader crashes during the look": {
			change: func(c *nomadtest.Cluster) { time.AfterFunc(100*time.Millisecond, c.Agent("server-1").Stop) },
			agents: "server-1", first: "global: server-2 leads, 0 more can fail safely", against: "^server-1.global failed: .*refused; ",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3, nomadtest.Expect(3)), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ClientAgents(1))
				if test.change != nil {
					test.change(cluster)
				}
				seen := lookAt(t, cluster, test.agents, append(test.opts, survey.WithRegions("global"))...)
				assert.Equal(t, test.first, seen.String())
				if test.against == "" {
					assert.NoError(t, seen.MayStop())
				} else if assert.Error(t, seen.MayStop()) {
					assert.Regexp(t, test.against, seen.MayStop().Error())
				}
			})
		})
	}
}

// TestNotChecked reaches the cluster through a proxy in front of server-2.
func TestNotChecked(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	proxy := httptest.NewServer(cluster.Agent("server-2"))
	defer proxy.Close()
	stranger := httptest.NewServer(http.NotFoundHandler())
	defer stranger.Close()
	notChecked := func(opts ...survey.Option) (reasons []string) {
		agents := []*nomad.Client{cluster.Client("server-2", nomad.WithAddress(proxy.URL))}
		seen, err := survey.Look(t.Context(), agents, append(opts, survey.WithPatience(0), survey.WithHealth(), survey.WithTimeout(time.Hour))...)
		require.NoError(t, err)
		for _, s := range seen.Regions[0].Servers {
			if s.NotChecked != nil {
				reasons = append(reasons, s.Member.Name+": "+s.NotChecked.Error())
			}
		}
		return reasons
	}
	assert.Empty(t, notChecked(urls(cluster)))
	assert.Equal(t, []string{
		"server-1.global: the response is not from a Nomad agent (404 Not Found)",
		"server-2.global: it responded only through " + proxy.URL + ", which may be a proxy or a load balancer",
		"server-3.global: the response is not from a Nomad agent (404 Not Found)",
	}, notChecked(survey.WithAddress(func(nomad.Member) string { return stranger.URL })))
	assert.Equal(t, []string{"server-3.global: it was not asked directly"},
		notChecked(urls(cluster), survey.WithServers(func(m nomad.Member) bool { return m.Name != "server-3.global" })))
}

func TestHTTPSAddressOfHTTPAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
		address := strings.Replace(cluster.URL("client-1"), "http:", "https:", 1)
		agents := []*nomad.Client{cluster.Client("server-1"), cluster.Client("client-1", nomad.WithAddress(address))}
		seen, err := survey.Look(t.Context(), agents, survey.WithPatience(0))
		require.NoError(t, err)
		require.Len(t, seen.Problems, 1)
		assert.EqualError(t, seen.Problems[0], address+": the agent speaks http, not https; use an http:// address")
	})
}

// TestRegionThatHasLeft has a region whose servers are marked as left, as Nomad does with those that are cut off, and cannot be asked.
func TestRegionThatHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")))
		cluster.Agent("server-2").Leave()
		assert.Equal(t, "eu: NO LEADER", lookAt(t, cluster, "server-1", survey.WithRegions("eu")).String(), "nothing listens at its address")
		notAsked := survey.WithAddress(func(nomad.Member) string { return "" })
		seen := lookAt(t, cluster, "server-1", survey.WithRegions("eu"), notAsked)
		assert.Equal(t, "eu: it is unknown who leads", seen.String())
		assert.Error(t, seen.MayStop())
	})
}

// TestAgentOfRegion prefers the leader, and in a region without one its last server to one of another region.
func TestAgentOfRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(1, nomadtest.Region("eu")))
		seen := lookAt(t, cluster, "server-4")
		assert.Equal(t, cluster.URL("server-1"), seen.Agent("global").Address())
		assert.Equal(t, cluster.URL("server-4"), seen.Agent("").Address())
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Stop()
		assert.Equal(t, cluster.URL("server-3"), lookAt(t, cluster, "server-4").Agent("global").Address())
	})
}

// TestLookIsToldAtOnce has a client that would wait for the cluster.
func TestLookIsToldAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
		client := cluster.Client("server-1", nomad.WithRetries(4))
		_, err := client.Status.Leader(t.Context())
		require.NoError(t, err)
		cluster.Agent("server-2").Stop()
		cluster.Agent("server-3").Stop()
		started := time.Now()
		seen, err := survey.Look(t.Context(), []*nomad.Client{client})
		require.NoError(t, err)
		assert.Equal(t, survey.No, seen.Regions[0].HasLeader)
		cluster.Agent("server-1").Stop()
		_, err = survey.Look(t.Context(), []*nomad.Client{client})
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.Less(t, time.Since(started), 200*time.Millisecond, "in simulated time")
	})
}

// TestExpiredCertificate has a follower that responds to its leader over connections that are still open.
func TestExpiredCertificate(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	end := time.Date(2020, 1, 2, 0, 0, 0, 0, time.UTC)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: end.AddDate(-1, 0, 0), NotAfter: end}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	expired := httptest.NewUnstartedServer(cluster.Agent("server-3"))
	expired.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	expired.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	expired.StartTLS()
	defer expired.Close()
	address := survey.WithAddress(func(m nomad.Member) string {
		if m.Name == "server-3.global" {
			return expired.URL
		}
		return cluster.URL(m.Name)
	})
	for _, test := range []struct {
		agent    string
		connects bool
	}{
		{"server-1", false},
		{"server-1", true},
		{"server-3", false}, // as through a load balancer that has chosen it
	} {
		t.Run(fmt.Sprint(test.agent, " connects=", test.connects), func(t *testing.T) {
			sample.OneIn(t, 2)
			client, err := nomad.NewClient(nomad.WithAddress(cluster.URL(test.agent)), nomad.WithTLS(nomad.TLS{SkipVerify: test.connects}))
			require.NoError(t, err)
			seen, err := survey.Look(t.Context(), []*nomad.Client{client}, address, survey.WithHealth(), survey.WithTimeout(time.Hour), survey.WithPatience(time.Hour))
			client.Close()
			require.NoError(t, err)
			assert.EqualError(t, seen.MayStop(), "server-3.global has a certificate that expired on 2020-01-02T00:00:00Z; region global has no server to spare")
			assert.Equal(t, end, seen.Regions[0].Servers[2].CertificateEnd)
		})
	}
}

// TestLookWithEndedContext returns what is known so far, and no all-clear.
func TestLookWithEndedContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		seen, err := survey.Look(ctx, []*nomad.Client{cluster.Client("server-2")})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		assert.Equal(t, "server-1.global", seen.Regions[0].Leader)
		assert.Error(t, seen.MayStop())
	})
}

func TestLookArguments(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Unjoined(), nomadtest.Expect(3)))
	clients := []*nomad.Client{cluster.Client("server-1")}
	for _, agents := range [][]*nomad.Client{nil, {nil}} {
		_, err := survey.Look(t.Context(), agents)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
	}
	for _, opt := range []survey.Option{{}, survey.WithPatience(-1), survey.WithServers(nil), survey.WithOnWait(func(error) {}), survey.WithMinHealthyTime(time.Second), survey.WithProgress(func(int, int, survey.Server) {})} {
		_, err := survey.Look(t.Context(), clients, opt)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument)
	}
	_, err := survey.Run(t.Context(), clients[0], survey.WithRegions("global"))
	assert.ErrorIs(t, err, nomad.ErrInvalidArgument)

	_, err = survey.Look(t.Context(), clients, survey.WithRegions("mars"))
	assert.ErrorIs(t, err, nomad.ErrNotFound)
	assert.NotErrorIs(t, err, nomad.ErrUnavailable)
	_, err = survey.Look(t.Context(), []*nomad.Client{cluster.Client("server-2")}, survey.WithRegions("mars"))
	assert.ErrorIs(t, err, nomad.ErrUnavailable, "it has not joined yet")

	assert.Error(t, survey.Cluster{}.MayStop())
	assert.Nil(t, survey.Cluster{}.Agent(""))
}

// FuzzLook has an agent send any list of members and any report of a leader.
func FuzzLook(f *testing.F) {
	f.Add(`{"Members":[]}`, `{}`)
	f.Add(`{"ServerName":"a","ServerRegion":"r","Members":[{"Name":"a.r","Status":"alive","Tags":{"region":"r","id":"1"}},{"Name":"a.r"},{"Name":"b"}]}`,
		`{"FailureTolerance":5,"Servers":[{"ID":"1","Leader":true,"Voter":true,"Healthy":true},{"ID":"1","LastContact":"x"},{"Leader":true}]}`)
	f.Add(`{"ServerName":"a","ServerRegion":"r","Members":[{"Name":"b.s","Status":"left","Tags":{"region":"s"}}]}`, `{"FailureTolerance":-1,"Servers":[{}]}`)
	f.Fuzz(func(t *testing.T, members, report string) {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			agent.Inject(nomadtest.Status(200, members), nomadtest.On("members"))
			agent.Inject(nomadtest.Status(200, report), nomadtest.On("/v1/operator/"))
			seen, err := survey.Look(t.Context(), []*nomad.Client{agent.Client()}, nowhere)
			if err != nil {
				return
			}
			assert.NotNil(t, seen.Agent(""))
			_, err = json.Marshal(seen)
			assert.NoError(t, err)
			if seen.MayStop() == nil {
				assert.Equal(t, survey.Yes, seen.Regions[0].HasLeader)
			}
		})
	})
}

// TestServerThatHangsGetsTheTimeoutOnce has a server that responds to its leader, but not over HTTP.
func TestServerThatHangsGetsTheTimeoutOnce(t *testing.T) {
	for agents, want := range map[string]time.Duration{"server-1": 10 * time.Second, "server-1 server-2 server-3": 12 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			cluster.Agent("server-3").Inject(nomadtest.Stall())
			started := time.Now()
			seen := lookAt(t, cluster, agents, survey.WithHealth())
			assert.Equal(t, want, time.Since(started), "exact in simulated time")
			assert.Error(t, seen.Report.Servers[2].Err)
		})
	}
}

// TestGivenAgentOfAnotherCluster gives Look an agent that will never accept the token. It has the same
// IP address as server-2, and must not be taken for that server.
func TestGivenAgentOfAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.ClientAgents(1))
		other := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		agents := []*nomad.Client{cluster.Client("server-1"), other.Client(nomad.WithToken(fakeToken))}
		seen, err := survey.Look(t.Context(), agents, urls(cluster))
		require.NoError(t, err)
		assert.Empty(t, seen.Regions[0].Servers[1].Problem)
		require.Len(t, seen.Problems, 1)
		assert.ErrorIs(t, seen.Problems[0], nomad.ErrPermissionDenied)
		assert.ErrorContains(t, seen.Problems[0], "another cluster")

		cluster.Agent("client-1").Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("members"))
		seen = lookAt(t, cluster, "server-1 server-2 client-1")
		require.Len(t, seen.Problems, 1)
		assert.ErrorContains(t, seen.Problems[0], "not accepting requests yet")
	})
}

// TestSlowRequestStarvesNoOther lets each of a server's optional responses hang in turn.
func TestSlowRequestStarvesNoOther(t *testing.T) {
	for _, slow := range []string{"/v1/agent/health", "/v1/agent/self", "/v1/status/leader"} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3, nomadtest.TLS()))
			cluster.Agent("server-3").Inject(nomadtest.Stall(), nomadtest.On(slow))
			seen := lookAt(t, cluster, "server-3", survey.WithSelf(), survey.WithHealth(), survey.WithPatience(0))
			server := seen.Report.Servers[2]
			assert.Equal(t, slow != "/v1/agent/health", server.Health != nil, slow)
			assert.Equal(t, slow != "/v1/agent/self", server.Self != nil, slow)
			assert.Equal(t, slow != "/v1/status/leader", server.Leader != "", slow)
		})
	}
}

// TestRemovalAdviceNamesNoLoadBalancer has a server that has left and that only server-2 still lists.
// The load balancer happens to choose server-2.
func TestRemovalAdviceNamesNoLoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Leave()
		listing(cluster.Agent("server-1"), only("server-1.global", "server-2.global"))
		network := newFakeNetwork("http", "4646")
		client := network.client(t, "http://lb")
		network.handlers["http://lb"] = cluster.Agent("server-2").ServeHTTP
		network.handlers["http://server-1.global"] = cluster.Agent("server-1").ServeHTTP
		advice := func() string {
			byName := survey.WithAddress(func(m nomad.Member) string { return "http://" + m.Name })
			seen, err := survey.Look(t.Context(), []*nomad.Client{client}, byName)
			require.NoError(t, err)
			return seen.Regions[0].Servers[2].Problem
		}
		const begin = "left: start it, or remove it with nomad server force-leave -prune "
		assert.Equal(t, begin+"server-3.global, run on server-2.global, because that server still lists it", advice())
		network.handlers["http://server-2.global"] = cluster.Agent("server-2").ServeHTTP
		assert.Equal(t, "left: start it, or remove it with nomadops remove server-3.global", advice())
	})
}
