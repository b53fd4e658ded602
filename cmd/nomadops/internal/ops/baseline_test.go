package ops

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestEditedBaseline changes the first place of a file that a pattern matches. LINE stands for the number of its line.
func TestEditedBaseline(t *testing.T) {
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
