package nomad_test

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestEnvironments checks the client that the variables configure, or the exact error.
func TestEnvironments(t *testing.T) {
	pki := newPKI(t)
	folder := t.TempDir()
	empty := filepath.Join(folder, "empty.pem")
	require.NoError(t, os.WriteFile(empty, []byte("nothing\n"), 0o600))
	none := filepath.Join(folder, "none.pem")
	noFile := none + ": no such file or directory"

	for _, test := range []struct {
		name string
		env  string
		want string
		err  string
	}{
		{name: "nothing set", want: "http://127.0.0.1:4646"},
		{name: "an authority alone", env: "NOMAD_CACERT=" + pki.CAFile, want: "https://127.0.0.1:4646"},
		{name: "an authority and an address that says http", env: "NOMAD_ADDR=http://a:1 NOMAD_CACERT=" + pki.CAFile, want: "http://a:1"},
		{name: "an address", env: "NOMAD_ADDR=https://nomad:4646", want: "https://nomad:4646"},
		{name: "several addresses", env: "NOMAD_ADDR=http://a:1,b:2,", want: "http://a:1"},
		{name: "a password alone", env: "NOMAD_HTTP_AUTH=:hunter2", want: "http://127.0.0.1:4646"},
		{name: "a socket", env: "NOMAD_UNIX_ADDR=unix:///secrets/api.sock", want: "unix:///secrets/api.sock"},
		{name: "a socket's path", env: "NOMAD_UNIX_ADDR=/secrets/api.sock", want: "unix:///secrets/api.sock"},
		{name: "a socket as address", env: "NOMAD_ADDR=unix:///secrets/api.sock", want: "unix:///secrets/api.sock"},
		{name: "the address counts before the socket", env: "NOMAD_ADDR=http://a:1 NOMAD_UNIX_ADDR=/secrets/api.sock", want: "http://a:1"},
		{name: "the address hides a bad socket", env: "NOMAD_ADDR=http://a:1 NOMAD_UNIX_ADDR=x", want: "http://a:1"},
		{name: "host and port with an authority", env: "NOMAD_ADDR=a:1 NOMAD_CACERT=" + pki.CAFile, want: "https://a:1"},
		{name: "a folder of authorities", env: "NOMAD_ADDR=a:1 NOMAD_CAPATH=" + filepath.Dir(pki.CAFile), want: "https://a:1"},
		{name: "a certificate", env: "NOMAD_ADDR=a:1 NOMAD_CLIENT_CERT=" + pki.CertFile + " NOMAD_CLIENT_KEY=" + pki.KeyFile, want: "https://a:1"},
		{name: "a server's name", env: "NOMAD_ADDR=a:1 NOMAD_TLS_SERVER_NAME=server.global.nomad", want: "https://a:1"},
		{name: "no verification", env: "NOMAD_ADDR=a:1 NOMAD_SKIP_VERIFY=1", want: "https://a:1"},
		{name: "verification", env: "NOMAD_ADDR=a:1 NOMAD_SKIP_VERIFY=false", want: "http://a:1"},
		{name: "a user alone", env: "NOMAD_HTTP_AUTH=ops", want: "http://127.0.0.1:4646"},

		{name: "a bad address", env: "NOMAD_ADDR=nowhere", err: `NOMAD_ADDR: "nowhere": ` + forms},
		{name: "a password in the address", env: "NOMAD_ADDR=http://ops:hunter2@a:1", err: `NOMAD_ADDR: the address has a user or password in it: use WithBasicAuth or NOMAD_HTTP_AUTH`},
		{name: "a bad socket", env: "NOMAD_UNIX_ADDR=api.sock", err: `NOMAD_UNIX_ADDR: "unix://api.sock": ` + forms},
		{name: "a token with a control character", env: "NOMAD_TOKEN=hunter\a2", err: "NOMAD_TOKEN: want the secret ID of a token, this is binary, such as DER"},
		{name: "a port with a digit too many", env: "NOMAD_ADDR=http://a:464646", err: "NOMAD_ADDR: the port is not a number from 1 to 65535: " + forms},
		{name: "no authority", env: "NOMAD_CACERT=" + none, err: "NOMAD_CACERT: open " + noFile},
		{name: "an empty authority", env: "NOMAD_CACERT=" + empty, err: "NOMAD_CACERT: " + empty + ": want a PEM certificate"},
		{name: "no folder", env: "NOMAD_CAPATH=" + none, err: "NOMAD_CAPATH: open " + noFile},
		{name: "an empty folder", env: "NOMAD_CAPATH=" + folder, err: "NOMAD_CAPATH: no file in " + folder + " can be read and has a PEM certificate"},
		{name: "a certificate without key", env: "NOMAD_CLIENT_CERT=" + pki.CertFile, err: "NOMAD_CLIENT_KEY: want a PEM key, this is empty"},
		{name: "a key without certificate", env: "NOMAD_CLIENT_KEY=" + pki.KeyFile, err: "NOMAD_CLIENT_CERT: want a PEM certificate, this is empty"},
		{name: "no certificate", env: "NOMAD_CLIENT_CERT=" + none + " NOMAD_CLIENT_KEY=" + pki.KeyFile, err: "NOMAD_CLIENT_CERT: open " + noFile},
		{name: "no key", env: "NOMAD_CLIENT_CERT=" + pki.CertFile + " NOMAD_CLIENT_KEY=" + none, err: "NOMAD_CLIENT_KEY: open " + noFile},
		{name: "not a certificate", env: "NOMAD_CLIENT_CERT=" + empty + " NOMAD_CLIENT_KEY=" + pki.KeyFile, err: "NOMAD_CLIENT_CERT: " + empty + ": want a PEM certificate"},
		{name: "neither true nor false", env: "NOMAD_SKIP_VERIFY=perhaps", err: `NOMAD_SKIP_VERIFY: "perhaps" is neither true nor false`},
		{name: "two at once", env: "NOMAD_ADDR=nowhere NOMAD_SKIP_VERIFY=perhaps", err: `NOMAD_ADDR: "nowhere": ` + forms + "\n" + `nomad: NOMAD_SKIP_VERIFY: "perhaps" is neither true nor false`},
	} {
		t.Run(test.name, func(t *testing.T) {
			clearEnvironment(t)
			for _, pair := range strings.Split(test.env, " ") {
				if name, value, ok := strings.Cut(pair, "="); ok {
					t.Setenv(name, value)
				}
			}
			client, err := nomad.NewClient(nomad.FromEnvironment())
			if test.err != "" {
				require.EqualError(t, err, "nomad: "+test.err)
				assert.NotContains(t, err.Error(), "hunter2")
				return
			}
			require.NoError(t, err)
			defer client.Close()
			assert.Equal(t, "nomad.Client("+test.want+")", client.String())
		})
	}
}

