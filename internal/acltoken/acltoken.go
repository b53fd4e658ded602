// Package acltoken finds out whether a region refuses a request because it does not know the ACL token, or because a capability is missing.
package acltoken

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/transport"
)

// WarmUp is how long a server that has just started can refuse valid ACL tokens, because it knows
// them only after it has replayed its Raft log. In a region without a leader, the server can refuse
// a recent token for longer, until there is a leader again.
const WarmUp = 10 * time.Second

// IsSet reports whether a Client sends a token with its requests.
func IsSet(client *nomad.Client) bool {
	token, _ := client.HTTPClient().Transport.(*transport.Transport).Token()
	return token != ""
}

// IsUnknown reports whether the region of a client was seen not to know the client's token. It is for a token that has node:read where it is known.
//
// A region describes any ACL token that it knows, and needs no capability for that. But it cannot describe a workload identity, and its
// response to a valid one is what older versions say of an unknown token. In that case a request that needs node:read decides.
func IsUnknown(ctx context.Context, client *nomad.Client) bool {
	_, err := client.Do(ctx, &nomad.Request{Path: "/v1/acl/token/self"}, nil)
	if response, ok := errors.AsType[*nomad.APIError](err); ok && response.StatusCode != http.StatusForbidden && IsRefused(err) {
		err = AskLeader(ctx, client)
	}
	return IsRefused(err)
}

// AskLeader sends a request that needs node:read, as the list of members does, but that the leader
// answers. If it succeeds, a server that refuses the token has merely not replayed its Raft log yet.
func AskLeader(ctx context.Context, client *nomad.Client) error {
	_, err := client.Do(ctx, &nomad.Request{Path: "/v1/nodes", Query: url.Values{"per_page": {"1"}}}, nil)
	return err
}

// IsRefused reports whether an agent has refused the token. A proxy that refuses its own password does not count.
func IsRefused(err error) bool {
	response, isResponse := errors.AsType[*nomad.APIError](err)
	return isResponse && errors.Is(err, nomad.ErrPermissionDenied) && response.StatusCode != http.StatusUnauthorized &&
		response.StatusCode != http.StatusProxyAuthRequired
}
