package ops

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/docs"
)

// helpText returns what a program prints for a command line that asks for help.
func helpText(t *testing.T, args ...string) string {
	t.Helper()
	got := runAs(t, "nomadops", args...)
	require.Zero(t, got.code, got.log)
	require.Empty(t, got.log)
	return got.out
}

// lineNumber returns the number of the first line that begins with a prefix, or 0 if there is none.
func lineNumber(text, prefix string) int {
	return 1 + slices.IndexFunc(strings.Split(text, "\n"), func(line string) bool {
		return strings.HasPrefix(line, prefix)
	})
}

// unwrapped returns a text on one line, so that a test does not depend on where its lines break.
func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

// TestHelpBeginsWithExamples checks that a reader reaches the examples and the flags quickly.
func TestHelpBeginsWithExamples(t *testing.T) {
	for _, sub := range subcommands(new(program)) {
		t.Run(sub.Name, func(t *testing.T) {
			for _, args := range [][]string{{sub.Name, "-h"}, {"help", sub.Name}} {
				help := helpText(t, args...)
				example := lineNumber(help, "    nomadops "+sub.Name)
				flags := lineNumber(help, "flags:")
				assert.LessOrEqual(t, example, 14, args)
				assert.LessOrEqual(t, flags, 42, args)
				assert.Less(t, example, flags, args)

				// Only the title, the usage and the purpose come before the examples.
				paragraphs := strings.Split(help, "\n\n")
				assert.Regexp(t, `^[A-Z]`, paragraphs[2], args)
				assert.Regexp(t, `^    nomadops `+sub.Name, paragraphs[3], args)
			}
		})
	}
}

// TestHelpKeepsWarnings checks that the ACL capabilities and the warnings about harm or secrets are
// in the output of -h, and not only in the details.
func TestHelpKeepsWarnings(t *testing.T) {
	warnings := map[string][]string{
		"status": {
			"needs node:read and operator:read, and is sent to every server",
			"The ACL token needs node:read. Neither the token nor the headers of -header are sent to a node",
			"This needs no token",
			"NO LEADER only if at least half",
			"on the smaller side of a partition, so check the other servers before an outage recovery",
			"Every server must be checked at its own address",
			"If you list several addresses, leave out load balancers",
			"reserves nothing, so run only one restart or replacement in a region at a time",
			"call it only after the last server has really stopped",
			"A region's only server is never safe to stop",
			"set -region to the region that you are restarting",
		},
		"watch": {"needs the same addresses and ACL token as nomadops status"},
		"logs": {
			"needs agent:read and node:read",
			"Read a stored log to its end",
			"can cost this machine one of its 100 connections to that agent",
		},
		"diff": {
			"needs node:read and agent:read, and is sent to every server",
			"Look through a baseline before you share it",
		},
		"join": {
			"needs node:read and, from Nomad 2.1 on, agent:write",
			"Joining two clusters that have the same region name can replace the data of one",
		},
		"remove": {
			"needs node:read and agent:write. It is sent to every server",
			"It cannot tell a dead server from one that hangs",
		},
		"bundle": {
			"needs agent:write, node:read and operator:read, and list-jobs and read-job in all namespaces",
			"needs three to six times the size of the collected data in memory",
			"Set -since to a time before the incident began",
			"copy the rotated log files from that machine",
			"These secrets are redacted in all documents and logs: - the ACL token",
			"Values of -header are redacted if they have at least 7 characters",
			"Look through a bundle before you share it. It can still show a secret",
			"Rarely, it shows the rest of a journal's entry",
		},
		"profile": {"needs agent:write and agent:read, and also node:read"},
		"rotate-key": {
			"needs agent:write and node:read. It is sent to every server",
			"Run it on one host only",
			"cannot notice a rotation that is resumed at the same time",
			"always rotates the key in all regions",
			"it can overlook a server",
			"Before you start a server that has missed a rotation",
		},
		"exporter": {
			"needs node:read, operator:read and agent:read, and is sent to every server",
			"there is no access control",
		},
	}
	for _, sub := range subcommands(new(program)) {
		help := unwrapped(helpText(t, sub.Name, "-h"))
		assert.NotEmpty(t, warnings[sub.Name], sub.Name)
		for _, warning := range warnings[sub.Name] {
			assert.Contains(t, help, warning, sub.Name)
		}
	}
}

// TestHelpHasWholeManual checks that nomadops help prints each line of a subcommand's section, apart
// from sample output and metrics, and that -h says so if it prints less.
func TestHelpHasWholeManual(t *testing.T) {
	for _, sub := range subcommands(new(program)) {
		t.Run(sub.Name, func(t *testing.T) {
			short := helpText(t, sub.Name, "-h")
			long := helpText(t, "help", sub.Name)
			_, manual, found := strings.Cut(docs.Nomadops, "\n## "+sub.Name+": ")
			require.True(t, found)
			manual, _, _ = strings.Cut(manual, "\n## ")

			isSample := false
			for line := range strings.Lines(manual) {
				if heading, ok := strings.CutPrefix(line, "### "); ok {
					isSample = strings.HasPrefix(heading, "Output of ") || heading == "Metrics\n"
					line = strings.TrimSpace(heading) + ":\n"
				}
				if !isSample {
					assert.Contains(t, long, line)
				}
			}
			assert.NotRegexp(t, "(?m)^(#|```|\\|)", long)
			assert.NotRegexp(t, `(?m)^.{81}`, long)

			pointer := "\nFor more details, run nomadops help " + sub.Name + ".\n"
			assert.NotContains(t, long, pointer)
			assert.Equal(t, short != long, strings.Contains(short, pointer))
			assert.True(t, strings.HasPrefix(long, strings.Replace(short, pointer, "", 1)),
				"the details follow the text of -h")
		})
	}
}
