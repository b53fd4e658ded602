package ops

import (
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
