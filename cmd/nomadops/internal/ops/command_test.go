package ops

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// A flagTrial runs one command line with different common flags. In that line, ADDRESS stands for the
// address of the first server, and FILE for a new file.
type flagTrial struct {
	t    *testing.T
	line string

	// log collects what the runs have printed to standard error.
	log string

	runs int
}

// An outcome is what a run did, without the parts that differ between any two runs.
type outcome struct {
	code       int
	printsJSON bool

	// paths lists the endpoints that were requested from the agent at -address.
	paths string
}

// expand splits a command line into words, and then replaces placeholders, as strings.NewReplacer does.
func expand(line string, oldnew ...string) []string {
	words := strings.Fields(line)
	for i, word := range words {
		words[i] = strings.NewReplacer(oldnew...).Replace(word)
	}
	return words
}

// cluster returns a new cluster with one client agent and the servers that the options describe.
func (f *flagTrial) cluster(options ...nomadtest.Option) *nomadtest.Cluster {
	cluster := nomadtest.New(f.t, append(options, nomadtest.ClientAgents(1), nomadtest.Debug(), nomadtest.LogFile(),
		nomadtest.GossipKey(randomGossipKey()))...)
	cluster.Agent("client-1").Log("info", "client", "started")
	return cluster
}

// run runs the command line with more flags at the first server of a cluster.
func (f *flagTrial) run(cluster *nomadtest.Cluster, flags ...string) outcome {
	agent := cluster.Agent("server-1")
	if strings.HasSuffix(f.line, " gone") {
		// Each run needs a server to remove, and a quorum without it.
		f.runs++
		cluster.AddServer(fmt.Sprint("spare-", f.runs))
		cluster.AddServer(fmt.Sprint("gone-", f.runs)).Leave()
	}
	earlier := len(agent.Requests())
	args := expand(f.line, "ADDRESS", agent.URL(), "FILE", filepath.Join(f.t.TempDir(), "file"), "gone", fmt.Sprint("gone-", f.runs))
	// The time limit ends the subcommands that would run forever.
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
	defer cancel()
	var out, log buffer
	code := Run(ctx, slices.Concat(args, flags, []string{"-address", agent.URL()}), &out, &log)
	f.log += log.String()

	paths := map[string]bool{}
	for _, request := range agent.Requests()[earlier:] {
		paths[request.Path] = true
	}
	firstLine, _, _ := strings.Cut(out.String(), "\n")
	return outcome{code, json.Valid([]byte(firstLine)), strings.Join(slices.Sorted(maps.Keys(paths)), " ")}
}

// changes reports whether a run with the flags has another outcome than a run without them.
func (f *flagTrial) changes(flags ...string) bool {
	cluster := f.cluster(nomadtest.Servers(1))
	cluster.Agent("server-1").Inject(nomadtest.Delay(time.Millisecond))
	return f.run(cluster) != f.run(cluster, flags...)
}

// sends reports whether a run with the flags sends a certain request.
func (f *flagTrial) sends(isWanted func(nomadtest.Request) bool, flags ...string) bool {
	cluster := f.cluster(nomadtest.Servers(1))
	f.run(cluster, flags...)
	return slices.ContainsFunc(cluster.Agent("server-1").Requests(), isWanted)
}

// findsSecondServer reports whether a run with the flags reaches a server that is not in -address,
// and whose port is given with -port.
func (f *flagTrial) findsSecondServer(flags ...string) bool {
	cluster := f.cluster(nomadtest.Servers(2))
	second, err := url.Parse(cluster.URL("server-2"))
	require.NoError(f.t, err)
	f.run(cluster, append(flags, "-port", second.Port())...)
	return len(cluster.Agent("server-2").Requests()) > 0
}

// fixesHandshake reports whether the flags in with get through to a cluster that has mutual TLS,
// whereas those in without do not. The words CA, FOLDER, CERT and KEY stand for the cluster's files.
func (f *flagTrial) fixesHandshake(without, with string) bool {
	cluster := f.cluster(nomadtest.Servers(1), nomadtest.MutualTLS())
	files := cluster.TLSFiles()
	folder := f.t.TempDir()
	authority, err := os.ReadFile(files.CAFile)
	require.NoError(f.t, err)
	require.NoError(f.t, os.WriteFile(filepath.Join(folder, "ca.pem"), authority, 0o600))
	connects := func(line string) bool {
		flags := expand(line, "CA", files.CAFile, "FOLDER", folder, "CERT", files.CertFile, "KEY", files.KeyFile)
		return f.run(cluster, flags...).paths != ""
	}
	return !connects(without) && connects(with)
}

