//go:build linux

package ops

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/realcluster"
)

// nomadBinary is read before TestMain removes the variables of Nomad.
var nomadBinary = os.Getenv("NOMAD_BIN")

// Two of three servers are back after a power cut, and neither lists the third.
func TestOnRealServersRotationAfterPowerCut(t *testing.T) {
	if nomadBinary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: nomadBinary, GossipKey: randomGossipKey()})
	require.NoError(t, err)
	defer cluster.Close()
	servers := cluster.Servers()
	for _, server := range servers {
		server.Kill()
	}
	require.NoError(t, servers[0].Start())
	require.NoError(t, servers[1].Start())
	require.NoError(t, cluster.AwaitHealthy(t.Context()))
	rotate := []string{"rotate-key", "-address", servers[0].URL(), "-out", filepath.Join(t.TempDir(), "key")}
	got := runAs(t, "nomadops", rotate...)
	require.Equal(t, 1, got.code, got.out+got.log)
	matches(t, got.out, `^check +failed +not ready: the region global lists 2 of the 3 servers `)

	require.NoError(t, servers[2].Start())
	got = runAs(t, "nomadops", "status", "-address", servers[0].URL(), "-wait", "1m", "-min-healthy-time", "0")
	require.Zero(t, got.code, got.log)
	got = runAs(t, "nomadops", rotate...)
	assert.Zero(t, got.code, got.out+got.log)
}
