package transport

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"
	"sync"
	"time"
)

// Token is the ACL token of a Client: a fixed one, or the content of a file.
type Token struct {
	Fixed  string
	File   TokenFile     // in place of Fixed
	Former *FormerTokens // nil without a File
}

// TokenFile is a file in which a token is renewed.
type TokenFile interface {
	Recent() string // what it held within the last second
	Reload() string // what it holds now
}

func (t *Token) current() string {
	if t.File != nil {
		return t.File.Recent()
	}
	return t.Fixed
}

// hasChanged reports whether the file has another token than the one that was refused.
func (t *Token) hasChanged(refused string) bool { return t.File != nil && t.File.Reload() != refused }

// hasReplaced reports whether the file has had a token before, and has another one now.
func (t *Token) hasReplaced(token string) bool {
	isFormer, _ := t.Former.find(token)
	return isFormer && t.hasChanged(token)
}

// FormerTokens are the tokens that a Client has had before the current one of its token file. They decide which token a request through HTTPClient is sent with.
//
// Nomad's official client reads its token once, such as from NOMAD_TOKEN, and sends it as long as the program runs. The Client follows a file, in which
// Nomad renews the token. So a request can carry a token that is no longer valid, although the Client has a new one. The rule is:
//
//   - The token that a request carries is sent as it is.
//   - If an agent refuses it, the Client has had it before, and it has expired or was deleted, the request is sent again with the current one. From then on,
//     all requests that carry it are sent with the current one at once.
//   - A refusal alone is no reason. The token can have too few rights, and the request must not get more. Or the server has just started, and does not know
//     any token yet.
//   - A request to /v1/acl/ is about the token that it carries, which is never replaced.
type FormerTokens struct {
	mu      sync.Mutex
	invalid map[[sha256.Size]byte]bool // of each token, by its hash, whether it is known to be invalid
}

// Add adds a token that the Client has now. If it had the token before, it is valid again.
func (f *FormerTokens) Add(token string) { f.set(token, false) }

func (f *FormerTokens) set(token string, isInvalid bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.invalid == nil {
		f.invalid = map[[sha256.Size]byte]bool{}
	}
	f.invalid[sha256.Sum256([]byte(token))] = isInvalid
}

// find reports whether the Client has had a token, and whether that is known to be invalid. Without a token file there are none.
func (f *FormerTokens) find(token string) (isFormer, isInvalid bool) {
	if f == nil || token == "" {
		return false, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	isInvalid, isFormer = f.invalid[sha256.Sum256([]byte(token))]
	return isFormer, isInvalid
}

// chooseToken sets the token of the next attempt. Another host gets none of the Client's.
func (r *request) chooseToken() {
	if r.agent == nil {
		return
	}
	r.token = r.config.Token.current()
	r.renewedToken = ""
	if _, isInvalid := r.config.Token.Former.find(r.callerToken); isInvalid && !r.route.isAboutToken {
		r.renewedToken = r.token
	}
}

// hasOutdatedToken finds out whether the token that a request carries was refused because it is no longer valid, and the Client has a new one. It remembers
// that, so that chooseToken replaces it.
func (r *request) hasOutdatedToken(ctx context.Context, conns *connections) bool {
	token := &r.config.Token
	if r.renewedToken != "" || r.route.isAboutToken || !token.hasReplaced(r.callerToken) {
		return false
	}
	isValid := func(secret string) bool {
		var self struct{ ExpirationTime time.Time } // Before Nomad 1.10.1, agents describe an expired token like any other.
		err := r.newTokenProbe(selfTokenPath, secret).fetch(ctx, conns, &self)
		return err == nil && !hasExpired(self.ExpirationTime)
	}
	expires, isIdentity := expiry(r.callerToken)
	isOutdated := hasExpired(expires)
	if !isIdentity {
		isOutdated = isValid(token.current()) && !isValid(r.callerToken)
	}
	if isOutdated {
		token.Former.set(r.callerToken, true)
	}
	return isOutdated
}

// hasExpired reports whether the time of a refused token is over, by a clock that may differ from the agent's.
func hasExpired(expires time.Time) bool {
	return !expires.IsZero() && time.Until(expires) < time.Minute
}

// expiry returns when a workload identity expires. A token that is none, or one that does not expire, has no such time.
func expiry(token string) (at time.Time, isIdentity bool) {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return at, false
	}
	var claims struct {
		Exp int64 `json:"exp"`
	}
	text, _ := base64.RawURLEncoding.DecodeString(parts[1])
	_ = json.Unmarshal(text, &claims)
	if claims.Exp > 0 {
		at = time.Unix(claims.Exp, 0)
	}
	return at, true
}
