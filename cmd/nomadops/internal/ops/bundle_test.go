package ops

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// bundleOf runs the subcommand and returns the files of the archive without its folder.
func bundleOf(t *testing.T, agent *nomadtest.Agent, args ...string) (files map[string]string, m manifest, code int) {
	t.Helper()
	return readBundle(t, func(args ...string) result { return run(t, agent, args...) }, args)
}

// bundleAt is like bundleOf, for arguments that include the address.
func bundleAt(t *testing.T, args ...string) (files map[string]string, m manifest, code int) {
	t.Helper()
	return readBundle(t, func(args ...string) result { return runAs(t, "nomadops", args...) }, args)
}

func readBundle(t *testing.T, run func(...string) result, args []string) (files map[string]string, m manifest, code int) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "bundle.tar.gz")
	got := run(append([]string{"bundle", "-o", out, "-json", "-duration", "5s", "-pprof-duration", "0"}, args...)...)
	require.Less(t, got.code, 2, got.log)
	require.NoError(t, json.Unmarshal([]byte(got.out), &m))
	left, err := os.ReadDir(filepath.Dir(out))
	require.NoError(t, err)
	require.Len(t, left, 1, "only the archive is left")

	file, err := os.Open(out)
	require.NoError(t, err)
	defer file.Close()
	zip, err := gzip.NewReader(file)
	require.NoError(t, err)
	files = map[string]string{}
	for archive := tar.NewReader(zip); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return files, m, got.code
		}
		require.NoError(t, err)
		_, name, _ := strings.Cut(header.Name, "/")
		require.NotContains(t, files, name)
		content, err := io.ReadAll(archive)
		require.NoError(t, err)
		files[name] = string(content)
	}
}

// partOf returns what the manifest says about a file.
func partOf(t *testing.T, m manifest, file string) part {
	t.Helper()
	for _, a := range m.Agents {
		for _, p := range a.Parts {
			if p.File == file {
				return *p
			}
		}
	}
	require.Fail(t, "the manifest does not list "+file)
	return part{}
}

func TestBundle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.Debug(), nomadtest.GossipKey(randomGossipKey()))
		cluster.Agent("server-3").Stop()
		node := cluster.Agent("client-1").NodeID()
		for _, direct := range []bool{false, true} {
			args := []string{"-node-id", "all"}
			if direct {
				args = append(args, "-address", cluster.URL("server-2")+","+cluster.URL("server-3"))
			}
			time.AfterFunc(3*time.Second, func() { cluster.Agent("server-2").Log("debug", "nomad.raft", "heartbeat") })
			files, m, code := bundleOf(t, cluster.Agent("server-1"), args...)
			assert.Equal(t, 1, code)
			assert.False(t, m.Complete)
			for _, name := range []string{"cluster/members.json", "cluster/leader.json", "cluster/agent-self.json", "cluster/agent-health.json",
				"cluster/schedulers.json", "cluster/keyring.json", "region/global/operator-raft.json", "region/global/nodes.json", "cluster/metrics.json", "server/server-2.global/agent-host.json", "client/" + node + "/agent-host.json", "manifest.json"} {
				assert.True(t, json.Valid([]byte(files[name])), name)
			}
			assert.Equal(t, "\x1f\x8b", files["client/"+node+"/heap_0000.prof"][:2])
			assert.Contains(t, files["server/server-2.global/monitor.log"], "[DEBUG] nomad.raft: heartbeat")
			assert.NotEmpty(t, partOf(t, m, "server/server-3.global/agent-host.json").Error)
			if direct {
				assert.Contains(t, files["server/server-2.global/agent-self.json"], `"NodeName": "server-2"`)
				assert.Contains(t, files["server/server-2.global/monitor_export.log"], "EventMemberFailed: member=server-3.global")
				assert.Contains(t, files["client/"+node+"/agent-self.json"], `"NodeName": "client-1"`)
				assert.Equal(t, "the agent is not a server", partOf(t, m, "client/"+node+"/schedulers.json").Skipped)
			}
		}
		_, m, _ := bundleOf(t, cluster.Agent("client-1"))
		assert.Contains(t, partOf(t, m, "server/server-1.global/monitor.log").Error, "another agent responds at its address")
	})
}

