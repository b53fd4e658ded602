package nomadtest_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
	"github.com/nomad-go/nomad/nomadtest"
)

// exchange sends a request without a client, and returns the status, the content type and the body of the response. It
// does not read streams.
func exchange(t *testing.T, method, url, header, value string) (status, contentType, body string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	require.NoError(t, err)
	request.Header.Set(header, value)
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	require.NoError(t, err)
	defer response.Body.Close()
	if !strings.Contains(url, "/monitor") || response.StatusCode != http.StatusOK {
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		body = string(text)
	}
	return response.Status[:3], response.Header.Get("Content-Type"), body
}

// TestTokens sends each kind of token to agents with ACLs and compares the responses with those of real agents.
func TestTokens(t *testing.T) {
	table, err := os.ReadFile("testdata/acl-2.0.5.txt")
	require.NoError(t, err)
	cluster := start(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs())
	server, node := cluster.Agent("server-1"), cluster.Agent("client-1")
	here := strings.NewReplacer("{node}", node.NodeID(), "{server}", server.MemberName(), "{rpc}", server.RPCAddr())
	types := map[string]string{"text": "text/plain; charset=utf-8", "json": "application/json", "none": ""}
	for row := range strings.Lines(string(table)) {
		if strings.HasPrefix(row, "#") {
			continue
		}
		column := strings.Split(strings.TrimSuffix(row, "\n"), "|")
		role, wantStatus, wantType, want := column[0], column[3], column[4], column[5]
		method, path, _ := strings.Cut(here.Replace(column[1]), " ")
		if !strings.HasPrefix(path, "/") {
			path = "/v1/agent/" + path
		}
		for kind := range strings.SplitSeq(column[2], ",") {
			about := strings.Join([]string{role, kind, method, path}, " ")
			status, contentType, body := exchange(t, method, cluster.URL(role+"-1")+path, "X-Nomad-Token", tokens[kind])
			assert.Equal(t, wantStatus+" "+types[wantType], status+" "+contentType, about)
			if want != "*" {
				assert.Equal(t, here.Replace(want), body, about)
			}
		}
	}
}

// TestTokensOfTheirOwn sends tokens that the option Token adds, in every form that agents accept.
func TestTokensOfTheirOwn(t *testing.T) {
	const mixed = "0f0e0d0c-0b0a-0908-0706-05040302010a"
	cluster := start(t, nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.ACLs(),
		nomadtest.Token(mixed, "agent:write", "node:read"), nomadtest.Token("", "agent:read"))
	const self, members, reload, force = "/v1/agent/self", "/v1/agent/members", "/v1/agent/reload", "/v1/agent/force-leave?node=x"
	const denied, token = "403 Permission denied", "X-Nomad-Token"
	for _, c := range []struct{ agent, method, path, header, value, want string }{
		{"server-1", "GET", self, token, mixed, "200"},
		{"server-1", "GET", members, token, strings.ToUpper(mixed), "200"},
		{"server-1", "PUT", reload, "Authorization", "Bearer " + mixed, "200"},
		{"server-1", "PUT", reload, "Authorization", "bearer  " + mixed + " more", "200"},
		{"server-1", "PUT", reload, "Authorization", "Basic " + mixed, denied},
		{"server-1", "GET", self, token, "", "200"}, // the anonymous token has read access
		{"server-1", "PUT", force, token, "", denied},
		{"server-1", "GET", self, token, nomadtest.ExpiredToken, "500 ACL token not found or invalid workload identity: ACL token expired"},
		{"server-1", "PUT", force, token, nomadtest.ExpiredToken, "403 ACL token expired"},
		{"server-1", "GET", members, token, nomadtest.ExpiredToken, denied},
		{"server-1", "GET", "/v1/agent/monitor", token, nomadtest.ExpiredToken, "200"}, // with an empty log
		{"client-1", "GET", self, token, mixed, "200"},
		{"client-1", "GET", self, token, nomadtest.ExpiredToken, "500 failed to resolve ACL token: rpc error: ACL token expired"},
		{"client-1", "GET", "/v1/agent/servers", token, nomadtest.ExpiredToken, "500 rpc error: ACL token expired"},
		{"client-1", "GET", "/v1/agent/monitor", token, nomadtest.ExpiredToken, "403 rpc error: ACL token expired"},
		{"server-1", "GET", "/v1/status/leader", token, nomadtest.ExpiredToken, "200"},
		{"server-1", "GET", self, token, strings.Repeat("x", 8<<10),
			"500 ACL token not found or invalid workload identity: failed to parse signed token: go-jose/go-jose: compact JWS format must have three parts"},
	} {
		status, _, body := exchange(t, c.method, cluster.URL(c.agent)+c.path, c.header, c.value)
		if status == "200" {
			body = ""
		}
		assert.Equal(t, c.want, strings.TrimSpace(status+" "+body), "%s %s %s %.50s", c.agent, c.method, c.path, c.value)
	}
	assert.Panics(t, func() { nomadtest.Token("me", "agent:read") })
	assert.Panics(t, func() { nomadtest.Token(mixed, "agent:all") })
}