// flagEffects has a function for each common flag but -demo, which reports whether it has an effect.
var flagEffects = func() map[string]func(*flagTrial) bool {
	const pair = "-client-cert CERT -client-key KEY"
	handshake := func(without, with string) func(*flagTrial) bool {
		return func(f *flagTrial) bool { return f.fixesHandshake(without, with) }
	}
	return map[string]func(*flagTrial) bool{
		"address": func(f *flagTrial) bool { return f.sends(func(nomadtest.Request) bool { return true }) },
		"timeout": func(f *flagTrial) bool { return f.changes("-timeout", "1us") },
		"json":    func(f *flagTrial) bool { return f.changes("-json") },
		"region":  func(f *flagTrial) bool { return f.changes("-region", "unknown") },
		"port":    func(f *flagTrial) bool { return f.findsSecondServer() },
		"https":   func(f *flagTrial) bool { return f.findsSecondServer() != f.findsSecondServer("-https") },
		"token": func(f *flagTrial) bool {
			return f.sends(func(r nomadtest.Request) bool { return r.Token.Reveal() == "typed" }, "-token", "typed")
		},
		"header": func(f *flagTrial) bool {
			return f.sends(func(r nomadtest.Request) bool { return r.Header.Get("X-A") == "b" }, "-header", "X-A: b")
		},
		"ca-cert":         handshake(pair, pair+" -ca-cert CA"),
		"ca-path":         handshake(pair, pair+" -ca-path FOLDER"),
		"tls-skip-verify": handshake(pair, pair+" -tls-skip-verify"),
		"client-cert":     handshake("-ca-cert CA", pair+" -ca-cert CA"),
		"client-key":      handshake("-ca-cert CA -client-cert CERT", pair+" -ca-cert CA"),
		"tls-server-name": func(f *flagTrial) bool {
			// The name must be one that the certificate lacks, because the right one is not needed.
			return f.fixesHandshake(pair+" -ca-cert CA -tls-server-name other.invalid", pair+" -ca-cert CA")
		},
	}
}()

// TestCommonFlags tries each common flag at each subcommand. A flag either has an effect, or causes a
// warning.
func TestCommonFlags(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs the subcommands a few hundred times")
	}
	rows := []struct {
		line   string
		unused []string // the common flags that have no effect
	}{
		{"status", nil},
		{"status -self", []string{"region", "port", "https"}},
		{"status -nodes", []string{"port", "https"}},
		{"watch", nil},
		{"logs -since 1h", nil},
		{"logs -since 1h -self", []string{"region", "port", "https"}},
		{"logs -since 1h -agent ADDRESS", []string{"region", "port", "https"}},
		{"logs -since 1h -node-id client-1", []string{"port", "https"}},
		{"logs -since 1h -node-id client-1 -server-id all -self", nil},
		{"diff", nil},
		{"join -expect 1", []string{"port", "https"}},
		{"remove -all-checked=false gone", nil},
		{"bundle -o FILE -duration 0 -pprof-duration 0", nil},
		{"bundle -o FILE -duration 0 -pprof-duration 0 -server-id none", []string{"port", "https"}},
		{"profile -type threadcreate -o FILE", []string{"port", "https"}},
		{"profile -type threadcreate -o FILE -node-id client-1", []string{"port", "https"}},
		{"profile -type threadcreate -o FILE -server-id leader", nil},
		{"profile -type threadcreate -o -", []string{"json", "port", "https"}},
		{"rotate-key -key-file key -keep", []string{"region"}},
		{"exporter -once", []string{"json"}},
		{"exporter -once -token-file token", []string{"json", "token"}},
	}
	var common flagSet
	new(commonOptions).bindCommonFlags(&common, time.Second)
	for _, flag := range common.flags {
		if name := flag.Names()[0]; name != "demo" {
			assert.Contains(t, flagEffects, name)
		}
	}

	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("key", []byte(randomGossipKey()), 0o600))
	require.NoError(t, os.WriteFile("token", []byte("stored"), 0o600))
	isTried := map[string]bool{}
	for i, row := range rows {
		names := slices.Sorted(maps.Keys(flagEffects))
		sub, _, _ := strings.Cut(row.line, " ")
		if isTried[sub] {
			// The remaining flags only set up the connection, so one row for each subcommand is enough.
			names = []string{"json", "region", "port", "https", "token"}
		}
		isTried[sub] = true
		for j, name := range names {
			if !sample.All() && (i+j)%4 != 0 {
				continue
			}
			t.Run(row.line+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					trial := &flagTrial{t: t, line: row.line}
					isUnused := slices.Contains(row.unused, name)
					assert.Equal(t, !isUnused, flagEffects[name](trial), "whether it has an effect\n%s", trial.log)
					warns := strings.Contains(trial.log, "nomadops: warning: -"+name+" has no effect ")
					assert.Equal(t, isUnused, warns, "whether there is a warning\n%s", trial.log)
				})
			})
		}
	}
	for _, sub := range subcommands(new(program)) {
		assert.True(t, isTried[sub.Name], "add a row for %s", sub.Name)
	}
}

// TestCredentialsWithDemo checks that each subcommand uses the simulated cluster with -demo, and warns
// of the flags that only a real cluster needs.
func TestCredentialsWithDemo(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("token", []byte("stored"), 0o600))
	// The warnings come first, so the subcommands need not run.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	logOf := func(args ...string) string {
		var log buffer
		Run(ctx, append(args, "-demo"), new(buffer), &log)
		return log.String()
	}
	flags := []string{
		"-token=a", "-header=X-A: b", "-ca-cert=a", "-ca-path=a", "-client-cert=a", "-client-key=a",
		"-tls-server-name=a", "-tls-skip-verify",
	}
	for _, sub := range subcommands(new(program)) {
		args := append([]string{sub.Name}, flags...)
		if sub.Name == "exporter" {
			args = append(args, "-token-file=token", "-once")
		}
		log := logOf(args...)
		assert.Contains(t, log, "-demo: using a simulated cluster", sub.Name)
		for _, arg := range args[1:] {
			if name, _, _ := strings.Cut(arg, "="); name != "-once" {
				assert.Contains(t, log, "warning: "+name+" has no effect with -demo\n", sub.Name)
			}
		}
	}

	t.Setenv("NOMAD_TOKEN", "a")
	t.Setenv(headerVariable, "X-A: b")
	assert.NotContains(t, logOf("logs", "-self"), "warning")
	assert.Contains(t, logOf("logs", "-self", "-region", "eu"), "warning: -region has no effect with -self\n")
}