// TestBundleFolderNames has servers whose names differ only in letters outside ASCII.
func TestBundleFolderNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Names("東京", "大阪")), nomadtest.Debug())
		files, _, _ := bundleOf(t, cluster.Agent("東京"), "-address", cluster.URL("東京")+","+cluster.URL("大阪"))
		for _, name := range []string{"東京", "大阪"} {
			assert.Contains(t, files["server/"+name+".global/agent-self.json"], `"NodeName": "`+name+`"`)
		}
	})
}

// TestWhatABundleLacks has a large /etc/hosts, an agent that does not say how it is configured, and a region that refuses to list its jobs.
func TestWhatABundleLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.Debug(), nomadtest.LogFile())
		agent := cluster.Agent("server-1")
		time.Sleep(time.Minute) // A log that begins later than -since may lack something.
		agent.Inject(nomadtest.Status(200, `{"AgentID":"x","HostData":{"OS":"Linux","Hosts":"`+strings.Repeat("x", 5<<20)+`"}}`), nomadtest.On("host"))
		files, m, code := bundleOf(t, agent, "-address", cluster.URL("server-2"), "-since", "10s")
		assert.Zero(t, code, m.Problems)
		assert.True(t, m.Complete)
		assert.Greater(t, len(files["server/server-1.global/agent-host.json"]), 5<<20)
		for _, region := range []string{"global", "eu"} {
			for _, list := range []string{"jobs", "evaluations", "allocations", "deployments"} {
				assert.Equal(t, "[]\n", files["region/"+region+"/"+list+".json"])
			}
		}
		assert.Equal(t, time.Now().Add(-15*time.Second).UTC(), m.Since)
		assert.NotEmpty(t, m.Version)

		for _, one := range cluster.Agents() {
			one.Inject(nomadtest.Status(500, "broken"), nomadtest.On("/v1/jobs"))
		}
		_, m, code = bundleOf(t, agent, "-address", cluster.URL("server-2"), "-since", "0")
		assert.Equal(t, 1, code)
		assert.False(t, m.Complete)
		assert.ElementsMatch(t, []string{"region eu", "region global"}, m.Problems["broken"])
	})
}

// TestBundleWithoutADeadServer has a server that has died, which Nomad takes for one that has left. Its part is missing.
func TestBundleWithoutADeadServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
		cluster.Agent("server-3").Leave()
		_, m, code := bundleOf(t, cluster.Agent("server-1"), "-address", cluster.URL("server-2"), "-since", "0")
		assert.Equal(t, 1, code)
		assert.False(t, m.Complete)
		assert.Contains(t, slices.Concat(slices.Collect(maps.Values(m.Problems))...), "server-3.global")
		got := runAs(t, "nomadops", "logs", "-follow=false", "-since", "5m", "-address", addresses(cluster))
		matches(t, got.log, `^nomadops: server-3.global: .*connection refused$`)
	})
}

// TestStandardOutput writes an archive and a state to standard output, and the rest to standard error.
func TestStandardOutput(t *testing.T) {
	t.Chdir(t.TempDir())
	cluster := nomadtest.New(t, nomadtest.Debug())
	got := run(t, cluster.Agent("server-1"), "bundle", "-o", "-", "-duration", "0", "-pprof-duration", "0")
	assert.Zero(t, got.code, got.log)
	matches(t, got.log, `^-: `+strconv.Itoa(len(got.out))+` bytes from 1 agent$`)
	zip, err := gzip.NewReader(strings.NewReader(got.out))
	require.NoError(t, err)
	_, err = io.Copy(io.Discard, zip)
	require.NoError(t, err)
	got = run(t, cluster.Agent("server-1"), "diff", "-write", "-")
	assert.True(t, json.Valid([]byte(got.out)))
	matches(t, got.log, `^1 of 1 server compared`)
	got = run(t, cluster.Agent("server-1"), "profile", "-type", "heap", "-o", "-")
	assert.Equal(t, "\x1f\x8b", got.out[:2])
	matches(t, run(t, cluster.Agent("server-1"), "rotate-key", "-out", "-").log, "-out needs a file")
	left, err := os.ReadDir(".")
	require.NoError(t, err)
	assert.Empty(t, left)
}

