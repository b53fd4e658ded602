package failover_test

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"net"
	"net/http"
	"os"
	osexec "os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-cleanhttp"
	"github.com/hashicorp/nomad/api"
)

// inOwnProcess reports whether the test is running in a process of its own, and otherwise runs it in one.
// Package http reads HTTP_PROXY only once.
func inOwnProcess(t *testing.T) bool {
	const variable = "FAILOVER_TEST_PROCESS"
	if os.Getenv(variable) != "" {
		return true
	}
	cmd := osexec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
	return false
}

// askNode makes each kind of request that the official client sends to a node.
func askNode(t *testing.T, client *api.Client) {
	t.Helper()
	if err := openLog(client); err != nil {
		t.Error(err)
	}
	cat(t, client)
	exec(t, client)
	for _, timeout := range []time.Duration{-1, time.Minute} { // GetNodeClient passes -1.
		nodeClient, err := client.GetNodeClientWithTimeout("node", timeout, nil)
		if err != nil {
			t.Fatal(err)
		}
		listJobs(t, nodeClient)
	}
}

// serveSocket lets an agent listen on a unix socket too, as it does in a task, and returns that address.
func (a *agent) serveSocket(t *testing.T) string {
	if runtime.GOOS == "windows" {
		t.Skip("a task has no socket on Windows")
	}
	folder, err := os.MkdirTemp("", "") // t.TempDir can be too long for the path of a socket.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(folder) })
	socket, err := net.Listen("unix", filepath.Join(folder, "s"))
	if err != nil {
		t.Fatal(err)
	}
	go a.Config.Serve(socket)
	t.Cleanup(func() { socket.Close() })
	return "unix://" + socket.Addr().String()
}

func TestNodesFollowRuleAboutProxy(t *testing.T) {
	if !inOwnProcess(t) {
		return
	}
	proxy, first, node := startAgent(t), startAgent(t), startAgent(t)
	t.Setenv("HTTP_PROXY", proxy.URL)
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
	// This address leads to this machine, but package http does not exempt it from the proxy as loopback.
	first.node = strings.Replace(node.Listener.Addr().String(), "127.0.0.1", "0.0.0.0", 1)
	proxy.node = first.node
	requireNoProxy := func(way string) {
		if r := proxy.last(""); r != nil {
			t.Fatalf("%s: the proxy got a request for %s", way, r.URL)
		}
	}

	askNode(t, newClient(t, &api.Config{Address: first.URL, SecretID: "token"}))
	requireNoProxy("an agent on loopback")
	for _, path := range []string{"/logs/alloc", "/cat/alloc", "/exec", "/v1/jobs"} {
		if node.last(path) == nil {
			t.Errorf("the node got no request for %s", path)
		}
	}

	if runtime.GOOS != "windows" {
		askNode(t, newClient(t, &api.Config{Address: first.serveSocket(t), SecretID: "identity"}))
		requireNoProxy("a task's socket")
	}

	cat(t, newClient(t, &api.Config{Address: "http://nomad.invalid:4646", SecretID: "token"}))
	if r := proxy.last("/cat/alloc"); r == nil || r.Host != first.node {
		t.Errorf("the agent is behind the proxy, which got %v; want the request to the node too", r)
	}
}

// The node's name cannot be resolved, so the agent has to serve each request. A proxy would take it instead.
func TestTaskUsesNoProxyForNamedNode(t *testing.T) {
	if !inOwnProcess(t) {
		return
	}
	proxy, first := startAgent(t), startAgent(t)
	t.Setenv("HTTP_PROXY", proxy.URL)
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "")
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("this test has no name server")
	}}
	first.node = "node-1.invalid:4646"
	client := newClient(t, &api.Config{Address: first.serveSocket(t), SecretID: "identity"})
	if err := openLog(client); err != nil {
		t.Error(err)
	}
	cat(t, client)
	exec(t, client)
	if r := proxy.last(""); r != nil {
		t.Errorf("the proxy got a request for %s", r.URL)
	}
	if first.last("/cat/alloc") == nil {
		t.Error("the agent got no request for the file")
	}
}

// A node that is a server too has a server's certificate.
func TestTaskVerifiesNode(t *testing.T) {
	authority := issue(t, "authority", nil)
	for name, isAccepted := range map[string]bool{"client.global.nomad": true, "server.global.nomad": true, "server.eu.nomad": false} {
		first, node := startAgent(t), newAgent(t)
		node.TLS = &tls.Config{Certificates: []tls.Certificate{*issue(t, name, authority)}}
		node.StartTLS()
		first.node = node.Listener.Addr().String()
		first.nodeHasTLS = true
		client := newClient(t, &api.Config{Address: first.serveSocket(t), SecretID: "identity", TLSConfig: &api.TLSConfig{
			CACertPEM:     pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw}),
			TLSServerName: "client.global.nomad",
		}})
		cat(t, client)
		if wasAsked := node.last("/cat/alloc") != nil; wasAsked != isAccepted {
			t.Errorf("a node with a certificate for %s was asked: %t; want %t", name, wasAsked, isAccepted)
		}
	}
}

// From Nomad 2.0.6 on, agents offer HTTP/2, which the official client's own connections cannot speak.
func TestOwnClientWithHTTP2(t *testing.T) {
	first, node := newAgent(t), newAgent(t)
	for _, a := range []*agent{first, node} {
		a.node = node.Listener.Addr().String()
		a.Config.Protocols = new(http.Protocols)
		a.Config.Protocols.SetHTTP1(true)
		a.Config.Protocols.SetHTTP2(true)
		a.EnableHTTP2 = true
		a.TLS = &tls.Config{NextProtos: []string{"h2"}}
		a.StartTLS()
	}
	own := cleanhttp.DefaultPooledClient()
	own.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	client := newClient(t, &api.Config{Address: first.URL, SecretID: "token", HttpClient: own, TLSConfig: &api.TLSConfig{Insecure: true}})

	listJobs(t, client)
	if r := first.last("/v1/jobs"); r.ProtoMajor != 2 {
		t.Fatalf("the agent got %s; want HTTP/2", r.Proto)
	}
	askNode(t, client)
	if node.last("/exec") == nil {
		t.Error("the node got no request for exec")
	}
}
