package transport

import (
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"
)

// This file handles requests to hosts that are not among the Client's agents. Nomad's official
// client sends the requests for an allocation's logs, files and commands straight to its node. If
// such a request fails with a network error, it repeats the request through its agent.

// errAskServer is returned when an external client sends a request directly to a node, and the
// request would need the Client's credentials. The Client sends those only to its own agents.
// Nomad's official client treats this error like a network error, and repeats the request through
// its agent.
var errAskServer = errors.New("nomad: the Client's token, password and headers are not sent to other hosts: ask the Client's agent")

// errNodeLacksTLS is like errAskServer, for a request that would show its own credentials.
var errNodeLacksTLS = errors.New("nomad: the Client's address has https, so a token or password is not sent to a node without TLS: " +
	"ask the Client's agent")

// sendElsewhere sends a request to a host that is not one of the Client's agents, such as the node
// that holds an allocation's log. The request is not retried.
func (t *Transport) sendElsewhere(ctx context.Context, req *request) result {
	if t.conns.lifetime.Err() != nil {
		return result{err: ErrClosed}
	}
	t.conns.nodeClients.note(req)
	isForNode := strings.HasPrefix(req.path, nodePrefix)
	if isForNode && req.lacksCredential() {
		return result{err: errAskServer}
	}
	if t.canFallBack(req) && req.losesTLS() {
		return result{err: errNodeLacksTLS}
	}
	last := t.attempt(context.WithValue(ctx, otherHostKey{}, true), req, nil)
	if isForNode && errors.Is(last.err, ErrPermissionDenied) && t.config.Token.hasReplaced(req.callerToken) {
		closeBody(last.res)
		return result{err: errAskServer}
	}
	return last
}

// PrepareDirect is called before the official client sends a request without t, and can add headers
// to it. If it returns an error, the request must fail with a network error, so that the official
// client repeats it through its agent. canFallBack says whether the official client would do that.
//
// The module failover calls this method through an interface, so later versions must keep it.
func (t *Transport) PrepareDirect(httpReq *http.Request) (canFallBack bool, err error) {
	head := *httpReq
	head.Body = nil // newRequest would take over the body, which the caller has yet to send.
	req := newRequest(t.config, &head, head.URL.EscapedPath(), nil)
	t.conns.nodeClients.note(req)
	canFallBack = t.canFallBack(req)
	if canFallBack && req.losesTLS() {
		return canFallBack, errNodeLacksTLS
	}
	if req.route.triesNodeFirst && req.isStream {
		forbidCaching(httpReq)
	}
	return canFallBack, req.checkScheme()
}

// canFallBack reports whether the official client repeats a request through the Client's agent if
// it cannot send the request to a node.
func (t *Transport) canFallBack(req *request) bool {
	return req.route.triesNodeFirst && !t.conns.nodeClients.has(req)
}

// losesTLS reports whether the request has a token or a password, and would go out without TLS
// although the Client's address has https.
func (r *request) losesTLS() bool {
	return r.hasCredential() && r.original.URL.Scheme == "http" && r.config.Addresses[0].Scheme == "https"
}

// nodeClients records the hosts at which the program is using a client from the official client's
// GetNodeClient. Such a client has no other agent to fall back to.
//
// The official client looks up a node at its own address just before each request that it sends to
// that node. A lookup at another host than the Client's agents therefore shows such a client. Another
// client's request is taken for its own only if the lookup has shown the same credentials to that host.
type nodeClients struct {
	mu         sync.Mutex
	lookedUpAt map[nodeClient]time.Time
}

// A nodeClient identifies a client by its host and a hash of its credentials.
type nodeClient struct {
	host        string
	credentials [sha256.Size]byte
}

func nodeClientOf(req *request) nodeClient {
	credentials := req.callerToken + "\n" + req.original.Header.Get("Authorization")
	return nodeClient{req.original.URL.Host, sha256.Sum256([]byte(credentials))}
}

// nodeClientMemory is how long a host is remembered after a lookup.
const nodeClientMemory = time.Minute

// note records the host of a request if that request is the lookup of a node.
func (n *nodeClients) note(req *request) {
	if id, ok := strings.CutPrefix(req.path, "/v1/node/"); !ok || strings.Contains(id, "/") {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lookedUpAt == nil {
		n.lookedUpAt = map[nodeClient]time.Time{}
	}
	maps.DeleteFunc(n.lookedUpAt, func(_ nodeClient, at time.Time) bool { return time.Since(at) > nodeClientMemory })
	n.lookedUpAt[nodeClientOf(req)] = time.Now()
}

// has reports whether the program has recently looked up a node at the host of a request, with the
// same credentials.
func (n *nodeClients) has(req *request) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	at, ok := n.lookedUpAt[nodeClientOf(req)]
	return ok && time.Since(at) <= nodeClientMemory
}
