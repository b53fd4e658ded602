package nomad_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestRegionAtStart has a program that starts a minute after its first address, server-1, has crashed. The servers 1 to 3 are in eu, 4 and 5 in us.
func TestRegionAtStart(t *testing.T) {
	for _, row := range []struct {
		name    string
		others  []string
		region  string
		want    string // the server that responds
		refusal string
	}{
		{"one other address", []string{"server-2"}, "", "server-2", ""},
		{"the others agree", []string{"server-2", "server-3"}, "", "server-2", ""},
		{"the others contradict each other", []string{"server-4", "server-2"}, "", "", "belong to different regions or clusters"},
		{"the name decides", []string{"server-4", "server-2"}, "eu", "server-2", ""},
		{"the name refuses the only other one", []string{"server-4"}, "eu", "", "has not shown that it belongs to the region eu"},
		{"most addresses pass requests on to the named region", []string{"server-2", "server-3"}, "us", "server-2", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3, nomadtest.Region("eu")), nomadtest.Servers(2, nomadtest.Region("us")), nomadtest.RealDelays())
			addresses := []string{cluster.URL("server-1")}
			for _, name := range row.others {
				addresses = append(addresses, cluster.URL(name))
			}
			cluster.Agent("server-1").Stop()
			time.Sleep(time.Minute)
			client := clientOf(t, nomad.WithAddresses(addresses...), nomad.WithRegion(row.region), nomad.WithRetries(0))
			began := time.Now()
			members, err := client.Agent.Members(t.Context())
			assert.Zero(t, time.Since(began), row.name)
			if row.refusal != "" {
				assert.ErrorIs(t, err, nomad.ErrUnavailable, row.name)
				assert.ErrorContains(t, err, row.refusal, row.name)
				return
			}
			require.NoError(t, err, row.name)
			assert.Equal(t, row.want, members.ServerName, row.name)
		})
	}
}

// TestRegionOfCopy has a copy for another region that sends the first request. The agents are still those of the Client's own region.
func TestRegionOfCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3, nomadtest.Region("eu")), nomadtest.Servers(1, nomadtest.Region("us")))
		cluster.Agent("server-1").Stop()
		client := clientOf(t, nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-4"), cluster.URL("server-2")), nomad.WithRegion("eu"))
		us, err := client.With(nomad.WithRegion("us"))
		require.NoError(t, err)
		assert.Equal(t, "server-2", nameOf(t, us))
	})
}
