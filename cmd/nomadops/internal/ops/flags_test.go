package ops

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/nomadtest"
)

// eachValueFlag calls test for every flag of every subcommand that takes a value.
func eachValueFlag(test func(subcommand, name, usage string)) {
	for _, sub := range subcommands(new(program)) {
		for _, flag := range sub.Flags {
			if withValue, ok := flag.(*valueFlag); ok {
				test(sub.Name, "-"+flag.Names()[0], withValue.GetUsage())
			}
		}
	}
}

// inUntouchedCluster runs a test in an empty folder, and checks that it sends no request and writes no file.
func inUntouchedCluster(t *testing.T, test func(t *testing.T)) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1, nomadtest.GossipKey(randomGossipKey()))).Agent("server-1")
		t.Setenv("NOMAD_ADDR", agent.URL())
		test(t)
		assert.Empty(t, agent.Requests())
		files, err := os.ReadDir(".")
		require.NoError(t, err)
		assert.Empty(t, files)
	})
}

func TestHelpAndVersionRunNothing(t *testing.T) {
	inUntouchedCluster(t, func(t *testing.T) {
		eachValueFlag(func(subcommand, name, _ string) {
			assert.Equal(t, runAs(t, "nomadops", "help", subcommand), runAs(t, "nomadops", "help", subcommand, name))
			assert.Equal(t, 2, runAs(t, "nomadops", "version", subcommand, name).code)
		})
		assert.Contains(t, runAs(t, "nomadops", "help", "join", "--", "127.0.0.1:1").out, "usage: nomadops join")
		for _, flag := range []string{"-v", "-version", "--version", "-v=true"} {
			want := result{2, "", "nomadops: " + flag + " prints the version, and takes no arguments (see -h)\n"}
			assert.Equal(t, want, runAs(t, "nomadops", flag, "status"))
			assert.Equal(t, runAs(t, "nomadops", "version"), runAs(t, "nomadops", flag))
		}
		assert.Equal(t, runAs(t, "nomadops", "-h"), runAs(t, "nomadops", "version", "-h"))
		matches(t, runAs(t, "nomadops", "help", "--generate-shell-completion").out, "^rotate-key$")
	})
}

func TestEmptyValuesAreRefused(t *testing.T) {
	inUntouchedCluster(t, func(t *testing.T) {
		var allowed []string
		eachValueFlag(func(subcommand, name, usage string) {
			if strings.Contains(usage, `""`) {
				allowed = append(allowed, name)
				return
			}
			want := result{2, "", "nomadops: " + name + " has an empty value; give one, or leave the flag out\n"}
			for _, args := range [][]string{{name, ""}, {name + "="}, {name, " \r"}, {name, ","}} {
				assert.Equal(t, want, runAs(t, "nomadops", append([]string{subcommand}, args...)...), args)
			}
		})
		assert.Equal(t, []string{"-grep", "-token"}, slices.Compact(slices.Sorted(slices.Values(allowed))))
		assert.Equal(t, 2, runAs(t, "nomadops", "logs", "-server-id", "server-1", "-server-id", "").code)
	})
}

func TestFlagInPlaceOfPath(t *testing.T) {
	inUntouchedCluster(t, func(t *testing.T) {
		for _, line := range []string{
			"rotate-key -out -keep", "rotate-key -key-file -keep", "diff -write -f", "diff -baseline -all", "profile -o -f",
			"bundle -o -json", "exporter -token-file -once", "status -ca-cert -json", "status -ca-path -json",
			"status -client-cert -json", "status -client-key -----BEGIN",
		} {
			args := strings.Fields(line)
			want := "nomadops: " + args[1] + " wants a path, but its value begins with -; if that is the name, put ./ before it\n"
			assert.Equal(t, result{2, "", want}, runAs(t, "nomadops", args...))
		}
	})
	synctest.Test(t, func(t *testing.T) {
		got := runAs(t, "nomadops", "rotate-key", "-demo", "-out", "./-keep")
		assert.Zero(t, got.code, got.log)
		assert.FileExists(t, "-keep")
	})
}

// A script has written "-token $T -nodes", and T is empty.
func TestFlagInPlaceOfValue(t *testing.T) {
	inUntouchedCluster(t, func(t *testing.T) {
		eachValueFlag(func(subcommand, name, _ string) {
			if name == "-grep" {
				return
			}
			for _, next := range []string{"-json", "--json", "-wait=5m", "-f", "--"} {
				got := runAs(t, "nomadops", subcommand, name, next)
				assert.Equal(t, 2, got.code, "%s %s %s", subcommand, name, next)
				matches(t, got.log, "^nomadops: "+name+" wants a (path|value), but ")
			}
		})
		want := "nomadops: -token wants a value, but what follows it looks like a flag; give a value, or leave -token out\n"
		assert.Equal(t, result{2, "", want}, runAs(t, "nomadops", "rotate-key", "-out", "key", "-token", "-keep"))
	})
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.LogFile()).Agent("server-1")
		got := run(t, agent, "logs", "-since", "1m", "-follow=false", "-grep", "-web")
		assert.Zero(t, got.code, got.log)
	})
}

func TestKeyInPlaceOfPath(t *testing.T) {
	inUntouchedCluster(t, func(t *testing.T) {
		key := randomGossipKey()
		for _, args := range [][]string{{"-key-file", key}, {"-key-file", key[:40]}, {key}} {
			got := runAs(t, "nomadops", append([]string{"rotate-key"}, args...)...)
			assert.Equal(t, 2, got.code)
			matches(t, got.log, "-key-file: want the path of a file, not its content|looks like a gossip key")
			assert.NotContains(t, got.log, key[:20])
		}
	})
}

func TestSwitchThatIsTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(1)).Agent("server-1")
		for _, line := range []string{
			"status -self -json=false -quiet", "status -self -nodes=false -https=false", "status -self -demo=false",
			"exporter -once -json=false", "diff -f=false",
		} {
			got := run(t, agent, strings.Fields(line)...)
			assert.Zero(t, got.code, line)
			assert.NotContains(t, got.log, "warning", line)
		}
		assert.Contains(t, run(t, agent, "status", "-self", "-nodes=true").log, "cannot be used together")
		assert.Contains(t, run(t, agent, "status", "-all-checked=false").log, "requires -wait")
	})
}
