package transport_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestMessages checks what people see of a failure that comes with a document. A program reads it with Body.
func TestMessages(t *testing.T) {
	for body, want := range map[string]string{
		" Permission denied\n":                                            "Permission denied",
		`{"Path":"app","Items":{"message":"a secret"}}`:                   "",
		`{"Path":"app","Items":{"message":"a sec`:                         "",
		`{"server":{"ok":false,"message":"No path to region"}}`:           "server: No path to region",
		`{"message":"no Route matched with those values","request_id":7}`: "no Route matched with those values",
	} {
		_, err := testkit.Serve(t, testkit.Responding(http.StatusConflict, "", body)).Do(t.Context(), &nomad.Request{Path: "/v1/x"}, nil)
		var failure *nomad.APIError
		require.ErrorAs(t, err, &failure)
		assert.Equal(t, want, failure.Message)
		assert.Equal(t, body, string(failure.Body()))
		encoded, _ := json.Marshal(err)
		assert.NotContains(t, fmt.Sprintf("%v %+v %#v %#v %s", err, err, err, *failure, encoded), "a sec")
	}
}

// TestMeanings checks the errors for responses that are not among the recorded ones.
func TestMeanings(t *testing.T) {
	for _, test := range []struct {
		status     int
		body, want string
	}{
		{500, "rpc error: Permission denied", "ErrPermissionDenied"},
		{403, "ACL token expired", "ErrInvalidToken ErrPermissionDenied"},
		{500, "No cluster leader", "ErrNoLeader"},
		{500, "RPC Error:: 404,Unknown node \"x\"", "ErrNotFound"},
		{500, "RPC Error:: 403,Permission denied", "ErrPermissionDenied"},
		{500, "RPC Error:: x,y", ""},
		{500, "unknown Nomad server nope.global", "ErrNotFound"},
		{500, "rpc error: rpc error: Unknown node 5f6ca7d8-9be8-4d2a-8b26-0d5a2c6f9e9c", "ErrNotFound"},
		{500, "unknown node pool scheduler", ""},
		{500, "No path to region", "ErrNotFound"},
		{500, "rpc error: failed to lookup eval: eval lookup failed: index error: UUID must be 36 characters", "ErrInvalidArgument"},
		{500, "RPC Error:: 500,node lookup failed: index error: UUID must be 36 characters", "ErrInvalidArgument"},
		{500, "node lookup failed: index error: Input (without hyphens) must be even length", "ErrInvalidArgument"},
		{500, "acl token lookup failed: index error: UUID must be 36 characters", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: rpc error: failed to verify token: token is malformed: token contains an invalid number of segments", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: rpc error: missing key ID header", "ErrInvalidToken ErrPermissionDenied"},
		{500, "failed to resolve ACL token: No cluster leader", "ErrNoLeader"},
		{500, "failed to resolve ACL token: rpc error: failed to get conn: dial tcp 127.0.0.1:4647: connect: connection refused", ""},
		{404, "", "ErrUnsupported"},
		{404, "<html>nothing here</html>", "ErrNotFound"},
		{400, "Server only endpoint", "ErrServerOnly"},
		{400, "missing something", "ErrInvalidArgument"},
		{401, "invalid signature: a proxy does not know this key", "ErrPermissionDenied"},
		{429, "", "ErrTooManyRequests"},
		{500, "", ""},
		{503, "", ""},
		{304, "", ""},
		{501, "Not Implemented", ""},
		{501, "Nomad Enterprise only endpoint", "ErrUnsupported"},
		{409, `{"Items":{"note":"no cluster leader, acl token not found"}}`, "ErrConflict"},
	} {
		_, err := testkit.Serve(t, testkit.Responding(test.status, "text/plain", test.body), nomad.WithRetries(0)).Agent.Self(t.Context())
		var api *nomad.APIError
		require.ErrorAs(t, err, &api)
		assert.Equal(t, test.status, api.StatusCode)
		assert.Equal(t, test.want, testkit.Meaning(err), "%d %s", test.status, test.body)
	}
}

// TestUnknownOwnToken asks about a token that the agent does not know. Older versions say that with another status.
func TestUnknownOwnToken(t *testing.T) {
	for _, version := range []string{"1.9.7", "1.11.3"} {
		client := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version(version)).Client("server-1", nomad.WithToken(nomadtest.UnknownToken))
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/acl/token/self"}, nil)
		assert.ErrorIs(t, err, nomad.ErrPermissionDenied, version)
	}
}

// A client agent passes on a server's reason for refusing a workload identity, with status 500.
func TestIdentityAtClientAgent(t *testing.T) {
	for message, isRefused := range map[string]bool{
		"rpc error: allocation is terminal":                                                         true,
		"rpc error: rpc error: allocation does not exist":                                           true,
		"rpc error: invalid claims: go-jose/go-jose/jwt: validation failed, token is expired (exp)": true,
		"rpc error: invalid signature: go-jose/go-jose: error in cryptographic primitive":           true,
		"rpc error: a later step failed: allocation is terminal":                                    false,
	} {
		client := testkit.NewClient(t, testkit.WithResponse(http.StatusInternalServerError, message))
		err := client.Agent.UpdateServers(t.Context(), "10.0.0.1:4647")
		assert.Equal(t, isRefused, errors.Is(err, nomad.ErrInvalidToken), message)
		assert.Equal(t, !isRefused, errors.Is(err, nomad.ErrOutcomeUnknown), message)
		if isRefused {
			assert.ErrorContains(t, err, "the workload identity is not valid, or its allocation has ended")
		}
	}
}

// Older servers take a valid workload identity for a malformed ACL token.
func TestIdentityAtOldServer(t *testing.T) {
	const (
		identity  = "e30.e30.c2lnbmF0dXJl"
		malformed = "acl token lookup failed: index error: UUID must be 36 characters"
	)
	for _, test := range []struct{ token, path, want string }{
		{identity, "/v1/agent/self", "a server accepts no workload identity for this call"},
		{"short", "/v1/agent/self", "the ACL token is malformed"},
		{identity, "/v1/acl/token/short", "the ACL token is malformed"},
	} {
		client := testkit.NewClient(t, testkit.WithResponse(http.StatusInternalServerError, malformed), nomad.WithToken(test.token))
		err := getPath(t.Context(), client, test.path)
		assert.ErrorIs(t, err, nomad.ErrInvalidToken)
		assert.ErrorContains(t, err, test.want)
	}
}

// Nomad looks for a server only in the region of the request.
func TestServerOfAnotherRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.Debug()).Client("server-1")
		for range 2 { // Only the second call reads the list of members.
			_, err := client.Agent.Host(t.Context(), nomad.OnServer("server-2.eu"))
			assert.ErrorIs(t, err, nomad.ErrNotFound)
			assert.ErrorContains(t, err, "WithRegion")
		}
		inRegion, err := client.With(nomad.WithRegion("eu"))
		require.NoError(t, err)
		assert.NoError(t, errorOf(inRegion.Agent.Host(t.Context(), nomad.OnServer("server-2.eu"))))

		client = nomadtest.New(t, nomadtest.Debug()).Client("server-1")
		require.NoError(t, getPath(t.Context(), client, "/v1/regions"))
		_, err = client.Agent.Host(t.Context(), nomad.OnServer("typo.global"))
		require.ErrorIs(t, err, nomad.ErrNotFound)
		assert.NotContains(t, err.Error(), "WithRegion", "the cluster has no other region")
	})
}
