package ops

import (
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

var credentialFlags = []string{"-token", nomadtest.ManagementToken, "-header", "X-Access-Key: pl4nted"}

// assertAskedAnonymously checks that an agent has received requests, and none with credentials.
func assertAskedAnonymously(t *testing.T, agent *nomadtest.Agent) {
	t.Helper()
	assert.NotEmpty(t, agent.Requests())
	for _, request := range agent.Requests() {
		assert.Empty(t, request.Token.Reveal(), request.Path)
		assert.Empty(t, request.Header.Get("Authorization"), request.Path)
		assert.Empty(t, request.Header.Get("X-Access-Key"), request.Path)
	}
}

// TestNoCredentialsForAGuessedAddress has another program listen where the servers are guessed to be.
func TestNoCredentialsForAGuessedAddress(t *testing.T) {
	t.Setenv("NOMAD_HTTP_AUTH", "me:hunter2")
	for _, line := range []string{
		"status",
		"status -wait 10s",
		"watch -every 5m",
		"diff",
		"logs -since 1m",
		"bundle -pprof-duration 0",
		"profile -type heap -server-id server-2",
		"rotate-key -out key",
		"exporter -once",
	} {
		t.Run(line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs(), nomadtest.GossipKey(randomGossipKey()))
				stranger := nomadtest.New(t).Agent("server-1")
				stranger.Inject(nomadtest.Status(403, "<html>Forbidden</html>"))
				address, err := url.Parse(stranger.URL())
				require.NoError(t, err)

				args := slices.Concat(strings.Fields(line), credentialFlags, []string{"-port", address.Port()})
				got := run(t, cluster.Agent("server-1"), args...)
				assert.NotEqual(t, 2, got.code, got.log)
				assert.NotRegexp(t, "(?i)token|<html", got.out+got.log)
				assertAskedAnonymously(t, stranger)
			})
		})
	}
}

// TestNoCredentialsForAnAdvertisedAddress has another program respond at the address of a node, whose
// profile is then requested through the servers.
func TestNoCredentialsForAnAdvertisedAddress(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("NOMAD_HTTP_AUTH", "me:hunter2")
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs())
		cluster.Agent("client-1").Inject(nomadtest.Status(403, "<html>Forbidden</html>"))
		args := append([]string{"profile", "-type", "heap", "-node-id", "client-1"}, credentialFlags...)
		got := run(t, cluster.Agent("server-1"), args...)
		assert.Zero(t, got.code, got.log)
		assertAskedAnonymously(t, cluster.Agent("client-1"))
	})
}

// TestNoCredentialsAfterARedirect has a program at the address of a node that redirects the health
// check to a real client agent.
func TestNoCredentialsAfterARedirect(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs())
		node := cluster.Agent("client-1")
		node.Inject(nomadtest.Redirect("/v1/agent/health?type=client"), nomadtest.Times(1))
		args := append([]string{"profile", "-type", "heap", "-node-id", "client-1"}, credentialFlags...)
		got := run(t, cluster.Agent("server-1"), args...)
		assert.Zero(t, got.code, got.log)
		assertAskedAnonymously(t, node)
	})
}

// TestNoCredentialsOverHTTP has a node without TLS in a cluster whose address uses https.
func TestNoCredentialsOverHTTP(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.TLS()), nomadtest.ClientAgents(1), nomadtest.ACLs())
		args := []string{"profile", "-type", "heap", "-node-id", "client-1", "-ca-cert", cluster.TLSFiles().CAFile}
		got := run(t, cluster.Agent("server-1"), append(args, credentialFlags...)...)
		assert.Zero(t, got.code, got.log)
		assert.Empty(t, cluster.Agent("client-1").Requests())
	})
}

// TestServerIsFoundAfterItsStart follows a server that is down at first. Its stored log can only be
// read once its own address has been verified.
func TestServerIsFoundAfterItsStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.LogFile())
		late := cluster.Agent("server-3")
		late.Log("warn", "nomad", "last words")
		late.Stop()
		time.AfterFunc(time.Minute, late.Start)
		address, err := url.Parse(late.URL())
		require.NoError(t, err)
		got := run(t, cluster.Agent("server-1"), "logs", "-server-id", "server-3", "-since", "1h", "-port", address.Port())
		assert.Zero(t, got.code, got.log)
		assert.Contains(t, got.out, "last words")
	})
}