// TestSocket calls an agent in client mode through its unix socket, as tasks do.
func TestSocket(t *testing.T) {
	for _, acls := range []bool{false, true} {
		options := []nomadtest.Option{nomadtest.Servers(1), nomadtest.ClientAgents(1), nomadtest.Socket()}
		if acls {
			options = append(options, nomadtest.ACLs())
		}
		cluster := start(t, options...)
		assert.Empty(t, cluster.Agent("server-1").SocketPath(), "only agents in client mode have a socket")
		path := cluster.Agent("client-1").SocketPath()
		send := func(token string) error {
			// The socket's response to an invalid token looks temporary, so a Client would retry it.
			client, err := nomad.NewClient(nomad.WithAddress("unix://"+path), nomad.WithToken(token), nomad.WithRetries(0))
			require.NoError(t, err)
			defer client.Close()
			_, err = client.Agent.Servers(t.Context())
			return err
		}
		assert.NoError(t, send(nomadtest.ManagementToken))
		assert.ErrorIs(t, send(""), nomad.ErrPermissionDenied, "the socket requires a token, with and without ACLs")
		if acls {
			assert.ErrorIs(t, send(nomadtest.UnknownToken), nomad.ErrPermissionDenied)
			assert.Error(t, send(nomadtest.MalformedToken))
		}
		cluster.Close()
		assert.ErrorIs(t, errOf(os.Stat(path)), os.ErrNotExist)
	}
}

// TestSocketWithoutLeader has the task API check tokens while its region cannot elect a leader, and then while it has no server at all.
func TestSocketWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1, nomadtest.Socket()), nomadtest.ACLs(), nomadtest.RealDelays())
		dial := memnet.DialContext(nil)
		transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, "unix", cluster.Agent("client-1").SocketPath())
		}}
		defer transport.CloseIdleConnections()
		get := func(path, token string) string {
			request, err := http.NewRequest(http.MethodGet, "http://localhost"+path, nil)
			require.NoError(t, err)
			request.Header.Set("X-Nomad-Token", token)
			response, err := transport.RoundTrip(request)
			require.NoError(t, err)
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			assert.Empty(t, response.Header.Values("Vary"), path)
			if response.StatusCode == http.StatusOK {
				return "200"
			}
			return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body)))
		}
		const valid, serverError = nomadtest.ManagementToken, "500 Server error authenticating request"
		assert.Equal(t, "200", get("/v1/nodes", valid))
		assert.Equal(t, "403 Forbidden", get("/v1/nodes", nomadtest.UnknownToken))
		assert.Equal(t, serverError, get("/v1/nodes", nomadtest.ExpiredToken))
		assert.Equal(t, serverError, get("/v1/nodes?region=mars", valid))
		assert.Equal(t, "400 Invalid index", get("/v1/nodes?index=x", valid))

		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Stop()
		began := time.Now()
		assert.Equal(t, serverError, get("/v1/nodes", valid))
		assert.Equal(t, 5*time.Second, time.Since(began), "the server waits for a leader, once")
		assert.Equal(t, serverError, get("/v1/agent/health", valid), "also where the agent itself would respond")
		assert.Equal(t, serverError, get("/v1/nodes", nomadtest.UnknownToken), "nobody has looked at the token")
		assert.Equal(t, "401 Unauthorized", get("/v1/nodes", ""))
		assert.Equal(t, "200", get("/v1/nodes?stale", valid))
		assert.Equal(t, "200", get("/v1/status/leader?stale=true", valid))
		assert.Equal(t, "403 Forbidden", get("/v1/nodes?stale", nomadtest.UnknownToken))

		cluster.Agent("server-3").Stop()
		assert.Equal(t, serverError, get("/v1/nodes?stale", valid))
	})
}

