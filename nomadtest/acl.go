package nomadtest

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// These ACL tokens are predefined for agents with the ACLs option. Pass them to nomad.WithToken.
// The last three are invalid on purpose.
//
// In package nomad, Agent.Health requires no token, and neither does Agent.Join before version 2.1.
// To add more tokens, use the Token option, or Cluster.AddToken while the cluster is running.
const (
	ManagementToken = "6d616e61-6765-6d65-6e74-20746f6b656e" // a token that may do everything
	AgentReadToken  = "6167656e-7420-7265-6164-20746f6b656e" // a token with the right agent:read
	AgentWriteToken = "6167656e-7420-7772-6974-6520746f6b6e" // a token with the right agent:write
	NodeReadToken   = "6e6f6465-2072-6561-6420-746f6b656e20" // a token with the right node:read
	ExpiredToken    = "65787069-7265-6420-746f-6b656e202020" // a token that has expired
	UnknownToken    = "756e6b6e-6f77-6e20-746f-6b656e202020" // a UUID that agents do not know
	MalformedToken  = "not-a-token"                          // a string that is not a UUID
)

// A permission is the level of access that an endpoint requires.
type permission int

const (
	noPermission permission = iota // the token is not checked at all
	agentRead
	agentWrite
	nodeRead
	operatorRead
	management // only management tokens have this permission
	anyToken   // any valid token is enough, including the anonymous one
)

// permissions maps each right that a token can have to the permissions that it grants.
var permissions = map[string][]permission{
	"agent:read":    {agentRead},
	"agent:write":   {agentRead, agentWrite},
	"node:read":     {nodeRead},
	"node:write":    {nodeRead},
	"operator:read": {operatorRead},
	"management":    {agentRead, agentWrite, nodeRead, operatorRead, management},
}

// predefinedTokens maps the valid predefined tokens to their rights.
var predefinedTokens = map[string][]string{
	"":              nil, // the anonymous token
	ManagementToken: {"management"},
	AgentReadToken:  {"agent:read"},
	AgentWriteToken: {"agent:write"},
	NodeReadToken:   {"node:read"},
}

// isUUID matches the secret of a token. Agents treat any other string as a workload identity.
var isUUID = regexp.MustCompile(`(?i)^[\da-f]{8}-[\da-f]{4}-[\da-f]{4}-[\da-f]{4}-[\da-f]{12}$`)

// Token adds a token to agents with ACLs, or changes the rights of an existing token.
//
// Each right is one of agent:read, agent:write, node:read, node:write, operator:read and
// management. A token has all the rights that you list. An empty secret stands for the anonymous
// token, which has no rights by default.
//
// Token panics if a right is unknown, or if the secret is neither empty nor a UUID.
func Token(secret string, rights ...string) AgentOption {
	panicUnless(secret == "" || isUUID.MatchString(secret), "Token: want a UUID or nothing")
	checkRights("Token", rights)
	return agentOption(func(s *spec) {
		s.tokens = maps.Clone(s.tokens)
		if s.tokens == nil {
			s.tokens = map[string][]string{}
		}
		s.tokens[strings.ToLower(secret)] = rights
	})
}

// checkRights panics if a right is unknown.
func checkRights(caller string, rights []string) {
	for _, right := range rights {
		panicUnless(permissions[right] != nil, "%s: right %q: want one of %q", caller, right, sortedKeys(permissions))
	}
}

// tokenStatus is the result of checking a token.
type tokenStatus int

const (
	allowed   tokenStatus = iota
	denied                // the token is valid but lacks the permission
	unknown               // the token is a UUID that the agent does not know
	malformed             // the token is unknown and is not a UUID
	expired
)

// rightsOf returns the rights of a token, and whether the agent knows it.
func (a *machine) rightsOf(token string) (rights []string, known bool) {
	if change, changed := a.tokenChanges.Load(token); changed {
		rights, known = change.([]string)
		return rights, known
	}
	if rights, known = a.tokens[token]; !known {
		rights, known = predefinedTokens[token]
	}
	return rights, known
}

// hasExpired reports whether token is ExpiredToken or was passed to Cluster.ExpireToken, and has
// not been revoked.
func (a *machine) hasExpired(token string) bool {
	if change, changed := a.tokenChanges.Load(token); changed {
		return change == expired
	}
	return token == ExpiredToken
}

func (a *machine) checkToken(r *http.Request, need permission) tokenStatus {
	if !a.acls || need == noPermission {
		return allowed
	}
	token := strings.ToLower(tokenOf(r))
	rights, known := a.rightsOf(token)
	switch {
	case a.hasExpired(token):
		return expired
	case !known && isUUID.MatchString(token):
		return unknown
	case !known:
		return malformed
	}
	if need == anyToken {
		return allowed
	}
	for _, right := range rights {
		if slices.Contains(permissions[right], need) {
			return allowed
		}
	}
	return denied
}

