package acceptance_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const (
	someToken    = "6f5c7f8e-ab4d-b2c1-9d0e-a1b2c3d4e5f6"
	someIdentity = "eyJhbGciOiJSUzI1NiIsImtpZCI6IjEifQ.eyJzdWIiOiJnbG9iYWw6ZGVmYXVsdDpqb2IifQ.c2lnbmF0dXJl"
)

// callNamed returns a call of the matrix.
func callNamed(name string) func(context.Context, *nomad.Client) error {
	for _, call := range matrixCalls {
		if call.name == name {
			return call.do
		}
	}
	panic(name)
}

// request makes a GET of a path.
func request(path string) func(context.Context, *nomad.Client) error {
	return func(ctx context.Context, c *nomad.Client) error {
		_, err := c.Do(ctx, &nomad.Request{Path: path}, new(any))
		return err
	}
}

// TestResponses has agents and proxies respond as people reported it: what the error means, and what it says and does not say.
func TestResponses(t *testing.T) {
	const (
		json, page, agents = "application/json", "text/html", "text/plain; charset=utf-8"
		limited            = `{"message":"API rate limit exceeded"}`
		deniedBy           = "ErrPermissionDenied"
	)
	join, members := callNamed("Join"), callNamed("Members")
	for name, test := range map[string]struct {
		status            int
		contentType, body string
		call              func(context.Context, *nomad.Client) error
		want, says, never string
		attempts          int // with two retries
	}{
		"a stale read without a leader":            {500, agents, "no leader", request("/v1/jobs"), "ErrNoLeader", "", "", 1},
		"the same, forwarded twice":                {500, agents, "rpc error: rpc error: no leader", members, "ErrNoLeader", "", "", 1},
		"a failure that only mentions a leader":    {500, agents, "no leader election is configured", members, "status", "", "", 1},
		"a server without a leader":                {500, json, `{"server":{"ok":false,"message":"No cluster leader"}}`, callNamed("Health"), "ErrNoLeader ErrUnhealthy", "", "", 1},
		"the health of an agent, by Do":            {500, json, `{"server":{"ok":false,"message":"server not enabled"}}`, request("/v1/agent/health"), "status", "", "proxy", 1},
		"the health of autopilot":                  {429, json, `{"Healthy":false}`, request("/v1/operator/autopilot/health"), "ErrUnhealthy", "unhealthy", "", 1},
		"the limit of an API gateway, on Join":     {429, json, limited, join, "ErrTooManyRequests", "", "", 3},
		"the limit of an API gateway, on Health":   {429, json, limited, callNamed("Health"), "ErrTooManyRequests", "", "", 3},
		"the limit of an API gateway, on Monitor":  {429, json, limited, callNamed("Monitor"), "ErrTooManyRequests", "", "", 3},
		"the limit of HAProxy":                     {429, page, "<html><h1>429 Too Many Requests</h1></html>", members, "ErrTooManyRequests", "a proxy", "the agent accepts no more", 3},
		"a load balancer without a healthy target": {503, page, "<html>503 Service Temporarily Unavailable</html>", members, "unavailable", "a proxy", "", 3},
		"the same, on a request that may be sent once": {503, page, "<html>503 Service Temporarily Unavailable</html>", callNamed("UpdateSchedulerConfig"),
			"unavailable", "a proxy", "", 1},
		"an unknown accessor, and the token is valid": {404, agents, "ACL token not found", request("/v1/acl/token/" + someToken), "ErrNotFound", "", "", 1},
		"the same, forwarded to another region":       {500, agents, "RPC Error:: 404,ACL token not found", request("/v1/acl/token/" + someToken), "ErrNotFound", "", "", 1},
		"the ID of a node that is cut short":          {500, agents, "node lookup failed: index error: UUID must be 36 characters", members, "ErrInvalidArgument", "", "token", 1},
		"a token that is no ID": {500, agents, "acl token lookup failed: index error: UUID must be 36 characters", members,
			"ErrInvalidToken ErrPermissionDenied", "malformed, expired or unknown", "", 1},
		"a token without a capability":         {403, agents, "Permission denied", members, deniedBy, "it requires a valid ACL token with node:read", "", 1},
		"a permission error of a file":         {500, agents, "open /etc/x: permission denied", members, "status", "", "token", 1},
		"a proxy with basic authentication":    {401, page, "", members, deniedBy, "WithBasicAuth", "ACL token", 1},
		"a gateway that wants its own key":     {401, json, `{"message":"No API key found in request"}`, members, deniedBy, "a proxy", "ACL token", 1},
		"the page of a firewall":               {403, page, "<html><h1>403 Forbidden</h1></html>", members, deniedBy, "a proxy", "ACL token", 1},
		"the 404 of a proxy":                   {404, page, "<html>404 Not Found</html>", members, "ErrNotFound", "a proxy", "", 1},
		"http to an agent with TLS":            {400, agents, "Client sent an HTTP request to an HTTPS server.\n", members, "scheme", "requires an https:// address", "", 1},
		"http to nginx with TLS":               {400, page, "<html>The plain HTTP request was sent to HTTPS port</html>", members, "scheme", "requires an https:// address", "", 1},
		"a version without the endpoint":       {404, agents, "", callNamed("Reload"), "ErrUnsupported", "Reload requires Nomad 2.0.3 or later", "", 1},
		"an update that the agent did not do":  {200, json, `{"server_id":"a","num_schedulers":3,"enabled_schedulers":["_core"]}`, callNamed("UpdateSchedulerConfig"), "ErrNotApplied", "", "", 1},
		"a page to log in, in place of a list": {200, page, "\n\n<html><body>Sign in</body></html>", members, "ErrInvalidResponse", "a web page", "", 1},
	} {
		inBubble(t, name, func(t *testing.T) {
			attempts := 0
			client := testkit.NewClient(t, nomad.WithRetries(2), nomad.WithToken(someToken), testkit.WithResponses(func(*http.Request) (int, http.Header, string) {
				attempts++
				return test.status, http.Header{"Content-Type": {test.contentType}}, test.body
			}))
			err := test.call(t.Context(), client)
			assert.Equal(t, test.want, outcome(err), "%v", err)
			assert.ErrorContains(t, err, test.says)
			if test.never != "" {
				assert.NotContains(t, err.Error(), test.never)
			}
			assert.Equal(t, test.attempts, attempts)
		})
	}
}

