package survey_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

const fakeToken = "11111111-2222-4333-8444-555555555555"

// A fakeNetwork is a transport that passes requests to handlers in memory. Every other address
// refuses connections.
type fakeNetwork struct {
	handlers map[string]http.HandlerFunc // The keys have the form scheme://host:port.
	failures map[string]error            // Connections to these addresses fail with the error.

	mu          sync.Mutex
	contacted   map[string]bool
	credentials map[string]bool // These addresses have received a token, a password or a header.
}

// newFakeNetwork returns a network in which the servers s1 to s3 listen at 10.0.0.1 to 10.0.0.3.
func newFakeNetwork(scheme, port string) *fakeNetwork {
	n := &fakeNetwork{handlers: map[string]http.HandlerFunc{}, failures: map[string]error{}, contacted: map[string]bool{}, credentials: map[string]bool{}}
	for i := 1; i <= 3; i++ {
		n.handlers[fmt.Sprintf("%s://10.0.0.%d:%s", scheme, i, port)] = fakeServer(i)
	}
	return n
}

func (n *fakeNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	address := r.URL.Scheme + "://" + r.URL.Host
	n.mu.Lock()
	n.contacted[address] = true
	if r.Header.Get("X-Nomad-Token")+r.Header.Get("Authorization")+r.Header.Get("X-Access") != "" {
		n.credentials[address] = true
	}
	n.mu.Unlock()
	if err := n.failures[address]; err != nil {
		return nil, err
	}
	handler := n.handlers[address]
	if handler == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	recorder := httptest.NewRecorder()
	handler(recorder, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	response := recorder.Result()
	response.Request = r
	return response, nil
}

// client returns a Client with all kinds of credentials, for a load balancer in front of s1.
func (n *fakeNetwork) client(t *testing.T, address string) *nomad.Client {
	n.handlers[address] = fakeServer(1)
	client, err := nomad.NewClient(nomad.WithAddress(address), nomad.WithHTTPClient(&http.Client{Transport: n}),
		nomad.WithToken(fakeToken), nomad.WithBasicAuth("user", "password"), nomad.WithHeader("X-Access", "secret"))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// fakeServer responds as the server with the given number does in a region that has ACLs.
func fakeServer(number int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/status/leader":
			io.WriteString(w, `"10.0.0.1:4647"`)
		case r.URL.Path == "/v1/agent/health":
			io.WriteString(w, `{"server":{"ok":true,"message":"ok"}}`)
		case r.Header.Get("X-Nomad-Token") != fakeToken:
			http.Error(w, "Permission denied", http.StatusForbidden)
		default:
			var members []string
			for i := 1; i <= 3; i++ {
				members = append(members, fmt.Sprintf(`{"Name":"s%d.global","Addr":"10.0.0.%[1]d","Status":"alive","Tags":{"region":"global","port":"4647"}}`, i))
			}
			fmt.Fprintf(w, `{"ServerName":"s%d","ServerRegion":"global","Members":[%s]}`, number, strings.Join(members, ","))
		}
	}
}

// runAndLook calls check with the servers that Run reports, and again with those that Look reports.
func runAndLook(t *testing.T, client *nomad.Client, check func(servers []survey.Server), opts ...survey.Option) {
	report, err := survey.Run(t.Context(), client, opts...)
	require.NoError(t, err)
	check(report.Servers)
	seen, err := survey.Look(t.Context(), []*nomad.Client{client}, append(opts, survey.WithPatience(0))...)
	require.NoError(t, err)
	check(seen.Report.Servers)
}

func TestGuessedAddress(t *testing.T) {
	for _, test := range []struct {
		client, servers string
		opts            []survey.Option
	}{
		{client: "http://lb", servers: "http://10.0.0.3:4646"},
		{client: "http://lb", servers: "http://10.0.0.3:80"},
		{client: "https://lb:8443", servers: "https://10.0.0.3:4646"},
		{client: "https://lb:8443", servers: "https://10.0.0.3:8443"},
		{client: "http://lb", servers: "http://10.0.0.3:5656", opts: []survey.Option{survey.WithPort(5656)}},
		{client: "http://lb:8080", servers: "https://10.0.0.3:4646", opts: []survey.Option{survey.WithHTTPS(), survey.WithPort(0)}},
	} {
		synctest.Test(t, func(t *testing.T) {
			u, err := url.Parse(test.servers)
			require.NoError(t, err)
			network := newFakeNetwork(u.Scheme, u.Port())
			client := network.client(t, test.client)
			runAndLook(t, client, func(servers []survey.Server) {
				assert.Equal(t, test.servers, servers[2].Address)
				assert.True(t, servers[2].OK(), servers[2])
			}, test.opts...)

			// A server that is down is reported at the port where the others were found.
			delete(network.handlers, test.servers)
			runAndLook(t, client, func(servers []survey.Server) {
				assert.Equal(t, test.servers, servers[2].Address)
				assert.ErrorIs(t, servers[2].Err, syscall.ECONNREFUSED)
				assert.NotContains(t, servers[2].Err.Error(), "nomad.invalid")
			}, test.opts...)
		})
	}
}