// TestBundleNamesTheAgent uses an agent without enable_debug, which is why it has no host data of the others.
func TestBundleNamesTheAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Chdir(t.TempDir())
		cluster := nomadtest.New(t, nomadtest.Servers(2, nomadtest.Debug()), nomadtest.Servers(1, nomadtest.Names("aux")))
		got := run(t, cluster.Agent("aux"), "bundle", "-duration", "0", "-pprof-duration", "0", "-o", "x")
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `^  server-1.global, server-2.global: `+cluster.URL("aux")+` forwards the request for host data, so it needs enable_debug too`)
		assert.Equal(t, 1, strings.Count(got.out+got.log, "host data"), "one problem is reported once")
		archive, err := os.ReadFile("x")
		require.NoError(t, err)
		zip, err := gzip.NewReader(bytes.NewReader(archive))
		require.NoError(t, err)
		text, err := io.ReadAll(zip)
		require.NoError(t, err)
		assert.Contains(t, string(text), "server/_aux.global/agent-host.json", "Windows refuses a folder aux")
	})
}

func TestNoSecretIsInABundle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const planted = "pl4nted-s3cret"
		key := randomGossipKey()
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.ACLs(), nomadtest.GossipKey(key),
			nomadtest.Config("Vaults", []map[string]any{{"Name": "default", "Token": planted}}),
			nomadtest.Config("HTTPAPIResponseHeaders", map[string]string{"X-Key": planted}))
		agent := cluster.Agent("server-1")
		agent.Inject(nomadtest.Status(200, `{"AgentID":"x","HostData":{"OS":"Linux","Environment":{"SECRET":"`+planted+`"}}}`), nomadtest.On("host"))
		agent.Inject(nomadtest.Status(500, "bad token "+nomadtest.ManagementToken), nomadtest.On("schedulers"))
		agent.Inject(nomadtest.Status(200, `[{"Message":"failed to download \"http://deploy:`+planted+`@host/app\""}]`),
			nomadtest.On("/v1/allocations", "/v1/evaluations", "/v1/deployments", "/v1/nodes", "/v1/jobs"))
		time.AfterFunc(3*time.Second, func() {
			agent.Log("error", "nomad", "cannot use "+nomadtest.ManagementToken+" or "+key, "secret_id", planted, "vault_token", planted+" with space")
			agent.Log("error", "nomad", `body: {"SecretID":"`+planted+`", "password" : "`+planted+`\" more"}`)
		})
		files, m, _ := bundleOf(t, agent, "-token", nomadtest.ManagementToken)
		assert.Contains(t, partOf(t, m, "cluster/schedulers.json").Error, "bad token")
		assert.Contains(t, files["server/server-1.global/monitor.log"], "secret_id=<redacted>")
		assert.Contains(t, files["cluster/keyring.json"], `"nodes": 2`)
		raw, err := base64.StdEncoding.DecodeString(key)
		require.NoError(t, err)
		for name, content := range files {
			if zip, err := gzip.NewReader(strings.NewReader(content)); err == nil {
				text, err := io.ReadAll(zip)
				require.NoError(t, err)
				content = string(text)
			}
			for _, secret := range []string{planted, nomadtest.ManagementToken, key, string(raw)} {
				assert.NotContains(t, content, secret, name)
			}
		}
	})
}

