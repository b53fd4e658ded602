package failover_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// startGatewayAndNode starts an agent with TLS, and a node without it that runs all allocations.
func startGatewayAndNode(t *testing.T) (gateway, node *agent) {
	gateway = newAgent(t)
	node = newAgent(t)
	for _, a := range []*agent{gateway, node} {
		a.node = node.Listener.Addr().String()
		a.nodeLacksTLS = true
	}
	gateway.StartTLS()
	node.Start()
	return gateway, node
}

// openLog opens the log of a task, and closes it again.
func openLog(client *api.Client) error {
	cancel := make(chan struct{})
	defer close(cancel)
	frames, errs := client.AllocFS().Logs(alloc, false, "task", "stdout", api.OriginStart, 0, cancel, nil)
	if frames == nil {
		return <-errs
	}
	return nil
}

func TestTokenStaysOnHTTPS(t *testing.T) {
	for _, isWrapped := range []bool{false, true} {
		gateway, node := startGatewayAndNode(t)
		config := &api.Config{Address: gateway.URL, SecretID: "token", HttpClient: gateway.Client()}
		paths := []string{"/logs/alloc", "/cat/alloc"}
		if isWrapped {
			config.HttpClient = &http.Client{Transport: roundTripFunc(gateway.Client().Transport.RoundTrip)}
		}
		client := newClient(t, config)
		openLog(client)
		cat(t, client)
		if !isWrapped { // WebSockets require an *http.Transport.
			exec(t, client)
			paths = append(paths, "/exec")
		}
		for _, path := range paths {
			if gateway.last(path) == nil {
				t.Errorf("wrapped %t: the agent got no request for %s", isWrapped, path)
			}
		}
		if r := node.last(""); r != nil {
			t.Errorf("wrapped %t: the node got a request for %s", isWrapped, r.URL.Path)
		}
	}
}

func TestNodeWithoutTLSIsAskedWithoutCredentials(t *testing.T) {
	gateway, node := startGatewayAndNode(t)
	openLog(newClient(t, &api.Config{Address: gateway.URL, HttpClient: gateway.Client()}))
	if node.last("/logs/alloc") == nil {
		t.Error("the node got no request for the log")
	}
}

// The program has chosen this node itself, and the client for it knows no other agent.
func TestNodeClientWithoutTLS(t *testing.T) {
	for _, timeout := range []time.Duration{-1, time.Minute} { // GetNodeClient passes -1.
		gateway, node := startGatewayAndNode(t)
		client := newClient(t, &api.Config{Address: gateway.URL, SecretID: "token", HttpClient: gateway.Client()})
		nodeClient, err := client.GetNodeClientWithTimeout("node", timeout, nil)
		if err != nil {
			t.Fatal(err)
		}
		listJobs(t, nodeClient)
		openLog(nodeClient)
		cat(t, nodeClient)
		exec(t, nodeClient)
		for _, path := range []string{"/v1/jobs", "/logs/alloc", "/cat/alloc", "/exec"} {
			if node.last(path) == nil {
				t.Errorf("timeout %v: the node got no request for %s", timeout, path)
			}
		}
	}
}

func TestLogOfNodeIsNotCached(t *testing.T) {
	a, node := newAgent(t), startAgent(t)
	a.node = node.Listener.Addr().String()
	a.Start()
	openLog(newClient(t, &api.Config{Address: a.URL}))
	if r := node.last("/logs/alloc"); r == nil || r.Header.Get("Cache-Control") == "" || r.Header.Get("Cookie") == "" {
		t.Errorf("the node got %v; want a request with Cache-Control and a cookie", r)
	}
}
