package ops

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/nomadtest"
)

// newStartingServer returns a server that refuses every request for most of the time that a server can
// take to learn the tokens.
func newStartingServer(t *testing.T) *nomadtest.Agent {
	agent := nomadtest.New(t, nomadtest.Both(1, nomadtest.Names("server-1")), nomadtest.ACLs(), nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
	agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(acltoken.WarmUp-time.Second))
	return agent
}

func TestSubcommandsWaitForAStartingServer(t *testing.T) {
	t.Setenv("NOMAD_TOKEN", nomadtest.ManagementToken)
	for _, line := range []string{
		"status",
		"status -nodes",
		"status -self",
		"diff -write state",
		"logs",
		"logs -self",
		"join -expect 1",
		"bundle -duration 0 -pprof-duration 0",
		"profile -type heap",
		"profile -type heap -server-id server-1.global",
		"rotate-key -out key",
	} {
		t.Run(line, func(t *testing.T) {
			t.Chdir(t.TempDir())
			synctest.Test(t, func(t *testing.T) {
				got := run(t, newStartingServer(t), strings.Fields(line)...)
				assert.Zero(t, got.code, got.log)
				assert.Equal(t, 1, strings.Count(got.log, "the ACL token was refused; retrying for up to 10s"), got.log)
			})
		})
	}
}

func TestRefusedTokenIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		unknown := []string{"status", "-token", "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a"}
		for want, args := range map[time.Duration][]string{
			acltoken.WarmUp: unknown,
			3 * time.Second: slices.Concat(unknown, []string{"-timeout", "3s"}),
			0:               {"status"},
		} {
			started := time.Now()
			got := run(t, agent, args...)
			assert.Equal(t, 2, got.code)
			assert.Contains(t, got.log, "Permission denied")
			assert.Equal(t, want, time.Since(started), "exact in simulated time")
		}
		assert.NotContains(t, run(t, agent, append(unknown, "-every", "5m")...).log, "retrying")
	})
}

// The token may list the servers, so only the requests for their logs are refused.
func TestLogsGiveUpRefusedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs()).Agent("server-1")
		started := time.Now()
		got := run(t, agent, "logs", "-token", nomadtest.NodeReadToken, "-timeout", "3s")
		assert.Equal(t, 2, got.code)
		assert.Contains(t, got.log, "Permission denied")
		assert.Equal(t, 1, strings.Count(got.log, "the ACL token was refused; retrying for up to 3s"), got.log)
		assert.Equal(t, 3*time.Second, time.Since(started), "exact in simulated time")
	})
}

func TestKeyIsReadOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(path, []byte(randomGossipKey()), 0o600))
	input, err := os.Open(path)
	require.NoError(t, err)
	defer input.Close()
	defer func(original *os.File) { os.Stdin = original }(os.Stdin)
	os.Stdin = input

	synctest.Test(t, func(t *testing.T) {
		got := run(t, newStartingServer(t), "rotate-key", "-key-file", "-", "-token", nomadtest.ManagementToken)
		assert.Zero(t, got.code, got.log)
	})
}

// TestBaselineIsReadOnce removes the file while the token is refused, because a pipe cannot be read
// again either.
func TestBaselineIsReadOnce(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("NOMAD_TOKEN", nomadtest.ManagementToken)
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		require.Zero(t, run(t, agent, "diff", "-write", "state").code)
		agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(time.Second))
		time.AfterFunc(time.Millisecond, func() { os.Remove("state") })
		got := run(t, agent, "diff", "-baseline", "state")
		assert.Zero(t, got.code, got.log)
	})
}

// TestProfileResolvesNameAfterWarmUp names a node in a way that Nomad cannot resolve by itself.
func TestProfileResolvesNameAfterWarmUp(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs()).Agent("server-1")
		agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.For(time.Second))
		got := run(t, agent, "profile", "-type", "heap", "-node-id", "client-1", "-token", nomadtest.ManagementToken)
		assert.Zero(t, got.code, got.log)
	})
}