// TestBundleIsLimited has a part that is too large. Only that one is cut short.
func TestBundleIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.Debug())
		agent := cluster.Agent("server-1")
		time.AfterFunc(3*time.Second, func() {
			for range 20 {
				agent.Log("info", "nomad", strings.Repeat("x", 50<<10))
				time.Sleep(time.Millisecond)
			}
			cluster.Agent("server-2").Log("info", "nomad", "after the flood")
		})
		files, m, code := bundleOf(t, agent, "-max-size", "1")
		assert.Equal(t, 1, code)
		log := partOf(t, m, "server/server-1.global/monitor.log")
		assert.Contains(t, log.Error, "-max-size")
		assert.Positive(t, log.Bytes, "the beginning is kept")
		assert.LessOrEqual(t, m.Bytes, int64(1<<20))
		assert.Contains(t, files["server/server-2.global/monitor.log"], "after the flood")
		time.Sleep(time.Second) // until all is logged
	})
}

// TestInterruptedBundle ends the program while it collects, as the end of an ssh session does.
func TestInterruptedBundle(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("one process cannot send another a signal")
	}
	agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
	stalled := agent.Inject(nomadtest.Stall(), nomadtest.On("pprof/heap"))
	cmd := process(t, "bundle", "-duration", "1h", "-address", agent.URL())
	cmd.Dir = t.TempDir()
	var log buffer
	cmd.Stderr = &log
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { return stalled.Hits() > 0 }, time.Minute, time.Millisecond)
	end := syscall.SIGHUP
	if signal.Ignored(end) { // as under nohup
		end = syscall.SIGTERM
	}
	require.NoError(t, cmd.Process.Signal(end))
	assert.Error(t, cmd.Wait())
	assert.Equal(t, 2, cmd.ProcessState.ExitCode())
	assert.Equal(t, "nomadops: collecting from 1 agent\n", log.String())
	left, err := os.ReadDir(cmd.Dir)
	require.NoError(t, err)
	assert.Empty(t, left)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	assert.Equal(t, 2, Run(ctx, []string{"bundle", "-address", agent.URL(), "-o", filepath.Join(cmd.Dir, "x")}, io.Discard, io.Discard))
}

// TestBundleOfARotatedLog has all that the agent stores, and says where that begins.
func TestBundleOfARotatedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		file := base64.StdEncoding.EncodeToString([]byte("2000-01-01T00:00:00.000Z [INFO]  nomad: first\n"))
		agent.Inject(nomadtest.Status(200, `{"Data":"`+file+`"}`), nomadtest.On("monitor/export"))
		_, m, code := bundleOf(t, agent)
		assert.Zero(t, code, m.Problems)
		matches(t, strings.Join(partOf(t, m, "server/server-1.global/monitor_export.log").Notes, "\n"), `^its stored log begins at \S+, and earlier entries may have been removed$`)
	})
}

// TestBundleBeginsAfterSince has a log that lacks a part of the period that the operator asked for.
func TestBundleBeginsAfterSince(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const file = "server/server-1.global/monitor_export.log"
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		_, m, code := bundleOf(t, agent, "-since", "1h")
		assert.Zero(t, code, "a server has no entries from before its first start: %v", m.Problems)

		setStoredLog(agent, "2000-01-01T00:00:00.000Z [INFO]  nomad: first\n")
		files, m, code := bundleOf(t, agent, "-since", "1h")
		assert.Equal(t, 1, code)
		assert.False(t, m.Complete)
		assert.Contains(t, files[file], "first")
		matches(t, partOf(t, m, file).Error, `^its stored log begins at \S+, and earlier entries may have been removed$`)
		assert.Empty(t, m.Notes, "one problem is reported once")

		_, m, code = bundleOf(t, agent, "-since", "5s")
		assert.Zero(t, code, m.Problems)
	})
}

