package failover

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"
)

// This file makes the requests for a file pass through a nomad.Client, which detects an error in
// place of the content. The official client sends them to the node with a transport of its own. That
// request is refused, and when the official client turns to its agent, the node is asked first.

// errNeedsCheck is the reason for refusing the official client's own request for a file.
var errNeedsCheck = errors.New("a file is read through the agent's client, which checks its length")

// readsFile reports whether a request is one of AllocFS.Cat or AllocFS.ReadAt.
func readsFile(req *http.Request) bool {
	return strings.HasPrefix(req.URL.Path, filesPath+"cat/") || strings.HasPrefix(req.URL.Path, filesPath+"readat/")
}

// A nodeAddress is the scheme and the host of a node's HTTP API.
type nodeAddress struct{ scheme, host string }

// divertedFiles holds the nodes of the requests for files, from the refusal of each request until the
// official client repeats it. The key is the request's path. That has the ID of the allocation, so
// concurrent requests with one path have the same node, and each of them needs an entry.
type divertedFiles struct {
	mu    sync.Mutex
	nodes map[string][]nodeAddress
}

func (d *divertedFiles) add(path string, node nodeAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.nodes == nil {
		d.nodes = map[string][]nodeAddress{}
	}
	d.nodes[path] = append(d.nodes[path], node)
}

// take removes and returns the latest entry for a path.
func (d *divertedFiles) take(path string) (node nodeAddress, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nodes := d.nodes[path]
	if len(nodes) == 0 {
		return nodeAddress{}, false
	}
	last := len(nodes) - 1
	if last == 0 {
		delete(d.nodes, path)
	} else {
		d.nodes[path] = nodes[:last]
	}
	return nodes[last], true
}

// divertFile refuses a request for a file that would bypass RoundTrip, and remembers its node. It lets
// the request pass if its repetition would bypass RoundTrip too.
func (t *transport) divertFile(req *http.Request, canFallBack bool) error {
	if _, isCloned := t.clonedFor.Load(req.URL.Host); isCloned && !canFallBack {
		return nil
	}
	if !isFor(req.URL, t.first) {
		t.diverted.add(req.URL.Path, nodeAddress{req.URL.Scheme, req.URL.Host})
	}
	return askAgent(errNeedsCheck)
}

// readFromNode sends a request for a file to the node for which the official client had meant it. It
// returns nil if there is no such node or it does not send the file, so that the agent must be asked.
func (t *transport) readFromNode(req *http.Request) *http.Response {
	node, ok := t.diverted.take(req.URL.Path)
	if !ok {
		return nil
	}

	ctx, cancel := context.WithCancel(req.Context())
	if timeout := api.ClientConnTimeout; timeout > 0 {
		connecting := time.AfterFunc(timeout, cancel)
		defer connecting.Stop()
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connecting.Stop() }})
	}
	direct := req.Clone(ctx)
	direct.URL.Scheme = node.scheme
	direct.URL.Host = node.host
	direct.Host = node.host
	// Any other header may be meant for a proxy in front of the agents.
	direct.Header = http.Header{}
	for _, name := range []string{tokenHeader, "Accept-Encoding"} {
		if values, ok := req.Header[name]; ok {
			direct.Header[name] = values
		}
	}
	t.replaceStandIn(direct)
	res, err := t.nodes.Transport.RoundTrip(direct)
	if err != nil {
		cancel()
		return nil
	}
	res.Body = cancelingBody{res.Body, cancel}
	if res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil
	}
	return res
}

// A cancelingBody releases the context of its request when it is closed.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b cancelingBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
