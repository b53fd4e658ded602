package docs

import (
	"bufio"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// controllerFrame is a program that runs the loop at %s for at most a minute.
const controllerFrame = `package main

import (
	"context"
	"log"
	"log/slog"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

func main() {
	client, err := nomad.NewClient(nomad.FromEnvironment())
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	log.Print(run(ctx, client, slog.Default()))
}

func run(ctx context.Context, client *nomad.Client, logger *slog.Logger) error {
	%s
	return nil
}
`

// buildShortController builds the guide's controller loop, with milliseconds in place of minutes.
func buildShortController(t *testing.T) program {
	skipIfShort(t)
	const option = "FailedFor: 10 * time.Minute"
	const short = "FailedFor: 50 * time.Millisecond, Interval: 20 * time.Millisecond, Settle: time.Millisecond"
	snippets := inMarkdown(t, "guide.md")
	i := slices.IndexFunc(snippets, func(s snippet) bool { return strings.Contains(s.Code, option) })
	require.NotEqual(t, -1, i, "the guide has no controller loop")
	source := snippets[i]
	source.Code = fmt.Sprintf(controllerFrame, strings.Replace(source.Code, option, short, 1))
	return buildProgram(t, source)
}

func TestControllerOnlyReports(t *testing.T) {
	controller := buildShortController(t)
	cluster := nomadtest.New(t, nomadtest.Servers(5))
	cluster.Agent("server-2").Stop()
	cluster.Agent("server-3").Leave()

	cmd := controller.command(t, []string{"NOMAD_ADDR=" + cluster.URL("server-1")})
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()

	// After the second warning about server-2, the loop has dealt with the first one.
	const warning = "WARN a server may be dead server=server-2.global status=failed"
	var output strings.Builder
	lines := bufio.NewScanner(stderr)
	for strings.Count(output.String(), warning) < 2 && lines.Scan() {
		fmt.Fprintln(&output, lines.Text())
	}
	assert.Contains(t, output.String(), warning)
	assert.Contains(t, output.String(), "WARN a server may be dead server=server-3.global status=left")
	for _, request := range cluster.Agent("server-1").Requests() {
		assert.Equal(t, http.MethodGet, request.Method)
	}
}