// setStoredLog makes an agent send the given text as its stored log.
func setStoredLog(agent *nomadtest.Agent, text string) {
	frame := `{"Data":"` + base64.StdEncoding.EncodeToString([]byte(text)) + `"}`
	agent.Inject(nomadtest.Status(200, frame), nomadtest.On("monitor/export"))
}

// TestRefusedParts has a token that is no management token, and then one that may not read jobs.
func TestRefusedParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		refuse := nomadtest.Status(403, "Permission denied")
		agent.Inject(refuse, nomadtest.On("/v1/operator/raft/configuration"))
		_, m, code := bundleOf(t, agent)
		assert.Zero(t, code, m.Problems)
		assert.Equal(t, "it requires a management token", partOf(t, m, "region/global/operator-raft.json").Skipped)
		agent.Inject(refuse, nomadtest.On("/v1/allocations", "/v1/evaluations"))
		_, m, code = bundleOf(t, agent)
		assert.Equal(t, 1, code)
		assert.Equal(t, namesByMessage{
			"allocations.json, evaluations.json: Permission denied: it requires a valid ACL token with read-job in all namespaces": {"region global"},
		}, m.Problems)
	})
}

// TestBundleWithALocalToken has a token that only one of two regions knows. That is one problem, and no right is missing.
func TestBundleWithALocalToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const token = "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a"
		cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Servers(1, nomadtest.Token(token, "management")), nomadtest.Servers(1, nomadtest.Region("eu")))
		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.FormValue("region") == "eu" { // A real server leaves the token to the region that it forwards to.
				http.Error(w, "Permission denied", http.StatusForbidden)
				return
			}
			next(w, r)
		})
		_, m, code := bundleOf(t, cluster.Agent("server-1"), "-address", cluster.URL("server-2"), "-token", token)
		assert.Equal(t, 1, code)
		assert.Equal(t, namesByMessage{"region eu does not know the ACL token": {"region eu", "server-2.eu"}}, m.Problems)
	})
}

// TestBundleSaysWhyAtOnce is interrupted long before a server that hangs has run out of time.
func TestBundleSaysWhyAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		cluster.Agent("server-2").Inject(nomadtest.Stall(), nomadtest.On("/v1/metrics"))
		ctx, cancel := context.WithTimeout(t.Context(), 14*time.Second)
		defer cancel()
		var log buffer
		Run(ctx, []string{"bundle", "-o", "-", "-duration", "1s", "-pprof-duration", "0", "-address", addresses(cluster)}, io.Discard, &log)
		matches(t, log.String(), `^nomadops: server-3.global: does not respond at its own address$`, `^nomadops: server-2.global: waiting for metrics.json$`)
		assert.Equal(t, 1, strings.Count(log.String(), "does not respond"))
	})
}

func TestDevStdout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		got := run(t, agent, "bundle", "-o", "/dev/stdout", "-duration", "0", "-pprof-duration", "0")
		matches(t, got.log, `^-: `+strconv.Itoa(len(got.out))+` bytes from 1 agent$`)
		assert.True(t, json.Valid([]byte(run(t, agent, "diff", "-write", "/dev/stdout").out)))
	})
}

// TestBundleOfAHungServer has a server that responds neither itself nor through another one. Its parts do not wait for -timeout.
func TestBundleOfAHungServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			if r.FormValue("server_id") == "server-3.global" {
				nomadtest.Stall()(w, r, next)
				return
			}
			next(w, r)
		})
		started := time.Now()
		got := runAs(t, "nomadops", "bundle", "-duration", "0", "-pprof-duration", "0", "-o", filepath.Join(t.TempDir(), "x"), "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		matches(t, got.out, `from 3 agents\n  server-3.global: does not respond at \S+, nor within 2s through .*\n\z`)
		matches(t, got.log, `\Anomadops: server-3.global: does not respond at `)
		assert.Equal(t, 4*time.Second, time.Since(started), "exact in simulated time")
	})
}
