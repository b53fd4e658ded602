package ops

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/nomad-go/nomad/nomadtest"
)

// TestForwardedLogWhileServerIsDown lists a client agent as the second address. That agent accepts
// the request for the stopped server's log, but would send its own.
func TestForwardedLogWhileServerIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		got := follow(t, func() {
			cluster.Agent("server-3").Stop()
			time.Sleep(10 * time.Second)
			logNames(cluster)
			cluster.Agent("server-3").Start()
			time.Sleep(30 * time.Second)
			logNames(cluster)
		}, "nomadops", "logs", "-server-id", "server-3", "-grep", "this is",
			"-address", cluster.URL("server-1"), "-address", cluster.URL("client-1"))
		matches(t, got.log, `server-3.global: outage: `, `server-3.global: outage over`)
		matches(t, got.out, `\A.*this is server-3\n\z`)
	})
}
