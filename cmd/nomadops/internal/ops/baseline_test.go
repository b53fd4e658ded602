package ops

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestEditedBaseline changes the first place of a file that a pattern matches. LINE stands for the number of its line.
func TestEditedBaseline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addresses := stateCluster(t)
		text, err := os.ReadFile("testdata/drift-state.json")
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "state.json")
		for _, test := range []struct {
			pattern, by string
			code        int
			want        string
		}{
			{`"dc1",`, `'dc1',`, 2, `state.json is not a baseline from diff -write: line LINE: invalid character`},
			{`"NodeName"`, `"Region": "eu", "NodeName"`, 2, `line LINE: duplicate object member name$`},
			{`"RaftMultiplier": 1`, `"RaftMultiplier": "one"`, 2, `state.json:LINE: Server.RaftMultiplier cannot be "one"; use a value`},
			{`"RaftMultiplier": 1`, `"RaftMultiplier": 1.5`, 2, `state.json:LINE: Server.RaftMultiplier cannot be 1.5`},
			{`"servers": \{`, `"servers": {"a.global": null,`, 2, `state.json:LINE: the configuration of a.global must be a JSON object$`},
			{`"servers"`, `"agents"`, 2, `it has no object "servers"`},
			{`"NodeName"`, `"Comment": "checked", "NodeName"`, 0, `state.json:LINE: Comment is not a setting, and is not compared$`},
			{`"NumSchedulers": \w+`, `"NumSchedulers": "77"`, 1, `^server-1.global +Server.NumSchedulers .* 77$`},
			{`"NumSchedulers": \w+`, `"NumSchedulers": ` + strconv.Itoa(math.MaxInt), 1, `^server-1.global +Server.NumSchedulers .* ` + strconv.Itoa(math.MaxInt) + `$`},
			{`"BuildDate": null`, `"BuildDate": "2026-03-11 12:31:11+0000"`, 1, `Version.BuildDate +\(not set\) +2026-03-11T12:31:11Z$`},
			{`"Datacenter": "dc1",`, ``, 1, `^server-1.global +Datacenter +dc1 +\(not in the baseline\)$`},
			{`(?s)"Limits": \{.*?\},`, ``, 1, `1 setting differs\n\n.*\nserver-1.global +Limits +\(a block\) +\(not in the baseline\)$`},
			{`"Meta": \{\}`, `"Meta": {"rack": 7}`, 1, `^server-1.global +Client.Meta\[rack\] +\(not set\) +7$`},
		} {
			at := regexp.MustCompile(test.pattern).FindIndex(text)
			require.NotNil(t, at, test.pattern)
			before := string(text[:at[0]])
			require.NoError(t, os.WriteFile(path, []byte(before+test.by+string(text[at[1]:])), 0o600))
			got := runAs(t, "nomadops", "diff", "-only", "configuration", "-baseline", path, "-address", addresses)
			assert.Equal(t, test.code, got.code, test.by)
			matches(t, got.out+got.log, strings.Replace(test.want, "LINE", fmt.Sprint(1+strings.Count(before, "\n")), 1))
		}
	})
}

// TestManyUnknownSettings counts allocations, because they show the work without depending on the machine.
func TestManyUnknownSettings(t *testing.T) {
	allocations := func(servers int) float64 {
		path := baselineWithUnknownSettings(t, servers)
		agent := nomadtest.New(t).Agent("server-1")
		return testing.AllocsPerRun(1, func() {
			matches(t, run(t, agent, "diff", "-baseline", path).log,
				`state.json:\d+: Unknown4 is not a setting, and is not compared$`,
				fmt.Sprintf(`state.json: also ignored %d other unknown settings$`, 5*servers-5))
		})
	}
	assert.Less(t, allocations(20), 12*allocations(2))
}

func TestLimitOfBaseline(t *testing.T) {
	if !sample.All() {
		t.Skip("it encodes and decodes 64 MiB several times; set NOMAD_TEST_ALL")
	}
	synctest.Test(t, func(t *testing.T) { // The length of the file's timestamp must not change.
		encode := func(padding int) ([]byte, error) {
			return encodeBaseline(map[string]any{"server-1.global": map[string]any{"NodeName": strings.Repeat("x", padding)}})
		}
		text, err := encode(0)
		require.NoError(t, err)
		room := 64<<20 - len(text)
		_, err = encode(room + 1)
		require.ErrorContains(t, err, "it would be larger than the 64 MiB that -baseline can read")

		text, err = encode(room)
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "state.json")
		require.NoError(t, os.WriteFile(path, text, 0o600))
		_, err = loadBaseline(path, "", nil)
		require.NoError(t, err)

		require.NoError(t, os.Truncate(path, 64<<20+1))
		_, err = loadBaseline(path, "", nil)
		assert.EqualError(t, err, "read "+path+": the file is too large: the limit is 64 MiB")
	})
}

// TestBaselineOfDeepSettings has a plugin whose configuration takes 18 MB for each server once it is indented.
func TestBaselineOfDeepSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plugins := json.RawMessage(`[{"Name":"deep","Config":{"lists":` + strings.Replace(nestedLists(3000), "[]", "[true]", 1) + `}}]`)
		cluster := nomadtest.New(t, nomadtest.Servers(4, nomadtest.Config("Plugins", plugins)))
		path := filepath.Join(t.TempDir(), "state.json")
		require.NoError(t, os.WriteFile(path, []byte("old"), 0o600))
		got := runAs(t, "nomadops", "diff", "-write", path, "-f", "-address", addresses(cluster))
		assert.Equal(t, 2, got.code)
		matches(t, got.log, `state.json was not written: it would be larger than the 64 MiB`)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		assert.Equal(t, 3, len(text), "the old file is kept")
	})
}

func FuzzBaseline(f *testing.F) {
	f.Add(`{"servers":{"a":{"Ports":{"HTTP":"1"},"Consul":{"Tags":[1,{}]},"a/b":[],"Plugins":[{"Name":true}]}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		file := baselineParser{path: "state.json", text: []byte(text)}
		kept, err := file.parse()
		if err != nil {
			assert.ErrorContains(t, err, "state.json")
		} else {
			assert.NotEmpty(t, kept)
		}
	})
}