// An authStyle determines how an endpoint responds to an invalid token. It is the value of the
// field how in the table of endpoints.
//
// To choose one, send an expired or malformed token to a real agent of version 1.11.1 or later, and
// find its response among the constants below. REASON stands for a message such as "ACL token
// expired". The following responses are the same for all styles, unless a constant says otherwise:
//
//   - A valid token that lacks the permission gets 403 "Permission denied".
//   - An unknown token gets 403 "Permission denied", or 403 "ACL token not found" from a server
//     before 1.11.1.
type authStyle int

const (
	// With resolveError500, a server responds with 500 "ACL token not found or invalid workload
	// identity: REASON", or before 1.11.1 with 500 "failed to resolve ACL token: REASON". A client
	// agent responds with 500 "failed to resolve ACL token: rpc error: REASON". The endpoints self,
	// host and reload use this style.
	resolveError500 authStyle = iota

	// With reason403, a server responds with 403 "REASON", or before 1.11.1 with 500 "REASON".
	// Those older servers also use status 500 for an unknown token below /v1/agent/schedulers. This
	// style is for endpoints that only servers have: force-leave, schedulers and keyring.
	reason403

	// With rpcError500, a client agent responds with 500 "rpc error: REASON". An agent that is also
	// a server responds as with reason403. This style is for the requests that a client agent
	// handles itself: /v1/agent/servers, and /v1/agent/pprof for its own node.
	rpcError500

	// With denied403, every agent responds with 403 "Permission denied", whatever its version and
	// whatever is wrong with the token. The endpoints members and pprof use this style.
	denied403

	// With emptyStream200, the agent responds with 200 and an empty body, even to an unknown token.
	// The exception is a client agent that is asked for its own log. It responds with 403 "rpc
	// error: REASON", or with 403 "rpc error: Permission denied" if the token is unknown. The
	// endpoints monitor and monitor/export use this style.
	emptyStream200
)

// authorize checks that the request's token has the required permission. If it does not, authorize
// returns an error response in the given style.
//
// The messages and status codes match the recordings of real agents. There are no recordings of
// Nomad 1.x client agents, so those respond as in Nomad 2.
func (a *machine) authorize(r *http.Request, how authStyle, need permission) error {
	status := a.checkToken(r, need)
	switch {
	case status == allowed:
		return nil
	case status == denied, how == denied403:
		return errorf(403, permissionDenied)
	case how == emptyStream200 && (a.server || !a.wantsOwnLog(r)):
		return errEmptyStream
	case !a.server:
		return clientTokenError(how, status)
	case !a.atLeast(1, 11, 1):
		return oldServerTokenError(r, how, status)
	case status == unknown:
		return errorf(403, permissionDenied)
	case how == resolveError500:
		return errorf(500, "%s or invalid workload identity: %s", tokenNotFound, status.reason())
	default:
		return errorf(403, "%s", status.reason())
	}
}

// reason returns Nomad's error message for an expired or malformed token.
func (v tokenStatus) reason() string {
	if v == expired {
		return tokenExpired
	}
	return badJWT
}

// wantsOwnLog reports whether r asks a client agent for its own log rather than for the log of
// another node.
func (a *machine) wantsOwnLog(r *http.Request) bool {
	id := r.URL.Query().Get("node_id")
	return id == "" || id == a.node
}

// clientTokenError returns a client agent's response to an invalid token. A client agent asks a
// server to look up the token, so most of the messages contain "rpc error".
func clientTokenError(how authStyle, status tokenStatus) error {
	switch {
	case status == unknown && how == emptyStream200:
		return errorf(403, "rpc error: %s", permissionDenied)
	case status == unknown:
		return errorf(403, permissionDenied)
	case how == emptyStream200:
		return errorf(403, "rpc error: %s", status.reason())
	case how == resolveError500:
		return errorf(500, "failed to resolve ACL token: rpc error: %s", status.reason())
	default:
		return errorf(500, "rpc error: %s", status.reason())
	}
}

// oldServerTokenError returns the response of a server before 1.11.1 to an invalid token.
func oldServerTokenError(r *http.Request, how authStyle, status tokenStatus) error {
	switch {
	case status == unknown && how == reason403 && strings.HasPrefix(r.URL.Path, "/v1/agent/schedulers"):
		return errorf(500, tokenNotFound)
	case status == unknown:
		return errorf(403, tokenNotFound)
	}
	reason := badUUID
	if status == expired {
		reason = tokenExpired
	}
	if how == resolveError500 {
		return errorf(500, "failed to resolve ACL token: %s", reason)
	}
	return errorf(500, "%s", reason)
}