// TestWordsOfOtherTransports uses transports whose errors have words of net/http in them.
func TestWordsOfOtherTransports(t *testing.T) {
	for _, words := range []string{
		"malformed cookie", "malformed HTTP response \"x\"", "response headers exceeded the quota", "http: server closed idle connection", "unexpected EOF",
		"context deadline exceeded", "No cluster leader", "Permission denied", "x509: certificate signed by unknown authority", "http: server gave HTTP response to HTTPS client",
	} {
		own := errors.New(words)
		transport := testkit.RoundTripper(func(*http.Request) (*http.Response, error) { return nil, own })
		for name, option := range map[string]nomad.Option{
			"WithHTTPClient": nomad.WithHTTPClient(&http.Client{Transport: transport}),
			"WithTransport":  nomad.WithTransport(func(http.RoundTripper) http.RoundTripper { return transport }),
		} {
			err := callNamed("Members")(t.Context(), testkit.NewClient(t, option))
			assert.ErrorIs(t, err, own, name)
			assert.Equal(t, "other", outcome(err), "%s: %v", name, err)
		}
	}
}

// TestCancelBetweenAttempts cancels a call that waits to send its request again.
func TestCancelBetweenAttempts(t *testing.T) {
	inBubble(t, "the error has both reasons", func(t *testing.T) {
		client := testkit.NewClient(t, testkit.WithResponse(503, "busy"))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		err := callNamed("Servers")(ctx, client)
		require.ErrorIs(t, err, context.Canceled)
		assert.ErrorAs(t, err, new(*nomad.APIError))
		assert.Equal(t, 1, strings.Count(err.Error(), "context canceled"), "%v", err)
		assert.ErrorContains(t, err, "503 busy")
	})
}
