package ops

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// runOnTerminal runs nomadops with a terminal of the given width, or with a pipe if that is 0. It
// returns the standard output.
func runOnTerminal(t *testing.T, width int, args ...string) string {
	t.Helper()
	terminal := &buffer{width: width}
	Run(t.Context(), args, terminal, new(buffer))
	return terminal.String()
}

// TestDiffOnTerminal has a server with one long value that differs at its end, and one short value.
func TestDiffOnTerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "nomad-server-production-eu-west-1c"
		retryJoin := func(last string) nomadtest.AgentOption {
			return nomadtest.Config("Server.ServerJoin.RetryJoin", []string{"10.100.200.11:4648", "10.100.200.12:4648", last})
		}
		cluster := nomadtest.New(t,
			nomadtest.Servers(2, retryJoin("10.100.200.13:4648"), nomadtest.Config("Server.RaftMultiplier", 1)),
			nomadtest.Servers(1, retryJoin("10.100.200.31:4648"), nomadtest.Config("Server.RaftMultiplier", 5), nomadtest.Names(name)),
			nomadtest.Expect(3))
		args := []string{"diff", "-only", "configuration", "-address", addresses(cluster)}
		const summary = "3 of 3 servers compared, 2 settings differ\n"
		const mistyped = `["10.100.200.11:4648","10.100.200.12:4648","10.100.200.31:4648"]`
		const usual = `["10.100.200.11:4648","10.100.200.12:4648","10.100.200.13:4648"]`

		table := runOnTerminal(t, 0, args...)
		matches(t, table, `^SERVER +SETTING +VALUE +OTHERS$`)
		require.Contains(t, table, name+".global  Server.ServerJoin.RetryJoin  "+mistyped+"  "+usual+"\n")
		tableWidth := 0
		for line := range strings.SplitSeq(table, "\n") {
			tableWidth = max(tableWidth, len(line))
		}
		assert.Equal(t, table, runOnTerminal(t, tableWidth, args...), "a table that fits is the same as in a pipe")

		for _, width := range []int{80, 120, tableWidth - 1} {
			assert.Equal(t, summary+
				"\nSERVER   "+name+".global\nSETTING  Server.RaftMultiplier\nVALUE    5\nOTHERS   1\n"+
				"\nSERVER   "+name+".global\nSETTING  Server.ServerJoin.RetryJoin\nVALUE    "+mistyped+"\nOTHERS   "+usual+"\n",
				runOnTerminal(t, width, args...), "%d columns", width)
		}

		// The name takes more than a third of the width, but the table fits.
		args = append(args, "-ignore", "Server.ServerJoin.RetryJoin")
		assert.Equal(t, runOnTerminal(t, 0, args...), runOnTerminal(t, 80, args...))
	})
}

// sampleScreens runs nomadops for a minute with both outputs on one terminal. Every 100 ms after the
// first output, it records what has been printed since the screen was last cleared.
func sampleScreens(t *testing.T, width int, args ...string) (screens []string, all string) {
	ctx, interrupt := context.WithCancel(t.Context())
	terminal := &buffer{width: width}
	var running sync.WaitGroup
	running.Go(func() { assert.Zero(t, Run(ctx, args, terminal, terminal)) })
	for range 600 {
		synctest.Sleep(100 * time.Millisecond)
		if text := terminal.String(); text != "" {
			parts := strings.Split(text, clearScreen)
			screens = append(screens, parts[len(parts)-1])
		}
	}
	interrupt()
	running.Wait()
	require.NotEmpty(t, screens)
	return screens, terminal.String()
}

// TestEveryKeepsLastResult checks that the screen always shows one whole result under its heading,
// although each check takes seconds.
func TestEveryKeepsLastResult(t *testing.T) {
	const heading = `\A2000-01-01T\S+\n`
	for name, test := range map[string]struct {
		args    string
		prepare func(*nomadtest.Cluster)
		want    string
	}{
		"status": {"status", nil, heading + `global: server-\d leads.*\n\nNAME.*\n(server-.*\n){3}\z`},
		"diff":   {"diff", nil, heading + `the same view.*\n.*\n\nSERVER.*\n(server-.*\n){3}\z`},
		"-quiet": {"status -quiet", nil, heading + `\z`},
		"an error": {"status", func(c *nomadtest.Cluster) {
			for _, agent := range c.Agents() {
				agent.Inject(nomadtest.Status(500, "broken"), nomadtest.On("members"))
			}
		}, heading + `nomadops: .*broken.*\n\z`},
		"a note, and a slow list of nodes": {"status", func(c *nomadtest.Cluster) {
			c.AddClientAgent("client-1").Stop()
			for _, agent := range c.Agents() {
				agent.Inject(nomadtest.Delay(time.Second), nomadtest.On("/v1/nodes"))
			}
		}, heading + `nomadops: .*\nglobal: server-\d leads(.*\n)+server-3.*\n\z`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				for _, agent := range cluster.Agents() {
					agent.Inject(nomadtest.Delay(time.Second), nomadtest.On("members"))
				}
				if test.prepare != nil {
					test.prepare(cluster)
				}
				screens, all := sampleScreens(t, 80, append(strings.Fields(test.args), "-every", "2s", "-address", addresses(cluster))...)
				assert.Greater(t, strings.Count(all, clearScreen), 3)
				for _, screen := range screens {
					require.Regexp(t, test.want, screen)
				}
			})
		})
	}
}

// TestEveryWithoutClearing checks the outputs that are never cleared: JSON, and a pipe, which gets the
// heading at the start of each round.
func TestEveryWithoutClearing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Delay(time.Second), nomadtest.On("members"))
		args := []string{"status", "-every", "2s", "-address", agent.URL()}

		screens, all := sampleScreens(t, 0, args...)
		assert.Equal(t, "2000-01-01T00:00:00Z\n", screens[0])
		assert.NotContains(t, all, clearScreen)

		_, all = sampleScreens(t, 80, append(args, "-json")...)
		assert.Regexp(t, `\A(\{"name":.*\}\n){4,}\z`, all)
	})
}
