package ops

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestRotationNamesTheServer has a server not respond to a change of keys. Agents report only how many did.
func TestRotationNamesTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.GossipKey(randomGossipKey()))
		agent := cluster.Agent("server-1")
		agent.Inject(nomadtest.Status(500, "3/4 nodes reported success"), nomadtest.On("keyring/install"))
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			cluster.Agent("server-4").Inject(nomadtest.Reset()) // It has crashed, and the others have not noticed.
			next(w, r)
		}, nomadtest.On("keyring/list"))
		key := filepath.Join(t.TempDir(), "key")
		got := runAs(t, "nomadops", "rotate-key", "-out", key, "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^install +failed .*3/4 nodes reported success: server-4.global: does not respond: .*$`)
		matches(t, got.log, `^nomadops: the rotation is incomplete; fix the problem and run it again with -key-file `)
		assert.Equal(t, 1, strings.Count(got.out+got.log, "3/4"))
		text, err := os.ReadFile(key)
		require.NoError(t, err)
		assert.NotContains(t, got.out+got.log, strings.TrimSpace(string(text)))

		matches(t, run(t, nomadtest.New(t).Agent("server-1"), "rotate-key", "-out", key+"2").out, `^check +failed +gossip is not encrypted`)
		assert.NoFileExists(t, key+"2")
	})
}

