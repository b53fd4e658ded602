package docs

import (
	"bufio"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// buildGuard builds the Guard example of package watch as a program. The program's arguments name
// the agents whose addresses its Client gets, among them the client agent client-1.
func buildGuard(t *testing.T) program {
	skipIfShort(t)
	const path = "../watch/example_test.go"
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
	require.NoError(t, err)
	examples := doc.Examples(file)
	i := slices.IndexFunc(examples, func(e *doc.Example) bool { return e.Name == "Health_guard" })
	require.NotEqual(t, -1, i, "package watch has no Guard example")
	var code strings.Builder
	require.NoError(t, format.Node(&code, fset, examples[i].Play))

	source := snippet{File: path, Code: code.String()}.
		replace(t, "import (", `import ("os"`).
		replace(t, `client := cluster.Client("server-1")`, `
			cluster.AddClientAgent("client-1")
			var addresses []string
			for _, name := range os.Args[1:] {
				addresses = append(addresses, cluster.URL(name))
			}
			client := cluster.Client("client-1", nomad.WithAddresses(addresses...))`)
	return buildProgram(t, source)
}

func TestGuardExample(t *testing.T) {
	guard := buildGuard(t)

	t.Run("it acts with a client agent first", func(t *testing.T) {
		output, err := guard.command(t, nil, "client-1", "server-1").Output()
		require.NoError(t, err)
		assert.Equal(t, "the program makes its first change\nit waits until there is a leader again\n", string(output))
	})

	t.Run("it says why it waits at a lone client agent", func(t *testing.T) {
		cmd := guard.command(t, nil, "client-1")
		stderr, err := cmd.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		defer cmd.Wait()
		defer cmd.Process.Kill()

		line, err := bufio.NewReader(stderr).ReadString('\n')
		require.NoError(t, err, "the program ended without a word")
		assert.Contains(t, line, "server not enabled")
	})
}
