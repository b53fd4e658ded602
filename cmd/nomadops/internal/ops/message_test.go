package ops

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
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

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestWrongSettings names the flag or variable that cannot be used, and nothing of the library.
func TestWrongSettings(t *testing.T) {
	files := nomadtest.New(t, nomadtest.MutualTLS()).TLSFiles()
	t.Setenv("NOMAD_ADDR", "http://127.0.0.1:1")
	empty := filepath.Join(t.TempDir(), "empty")
	require.NoError(t, os.WriteFile(empty, nil, 0o600))
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"-ca-cert", empty + "x"}, `-ca-cert: open \S+: `},
		{[]string{"-ca-path", t.TempDir()}, `-ca-path: no file in `},
		{[]string{"-client-cert", files.CertFile}, `-client-cert \(NOMAD_CLIENT_CERT\) and -client-key \(NOMAD_CLIENT_KEY\) must be set together$`},
		{[]string{"-client-cert", files.CertFile, "-client-key", empty}, `-client-key: \S+: want a PEM key, this is empty$`},
		{[]string{"-client-cert", empty, "-client-key", files.KeyFile}, `-client-cert: \S+: want a PEM certificate`},
		{[]string{"-token", "two words"}, `-token: want the secret ID of a token, this is several words$`},
		{[]string{"-address", ","}, `-address has an empty value`},
		{[]string{"-address", "http://me:hunter,2@127.0.0.1:1"}, `-address: the user or password in the address is malformed: `},
		{[]string{"-address", "http://me:hunter2@127.0.0.1:1,http://you:hunter2@127.0.0.1:2"}, `-address: the addresses have different users`},
		{[]string{"-address", "ftp://127.0.0.1"}, `-address: "ftp://127.0.0.1": want http`},
	} {
		got := runAs(t, "nomadops", append([]string{"status"}, test.args...)...)
		assert.Equal(t, 2, got.code)
		matches(t, got.log, "^nomadops: "+test.want)
		assert.NotContains(t, got.log, "hunter")
	}
}

func TestPasswordInTheAddress(t *testing.T) {
	agent := nomadtest.New(t).Agent("server-1")
	target, err := url.Parse(agent.URL())
	require.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "me" || password != "hunter,2" {
			http.Error(w, "Authorization Required", http.StatusUnauthorized)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	t.Setenv("NOMAD_HTTP_AUTH", "me:older")
	for password, code := range map[string]int{"hunter%2C2": 0, "hunter3": 2} {
		t.Setenv("NOMAD_ADDR", strings.Replace(proxy.URL, "://", "://me:"+password+"@", 1))
		got := runAs(t, "nomadops", "status", "-self", "-json")
		assert.Equal(t, code, got.code, got.log)
		assert.NotContains(t, got.out+got.log, "hunter")
	}
}

// TestFailedRequests has the errors of real requests, so that it fails if their meaning no longer reaches the user.
func TestFailedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.MutualTLS())
		agent, files := cluster.Agent("server-1"), cluster.TLSFiles()
		trusting := []string{"-ca-cert", files.CAFile}
		all := slices.Concat(trusting, []string{"-client-cert", files.CertFile, "-client-key", files.KeyFile})
		says := func(want string, args ...string) {
			t.Helper()
			got := run(t, agent, append([]string{"status"}, args...)...)
			assert.Equal(t, 2, got.code)
			matches(t, got.log, "^nomadops: "+agent.URL()+": "+want+"$")
		}
		says(`the agent's certificate is signed by an unknown authority; set -ca-cert or NOMAD_CACERT`)
		says(`the agent rejected the TLS handshake \(tls: certificate required\); check -client-cert and -client-key, .*`, trusting...)
		says(`x509: certificate is valid for .*; set -tls-server-name or NOMAD_TLS_SERVER_NAME .*`, append(all, "-tls-server-name", "other")...)
		assert.Zero(t, runAs(t, "nomadops", append([]string{"status", "-address", agent.URL() + ","}, all...)...).code, "a comma at the end")

		page := agent.Inject(nomadtest.Status(401, "<html><title>401 Authorization Required</title></html>"))
		says(`a proxy refused the request \(401 Unauthorized\); check the user and password in NOMAD_HTTP_AUTH=user:password or in the address, `+
			`or the proxy's token in -header`, all...)
		page.Remove()
		page = agent.Inject(nomadtest.Status(403, "<html>denied</html>"))
		says(`a proxy refused the request \(403 Forbidden\); if it needs a header, use -header`, all...)
		page.Remove()
		page = agent.Inject(nomadtest.Status(502, "<html>oops</html>"))
		says(`a proxy or another program responded with a web page \(502 Bad Gateway\); check the address, .*`, all...)
		page.Remove()

		time.Sleep(11 * 365 * 24 * time.Hour)
		says(`the agent's certificate expired on 2010-01-01T\S+`, all...)
		agent.Stop()
		says(`connection refused`, all...)
	})
}

// TestWrappedErrors keeps the words around the error of a request.
func TestWrappedErrors(t *testing.T) {
	agent := nomadtest.New(t).Agent("server-1")
	agent.Inject(nomadtest.Status(500, "broken"))
	_, err := agent.Client().Agent.Members(t.Context())
	err = fmt.Errorf("region eu: %w: try again", err)
	assert.Equal(t, "region eu: "+agent.URL()+": broken: try again", explain(err))
	assert.Equal(t, "region eu: broken: try again", explainBriefly(err))
}

// TestProxyIsDown checks that the message blames the proxy and not the agent. The command runs in a
// process of its own, because net/http reads the proxy variables only once.
func TestProxyIsDown(t *testing.T) {
	for _, proxyScheme := range []string{"http", "socks5"} {
		for _, address := range []string{"http://a.test:4646", "https://a.test:4646"} {
			t.Run(proxyScheme+" proxy for "+address, func(t *testing.T) {
				proxyHost := strings.TrimPrefix(refusingAddress(t), "http://")
				proxy := proxyScheme + "://ops:hunter2@" + proxyHost
				cmd := process(t, "status", "-address", address)
				cmd.Env = append(cmd.Env, "HTTP_PROXY="+proxy, "HTTPS_PROXY="+proxy, "NO_PROXY=", "no_proxy=")
				output, err := cmd.CombinedOutput()
				assert.Error(t, err)
				assert.Contains(t, string(output), "cannot connect to the proxy in HTTP_PROXY or HTTPS_PROXY")
				assert.Contains(t, string(output), proxyHost)
				assert.NotContains(t, string(output), "hunter2")
			})
		}
	}
}

// TestAgentBecomesFull checks that an agent which reaches its connection limit during a check is
// reported as full, and not merely as slow.
func TestAgentBecomesFull(t *testing.T) {
	for _, subcommand := range []string{"status", "diff"} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1")
			time.AfterFunc(450*time.Millisecond, func() { agent.Inject(testkit.RefuseConnection) })
			got := run(t, agent, subcommand)
			assert.Equal(t, 1, got.code, subcommand)
			matches(t, got.out, "when asked through server-1.global: .*too many requests")
		})
	}
}
