package maintain_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
)

const defaultSeeds = 150

var seeds = flag.Int("seeds", defaultSeeds, "the number of random set-ups for Join")

// TestJoinInRandomSetUps checks that no join puts two sides with data into one pool, that no
// second cluster is started beside one that Join could know of, and that success means one pool.
func TestJoinInRandomSetUps(t *testing.T) {
	successes, runs := 0, 0
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if *seeds == defaultSeeds {
				sample.OneIn(t, 5)
			}
			runs++
			synctest.Test(t, func(t *testing.T) {
				if joinAtRandom(t, rand.New(rand.NewPCG(uint64(seed), 0))) {
					successes++
				}
			})
		})
	}
	t.Logf("%d of %d joins have succeeded", successes, runs)
}

// joinAtRandom runs Join in a random set-up, and reports whether it has succeeded.
func joinAtRandom(t *testing.T, random *rand.Rand) bool {
	opts := []nomadtest.Option{nomadtest.Servers(1 + 2*random.IntN(2)), nomadtest.ClientAgents(2)}
	hasACLs := random.IntN(3) == 0
	if hasACLs {
		opts = append(opts, nomadtest.ACLs())
	}
	cluster := nomadtest.New(t, opts...)
	for i := range random.IntN(2) {
		cluster.AddServer(fmt.Sprint("stranger-", i), nomadtest.Unjoined(), nomadtest.Expect(1))
	}
	for i := range 1 + random.IntN(5) {
		empty := cluster.AddServer(fmt.Sprint("empty-", i), nomadtest.Unjoined(), nomadtest.Expect(3))
		if hasACLs {
			refuseWhileEmpty(empty)
		}
	}
	servers := slices.DeleteFunc(cluster.Agents(), func(a *nomadtest.Agent) bool { return a.Name() == "client-1" || a.Name() == "client-2" })
	pick := func(n int) []*nomadtest.Agent {
		random.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
		return slices.Clone(servers[:min(n, len(servers))])
	}
	for _, maker := range servers {
		maker.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			own, others := peersOf(maker), peersOf(cluster.Agent(r.URL.Query().Get("address")))
			assert.True(t, len(own) == 0 || len(others) == 0 || slices.Equal(own, others), "%s merges %v with %v", maker.Name(), own, others)
			next(w, r)
		}, nomadtest.On("join"))
	}

	wanted := pick(1 + random.IntN(2))
	given := slices.Clone(wanted) // given has the servers that Join gets an address of.
	var listed []string
	for _, server := range wanted {
		listed = append(listed, server.URL())
	}
	switch random.IntN(4) {
	case 0:
		listed = append([]string{cluster.URL("client-1")}, listed...)
		given = append(given, cluster.Agent("server-1"))
	case 1:
		given = pick(2 + random.IntN(2))
		listed = []string{balance(cluster.Agent("client-2"), given...).Address()}
		wanted = nil
	}
	var addresses []string
	for _, target := range pick(1 + random.IntN(4)) {
		addresses = append(addresses, target.SerfAddr())
		wanted = append(wanted, target)
		given = append(given, target)
	}
	open := pick(len(servers) - random.IntN(2)*random.IntN(len(servers)+1))

	client := cluster.Client("server-1", nomad.WithAddresses(listed...))
	var former []string
	for _, server := range servers {
		former = append(former, peersOf(server)...)
	}
	hadData := slices.ContainsFunc(given, func(server *nomadtest.Agent) bool { return len(peersOf(server)) > 0 })
	err := maintain.Join(within(t, 25*time.Second), client, addresses, only(open...), sparse)
	for _, server := range servers {
		peers := peersOf(server)
		isNewCluster := len(peers) > 0 && !slices.ContainsFunc(peers, func(peer string) bool { return slices.Contains(former, peer) })
		require.False(t, hadData && isNewCluster, "%s is in a second cluster", server.Name())
	}
	if err != nil {
		t.Log(err)
		return false
	}
	pool := statuses(t, wanted[0])
	for _, server := range wanted {
		require.Equal(t, nomad.StatusAlive, pool[server.MemberName()], "%s is not in the pool of %s", server.Name(), wanted[0].Name())
	}
	return true
}