// TestTLS calls agents with TLS, with and without the certificates that they require.
func TestTLS(t *testing.T) {
	for name, mutual := range map[string]nomadtest.AgentOption{"tls": nomadtest.TLS(), "mutual": nomadtest.MutualTLS()} {
		cluster := start(t, nomadtest.Servers(2), mutual, nomadtest.ACLs())
		assert.Equal(t, "server-1.global (alive) server-2.global (alive)", view(t, cluster.Client("server-1")), name)
		files := cluster.TLSFiles()
		assert.FileExists(t, files.KeyFile)
		for what, with := range map[string]nomad.TLS{"files": files, "no certificate": {CAFile: files.CAFile}, "nothing": {}} {
			client, err := nomad.NewClient(nomad.WithAddress(cluster.URL("server-1")), nomad.WithTLS(with),
				nomad.WithToken(nomadtest.ManagementToken), nomad.WithRetries(0))
			require.NoError(t, err)
			_, err = client.Agent.Self(t.Context())
			good := what == "files" || what == "no certificate" && name == "tls"
			assert.Equal(t, good, err == nil, "%s: %s: %v", name, what, err)
			client.Close()
		}
		self := get(t, cluster.Client("server-1").Agent.Self)
		assert.True(t, self.Config.TLSConfig.EnableHTTP)
		assert.Equal(t, name == "mutual", self.Config.TLSConfig.VerifyHTTPSClient)
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-1").Start()
		assert.Equal(t, 2, strings.Count(view(t, cluster.Client("server-1")), "alive"), "the second server has the same certificate")
		cluster.Close()
		assert.NoFileExists(t, files.KeyFile)
	}
}

// TestMaxConns opens more connections than an agent accepts from one address.
func TestMaxConns(t *testing.T) {
	get(t, start(t, nomadtest.MaxConns(0)).Client("server-1").Agent.Members)
	cluster := start(t, nomadtest.MaxConns(3))
	address := strings.TrimPrefix(cluster.URL("server-1"), "http://")
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		conn.SetDeadline(time.Now().Add(20 * time.Second))
		return conn
	}
	send := func(conn net.Conn) string {
		io.WriteString(conn, "GET /v1/agent/health HTTP/1.1\r\nHost: x\r\n\r\n")
		response := make([]byte, 200)
		n, err := conn.Read(response)
		if err != nil {
			return "closed"
		}
		return strings.SplitN(string(response[:n]), "\r\n", 2)[0]
	}
	var conns []net.Conn
	for range 3 {
		conns = append(conns, dial())
		assert.Equal(t, "HTTP/1.1 200 OK", send(conns[len(conns)-1]))
	}
	open, most := cluster.Agent("server-1").Connections()
	assert.Equal(t, "3 3", fmt.Sprint(open, " ", most))
	// Responses to refused connections are limited too: a hundred at first, and some more over time.
	counts := map[string]int{}
	for range 400 {
		conn := dial()
		counts[send(conn)]++
		conn.Close()
	}
	assert.GreaterOrEqual(t, counts["HTTP/1.1 429 Too Many Requests"], 50) // some are lost with the connection
	assert.Positive(t, counts["closed"])
	assert.Equal(t, 400, counts["closed"]+counts["HTTP/1.1 429 Too Many Requests"])
	assert.Equal(t, "HTTP/1.1 200 OK", send(conns[0]), "open connections are kept")
	conns[0].Close()
	assert.Eventually(t, func() bool { return send(dial()) == "HTTP/1.1 200 OK" }, 20*time.Second, 10*time.Millisecond, "a closed connection makes room for another")
}

// TestTokensWhileItRuns adds and revokes tokens of agents that run, and of one that is added later.
func TestTokensWhileItRuns(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.ClientAgents(1), nomadtest.Servers(1))
	first, second := cluster.AddToken("agent:read", "node:read"), cluster.AddToken("agent:read")
	assert.NotEqual(t, first, second)
	cluster.RevokeToken(strings.ToUpper(second))
	cluster.RevokeToken(nomadtest.ManagementToken)
	cluster.AddServer("server-2")
	for _, name := range []string{"server-1", "client-1", "server-2"} {
		self := func(token string) error {
			return errOf(cluster.Client(name, nomad.WithToken(token), nomad.WithRetries(0)).Agent.Self(t.Context()))
		}
		assert.NoError(t, self(first), name)
		assert.NoError(t, self(nomadtest.AgentReadToken), name)
		for _, token := range []string{second, nomadtest.ManagementToken} {
			assert.ErrorIs(t, self(token), nomad.ErrPermissionDenied, name)
		}
	}
}

