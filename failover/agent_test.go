package failover_test

import (
	"compress/gzip"
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

// TestMain removes the variables that api.DefaultConfig reads.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "NOMAD_") {
			os.Unsetenv(name)
		}
	}
	m.Run()
}

// An agent is a fake Nomad agent that records the requests it gets, except for probes.
type agent struct {
	*httptest.Server
	node   string                   // the HTTP address of the node that runs all allocations
	prefix string                   // the path under which a proxy serves the API
	allow  func(*http.Request) bool // if not nil, other requests get the status 401
	conns  atomic.Int64             // the number of open connections

	nodeLacksTLS bool // whether the node advertises plain HTTP although the agent has TLS
	nodeHasTLS   bool // whether the node advertises TLS although the agent has none
	lookupStatus int  // if not 0, the status with which it refuses to read the node

	mu       sync.Mutex
	requests []*http.Request
}

// newAgent returns an agent that has not been started yet.
func newAgent(t *testing.T) *agent {
	a := new(agent)
	a.Server = httptest.NewUnstartedServer(a)
	a.Config.ErrorLog = log.New(io.Discard, "", 0)
	a.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			a.conns.Add(1)
		case http.StateClosed, http.StateHijacked:
			a.conns.Add(-1)
		}
	}
	t.Cleanup(a.Close)
	return a
}

func startAgent(t *testing.T) *agent {
	a := newAgent(t)
	a.Start()
	return a
}

// deadAddress returns an address at which nobody listens any more.
func deadAddress(t *testing.T) string {
	a := startAgent(t)
	a.Close()
	return a.URL
}

func (a *agent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if a.allow != nil && !a.allow(r) {
		http.Error(w, "Unauthorized", http.StatusUnauthorized)
		return
	}
	w.Header().Set("Vary", "Accept-Encoding")
	w.Header().Set("X-Nomad-Index", "1")
	w.Header().Set("X-Nomad-LastContact", "0")
	w.Header().Set("X-Nomad-KnownLeader", "true")
	path := strings.TrimPrefix(r.URL.Path, a.prefix)
	if !strings.HasPrefix(path, "/v1/status/") {
		a.mu.Lock()
		a.requests = append(a.requests, r.Clone(context.Background()))
		a.mu.Unlock()
	}
	switch {
	case path == "/v1/status/leader":
		io.WriteString(w, `"127.0.0.1:4647"`)
	case path == "/v1/status/peers":
		io.WriteString(w, `["127.0.0.1:4647"]`)
	case path == "/v1/node/node" && a.lookupStatus == http.StatusForbidden:
		http.Error(w, "Permission denied", http.StatusForbidden)
	case path == "/v1/node/node" && a.lookupStatus != 0:
		w.WriteHeader(a.lookupStatus)
	case path == "/v1/node/node":
		json.NewEncoder(w).Encode(api.Node{ID: "node", HTTPAddr: a.node, TLSEnabled: a.nodeHasTLS || r.TLS != nil && !a.nodeLacksTLS})
	case path == "/v1/job/missing":
		http.Error(w, "job not found", http.StatusNotFound)
	case path == "/v1/job/slow":
		<-r.Context().Done()
	case path == "/v1/jobs" && r.Method != http.MethodGet:
		http.Error(w, "leadership lost while committing log", http.StatusInternalServerError)
	case strings.HasSuffix(path, "/exec"):
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		conn.WriteJSON(api.ExecStreamingOutput{Exited: true, Result: &api.ExecStreamingExitResult{ExitCode: 7}})
		for err == nil {
			_, _, err = conn.ReadMessage()
		}
	case r.Header.Get("Accept-Encoding") == "gzip":
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		io.WriteString(z, "[]")
		z.Close()
	default:
		io.WriteString(w, "[]")
	}
}

// last returns the last request whose path ends in suffix, or nil if there is none.
func (a *agent) last(suffix string) *http.Request {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range slices.Backward(a.requests) {
		if strings.HasSuffix(r.URL.Path, suffix) {
			return r
		}
	}
	return nil
}

func newClient(t *testing.T, config *api.Config, opts ...nomad.Option) *api.Client {
	t.Helper()
	client, err := failover.NewClient(config, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func listJobs(t *testing.T, client *api.Client) {
	t.Helper()
	if _, _, err := client.Jobs().List(nil); err != nil {
		t.Fatal(err)
	}
}

var alloc = &api.Allocation{ID: "alloc", NodeID: "node"}

func tryExec(ctx context.Context, client *api.Client) (exitCode int, err error) {
	stdin, w := io.Pipe()
	defer w.Close()
	return client.Allocations().Exec(ctx, alloc, "task", false, []string{"true"},
		stdin, io.Discard, io.Discard, nil, nil)
}

func exec(t *testing.T, client *api.Client) {
	t.Helper()
	if code, err := tryExec(t.Context(), client); code != 7 || err != nil {
		t.Fatalf("Exec = %d, %v; want 7, nil", code, err)
	}
}

func cat(t *testing.T, client *api.Client) {
	t.Helper()
	file, err := client.AllocFS().Cat(alloc, "file", nil)
	if err != nil {
		t.Fatal(err)
	}
	file.Close()
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// keyPair returns the certificate of a TLS agent, which is its own authority, and its key in PEM.
func (a *agent) keyPair(t *testing.T) (cert, key []byte) {
	der, err := x509.MarshalPKCS8PrivateKey(a.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate().Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

// writeFile writes a file into a folder of its own, and returns its path.
func writeFile(t *testing.T, content []byte) string {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
