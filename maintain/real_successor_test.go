//go:build linux

package maintain_test

import (
	"context"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
)

// rootKeyIDs returns the IDs of a server's own root keys, or nil if it does not list them.
func (c realCluster) rootKeyIDs(server *realcluster.Agent) (ids []string) {
	var set struct {
		Keys []struct {
			ID string `json:"kid"`
		} `json:"keys"`
	}
	request := &nomad.Request{Path: "/.well-known/jwks.json", Query: url.Values{"stale": {""}}}
	if _, err := c.client(server).Do(c.t.Context(), request, &set); err != nil {
		return nil
	}
	for _, key := range set.Keys {
		ids = append(ids, key.ID)
	}
	return ids
}

// bootstrapAlone starts a cluster of one server. The logs of all such clusters have the same term, and
// contain the first root key before the entry that creates the token.
func (c realCluster) bootstrapAlone() *realcluster.Agent {
	server := c.unjoined("global", 1)
	require.Eventually(c.t, func() bool { return c.rootKeyIDs(server) != nil }, time.Minute, time.Second/4)
	require.NoError(c.t, c.BootstrapACLs(c.t.Context()))
	return server
}

// Nomad has run once while the image was built, and the new machine is a member before Create returns.
func TestSlowReplaceRefusesImageWithRootKey(t *testing.T) {
	t.Parallel()
	for name, isRotated := range map[string]bool{"the first key": false, "after a rotation": true} {
		t.Run(name, func(t *testing.T) {
			c := startReal(t, true)
			build, err := realcluster.Start(t.Context(), realcluster.Options{Binary: os.Getenv("NOMAD_BIN"), ACLs: true, IsEmpty: true})
			require.NoError(t, err)
			t.Cleanup(build.Close)
			image := realCluster{Cluster: build, t: t}.bootstrapAlone()
			image.Stop()

			first := c.bootstrapAlone()
			firstKey := c.rootKeyIDs(first)[0]
			require.NoError(t, c.join(first, c.unjoined("global", 3), c.unjoined("global", 3)))
			client := c.client(first)
			if isRotated {
				_, err := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/operator/keyring/rotate"}, nil)
				require.NoError(t, err)
			}

			var added *realcluster.Agent
			plan := maintain.Plan{
				Servers: 3,
				IsOld:   func(m nomad.Member) bool { return strings.HasPrefix(m.Name, "server-") },
				Create: func(ctx context.Context, _ nomad.Member) (string, error) {
					added = c.add(realcluster.Unjoined{Name: "new-1", Image: image.DataDir()})
					_, err := client.Agent.Join(ctx, added.SerfAddr())
					require.NoError(t, err)
					c.requireVoters(first, 4)
					require.NotEmpty(t, c.rootKeyIDs(added))
					require.NotContains(t, c.rootKeyIDs(added), firstKey, "the healthy voter must have kept the image's log")
					return added.SerfAddr(), nil
				},
				Destroy: func(context.Context, nomad.Member) error { return errInterrupted },
			}
			for range 2 {
				err := maintain.Replace(within(t, 5*time.Minute), client, "global", plan, c.logging(), quick)
				require.ErrorIs(t, err, nomad.ErrConflict)
				assert.ErrorContains(t, err, "new-1.global and server-1.global have different root keys")
			}

			// The advice of the error leads to a server that may replace the old one.
			added.Stop()
			require.NoError(t, maintain.Remove(within(t, 3*time.Minute), client, added.Name, c.logging()))
			plan.Create = func(context.Context, nomad.Member) (string, error) {
				return c.add(realcluster.Unjoined{Name: "new-2"}).SerfAddr(), nil
			}
			assert.ErrorIs(t, maintain.Replace(within(t, 5*time.Minute), client, "global", plan, c.logging(), quick), errInterrupted)
		})
	}
}
