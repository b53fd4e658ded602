package ops

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// serveTLS serves local at localhost, and server at the IP address that nomadops guesses for every
// server. Both listen in memory, with a certificate for localhost and the given names. It returns the
// flags that connect to local.
func serveTLS(t *testing.T, local, server http.Handler, names ...string) []string {
	t.Helper()
	pki := testkit.NewPKI(t, append(names, "localhost")...)
	serveTLSAt(t, "localhost:646", local, pki.Pair)
	serveTLSAt(t, "127.0.0.1:646", server, pki.Pair)
	return []string{"-address", "https://localhost:646", "-ca-cert", pki.CAFile}
}

// serveTLSAt serves handler at an address in memory until the test ends.
func serveTLSAt(t *testing.T, address string, handler http.Handler, certificate tls.Certificate) {
	t.Helper()
	listener, err := memnet.Listen("tcp", address)
	require.NoError(t, err)
	front := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	go front.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{certificate}}))
	t.Cleanup(func() {
		front.Close()
		memnet.Release(address)
	})
}

// localToken is a management token that only the region global of newFederation knows.
const localToken = "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a"

// newFederation returns a cluster with ACLs that has server-1 in region global and server-2 in eu.
func newFederation(t *testing.T) *nomadtest.Cluster {
	cluster := nomadtest.New(t, nomadtest.ACLs(),
		nomadtest.Servers(1, nomadtest.Token(localToken, "management")), nomadtest.Servers(1, nomadtest.Region("eu")))
	// A real server leaves the token to the region that it forwards to.
	cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if r.FormValue("region") == "eu" {
			cluster.Agent("server-2").ServeHTTP(w, r)
			return
		}
		next(w, r)
	})
	return cluster
}

func portOf(agent *nomadtest.Agent) string {
	return agent.URL()[strings.LastIndex(agent.URL(), ":")+1:]
}

func TestAdviceWithoutTLSName(t *testing.T) {
	for i, c := range []struct{ agent, line string }{
		{"server-1", "status"},
		{"server-1", "status -wait 0"},
		{"client-1", "watch"},
		{"client-1", "diff"},
		{"client-1", "diff -write -"},
		{"client-1", "logs -server-id leader"},
		{"client-1", "bundle -o - -duration 0 -pprof-duration 0"},
		{"client-1", "exporter -once"},
	} {
		if !sample.All() && i%3 != 1 {
			continue
		}
		t.Run(c.line, func(t *testing.T) {
			for _, names := range [][]string{{"server.global.nomad"}, {"server.global.nomad", "host.example"}} {
				synctest.Test(t, func(t *testing.T) {
					cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.Debug())
					flags := serveTLS(t, cluster.Agent(c.agent), cluster.Agent("server-1"), names...)
					got := followBriefly(t, append(strings.Fields(c.line), flags...)...)
					text := got.out + got.log
					matches(t, text, `NOMAD_TLS_SERVER_NAME.* the agent that you connect to`)
					isPerHost := len(names) > 1
					assert.Equal(t, isPerHost, strings.Contains(text, "list all servers"), text)
					assert.Equal(t, strings.Contains(c.line, "-wait"), strings.Contains(text, "use -all-checked=false"))
				})
			}
		})
	}
}

// TestAdviceBehindLoadBalancer has a load balancer that terminates TLS. Its certificate lacks the
// advised TLS name, so that name works only together with the servers' own addresses.
func TestAdviceBehindLoadBalancer(t *testing.T) {
	for _, c := range []struct {
		servers int
		line    string
	}{
		{1, "status"},
		{3, "status"},
		{3, "diff"},
	} {
		t.Run(c.line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := nomadtest.New(t, nomadtest.Servers(c.servers)).Agent("server-1")
				balancer := testkit.NewPKI(t, "localhost")
				serveTLSAt(t, "localhost:646", server, balancer.Pair)
				serveTLSAt(t, "127.0.0.1:646", server, testkit.NewPKI(t, "server.global.nomad").Pair)
				args := append(strings.Fields(c.line), "-address", "https://localhost:646", "-ca-cert", balancer.CAFile)
				got := followBriefly(t, args...)
				matches(t, got.out+got.log, "NOMAD_TLS_SERVER_NAME", "list all servers")
			})
		})
	}
}

func TestAdviceWithoutTLSNameOrLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Expect(3)))
		flags := serveTLS(t, cluster.Agent("server-1"), cluster.Agent("server-1"), "server.global.nomad")
		got := runAs(t, "nomadops", append([]string{"status"}, flags...)...)
		matches(t, got.out, `NO LEADER`, `server-2.global cannot be checked .* the agent that you connect to`)
		assert.NotContains(t, got.out, addressAdvice)
	})
}

func TestAdviceForRefusedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := newFederation(t)
		status := func(guessed *nomadtest.Agent) string {
			return run(t, cluster.Agent("server-1"), "status", "-token", localToken, "-region", "eu", "-port", portOf(guessed)).out
		}
		out := status(cluster.Agent("server-2"))
		assert.Contains(t, out, "not checked: server-2.eu: it refuses the ACL token")
		assert.NotContains(t, out, addressAdvice)

		stranger := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		matches(t, status(stranger), `belongs to another cluster`, addressAdvice)
		leaderless := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Servers(1, nomadtest.Expect(3))).Agent("server-1")
		matches(t, status(leaderless), addressAdvice)
	})
}

func TestRemovalAdviceWithTLS(t *testing.T) {
	for name, flag := range map[string]string{"server.eu.nomad": " -tls-server-name=server.eu.nomad", "host.example": ""} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Region("eu"), nomadtest.GossipKey(randomGossipKey()))
			cluster.Agent("server-3").Leave()
			flags := serveTLS(t, cluster.Agent("server-1"), cluster.Agent("server-1"), name)
			args := []string{"rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-tls-server-name", name}
			got := runAs(t, "nomadops", append(args, flags...)...)
			assert.Contains(t, got.out, "force-leave -prune -address=https://127.0.0.1:646"+flag+" server-3.eu")
		})
	}
	// These certificates are also valid for the address.
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.TLS(), nomadtest.GossipKey(randomGossipKey()))
		cluster.Agent("server-3").Leave()
		got := run(t, cluster.Agent("server-1"), "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-ca-cert", cluster.TLSFiles().CAFile)
		assert.Contains(t, got.out, "force-leave -prune -address="+cluster.URL("server-1")+" server-3.global")
	})
}

// followBriefly runs nomadops, and interrupts it if it has not ended after a few seconds.
func followBriefly(t *testing.T, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	var stdout, stderr buffer
	code := Run(ctx, args, &stdout, &stderr)
	return result{code, stdout.String(), stderr.String()}
}