// TestEnvironmentReplacesTLS checks that NOMAD_SKIP_VERIFY=false, which alone is no reason for https, replaces earlier
// options for TLS as the other variables do.
func TestEnvironmentReplacesTLS(t *testing.T) {
	clearEnvironment(t)
	t.Setenv("NOMAD_SKIP_VERIFY", "false")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "[]") }))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	server.StartTLS()
	defer server.Close()
	for name, opt := range map[string]nomad.Option{
		"WithTLS":       nomad.WithTLS(nomad.TLS{SkipVerify: true}),
		"WithTLSConfig": nomad.WithTLSConfig(&tls.Config{InsecureSkipVerify: true}),
	} {
		t.Run(name, func(t *testing.T) {
			address := nomad.WithAddress(server.Listener.Addr().String())
			client, err := nomad.NewClient(address, opt, nomad.FromEnvironment())
			require.NoError(t, err)
			defer client.Close()
			assert.Contains(t, client.String(), "https://")
			_, err = client.Agent.Servers(t.Context())
			assert.ErrorContains(t, err, "unknown authority")

			client, err = nomad.NewClient(address, nomad.FromEnvironment(), opt)
			require.NoError(t, err)
			defer client.Close()
			_, err = client.Agent.Servers(t.Context())
			assert.NoError(t, err)
			_, err = client.With(nomad.FromEnvironment())
			assert.ErrorContains(t, err, "FromEnvironment with TLS variables")
		})
	}
}

// TestEnvironmentNeedsOption checks that NewClient ignores the environment without FromEnvironment.
func TestEnvironmentNeedsOption(t *testing.T) {
	t.Setenv("NOMAD_ADDR", "nowhere")
	client, err := nomad.NewClient()
	require.NoError(t, err)
	assert.Equal(t, "nomad.Client("+nomad.DefaultAddress+")", client.String())
}

// TestTaskAddress configures a client in a task. Before Nomad 1.10.3, no variable has the address of the task API.
func TestTaskAddress(t *testing.T) {
	clearEnvironment(t)
	folder := t.TempDir()
	t.Setenv("NOMAD_SECRETS_DIR", folder)
	address := func() string {
		client, err := nomad.NewClient(nomad.FromEnvironment())
		require.NoError(t, err)
		defer client.Close()
		return client.Address()
	}
	assert.Equal(t, nomad.DefaultAddress, address(), "before Nomad 1.5 there is no task API")
	require.NoError(t, os.WriteFile(filepath.Join(folder, "api.sock"), nil, 0o600))
	assert.Equal(t, nomad.DefaultAddress, address(), "the task API requires a token")
	require.NoError(t, os.WriteFile(filepath.Join(folder, "nomad_token"), []byte("a-token"), 0o600))
	assert.Equal(t, "unix://"+folder+"/api.sock", address())
	require.NoError(t, os.Remove(filepath.Join(folder, "nomad_token")))
	t.Setenv("NOMAD_TOKEN", "a-token")
	assert.Equal(t, "unix://"+folder+"/api.sock", address())
	t.Setenv("NOMAD_ADDR", "http://a:1")
	assert.Equal(t, "http://a:1", address())
}
