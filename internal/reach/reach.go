// Package reach holds the rules that package survey and the command nomadops share for contacting an
// agent at its own address: which address a node has, how to ask an address without credentials, and
// how to say why a request failed.
package reach

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/nomad-go/nomad"
)

// NodeAddress returns the HTTP address that the node with the given ID advertises. A node can
// advertise any address, so it must not get credentials before it has been verified.
func NodeAddress(ctx context.Context, client *nomad.Client, id string) (string, error) {
	var node struct {
		HTTPAddr   string
		TLSEnabled bool
	}
	// A stale read lets any server respond, which keeps the load off the leader.
	request := &nomad.Request{Path: "/v1/node/" + url.PathEscape(id), Query: url.Values{"stale": {""}}}
	if _, err := client.Do(ctx, request, &node); err != nil {
		return "", err
	}
	if _, _, err := net.SplitHostPort(node.HTTPAddr); err != nil || strings.ContainsAny(node.HTTPAddr, "/?#@,") {
		return "", fmt.Errorf("%w: the node does not advertise a host and port", nomad.ErrInvalidResponse)
	}
	if node.TLSEnabled {
		return "https://" + node.HTTPAddr, nil
	}
	return "http://" + node.HTTPAddr, nil
}

// CertificateName returns the name that Nomad's own certificates have for a role in a region, or an
// empty string if the region is unknown.
func CertificateName(role nomad.Role, region string) string {
	if region == "" {
		return ""
	}
	return string(role) + "." + region + ".nomad"
}