// TestRotationWithoutADeadServer has a server that has died, which Nomad takes for one that has left. It could not return without the key.
func TestRotationWithoutADeadServer(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
	cluster.Agent("server-3").Leave()
	got := run(t, cluster.Agent("server-1"), "rotate-key", "-out", filepath.Join(t.TempDir(), "key"))
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^check +failed +not ready: server-3.global would miss the change, because its status is left; `+
		`if it is running, check its gossip key and port 4648; otherwise start it, or remove it`)
}

// TestRemovalAdviceOfRotation reaches the cluster through a proxy, whose address the advice must not name.
func TestRemovalAdviceOfRotation(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
	cluster.Agent("server-3").Leave()
	proxy := httptest.NewServer(cluster.Agent("server-1"))
	defer proxy.Close()
	own, err := url.Parse(cluster.URL("server-1"))
	require.NoError(t, err)
	args := []string{"rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", proxy.URL, "-port"}
	got := runAs(t, "nomadops", append(args, own.Port())...)
	assert.Contains(t, got.out, "force-leave -prune -address="+own.String()+" server-3.global")

	stranger := httptest.NewServer(http.NotFoundHandler())
	defer stranger.Close()
	other, err := url.Parse(stranger.URL)
	require.NoError(t, err)
	got = runAs(t, "nomadops", append(args, other.Port())...)
	assert.Contains(t, got.out, "force-leave -prune server-3.global, run on the server server-1.global")
}

// TestFingerprint has the digits that base64 -d key | sha256sum prints.
func TestFingerprint(t *testing.T) {
	assert.Equal(t, "630dcd29", fingerprint(nomad.NewSecret("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")))
}

// TestRotationNamesAHungServer says so before the first step, which waits for it.
func TestRotationNamesAHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.GossipKey(randomGossipKey()))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		got := runAs(t, "nomadops", "rotate-key", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster))
		matches(t, got.log, `\Anomadops: server-3.global: does not respond at its own address$`)
	})
}

// TestAdviceForReplacedServer has a dead server, and a running one with its ID or its Raft address.
func TestAdviceForReplacedServer(t *testing.T) {
	const want = "server-3.global has been replaced by server-4.global; a prune alone can cause an outage, " +
		"so follow https://github.com/nomad-go/nomad/blob/main/docs/servers.md#if-the-replacement-is-already-running instead"
	for name, replace := range map[string]func(old, replacement *nomadtest.Agent){
		"left, with the same ID": func(old, replacement *nomadtest.Agent) {
			old.Leave()
			replacement.SetTag("id", old.ServerID())
		},
		"failed, with the same Raft address": func(old, replacement *nomadtest.Agent) {
			_, port, _ := strings.Cut(replacement.RPCAddr(), ":")
			old.SetTag("port", port)
			old.Stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.GossipKey(randomGossipKey()))
				replace(cluster.Agent("server-3"), cluster.Agent("server-4"))
				keyFile := filepath.Join(t.TempDir(), "key")
				for _, args := range [][]string{{"status"}, {"rotate-key", "-out", keyFile}} {
					got := run(t, cluster.Agent("server-1"), args...)
					assert.Equal(t, 1, got.code, args)
					assert.Contains(t, got.out, want)
					assert.NotContains(t, got.out+got.log, "force-leave")
				}
			})
		})
	}
}

// TestRotationLosesItsConnection follows the advice after each step at which the servers can already
// have the new key.
func TestRotationLosesItsConnection(t *testing.T) {
	for _, step := range []string{"install", "use", "remove"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := nomadtest.New(t, nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
				key := filepath.Join(t.TempDir(), "key")
				broken := agent.Inject(nomadtest.ResetAfter(1), nomadtest.On("keyring/"+step))
				got := run(t, agent, "rotate-key", "-out", key)
				require.Positive(t, broken.Hits())
				assert.Equal(t, 2, got.code)
				assert.Equal(t, `nomadops: the step "`+step+`" failed, so the rotation is incomplete; `+
					"fix the problem and run it again with -key-file "+show.Argument(key)+"\n", got.log)

				broken.Remove()
				got = run(t, agent, "rotate-key", "-out", key)
				assert.Contains(t, got.out, "already exists")
				assert.Equal(t, `nomadops: the step "save" failed`+"\n", got.log)
				got = run(t, agent, "rotate-key", "-key-file", key)
				assert.Zero(t, got.code, got.log)
			})
		})
	}
}

// TestRotationIsRepeated runs the same command line twice, as a job that is repeated does.
func TestRotationIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.GossipKey(randomGossipKey())).Agent("server-1")
		keyFile := filepath.Join(t.TempDir(), "key")
		require.Zero(t, run(t, agent, "rotate-key", "-out", keyFile).code)

		got := run(t, agent, "rotate-key", "-out", keyFile)
		assert.Equal(t, 2, got.code)
		assert.Contains(t, got.out, keyFile+" already exists; choose another file or, "+
			"if the rotation that wrote it was interrupted, use -key-file "+show.Argument(keyFile)+" instead of -out\n")
		key, err := readGossipKey(keyFile)
		require.NoError(t, err)
		assert.Equal(t, []nomad.Secret{key}, gossipKeys(t, agent))

		got = run(t, agent, "rotate-key", "-out", filepath.Join(keyFile+"-folder", "key"))
		assert.Equal(t, 2, got.code)
		assert.NotContains(t, got.out, "-key-file", "a file that cannot be created has no key")
	})
}

// TestRotationWarnsOfRegion checks that the warning comes before the first request.
func TestRotationWarnsOfRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")),
			nomadtest.GossipKey(randomGossipKey()))
		cluster.Agent("server-1").Inject(nomadtest.Delay(time.Second))
		args := []string{"rotate-key", "-region", "eu", "-out", filepath.Join(t.TempDir(), "key"), "-address", addresses(cluster)}
		var out, log buffer
		code := make(chan int)
		go func() { code <- Run(t.Context(), args, &out, &log) }()
		synctest.Wait()
		assert.Equal(t, "nomadops: warning: -region has no effect because the key is always rotated in all regions\n", log.String())
		assert.Zero(t, <-code, log.String())
		assert.Contains(t, out.String(), "is on 2 of 2 servers")
	})
}

// TestKeyAsWindowsSavesIt reads each form of a key from a file, and from standard input.
func TestKeyAsWindowsSavesIt(t *testing.T) {
	defer func(original *os.File) { os.Stdin = original }(os.Stdin)
	key := randomGossipKey()
	for name, saved := range windowsEncodings(t, key+"\r\n") {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "key")
			require.NoError(t, os.WriteFile(path, saved, 0o600))
			input, err := os.Open(path)
			require.NoError(t, err)
			defer input.Close()
			os.Stdin = input

			for _, keyFile := range []string{path, "-"} {
				got, err := readGossipKey(keyFile)
				require.NoError(t, err, keyFile)
				assert.Equal(t, key, got.Reveal(), keyFile)
			}
		})
	}
}
