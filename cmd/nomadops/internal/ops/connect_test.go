package ops

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/environment"
	"github.com/nomad-go/nomad/nomadtest"
)

// setenv sets the variables in a list of names and values for the rest of the test.
func setenv(t *testing.T, pairs ...string) {
	for i := 0; i < len(pairs); i += 2 {
		t.Setenv(pairs[i], pairs[i+1])
	}
}

// TestSameSettingsAsTheLibrary checks that nomadops and a program with nomad.FromEnvironment both
// reach the agent with each set of variables.
func TestSameSettingsAsTheLibrary(t *testing.T) {
	plain := nomadtest.New(t).Agent("server-1")
	secure := nomadtest.New(t, nomadtest.TLS())
	caFile := secure.TLSFiles().CAFile
	secureURL := secure.URL("server-1")

	nested := t.TempDir()
	pem, err := os.ReadFile(caFile)
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(filepath.Join(nested, "prod"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(nested, "prod", "ca.pem"), pem, 0o600))

	plainHost := strings.TrimPrefix(plain.URL(), "http://")
	secureHost := strings.TrimPrefix(secureURL, "https://")
	for name, env := range map[string][]string{
		"no scheme and no TLS":     {"NOMAD_ADDR", plainHost},
		"no scheme with TLS":       {"NOMAD_ADDR", secureHost, "NOMAD_CACERT", caFile},
		"verification is not off":  {"NOMAD_ADDR", plainHost, "NOMAD_SKIP_VERIFY", "false"},
		"verification is off":      {"NOMAD_ADDR", secureHost, "NOMAD_SKIP_VERIFY", "1"},
		"authority in a subfolder": {"NOMAD_ADDR", secureURL, "NOMAD_CAPATH", nested},
		"unused folder is missing": {"NOMAD_ADDR", secureURL, "NOMAD_CACERT", caFile, "NOMAD_CAPATH", nested + "x"},
		"blank variables":          {"NOMAD_ADDR", plainHost, "NOMAD_CLIENT_CERT", " ", "NOMAD_REGION", " "},
	} {
		t.Run(name, func(t *testing.T) {
			setenv(t, env...)
			client, err := nomad.NewClient(nomad.FromEnvironment())
			require.NoError(t, err)
			defer client.Close()
			_, err = client.Agent.Health(t.Context())
			require.NoError(t, err)
			assert.Equal(t, result{0, "healthy\n", ""}, runAs(t, "nomadops", "status", "-self"))
		})
	}
}

func TestSocketOfTheTaskAPI(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("it needs a symbolic link to a unix socket")
	}
	agent := nomadtest.New(t, nomadtest.Both(1, nomadtest.Socket()), nomadtest.ACLs()).Agent("both-1")
	secrets, err := os.MkdirTemp("", "a,b") // t.TempDir can be too long for the path of a socket.
	require.NoError(t, err)
	defer os.RemoveAll(secrets)
	require.NoError(t, os.Symlink(agent.SocketPath(), filepath.Join(secrets, "api.sock")))
	t.Setenv("NOMAD_SECRETS_DIR", secrets)

	// The address is checked without a request, which would go to the default address if it were wrong.
	clients, owners, err := newClients(environment.Variables{"NOMAD_TOKEN": {Value: nomadtest.ManagementToken}}, nil)
	require.NoError(t, err)
	defer closeAll(owners)
	require.Len(t, clients, 1)
	require.Equal(t, "unix://"+filepath.Join(secrets, "api.sock"), clients[0].Address())
	assert.Equal(t, result{0, "healthy\n", ""}, runAs(t, "nomadops", "status", "-self", "-token", nomadtest.ManagementToken))
}

// TestFlagReplacesItsVariable sets each variable to a value that cannot be used. The error names the
// variable, and is gone when the flag is given.
func TestFlagReplacesItsVariable(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.MutualTLS())
	files := cluster.TLSFiles()
	for _, test := range []struct{ variable, value, flag string }{
		{"NOMAD_ADDR", "ftp://127.0.0.1", "-address=" + cluster.URL("server-1")},
		{"NOMAD_TOKEN", "two words", "-token="},
		{"NOMAD_CACERT", "missing", "-ca-cert=" + files.CAFile},
		{"NOMAD_CLIENT_CERT", "missing", "-client-cert=" + files.CertFile},
		{"NOMAD_CLIENT_KEY", "missing", "-client-key=" + files.KeyFile},
		{"NOMAD_SKIP_VERIFY", "perhaps", "-tls-skip-verify=false"},
	} {
		t.Run(test.variable, func(t *testing.T) {
			setenv(t, "NOMAD_ADDR", cluster.URL("server-1"), "NOMAD_CACERT", files.CAFile,
				"NOMAD_CLIENT_CERT", files.CertFile, "NOMAD_CLIENT_KEY", files.KeyFile)
			t.Setenv(test.variable, test.value)
			got := runAs(t, "nomadops", "status", "-self")
			assert.Equal(t, 2, got.code)
			matches(t, got.log, "^nomadops: "+test.variable+": ")
			assert.Equal(t, result{0, "healthy\n", ""}, runAs(t, "nomadops", "status", "-self", test.flag))
		})
	}
}

