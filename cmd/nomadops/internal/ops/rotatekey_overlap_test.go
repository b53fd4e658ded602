package ops

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/nomadtest"
)

// beforeKeyList calls f before the agent responds to the nth request for the list of keys, counted
// from 1. A rotation makes one such request before each step, and waits while f runs.
func beforeKeyList(agent *nomadtest.Agent, n int, f func()) {
	requests := 0
	agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
		requests++
		if requests == n {
			f()
		}
		respond(w, r)
	}, nomadtest.On("keyring/list"), nomadtest.Times(n))
}

// newKeyFile returns a random gossip key, and the path of a file that contains it.
func newKeyFile(t *testing.T) (nomad.Secret, string) {
	t.Helper()
	key := randomGossipKey()
	path := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(path, []byte(key), 0o600))
	return nomad.NewSecret(key), path
}

// installOnTwoServers installs a random key in a cluster of three while server-3 is down, and returns
// that key. A rotation can call it through beforeKeyList, so it never ends the test.
func installOnTwoServers(t *testing.T, cluster *nomadtest.Cluster) nomad.Secret {
	t.Helper()
	key := nomad.NewSecret(randomGossipKey())
	agent := cluster.Client("server-2").Agent
	cluster.Agent("server-3").Stop()
	_, err := agent.InstallKey(t.Context(), key)
	assert.NoError(t, err)
	cluster.Agent("server-3").Start()
	if keyring, err := agent.ListKeys(t.Context()); assert.NoError(t, err) {
		assert.Equal(t, 3, keyring.NumNodes)
		assert.Equal(t, 2, keyring.Keys[key])
	}
	return key
}

// TestRotationStopsForAnother runs a second rotation at another server before each step of the first,
// and then follows the advice.
func TestRotationStopsForAnother(t *testing.T) {
	for i, step := range []string{"save", "install", "verify", "use", "verify", "remove"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
				agent := cluster.Agent("server-1")
				otherKey, otherFile := newKeyFile(t)
				var keysAfterOther []nomad.Secret
				beforeKeyList(agent, i+2, func() { // The first request belongs to the step "check".
					assert.Zero(t, run(t, cluster.Agent("server-2"), "rotate-key", "-keep", "-key-file", otherFile).code)
					keysAfterOther = gossipKeys(t, cluster.Agent("server-2"))
				})

				keyFile := filepath.Join(t.TempDir(), "key")
				got := run(t, agent, "rotate-key", "-out", keyFile)
				require.Equal(t, 1, got.code, got.out)
				matches(t, got.out, `^`+step+` +failed +another rotation is running, `+
					`and has installed the key `+fingerprint(otherKey)+`\n\z`)
				assert.NotContains(t, got.out+got.log, otherKey.Reveal())
				assert.ElementsMatch(t, keysAfterOther, gossipKeys(t, agent), "no key is installed or removed")

				advice := "nomadops: the rotation is incomplete; wait until all runs have ended and, " +
					"unless one has succeeded, run it again on one host only"
				resume := "-out"
				if step != "save" {
					advice += " with -key-file " + show.Argument(keyFile)
					resume = "-key-file"
				}
				assert.Equal(t, advice+"\n", got.log)
				got = run(t, agent, "rotate-key", resume, keyFile)
				require.Zero(t, got.code, got.out)
				key, err := readGossipKey(keyFile)
				require.NoError(t, err)
				assert.Equal(t, []nomad.Secret{key}, gossipKeys(t, agent))
			})
		})
	}
}

// TestRotationStopsForKeyOnSomeServers has another run whose key has not reached every server yet.
func TestRotationStopsForKeyOnSomeServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		var otherKey nomad.Secret
		beforeKeyList(agent, 2, func() { otherKey = installOnTwoServers(t, cluster) })

		key, keyFile := newKeyFile(t)
		got := run(t, agent, "rotate-key", "-key-file", keyFile)
		assert.Equal(t, 1, got.code, got.out)
		matches(t, got.out, `^install +failed +another rotation is running, `+
			`and has installed the key `+fingerprint(otherKey)+`$`)
		assert.NotContains(t, gossipKeys(t, agent), key)
	})
}

// TestRotationsWithTheSameKey runs a whole rotation before each step of another with the same key.
func TestRotationsWithTheSameKey(t *testing.T) {
	for i, step := range []string{"install", "verify", "use", "verify", "remove"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
				agent := cluster.Agent("server-1")
				key, keyFile := newKeyFile(t)
				var other result
				beforeKeyList(agent, i+2, func() {
					other = run(t, cluster.Agent("server-2"), "rotate-key", "-key-file", keyFile)
				})

				got := run(t, agent, "rotate-key", "-key-file", keyFile)
				matches(t, other.out, `^remove +done +keys removed: 1$`)
				assert.Zero(t, got.code, got.out)
				assert.Equal(t, []nomad.Secret{key}, gossipKeys(t, agent))
			})
		})
	}
}

// TestRotationWithLeftoverKeys checks that the keys of earlier rotations do not stop a later one.
func TestRotationWithLeftoverKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
		for range 2 {
			got := run(t, agent, "rotate-key", "-keep", "-out", filepath.Join(t.TempDir(), "key"))
			require.Zero(t, got.code, got.out)
		}
		got := run(t, agent, "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
		assert.Zero(t, got.code, got.out)
		matches(t, got.out, `^remove +done +keys removed: 3$`)
	})
}

// TestRotationWithLeftoverKeyOnSomeServers has the key of an earlier rotation that missed a server.
func TestRotationWithLeftoverKeyOnSomeServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		installOnTwoServers(t, cluster)

		key, keyFile := newKeyFile(t)
		got := run(t, agent, "rotate-key", "-key-file", keyFile)
		assert.Zero(t, got.code, got.out)
		assert.Equal(t, []nomad.Secret{key}, gossipKeys(t, agent))
	})
}
