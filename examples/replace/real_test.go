//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/survey"
)

// TestSlowReplaceOnRealServers replaces a server that leaves gracefully, and then one that is killed.
func TestSlowReplaceOnRealServers(t *testing.T) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	for _, isSecured := range []bool{false, true} {
		t.Run(fmt.Sprint("secured=", isSecured), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
			defer cancel()
			cluster, err := realcluster.Start(ctx, realcluster.Options{Binary: binary, TLS: isSecured, ACLs: isSecured, IsEmpty: true})
			require.NoError(t, err)
			defer cluster.Close()
			var servers []*realcluster.Agent
			for range 5 {
				server, err := cluster.AddUnjoined(ctx, realcluster.Unjoined{Region: "global", Expect: 3, Leaves: true})
				require.NoError(t, err)
				servers = append(servers, server)
			}
			client, err := servers[2].Client()
			require.NoError(t, err)
			defer client.Close()
			require.NoError(t, maintain.Join(ctx, client, []string{servers[0].SerfAddr(), servers[1].SerfAddr()}))
			require.NoError(t, cluster.BootstrapACLs(ctx))
			quick := survey.WithMinHealthyTime(0)
			require.NoError(t, survey.WaitUntilSafeToStop(ctx, client, "global", quick))

			var stopping sync.WaitGroup
			defer stopping.Wait()
			for i, end := range []func(){servers[0].Stop, servers[1].Kill} {
				added := servers[3+i]
				stop := func() { stopping.Go(end) }
				require.NoError(t, replace(ctx, client, servers[i].Name+".global", added.URL(), added.SerfAddr(), stop, quick))
			}
			assert.NoError(t, survey.WaitUntilSafeToStop(ctx, client, "global", quick))
			peers, err := client.Status.Peers(ctx)
			require.NoError(t, err)
			assert.Len(t, peers, 3)
		})
	}
}