func TestCAPathFlagIsUsedBesideNomadCACert(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.TLS())
	t.Setenv("NOMAD_CACERT", nomadtest.New(t, nomadtest.TLS()).TLSFiles().CAFile)
	got := run(t, cluster.Agent("server-1"), "status", "-self", "-ca-path", filepath.Dir(cluster.TLSFiles().CAFile))
	assert.Equal(t, result{0, "healthy\n", ""}, got)
}

func TestWrongScheme(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		wrong := strings.Replace(cluster.URL("server-2"), "http:", "https:", 1)
		for _, args := range [][]string{{"status"}, {"status", "-self"}, {"status", "-nodes"}, {"status", "-wait", "1m"}} {
			got := runAs(t, "nomadops", append(args, "-address", wrong)...)
			assert.Equal(t, result{2, "", "nomadops: " + wrong + ": the agent speaks http, not https; use an http:// address\n"}, got)
		}
		got := runAs(t, "nomadops", "status", "-address", cluster.URL("server-1")+","+wrong)
		assert.Equal(t, 1, got.code)
		assert.Contains(t, got.out+got.log, "the agent speaks http, not https; use an http:// address")
	})
}

func TestAddressTakesSchemeOfList(t *testing.T) {
	vars := environment.Variables{"NOMAD_ADDR": {Name: "-address", Value: "a.invalid:4646,https://b.invalid:4646,b.invalid:4646"}}
	clients, owners, err := newClients(vars, nil)
	require.NoError(t, err)
	defer closeAll(owners)
	require.Len(t, clients, 2)
	assert.Equal(t, "https://a.invalid:4646", clients[0].Address())
	assert.Equal(t, "https://b.invalid:4646", clients[1].Address())
}

// A Client for each address that listed all the others would take memory in the square of their number.
func TestManyAddressesShareOneClient(t *testing.T) {
	var addresses []string
	for i := range 500 {
		addresses = append(addresses, fmt.Sprintf("http://server-%d.invalid:4646", i))
	}
	clients, owners, err := newClients(environment.Variables{"NOMAD_ADDR": {Name: "-address", Value: strings.Join(addresses, ",")}}, nil)
	require.NoError(t, err)
	defer closeAll(owners)
	assert.Len(t, owners, 1)
	require.Len(t, clients, len(addresses))
	for i, client := range clients {
		assert.Equal(t, addresses[i:i+1], client.Addresses())
	}
}

// The agent of -agent takes https from -address, but speaks http.
func TestLogsEndAtWrongScheme(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plain := nomadtest.New(t).Agent("server-1")
		got := runAs(t, "nomadops", "logs", "-token", "secret", "-address", "https://nomad.invalid",
			"-agent", strings.TrimPrefix(plain.URL(), "http://"))
		assert.Equal(t, exitNoResult, got.code)
		assert.Contains(t, got.log, "the agent speaks http, not https")
		assert.Empty(t, plain.Requests())
	})
}

func TestTokenNeedsScheme(t *testing.T) {
	got := runAs(t, "nomadops", "status", "-address", "nomad.invalid:4646", "-token", "secret")
	assert.Equal(t, exitNoResult, got.code)
	matches(t, got.log, `the address "nomad.invalid:4646" has no scheme.*begin it with https://, or with http://`)
}

// TestListedServerBehindProxy reaches its first address directly, and the second only through HTTP_PROXY.
// Package http reads that variable once, so the command runs as a process.
func TestListedServerBehindProxy(t *testing.T) {
	t.Parallel()
	cluster := nomadtest.New(t, nomadtest.Servers(2))
	proxy := httptest.NewServer(cluster.Agent("server-2"))
	defer proxy.Close()
	cmd := process(t, "join", "-timeout", "5m", "-address", cluster.URL("server-1")+",http://192.0.2.1:4646", cluster.Agent("server-1").SerfAddr())
	cmd.Env = append(cmd.Env, "HTTP_PROXY="+proxy.URL, "NO_PROXY=", "no_proxy=")
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	assert.NotContains(t, string(output), "passed over")
}
