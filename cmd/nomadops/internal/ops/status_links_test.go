package ops

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// The servers of eu list those of global as failed. Just after a join, they do so only for a moment.
func TestCutLinkBetweenRegions(t *testing.T) {
	for lasts, code := range map[time.Duration]int{time.Hour: 1, linkPause: 0} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Servers(3, nomadtest.Region("eu")))
			healed := time.Now().Add(lasts)
			for _, agent := range cluster.Agents()[3:] {
				changeMembers(t, agent, func(m *nomad.Member) {
					if m.Region() == "global" && time.Now().Before(healed) {
						m.Status = nomad.StatusFailed
					}
				})
			}
			began := time.Now()
			got := runAs(t, "nomadops", "status", "-address", addresses(cluster))
			assert.GreaterOrEqual(t, time.Since(began), linkPause, "the first look has seen the difference")
			assert.Equal(t, code, got.code, got.out)
			if code != 0 {
				matches(t, got.out, `^  server-4.eu, server-5.eu, server-6.eu cannot see the region global in the gossip pool`)
			}
		})
	}
}
