package ops

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// changeMembers applies change to each member that an agent lists.
func changeMembers(t *testing.T, agent *nomadtest.Agent, change func(*nomad.Member)) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		response := httptest.NewRecorder()
		next(response, r)
		var members nomad.Members
		assert.NoError(t, json.Unmarshal(response.Body.Bytes(), &members))
		for i := range members.Members {
			change(&members.Members[i])
		}
		json.NewEncoder(w).Encode(members)
	}, nomadtest.On("members"))
}

// TestClusterWithSameNames asks a follower of production, which has lost a server. The guessed
// addresses lead to the leader of staging, whose servers have the same names and gossip addresses.
func TestClusterWithSameNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		staging := nomadtest.New(t, nomadtest.Servers(3))
		production := nomadtest.New(t, nomadtest.Servers(3))
		production.Agent("server-3").Stop()
		// In nomadtest, production's first report would end the polling before staging has been found.
		production.Agent("server-2").Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On("/v1/operator/"))
		changeMembers(t, production.Agent("server-2"), func(m *nomad.Member) {
			twin := staging.Agent(strings.TrimSuffix(m.Name, ".global"))
			m.Port = netip.MustParseAddrPort(twin.SerfAddr()).Port()
			_, m.Tags["port"], _ = strings.Cut(twin.RPCAddr(), ":")
			m.Tags["id"] = "twin-of-" + twin.ServerID()
		})
		production.Agent("server-2").Inject(nomadtest.Status(200, `"`+staging.Agent("server-1").RPCAddr()+`"`), nomadtest.On("/v1/status/leader"))
		port := strings.TrimPrefix(staging.URL("server-1"), "http://127.0.0.1:")
		for _, args := range [][]string{{"status"}, {"status", "-wait", "1m"}} {
			got := run(t, production.Agent("server-2"), append(args, "-port", port)...)
			assert.Equal(t, 1, got.code, args)
			assert.Contains(t, got.log, production.URL("server-2")+": another cluster with the same server names")
		}
	})
}

// TestServersWithOneGossipAddress has three servers that all advertise the same gossip address, such
// as that of Docker's bridge on each machine, and therefore have no leader.
func TestServersWithOneGossipAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Partition("server-1")
		cluster.Partition("server-2")
		for _, agent := range cluster.Agents() {
			changeMembers(t, agent, func(m *nomad.Member) {
				m.Addr = netip.MustParseAddr("127.0.0.2")
				m.Port = 4648
				m.Status = nomad.StatusAlive
			})
		}
		got := runAs(t, "nomadops", "status", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `\Aglobal: NO LEADER; 3 of 3 servers alive`)
		assert.NotContains(t, got.out+got.log, "replaced")
		matches(t, runAs(t, "nomadops", "diff", "-address", addresses(cluster)).out, `^3 of 3 servers compared`)
	})
}

// TestSharedGossipAddressWithLeader has two servers that work in Raft, although they advertise the
// same gossip address. Real servers then fail to see one of them alive at times.
func TestSharedGossipAddressWithLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		for _, agent := range cluster.Agents() {
			changeMembers(t, agent, func(m *nomad.Member) {
				if m.Name != "server-1.global" {
					m.Addr = netip.MustParseAddr("127.0.0.2")
					m.Port = 4648
				}
			})
		}
		got := runAs(t, "nomadops", "status", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `\Aglobal: server-1 leads, 0 more can fail safely`, `server-2.global is running at its address$`)
	})
}
