package show

import (
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var awkwardArguments = []string{
	"", "${HOSTNAME}", "$(touch x)", "`touch x`", "old  server", "s5 (old)", "#5", `dom\s5`, `end\`, "bob's", `"`, "*", "~", "=ls", "!!",
	"a;b&c|d>e", "{a,b}", "http://[::1]:4646", "a\nb", "\x1b[31m7", "\xff", "a\u202eb", "it's\t\\", "zürich",
}

func TestArgumentInShells(t *testing.T) {
	for _, shell := range []string{"bash", "zsh"} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil || runtime.GOOS == "windows" {
				t.Skip("this shell is not installed")
			}
			script := `printf '%s\0'`
			for _, text := range awkwardArguments {
				script += " " + Argument(text)
			}
			cmd := exec.CommandContext(t.Context(), shell, "-f", "-c", script)
			cmd.Dir = t.TempDir()
			cmd.Env = []string{}
			got, err := cmd.Output()
			require.NoError(t, err)
			assert.Equal(t, strings.Join(awkwardArguments, "\x00")+"\x00", string(got))
		})
	}
}

func TestArgumentForms(t *testing.T) {
	for text, want := range map[string][2]string{
		"server-1.global":       {"server-1.global", "server-1.global"},
		"https://10.0.0.1:4646": {"https://10.0.0.1:4646", "https://10.0.0.1:4646"},
		"http://[::1]:4646":     {"'http://[::1]:4646'", `"http://[::1]:4646"`},
		`C:\Temp\a.pprof`:       {`'C:'\\'Temp'\\'a.pprof'`, `C:\Temp\a.pprof`},
		"${HOSTNAME}":           {"'${HOSTNAME}'", "\"`${HOSTNAME}\""},
		"a\nb":                  {`$'a\012b'`, "\"a`u{a}b\""},
	} {
		assert.Equal(t, want, [2]string{unixArgument(text), windowsArgument(text)})
	}
	assert.Equal(t, "-- -prune.global", Operand("-prune.global"))
}

// FuzzArgument checks that a later call of Line cannot change the quoting.
func FuzzArgument(f *testing.F) {
	for _, text := range awkwardArguments {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, quoted := range []string{unixArgument(text), windowsArgument(text)} {
			assert.Equal(t, quoted, Line(quoted))
		}
	})
}
