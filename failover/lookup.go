package failover

import (
	"context"
	"net/http"
	"strings"
)

// nodePath begins the path of a request that reads a node.
const nodePath = "/v1/node/"

// isLookup reports whether a request reads a node. The official client sends such a request before
// each connection that it dials by itself, so the lookup shows which way that connection can take.
func isLookup(req *http.Request) bool {
	id, ok := strings.CutPrefix(req.URL.Path, nodePath)
	return ok && !strings.Contains(id, "/")
}

// A lookup holds what the attempts of one request for a node have shown.
type lookup struct {
	ownToken       string // the token that the official client has put into the request
	usedOtherToken bool   // whether an attempt was sent with another token, which an option has provided
	agent          string // the address of the agent that gave the best response, or ""
	status         int    // the status of that response
}

// lookupKey is the context key for the *lookup of a request.
type lookupKey struct{}

// lookUp sends a request that reads a node, and records which agent answered it with which token.
func (t *transport) lookUp(req *http.Request) (*http.Response, error) {
	l := &lookup{ownToken: tokenOf(req)}
	ctx := context.WithValue(req.Context(), lookupKey{}, l)
	res, err := t.sendToAgents(req.WithContext(ctx))
	// A request with the stand-in gets the file's token on its way to a node too.
	if l.usedOtherToken && !t.hasStandIn(req) {
		t.usesOptionToken.Store(true)
	}
	t.lookupAgent.Store(&l.agent)
	return res, err
}

// prefers reports whether an agent that has responded with a status is a better choice for a
// WebSocket than the agents that were tried before it.
//
// A token can be allowed to run commands but not to read nodes. Its lookup is tried at every agent,
// beginning with the one in use, so the first agent that denies it is preferred. Other refusals, such
// as 404 and 429, can come from a proxy and therefore count less than a denial.
func (l *lookup) prefers(status int) bool {
	switch {
	case status == http.StatusOK:
		return true
	case status == http.StatusForbidden:
		return l.status != http.StatusForbidden
	}
	isRefusal := status >= http.StatusBadRequest && status < http.StatusInternalServerError
	return isRefusal && l.agent == ""
}

// tokenOf returns the ACL token of a request. Nomad accepts it in either of two headers.
func tokenOf(req *http.Request) string {
	if token := strings.TrimSpace(req.Header.Get(tokenHeader)); token != "" {
		return token
	}
	return bearerToken(req)
}

// bearerToken returns the token in the header Authorization of a request, if there is one.
func bearerToken(req *http.Request) string {
	scheme, token, _ := strings.Cut(strings.TrimSpace(req.Header.Get("Authorization")), " ")
	if strings.EqualFold(scheme, "Bearer") {
		return token
	}
	return ""
}

// recordLookups wraps the transport of a nomad.Client, where it sees each attempt of a request.
func recordLookups(next http.RoundTripper) http.RoundTripper {
	return roundTripFunc(func(attempt *http.Request) (*http.Response, error) {
		// A probe can have the context of the request that caused it, so the path is checked too.
		l, ok := attempt.Context().Value(lookupKey{}).(*lookup)
		if !ok || !strings.Contains(attempt.URL.Path, nodePath) {
			return next.RoundTrip(attempt)
		}
		agent, _, _ := strings.Cut(attempt.URL.String(), nodePath)
		if tokenOf(attempt) != l.ownToken {
			l.usedOtherToken = true
		}
		res, err := next.RoundTrip(attempt)
		if err == nil && res != nil && l.prefers(res.StatusCode) {
			l.agent = agent
			l.status = res.StatusCode
		}
		return res, err
	})
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }
