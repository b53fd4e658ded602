package failover_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// A tokenSetup has an agent, a node, and a client with the token "of-task" in its config and the token
// "first" in its file.
type tokenSetup struct {
	client      *api.Client
	agent, node *agent
	file        string
	isWrapped   bool // whether the HTTP client has no *http.Transport, which WebSockets require
}

func newTokenSetup(t *testing.T, hasTLS bool, change func(*api.Config)) *tokenSetup {
	s := &tokenSetup{agent: newAgent(t), node: newAgent(t), file: writeFile(t, []byte("first\n"))}
	for _, a := range []*agent{s.agent, s.node} {
		a.node = s.node.Listener.Addr().String()
		if hasTLS {
			a.StartTLS()
		} else {
			a.Start()
		}
	}
	config := &api.Config{Address: s.agent.URL, SecretID: "of-task", TLSConfig: &api.TLSConfig{Insecure: hasTLS}}
	change(config)
	if config.HttpClient != nil {
		_, s.isWrapped = config.HttpClient.Transport.(roundTripFunc)
	}
	s.client = newClient(t, config, nomad.WithTokenFile(s.file))
	return s
}

func rewrite(t *testing.T, file, token string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
}

// change writes the file, and waits for the second in which the client need not read it again.
func (s *tokenSetup) change(t *testing.T, token string) {
	rewrite(t, s.file, token)
	time.Sleep(time.Second)
}

// takeTokens returns the different tokens that an agent has got since the last call.
func (a *agent) takeTokens() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var tokens []string
	for _, r := range a.requests {
		tokens = append(tokens, fmt.Sprint(r.Header.Values("X-Nomad-Token")))
	}
	a.requests = nil
	slices.Sort(tokens)
	return strings.Join(slices.Compact(tokens), " ")
}

// checkAllWays sends requests in each way that the official client has, and checks their tokens.
func (s *tokenSetup) checkAllWays(t *testing.T, token string) {
	t.Helper()
	clients := []*api.Client{s.client}
	for _, timeout := range []time.Duration{-1, time.Minute} { // GetNodeClient passes -1.
		nodeClient, err := s.client.GetNodeClientWithTimeout("node", timeout, nil)
		if err != nil {
			t.Fatal(err)
		}
		clients = append(clients, nodeClient)
	}
	for i, client := range clients {
		listJobs(t, client)
		if _, _, err := client.ACLTokens().List(nil); err != nil {
			t.Fatal(err)
		}
		cat(t, client)
		if err := openLog(client); err != nil {
			t.Fatal(err)
		}
		if !s.isWrapped {
			exec(t, client)
		}
		if i == 0 && (s.node.last("/cat/alloc") == nil || s.node.last("/logs/alloc") == nil) {
			t.Error("the node was not asked directly for the file and the log")
		}
	}
	if !s.isWrapped {
		// Without the node's address, the WebSocket goes to the agent.
		s.client.Allocations().Exec(t.Context(), &api.Allocation{ID: "alloc", NodeID: "unknown"}, "task", false,
			[]string{"true"}, strings.NewReader(""), io.Discard, io.Discard, nil, nil)
		if s.agent.last("/exec") == nil || s.node.last("/exec") == nil {
			t.Error("the agent and the node did not both get a WebSocket")
		}
	}
	for name, a := range map[string]*agent{"agent": s.agent, "node": s.node} {
		if got, want := a.takeTokens(), "["+token+"]"; got != want {
			t.Errorf("the %s got the tokens %s; want %s", name, got, want)
		}
	}
}

// The first token may still be valid, and have more rights than the second.
func TestTokenFileIsFollowed(t *testing.T) {
	t.Parallel()
	own := func() *http.Transport {
		return &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	}
	for name, change := range map[string]func(*api.Config){
		"default":    func(*api.Config) {},
		"HttpClient": func(c *api.Config) { c.HttpClient = &http.Client{Transport: own()} },
		"wrapped":    func(c *api.Config) { c.HttpClient = &http.Client{Transport: roundTripFunc(own().RoundTrip)} },
		"a list":     func(c *api.Config) { c.Address += "," + c.Address + "/" },
		"Bearer":     func(c *api.Config) { c.Headers = http.Header{"Authorization": {"Bearer of-proxy"}} },
	} {
		for _, hasTLS := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", TLS ", hasTLS), func(t *testing.T) {
				t.Parallel()
				s := newTokenSetup(t, hasTLS, change)
				s.checkAllWays(t, "first")
				s.change(t, "second")
				s.checkAllWays(t, "second")
			})
		}
	}
}

func TestTokenFileThatCannotBeUsed(t *testing.T) {
	t.Parallel()
	s := newTokenSetup(t, false, func(*api.Config) {})
	s.change(t, "")
	s.checkAllWays(t, "first")
}

// A service that checks a caller's token must not take it for its own, even if the file once held it.
func TestTokenOfCallIsKept(t *testing.T) {
	t.Parallel()
	s := newTokenSetup(t, false, func(*api.Config) {})
	s.change(t, "second")
	for _, token := range []string{"of-caller", "of-task", "first"} {
		if _, _, err := s.client.Jobs().List(&api.QueryOptions{AuthToken: token}); err != nil {
			t.Fatal(err)
		}
		if got, want := s.agent.takeTokens(), "["+token+"]"; got != want {
			t.Errorf("tokens = %s; want %s", got, want)
		}
	}
	s.client.SetSecretID("later")
	s.checkAllWays(t, "later")
}

func TestTokenOfFileReachesNoNewHost(t *testing.T) {
	s := newTokenSetup(t, false, func(*api.Config) {})
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.node.URL+"/v1/client/stats", nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := s.client.Raw().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	if got := s.node.takeTokens(); got != "[]" {
		t.Errorf("the program's own request had the tokens %s; want none", got)
	}

	s = newTokenSetup(t, false, func(c *api.Config) { c.SecretID = "" })
	cat(t, s.client)
	if got := s.node.takeTokens(); got != "" {
		t.Errorf("without a token in the config, the node got requests with %s; want no request", got)
	}
}

// The file can change during a call, or within the second for which the client does not read it again.
func TestRetryGetsPresentToken(t *testing.T) {
	for name, refuse := range map[string]func(http.ResponseWriter){
		"an election": func(w http.ResponseWriter) {
			time.Sleep(5 * time.Second)
			http.Error(w, "No cluster leader", http.StatusInternalServerError)
		},
		"a deleted token": func(w http.ResponseWriter) { http.Error(w, "Permission denied", http.StatusForbidden) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file := writeFile(t, []byte("first"))
				a := new(agent)
				var wasRefused atomic.Bool
				inMemory := roundTripFunc(func(r *http.Request) (*http.Response, error) {
					w := httptest.NewRecorder()
					if !nomad.IsProbe(r) && !wasRefused.Swap(true) {
						rewrite(t, file, "second")
						w.Header().Set("Vary", "Accept-Encoding")
						refuse(w)
					} else {
						a.ServeHTTP(w, r)
					}
					return w.Result(), nil
				})
				config := &api.Config{Address: "http://agent.test", SecretID: "of-task", HttpClient: &http.Client{Transport: inMemory}}
				if _, _, err := newClient(t, config, nomad.WithTokenFile(file)).ACLTokens().List(nil); err != nil || !wasRefused.Load() {
					t.Fatalf("error = %v, refused = %t; want a success after a refusal", err, wasRefused.Load())
				}
				if got := a.last("/v1/acl/tokens").Header.Get("X-Nomad-Token"); got != "second" {
					t.Errorf("the retry had the token %q; want second", got)
				}
			})
		})
	}
}
