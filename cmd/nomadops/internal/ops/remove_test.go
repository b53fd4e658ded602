package ops

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad/nomadtest"
)

func TestRemove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		remove := func(args ...string) result {
			return runAs(t, "nomadops", append([]string{"remove", "-address", addresses(cluster)}, args...)...)
		}
		cluster.Partition("server-5")
		got := remove("server-5")
		assert.Equal(t, 1, got.code)
		matches(t, got.log, `^nomadops: server-5.global still responds at `)
		got = remove("server-9")
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `^nomadops: no server is named "server-9"; the members are server-1.global, `)
		assert.Equal(t, 2, remove().code)

		cluster.Agent("server-5").Leave()
		assert.Equal(t, result{0, "removed server-5\n", ""}, remove("server-5"))

		cluster.Agent("server-4").Stop()
		agent := cluster.Agent("server-1")
		got = run(t, agent, "remove", "server-4")
		assert.Equal(t, 1, got.code)
		matches(t, got.log, `^nomadops: cannot tell whether server-4.global has stopped: .* use -all-checked=false$`)
		got = run(t, agent, "remove", "-json", "-all-checked=false", "server-4")
		assert.Equal(t, result{0, `{"name":"server-4","result":"removed"}` + "\n", ""}, got)
	})
}

// After a power cut, a server without a quorum knows only the tokens of its last snapshot.
func TestRefusedTokenWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		agent := cluster.Agent("server-1")
		for _, hasLeader := range []bool{true, false} {
			for _, args := range [][]string{{"status", "-token", nomadtest.UnknownToken}, {"remove", "-token", nomadtest.UnknownToken, "server-3"}} {
				got := run(t, agent, args...)
				assert.Equal(t, 2, got.code)
				assert.Equal(t, !hasLeader, strings.Contains(got.log, "that agent knows no leader"), got.log)
			}
			cluster.Agent("server-2").Stop()
			cluster.Agent("server-3").Stop()
		}
		assert.NotContains(t, run(t, agent, "status").log, "knows no leader", "there is no token to refuse")
	})
}
