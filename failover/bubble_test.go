package failover_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// A program cannot close the nomad.Client behind the official client, so a dial can still be in the
// pause that follows a reset when a test ends. synctest panics unless the cluster's cleanup ends that
// pause. Whether a dial is left depends on scheduling, so the test is repeated.
func TestBubbleEndsAfterResets(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			addresses := []string{cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")}
			client := newClient(t, &api.Config{Address: strings.Join(addresses, ",")})
			listMembers := func() {
				if _, err := client.Agent().Members(); err != nil {
					t.Error(err)
				}
			}
			listMembers()

			first := cluster.Agent("server-1")
			first.Inject(nomadtest.Reset(), nomadtest.Times(2))
			var calls sync.WaitGroup
			for range 8 {
				calls.Go(listMembers)
			}
			calls.Wait()
			if !slices.ContainsFunc(first.Requests(), func(r nomadtest.Request) bool { return r.Fault }) {
				t.Error("no request was reset")
			}
		})
	}
}

// Concurrent calls with TLS leave dials behind that are still in their handshake when the test ends.
// The agent's end breaks such a handshake, which makes the next dial pause.
func TestBubbleEndsAfterConcurrentHandshakes(t *testing.T) {
	for range 10 {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.MutualTLS())
			addresses := []string{cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")}
			// Without compression, the calls are quick enough to overtake the handshakes.
			client := newClient(t, &api.Config{Address: strings.Join(addresses, ",")},
				nomad.WithTLS(cluster.TLS()), nomad.WithCompression(false))
			var calls sync.WaitGroup
			for range 10 {
				calls.Go(func() {
					if _, err := client.Agent().Members(); err != nil {
						t.Error(err)
					}
				})
			}
			calls.Wait()
		})
	}
}
