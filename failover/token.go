package failover

import "net/http"

// This file makes the official client follow a token file. That client keeps the SecretID of its config
// for as long as it lives, so it gets a random stand-in, which no request takes out of the program.
//
// An empty SecretID would not do. The stand-in shows which requests the official client means to
// authorize, and so tells those for a node from the program's own requests to any other host.

// tokenHeader is the header into which the official client puts its SecretID.
const tokenHeader = "X-Nomad-Token"

// hasStandIn reports whether a request carries the stand-in for the token in the file.
func (t *transport) hasStandIn(req *http.Request) bool {
	return t.standIn != "" && req.Header.Get(tokenHeader) == t.standIn
}

// replaceStandIn gives a request the file's present token, if it carries the stand-in.
func (t *transport) replaceStandIn(req *http.Request) {
	if t.hasStandIn(req) {
		token, _ := t.policy.Token()
		req.Header.Set(tokenHeader, token)
	}
}

// sendToAgents sends a request through the nomad.Client. It removes the stand-in, so that each attempt
// gets the token that the file holds at that time.
func (t *transport) sendToAgents(req *http.Request) (*http.Response, error) {
	if t.hasStandIn(req) {
		req = req.Clone(req.Context())
		if bearerToken(req) != "" {
			// The Client adds no token to a request that has one in Authorization, as for a proxy.
			t.replaceStandIn(req)
		} else {
			req.Header.Del(tokenHeader)
		}
	}
	return t.agents.Transport.RoundTrip(req)
}
