package ops

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// versionedAgent returns the server that the files testdata/baseline-*.json were written for.
func versionedAgent(t *testing.T, changes ...nomadtest.Option) *nomadtest.Agent {
	plugin := map[string]any{"Name": "raw_exec", "Config": map[string]any{"enabled": true, "auth": "hunter2"}}
	return nomadtest.New(t, append([]nomadtest.Option{nomadtest.Servers(1),
		nomadtest.Config("Server.JobGCThreshold", "0s"), nomadtest.Config("Plugins", []any{plugin}),
		nomadtest.Config("Client.Meta", map[string]string{"db_password": "hunter2", "env": "prod"}),
	}, changes...)...).Agent("server-1")
}

func TestBaselineOfEachVersion(t *testing.T) {
	for file, secrets := range map[string]string{"baseline-1.json": "2 secret settings", "baseline-2.json": "2 secret settings"} {
		synctest.Test(t, func(t *testing.T) {
			path := filepath.Join("testdata", file)
			got := run(t, versionedAgent(t), "diff", "-baseline", path)
			assert.Equal(t, result{0, got.out, ""}, got, file)
			matches(t, got.out, `^1 of 1 server compared, 0 settings differ; `+secrets+` could not be compared$`)

			got = run(t, versionedAgent(t, nomadtest.Config("Client.Meta", map[string]string{"db_password": "hunter3"}),
				nomadtest.Config("DataDir", "/tmp/nomad"), nomadtest.Config("LogFile", "/tmp/nomad.log")), "diff", "-baseline", path)
			assert.Equal(t, 1, got.code)
			matches(t, got.out, `^server-1.global +DataDir +/tmp/nomad `, `^server-1.global +LogFile `, `^server-1.global +Client.Meta\[env\] `)
			assert.NotContains(t, got.out, "hunter")
		})
	}
}

func TestBaselineWithVersionOfItsUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text, err := os.ReadFile("testdata/baseline-1.json")
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "state.json")
		require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(text), "{", `{"version": "December",`, 1)), 0o600))
		got := run(t, versionedAgent(t), "diff", "-baseline", path)
		assert.Equal(t, result{0, got.out, ""}, got)
	})
}

func TestBaselineOfCurrentVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "state.json")
		require.Zero(t, run(t, versionedAgent(t), "diff", "-write", path).code)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		assert.NotContains(t, string(text), "hunter2")

		plugin := map[string]any{"Name": "raw_exec", "Config": map[string]any{"enabled": false, "auth": "hunter2"}}
		changed := versionedAgent(t, nomadtest.Config("Server.JobGCThreshold", ""), nomadtest.Config("Plugins", []any{plugin}))
		got := run(t, changed, "diff", "-baseline", path)
		assert.Equal(t, 1, got.code)
		matches(t, got.out, ` Plugins\[0\].Config\[enabled\] +false +true$`, ` Server.JobGCThreshold +\(not set\) +0s$`)
		matches(t, run(t, changed, "diff", "-json", "-baseline", path).out, `\A\{"time":"[^"]*","ok":false,"members":`)
		matches(t, run(t, changed, "diff", "-json").out, `\A\{"time":"[^"]*","ok":true,"members":`)

		require.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(text), `"format_version": 2`, `"format_version": 3`, 1)), 0o600))
		got = run(t, changed, "diff", "-baseline", path)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `state.json:\d+: this nomadops cannot read a baseline of version 3`)
	})
}

func TestDiffWithMissingServer(t *testing.T) {
	for code, end := range map[int]func(*nomadtest.Agent){1: (*nomadtest.Agent).Leave, 2: (*nomadtest.Agent).Stop} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			path := filepath.Join(t.TempDir(), "state.json")
			diff := func(args ...string) result {
				return runAs(t, "nomadops", append([]string{"diff", "-address", addresses(cluster)}, args...)...)
			}
			require.Zero(t, diff("-write", path, "-f").code)
			before, err := os.ReadFile(path)
			require.NoError(t, err)

			end(cluster.Agent("server-3"))
			assert.Equal(t, code, diff("-only", "configuration").code)
			got := diff("-write", path, "-f")
			assert.Equal(t, 2, got.code)
			matches(t, got.log, `state.json was not replaced, because it would lack server-3.global; .* add it to -address `)
			if code == 2 {
				matches(t, got.log, `server-3.global: .*connection refused`)
			}
			after, err := os.ReadFile(path)
			require.NoError(t, err)
			assert.Equal(t, before, after)
		})
	}
}
