package survey

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
)

// anonymousClient returns a client without credentials for a server of a region at an address.
func (c *collector) anonymousClient(address, region string) (*nomad.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.anonymous[region] == nil {
		client, err := reach.NewVerifier(c.client, nomad.RoleServer, region, nomad.WithTimeout(c.Timeout), nomad.WithRetries(0))
		if err != nil {
			return nil, err
		}
		c.anonymous[region] = client
	}
	return c.anonymous[region].With(nomad.WithAddress(address))
}

// verify finds out, without sending credentials, whether a Nomad agent listens at an address, and
// names no leader outside the gossip pool. If not, the observation's err says why. Otherwise the
// observation holds the responses that were received, so that they need not be requested again.
func (c *collector) verify(ctx context.Context, address, region string) observation {
	obs := observation{address: address}
	client, err := c.anonymousClient(address, region)
	if err != nil {
		obs.err = err
		return obs
	}

	// One request is usually enough, because every agent names its leader without a token. The leader
	// must be a member of the pool, since Consul has an endpoint with the same path.
	leader, err := retryOnce(ctx, func() (string, error) { return requestLeader(ctx, client) })
	if err != nil && !hasHTTPResponse(err) {
		obs.certificate = rejectedCertificate(err)
		obs.err = withoutPermissionDenied(err)
		return obs
	}
	obs.setLeader(leader, err)
	obs.askedForLeader = !errors.Is(err, nomad.ErrPermissionDenied) && !errors.Is(err, nomad.ErrUnavailable)
	if c.raftAddresses[leader] {
		obs.isNomad = true
		return obs
	}

	// A server without a leader is recognized by its member list, or by the way it refuses the list.
	view, membersErr := client.Agent.Members(ctx)
	if membersErr != nil && !isNomadRefusal(membersErr) {
		// The health check comes last, because a server without a leader takes 5 s to respond to it.
		if health, _ := client.Agent.Health(ctx); health == nil {
			return observation{address: address, err: notNomadError(membersErr)}
		}
	}
	if obs.hasForeignLeader(c.raftAddresses) {
		return observation{address: address, err: errForeignLeader}
	}
	obs.view = view
	obs.isNomad = true
	return obs
}

var errForeignLeader = explainedError{"the agent there names a leader that is not in this gossip pool; " +
	"check whether the address belongs to another cluster", nomad.ErrInvalidResponse}

// hasHTTPResponse reports whether a request failed because of the response that it received, as
// opposed to receiving none.
func hasHTTPResponse(err error) bool {
	return isAPIError(err) || errors.Is(err, nomad.ErrInvalidResponse) || errors.Is(err, nomad.ErrResponseTooLarge)
}

// isNomadRefusal reports whether err is exactly the response that Nomad gives to a request without a
// token when ACLs are enabled. It compares the body, which is plain text, because Message can also be
// a field of another program's JSON.
func isNomadRefusal(err error) bool {
	response, ok := errors.AsType[*nomad.APIError](err)
	return ok && response.StatusCode == http.StatusForbidden && strings.TrimSpace(string(response.Body())) == "Permission denied"
}

var errSpeaksHTTPS = explainedError{"it speaks https, not http: set the TLS variables, such as NOMAD_CACERT", nomad.ErrInvalidResponse}

// notNomadError describes an address that failed verification. err is the error of the anonymous
// request for the member list. The result never quotes the response, which may be a web page.
func notNomadError(err error) error {
	const text = "the response is not from a Nomad agent"
	response, ok := errors.AsType[*nomad.APIError](err)
	switch {
	case !hasHTTPResponse(err):
		return withoutPermissionDenied(err)
	case errors.Is(err, reach.ErrRedirected):
		return explainedError{text + " (a redirect)", nomad.ErrInvalidResponse}
	case !ok:
		return explainedError{text, nomad.ErrInvalidResponse}
	}
	status := strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", http.StatusText(response.StatusCode)))
	switch {
	case strings.Contains(response.Message, "HTTP request to an HTTPS server"):
		return errSpeaksHTTPS
	case errors.Is(err, nomad.ErrPermissionDenied):
		return explainedError{"a proxy or another program refused the request (" + status + ")", nomad.ErrInvalidResponse}
	case response.StatusCode == http.StatusTooManyRequests, response.StatusCode >= http.StatusInternalServerError:
		// An agent in trouble can send these statuses too, so the error keeps its meaning.
		return explainedError{"the response was " + status, err}
	}
	return explainedError{text + " (" + status + ")", nomad.ErrInvalidResponse}
}

// withoutPermissionDenied keeps a proxy's refusal to open a connection from being mistaken for a
// problem with the ACL token, which was never sent.
func withoutPermissionDenied(err error) error {
	if errors.Is(err, nomad.ErrPermissionDenied) {
		return explainedError{shortReason(err), nomad.ErrInvalidResponse}
	}
	return err
}
