package watch_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

func TestEventsAtOnlyAddressThatIsCutOff(t *testing.T) {
	onEachVersion(t, func(t *testing.T, cluster *nomadtest.Cluster) {
		r := recordEvents(t, cluster.Client("server-2"), jobsOfAll)
		cluster.Publish(jobEvent("a"))
		r.expect(t, "gap a")
		cluster.Partition("server-2")
		cluster.Publish(jobEvent("b"))
		outage := r.expectAfter(t, 25*time.Second, "outage")[0]
		assert.ErrorIs(t, outage.Err, nomad.ErrNoLeader)
		assert.ErrorIs(t, outage.Err, nomad.ErrUnavailable)
		r.expectAfter(t, 10*time.Minute, "")
		cluster.Heal()
		r.expectAfter(t, 10*time.Second, "outage_over b")
	}, nomadtest.Servers(3))
}

// A proxy may refuse the path, and a test's faults are meant for the program's own requests.
func TestEventsIgnoreOtherFailuresOfTheLeaderProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		server, onLeader := cluster.Agent("server-1"), nomadtest.On("/v1/status/leader")
		r := recordEvents(t, server.Client(), jobsOfDefault)
		once := server.Inject(nomadtest.Status(500, "No cluster leader"), onLeader, nomadtest.Times(1))
		r.expectAfter(t, time.Minute, "gap")
		require.Zero(t, once.Hits())
		for _, fault := range []nomadtest.Fault{nomadtest.Status(403, "Forbidden"), nomadtest.Status(502, ""), nomadtest.Reset(), nomadtest.Stall()} {
			injection := server.Inject(fault, onLeader)
			r.expectAfter(t, 2*time.Minute, "")
			injection.Remove()
		}
	})
}

// A script fills a new cluster, and its last write is the same as in the old one.
func TestEventsThatANewClusterRepeats(t *testing.T) {
	for _, topic := range []string{"NodePool", "ACLPolicy"} {
		synctest.Test(t, func(t *testing.T) {
			line := func(index int, key string) string {
				return fmt.Sprintf(`{"Index":%d,"Events":[{"Topic":%q,"Key":%q}]}`, index, topic, key)
			}
			server := nomadtest.New(t).Agent("server-1")
			server.Inject(serveLines("{}", line(10, "old"), line(11, "same"), nil), onStream, nomadtest.Times(1))
			server.Inject(serveLines("{}", line(11, "same"), line(12, "next")), onStream)
			r := recordEvents(t, server.Client(), watch.EventOptions{Topics: map[string][]string{topic: nil}})
			r.expectAfter(t, 30*time.Second, "gap old same outage outage_over gap next")
		})
	}
}