// TestNamesOfMembers finds agents by the names that members have.
func TestNamesOfMembers(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(2), nomadtest.Servers(1, nomadtest.Region("eu")))
	for m := range get(t, cluster.Client("server-3.eu").Agent.Members).All() {
		agent := cluster.Agent(m.Name)
		assert.Equal(t, m.Name, agent.MemberName())
		assert.Equal(t, agent.URL(), cluster.URL(m.Name))
	}
	cluster.Partition("server-1.global")
	assert.Equal(t, "server-3.eu (failed) server-1.global (alive) server-2.global (failed)", view(t, cluster.Client("server-1.global")))
	dotted := cluster.AddServer("server-2.global", nomadtest.Region("us"))
	assert.Same(t, dotted, cluster.Agent("server-2.global"), "the name of an agent comes first")
}

func TestOwnToken(t *testing.T) {
	const local = "11111111-2222-3333-4444-555555555555"
	cluster := start(t, nomadtest.ACLs(), nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu"), nomadtest.Token(local, "node:read")))
	var own struct{ Policies []string }
	ask := func(path, region, token string, into any) error {
		return errOf(cluster.Client("server-1", nomad.WithRegion(region), nomad.WithToken(token)).Do(t.Context(), &nomad.Request{Path: path}, into))
	}
	require.NoError(t, ask("/v1/acl/token/self", "eu", local, &own))
	assert.Equal(t, []string{"node-read"}, own.Policies)
	assert.NoError(t, ask("/v1/nodes", "eu", local, nil), "the region of a request checks its token")
	assert.ErrorIs(t, ask("/v1/nodes", "global", local, nil), nomad.ErrPermissionDenied)
	assert.ErrorIs(t, ask("/v1/acl/token/self", "global", local, nil), nomad.ErrPermissionDenied)
	assert.ErrorIs(t, ask("/v1/acl/token/self", "global", nomadtest.ExpiredToken, nil), nomad.ErrInvalidToken)
}

func TestRevokeExpiredToken(t *testing.T) {
	cluster := start(t, nomadtest.ACLs())
	added := cluster.AddToken("agent:read")
	cluster.ExpireToken(added)
	for _, secret := range []string{added, nomadtest.ExpiredToken} {
		self := func() string {
			status, _, body := exchange(t, "GET", cluster.URL("server-1")+"/v1/agent/self", "X-Nomad-Token", secret)
			return status + " " + body
		}
		require.Contains(t, self(), "ACL token expired")
		cluster.RevokeToken(secret)
		assert.Equal(t, "403 Permission denied", self())
		assert.Panics(t, func() { cluster.RevokeToken(secret) })
	}
}

func TestJoinRequiresAgentWrite(t *testing.T) {
	for _, c := range []struct {
		version, token string
		want           error
	}{
		{"2.0.5", "", nil},
		{"2.1.0", "", nomad.ErrPermissionDenied},
		{"2.1.0", nomadtest.AgentReadToken, nomad.ErrPermissionDenied},
		{"2.1.0", nomadtest.AgentWriteToken, nil},
	} {
		cluster := start(t, nomadtest.Servers(2), nomadtest.Unjoined(), nomadtest.ACLs(), nomadtest.Version(c.version))
		_, err := cluster.Client("server-1", nomad.WithToken(c.token)).Agent.Join(t.Context(), cluster.Agent("server-2").SerfAddr())
		assert.ErrorIs(t, err, c.want, c.version)
		assert.Equal(t, c.want == nil, strings.Contains(view(t, cluster.Client("server-1")), "server-2"), c.version)
	}
}

func TestOperatorRead(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.ACLs())
	for path, isAllowed := range map[string]bool{
		"/v1/operator/autopilot/health":        true,
		"/v1/operator/autopilot/configuration": true,
		"/v1/operator/scheduler/configuration": true,
		"/v1/operator/raft/configuration":      false, // Nomad wants a management token for this one.
	} {
		_, err := cluster.Client("server-1", nomad.WithToken(cluster.AddToken("operator:read"))).Do(t.Context(), &nomad.Request{Path: path}, nil)
		assert.Equal(t, isAllowed, err == nil, "%s: %v", path, err)
		_, err = cluster.Client("server-1", nomad.WithToken(nomadtest.NodeReadToken)).Do(t.Context(), &nomad.Request{Path: path}, nil)
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied, path)
	}
}
