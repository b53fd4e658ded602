package nomadtest

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// Predefined ACL tokens for agents with the ACLs option. Pass them to nomad.WithToken. The last three are invalid on purpose.
//
// In package nomad, Agent.Health and Agent.Join require no token. To add more tokens, use the Token option, or Cluster.AddToken while
// the cluster is running.
const (
	ManagementToken = "6d616e61-6765-6d65-6e74-20746f6b656e" // is allowed to do everything
	AgentReadToken  = "6167656e-7420-7265-6164-20746f6b656e" // policy agent { policy = "read" }
	AgentWriteToken = "6167656e-7420-7772-6974-6520746f6b6e" // policy agent { policy = "write" }
	NodeReadToken   = "6e6f6465-2072-6561-6420-746f6b656e20" // policy node { policy = "read" }
	ExpiredToken    = "65787069-7265-6420-746f-6b656e202020" // has expired
	UnknownToken    = "756e6b6e-6f77-6e20-746f-6b656e202020" // a UUID that agents do not know
	MalformedToken  = "not-a-token"                          // not a UUID
)

// permission is the permission that an endpoint requires.
type permission int

const (
	noPermission permission = iota // no token is looked at
	agentRead
	agentWrite
	nodeRead
	management // only management tokens have it
	anyToken   // every valid token has it, also the anonymous one
)

// permissions maps the rights of a token to what they permit.
var permissions = map[string][]permission{
	"agent:read":  {agentRead},
	"agent:write": {agentRead, agentWrite},
	"node:read":   {nodeRead},
	"node:write":  {nodeRead},
	"management":  {agentRead, agentWrite, nodeRead, management},
}

// builtin maps the predefined tokens to their rights.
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
// Each right is one of agent:read, agent:write, node:read, node:write and management. A token has all the rights that you list. An
// empty secret stands for the anonymous token, which has no rights by default.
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
	denied                // known or anonymous token without the permission
	unknown               // a UUID
	malformed             // not a UUID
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

// hasExpired reports whether a token is ExpiredToken, or was given to Cluster.ExpireToken.
func (a *machine) hasExpired(token string) bool {
	change, _ := a.tokenChanges.Load(token)
	return token == ExpiredToken || change == expired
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

// check is how an endpoint checks a token. The kinds differ in their responses to an invalid token.
type authStyle int

const (
	resolveError500 authStyle = iota // self, host, reload
	reason403                        // force-leave, schedulers, keyring: on servers only
	rpcError500                      // servers: on clients only
	denied403                        // members, pprof, nodes
	emptyStream200                   // monitor, monitor/export
)

// authorize returns the error response to a request without the required permission, or nil.
//
// Messages and statuses are the same as in the recordings. Agents of version 1 in client mode were not recorded; they
// respond as version 2 does.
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

// reason returns the message for a token that was rejected without a lookup.
func (v tokenStatus) reason() string {
	if v == expired {
		return tokenExpired
	}
	return badJWT
}

// isMine reports whether an agent in client mode streams its own log, and not the log of another node.
func (a *machine) wantsOwnLog(r *http.Request) bool {
	id := r.URL.Query().Get("node_id")
	return id == "" || id == a.node
}

// clientRefusal is the error response of an agent in client mode. A server looks up its tokens.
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

// oldRefusal is the error response of servers before 1.11.1.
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
