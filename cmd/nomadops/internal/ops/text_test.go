package ops

import (
	"errors"
	"net"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestAdvisedCommandsAreQuoted(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"${HOSTNAME}", "old  server", `dom\bob's`, "a\nb", "-prune"} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(4, nomadtest.GossipKey(randomGossipKey()), nomadtest.Names("a", "b", "c", name)))
			cluster.Agent(name).Leave()
			all := addresses(cluster)
			operand := " " + show.Operand(name+".global")
			assert.Contains(t, runAs(t, "nomadops", "status", "-address", all).out, "nomadops remove"+operand)
			assert.Contains(t, runAs(t, "nomadops", "rotate-key", "-out", "key", "-address", all).out, "nomadops remove"+operand)
			assert.Contains(t, run(t, cluster.Agent("a"), "rotate-key", "-out", "key").out, "-prune -address="+cluster.URL("a")+operand)
		})
	}
	synctest.Test(t, func(t *testing.T) {
		got := runAs(t, "nomadops", "profile", "-demo", "-type", "heap", "-o", "case 12")
		assert.Contains(t, got.out, "go tool pprof -http=: "+show.Argument("case 12"))
		got = runAs(t, "nomadops", "rotate-key", "-demo", "-out", "case 12")
		assert.Contains(t, got.out, "use -key-file "+show.Argument("case 12")+" instead")
	})
}

func TestLogsEscapeNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "a\n\x1b[2J"
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.LogFile(), nomadtest.Names(name, "b")))
		cluster.Agent(name).Log("info", "nomad", "hello")
		cluster.Agent("b").Log("info", "nomad", "hello")
		got := runAs(t, "nomadops", "logs", "-since", "1m", "-follow=false", "-grep", "hello", "-address", cluster.URL(name)+","+cluster.URL("b"))
		matches(t, got.out, `^a\\n\\x1b\[2J\.global  2000`, `^b\.global {11}2000`)
	})
}

func TestNodeNamesAreText(t *testing.T) {
	t.Chdir(t.TempDir())
	names := []string{"/db", `dom\host`, `a" or Name != "`, "`é`", `end\`}
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(len(names), nomadtest.Names(names...)), nomadtest.Debug())
		for _, name := range names {
			got := run(t, cluster.Agent("server-1"), "profile", "-type", "heap", "-node-id", name)
			assert.Contains(t, got.out, safeFileName(name)+"-heap.pprof", got.log)
		}
	})
	assert.Equal(t, `Name == "\x2fdb" or Name == "a\\\x22"`, nodeFilter([]string{"/db", `a\"`}))
}

func TestJoinTrimsAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		added := cluster.AddServer("new", nomadtest.Unjoined(), nomadtest.Expect(3))
		got := runAs(t, "nomadops", "join", "-address", cluster.URL("server-1")+","+added.URL(), " "+added.SerfAddr()+" \r")
		assert.Zero(t, got.code, got.out+got.log)
	})
}

func TestMessageNamesWantedPort(t *testing.T) {
	reset := func(http.RoundTripper) http.RoundTripper { return resettingTransport{} }
	client, err := nomad.NewClient(nomad.WithAddress("http://agent.invalid:4647"), nomad.WithRetries(0), nomad.WithTransport(reset))
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Agent.Members(t.Context())
	assert.Equal(t, "http://agent.invalid:4647: reset; 4647 is Nomad's default RPC port, but this address needs the HTTP port, "+
		"which is 4646 by default", explain(err))
}

type resettingTransport struct{}

func (resettingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, &net.OpError{Op: "read", Net: "tcp", Err: errors.New("reset")}
}
