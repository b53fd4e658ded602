package maintain_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
)

// BenchmarkJoinAndRemove joins a new server to regions of several sizes, and removes it again.
func BenchmarkJoinAndRemove(b *testing.B) {
	for _, n := range []int{3, 10, 100} {
		b.Run(fmt.Sprint(n, " servers"), func(b *testing.B) {
			cluster := nomadtest.New(b, nomadtest.Servers(n))
			client := cluster.Client("server-1")
			for b.Loop() {
				added := cluster.AddServer("added", nomadtest.Unjoined(), nomadtest.Expect(3))
				require.NoError(b, maintain.Join(b.Context(), client, []string{added.SerfAddr()}, urls(cluster)))
				added.Stop()
				require.NoError(b, maintain.Remove(b.Context(), client, "added", urls(cluster)))
			}
		})
	}
}
