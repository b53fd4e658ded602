package failover_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// serveFiles responds as Nomad does for an allocation whose only file is named "file". It passes
// other requests on to next.
func serveFiles(next http.Handler, content string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept-Encoding")
		isStat := strings.HasPrefix(r.URL.Path, "/v1/client/fs/stat/")
		exists := r.URL.Query().Get("path") == "file"
		switch {
		case !strings.HasPrefix(r.URL.Path, "/v1/client/fs/"):
			next.ServeHTTP(w, r)
		case isStat && exists:
			io.WriteString(w, `{"Size":9,"FileMode":"-rw-r--r--"}`)
		case isStat:
			http.Error(w, "no such file or directory", http.StatusNotFound)
		case exists:
			io.WriteString(w, content)
		default:
			io.WriteString(w, "no such file or directory")
		}
	}
}

// startFileServers starts an agent and a node, whose files say where they come from.
func startFileServers(t *testing.T) (a *agent, node *httptest.Server) {
	node = httptest.NewServer(serveFiles(http.NotFoundHandler(), "from node"))
	t.Cleanup(node.Close)
	a = newAgent(t)
	a.node = node.Listener.Addr().String()
	a.Config.Handler = serveFiles(a, "via agent")
	a.Start()
	return a, node
}

func readFile(client *api.Client, name string) (string, error) {
	file, err := client.AllocFS().Cat(alloc, name, nil)
	if err != nil {
		return "", err
	}
	defer file.Close()
	text, err := io.ReadAll(file)
	return string(text), err
}

func TestErrorIsNotTheContent(t *testing.T) {
	for name, httpClient := range map[string]*http.Client{
		"default": nil,
		"wrapper": {Transport: roundTripFunc(new(http.Transport).RoundTrip)},
	} {
		t.Run(name, func(t *testing.T) {
			a, node := startFileServers(t)
			client := newClient(t, &api.Config{Address: a.URL, SecretID: "token", HttpClient: httpClient})
			check := func(want string) {
				t.Helper()
				if got, err := readFile(client, "file"); got != want || err != nil {
					t.Errorf("the file = %q, %v; want %q", got, err, want)
				}
				if got, err := readFile(client, "missing"); err == nil || !strings.Contains(err.Error(), "404 (no such file") {
					t.Errorf("the missing file = %q, %v; want a 404", got, err)
				}
			}
			defer func(original time.Duration) { api.ClientConnTimeout = original }(api.ClientConnTimeout)
			api.ClientConnTimeout = time.Minute // A busy machine can need more than the default.
			check("from node")
			node.Close()
			check("via agent")
		})
	}
}

// Programs that cannot reach their nodes set api.ClientConnTimeout, to avoid a pause before each file.
func TestUnreachableNode(t *testing.T) {
	defer func(original time.Duration) { api.ClientConnTimeout = original }(api.ClientConnTimeout)
	api.ClientConnTimeout = time.Millisecond
	a, _ := startFileServers(t)
	dropsPackets := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == a.node {
			<-t.Context().Done()
			return nil, t.Context().Err()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	client := newClient(t, &api.Config{Address: a.URL, HttpClient: &http.Client{Transport: dropsPackets}})
	if got, err := readFile(client, "file"); got != "via agent" || err != nil {
		t.Errorf("the file = %q, %v; want that of the agent", got, err)
	}
}

func TestNodeGetsNoHeaderForTheAgents(t *testing.T) {
	defer func(original time.Duration) { api.ClientConnTimeout = original }(api.ClientConnTimeout)
	api.ClientConnTimeout = time.Minute
	a, node := newAgent(t), startAgent(t)
	a.node = node.Listener.Addr().String()
	a.Start()
	wrapper := nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripFunc(func(r *http.Request) (*http.Response, error) {
			r.Header.Set("X-Wrapper", "for the proxy")
			return next.RoundTrip(r)
		})
	})
	config := &api.Config{Address: a.URL, Headers: http.Header{"X-Config": {"for the proxy"}}}
	cat(t, newClient(t, config, wrapper, nomad.WithHeader("X-Option", "for the proxy")))
	for _, path := range []string{"/stat/alloc", "/cat/alloc"} {
		if r := node.last(path); r == nil || strings.Contains(fmt.Sprint(r.Header), "for the proxy") {
			t.Errorf("the node got %v for %s; want a request without the proxy's headers", r, path)
		}
	}
}

func TestFilesOfNodeClientAreChecked(t *testing.T) {
	a, node := newAgent(t), newAgent(t)
	for _, each := range []*agent{a, node} {
		each.node = node.Listener.Addr().String()
		each.Config.Handler = serveFiles(each, "some text")
		each.Start()
	}
	client := newClient(t, &api.Config{Address: a.URL})
	nodeClient, err := client.GetNodeClient("node", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, each := range []*api.Client{nodeClient, client} {
		if got, err := readFile(each, "file"); got != "some text" || err != nil {
			t.Errorf("the file = %q, %v", got, err)
		}
		if got, err := readFile(each, "missing"); err == nil {
			t.Errorf("the missing file has the content %q", got)
		}
	}
}

// The requests for the files of one allocation have the same path.
func TestConcurrentFilesComeFromTheNode(t *testing.T) {
	defer func(original time.Duration) { api.ClientConnTimeout = original }(api.ClientConnTimeout)
	api.ClientConnTimeout = time.Minute // A busy machine can need more than the default.
	a, _ := startFileServers(t)
	client := newClient(t, &api.Config{Address: a.URL})
	var readers sync.WaitGroup
	for range 16 {
		readers.Go(func() {
			for range 50 {
				if got, err := readFile(client, "file"); got != "from node" || err != nil {
					t.Errorf("the file = %q, %v; want it from the node", got, err)
					return
				}
			}
		})
	}
	readers.Wait()
}