// TestLocalhostIsNotTriedAtDefaultPort makes sure that a program's tests never reach a developer's
// own agent.
func TestLocalhostIsNotTriedAtDefaultPort(t *testing.T) {
	network := newFakeNetwork("http", "4646")
	client := network.client(t, "http://127.0.0.1:20000")
	network.handlers["http://127.0.0.1:20000"] = func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"ServerName":"a","ServerRegion":"global","Members":[{"Name":"b.global","Addr":"127.0.0.1","Status":"alive"}]}`)
	}
	_, err := survey.Run(t.Context(), client)
	require.NoError(t, err)
	assert.Equal(t, map[string]bool{"http://127.0.0.1:20000": true}, network.contacted)
}

func TestStrangersGetNoCredentials(t *testing.T) {
	respond := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			io.WriteString(w, body)
		}
	}
	for name, test := range map[string]struct {
		stranger http.HandlerFunc
		reason   string
		meaning  error
	}{
		"an ingress":            {http.NotFound, "the response is not from a Nomad agent (404 Not Found)", nomad.ErrInvalidResponse},
		"a web page":            {respond(200, "<html>Welcome</html>"), "the response is not from a Nomad agent", nomad.ErrInvalidResponse},
		"another JSON API":      {respond(200, `{"status":"ok"}`), "the response is not from a Nomad agent", nomad.ErrInvalidResponse},
		"an empty response":     {respond(200, ""), "the response is not from a Nomad agent", nomad.ErrInvalidResponse},
		"Consul":                {respond(200, `"10.0.0.1:8300"`), "the response is not from a Nomad agent", nomad.ErrInvalidResponse},
		"a forward proxy":       {respond(403, "<html>Access denied</html>"), "a proxy or another program refused the request (403 Forbidden)", nomad.ErrInvalidResponse},
		"a refusal in JSON":     {respond(403, `{"message":"Permission denied"}`), "a proxy or another program refused the request (403 Forbidden)", nomad.ErrInvalidResponse},
		"a login":               {respond(401, ""), "a proxy or another program refused the request (401 Unauthorized)", nomad.ErrInvalidResponse},
		"a proxy with no route": {respond(502, "<html>Bad Gateway</html>"), "the response was 502 Bad Gateway", nomad.ErrUnavailable},
		"a program that hangs":  {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "no response", nil},
		"a redirect to an agent": {func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://lb"+r.URL.Path, http.StatusFound)
		}, "the response is not from a Nomad agent (a redirect)", nomad.ErrInvalidResponse},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const address = "http://10.0.0.3:80"
				network := newFakeNetwork("http", "4646")
				network.handlers[address] = test.stranger
				network.handlers["https://lb"] = fakeServer(3)
				client := network.client(t, "http://lb")
				runAndLook(t, client, func(servers []survey.Server) { assert.True(t, servers[2].OK(), servers[2]) })

				for _, onlyPort80 := range []survey.Option{survey.WithPort(80), survey.WithAddress(survey.HTTPAddress(80))} {
					runAndLook(t, client, func(servers []survey.Server) {
						require.Error(t, servers[2].Err)
						assert.NotErrorIs(t, servers[2].Err, nomad.ErrPermissionDenied)
						if test.meaning != nil {
							assert.ErrorIs(t, servers[2].Err, test.meaning)
						}
					}, onlyPort80)
					seen, err := survey.Look(t.Context(), []*nomad.Client{client}, onlyPort80)
					require.NoError(t, err)
					assert.EqualError(t, seen.Regions[0].Servers[2].NotChecked, test.reason)
					assert.Equal(t, survey.Unknown, seen.Regions[0].Servers[2].Responds)
				}
				assert.True(t, network.contacted[address])
				assert.False(t, network.credentials[address])
			})
		})
	}
}

// TestAgentsAreRecognized has servers that do not name their leader to a request without a token.
func TestAgentsAreRecognized(t *testing.T) {
	for name, anonymous := range map[string]http.HandlerFunc{
		"it has no leader": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/status/leader" {
				io.WriteString(w, `""`)
				return
			}
			assert.NotEqual(t, "/v1/agent/health", r.URL.Path, "that would take 5 s")
			fakeServer(3)(w, r)
		},
		"a fake that requires the token everywhere": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "Permission denied", http.StatusForbidden)
		},
		"a fake that only has members and health": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/agent/health" {
				http.Error(w, "no", http.StatusForbidden)
				return
			}
			fakeServer(3)(w, r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			network := newFakeNetwork("http", "4646")
			network.handlers["http://10.0.0.3:4646"] = func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("X-Nomad-Token") == "" {
					anonymous(w, r)
					return
				}
				fakeServer(3)(w, r)
			}
			report, err := survey.Run(t.Context(), network.client(t, "http://lb:4646"))
			require.NoError(t, err)
			assert.True(t, report.OK(), report)
			assert.Equal(t, "10.0.0.1:4647", report.Servers[2].Leader)
		})
	}
}

// TestHostsFromWithAddressAreTrusted puts each server behind a proxy that requires a password.
func TestHostsFromWithAddressAreTrusted(t *testing.T) {
	network := newFakeNetwork("http", "4646")
	for i := 1; i <= 3; i++ {
		network.handlers[fmt.Sprintf("https://s%d.global.example", i)] = func(w http.ResponseWriter, r *http.Request) {
			if _, _, ok := r.BasicAuth(); !ok {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			fakeServer(i)(w, r)
		}
	}
	address := survey.WithAddress(func(m nomad.Member) string { return "https://" + m.Name + ".example" })
	report, err := survey.Run(t.Context(), network.client(t, "http://lb"), address)
	require.NoError(t, err)
	assert.True(t, report.OK(), report)
}

// TestTokenIsMentionedOnlyIfRegionRefusesIt has one, and then both servers of another region refuse
// the token.
func TestTokenIsMentionedOnlyIfRegionRefusesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(2, nomadtest.Region("eu")), nomadtest.ACLs())
		refuse := nomadtest.Status(403, "Permission denied")
		cluster.Agent("server-2").Inject(refuse, nomadtest.On("members"))
		runAndLook(t, cluster.Client("server-1"), func(servers []survey.Server) {
			require.ErrorIs(t, servers[0].Err, nomad.ErrPermissionDenied)
			assert.NotContains(t, servers[0].Err.Error(), "token")
		}, urls(cluster), survey.WithConcurrency(1))

		cluster.Agent("server-3").Inject(refuse, nomadtest.On("members"))
		runAndLook(t, cluster.Client("server-1"), func(servers []survey.Server) {
			assert.ErrorContains(t, servers[0].Err, "ACL token")
		}, urls(cluster))
	})
}

// TestAgentOfAnotherClusterAtGuessedAddress has an agent at the first guess that names a leader
// outside the pool.
func TestAgentOfAnotherClusterAtGuessedAddress(t *testing.T) {
	network := newFakeNetwork("http", "4646")
	network.handlers["http://10.0.0.3:80"] = func(w http.ResponseWriter, r *http.Request) {
		assert.Empty(t, r.Header.Get("X-Nomad-Token"), "another cluster must not get the token")
		if r.URL.Path == "/v1/status/leader" {
			io.WriteString(w, `"10.9.9.9:4647"`)
			return
		}
		http.Error(w, "Permission denied", http.StatusForbidden)
	}
	client := network.client(t, "http://lb")
	runAndLook(t, client, func(servers []survey.Server) { assert.True(t, servers[2].OK(), servers[2]) })
	runAndLook(t, client, func(servers []survey.Server) {
		assert.ErrorIs(t, servers[2].Err, nomad.ErrInvalidResponse)
		assert.ErrorContains(t, servers[2].Err, "another cluster")
	}, survey.WithPort(80))
}

// TestGuessThatRespondedAsNomadIsReported has a server whose member list hangs at the second guess.
func TestGuessThatRespondedAsNomadIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newFakeNetwork("http", "8080")
		delete(network.handlers, "http://10.0.0.3:8080")
		network.handlers["http://10.0.0.3:4646"] = func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/agent/members" {
				<-r.Context().Done()
				return
			}
			fakeServer(3)(w, r)
		}
		runAndLook(t, network.client(t, "http://lb:8080"), func(servers []survey.Server) {
			assert.Equal(t, "http://10.0.0.3:4646", servers[2].Address)
		})
	})
}

func TestAddressWithoutScheme(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.TLS())
		hostAndPort := func(m nomad.Member) string { return strings.TrimPrefix(cluster.URL(m.Name), "https://") }
		report, err := survey.Run(t.Context(), cluster.Client("server-1"), survey.WithAddress(hostAndPort))
		require.NoError(t, err)
		require.Len(t, report.Servers, 3)
		for _, server := range report.Servers {
			assert.NoError(t, server.Err)
		}
	})
}
