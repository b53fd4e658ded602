package failover

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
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

// divertFile refuses a request for a file that would bypass RoundTrip, and remembers its node. It lets
// the request pass if its repetition would bypass RoundTrip too.
func (t *transport) divertFile(req *http.Request, canFallBack bool) error {
	if _, isCloned := t.clonedFor.Load(req.URL.Host); isCloned && !canFallBack {
		return nil
	}
	if !isFor(req.URL, t.first) {
		t.nodeOfFile.Store(req.URL.Path, nodeAddress{req.URL.Scheme, req.URL.Host})
	}
	return askAgent(errNeedsCheck)
}

// readFromNode sends a request for a file to the node for which the official client had meant it. It
// returns nil if there is no such node or it does not send the file, so that the agent must be asked.
func (t *transport) readFromNode(req *http.Request) *http.Response {
	// The path has the ID of the allocation, so concurrent requests with that path have the same node.
	stored, ok := t.nodeOfFile.LoadAndDelete(req.URL.Path)
	if !ok {
		return nil
	}
	node := stored.(nodeAddress)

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
	for _, name := range []string{"X-Nomad-Token", "Accept-Encoding"} {
		if values, ok := req.Header[name]; ok {
			direct.Header[name] = values
		}
	}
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
