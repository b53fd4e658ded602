package transport

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"time"
)

// A Token is the source of a Client's ACL token, which is either a fixed string or a file.
type Token struct {
	Fixed string

	// If File is not nil, it is used instead of Fixed.
	File TokenFile

	// Former records the tokens that File has contained. It is nil if File is nil.
	Former *FormerTokens
}

// A TokenFile is a file that contains a token which may be replaced at any time.
type TokenFile interface {
	// Recent returns the token as it was at most a second ago.
	Recent() string

	// Reload reads the file again and returns the current token.
	Reload() string
}

func (t *Token) current() string {
	if t.File != nil {
		return t.File.Recent()
	}
	return t.Fixed
}

// hasChanged reports whether the token file now contains a token other than the one that was
// refused.
func (t *Token) hasChanged(refused string) bool { return t.File != nil && t.File.Reload() != refused }

// hasReplaced reports whether the token file once contained the given token, and now contains a
// different one.
func (t *Token) hasReplaced(token string) bool {
	isFormer, _ := t.Former.find(token)
	return isFormer && t.hasChanged(token)
}

// FormerTokens records the tokens that a Client has read from its token file. It determines which
// token is sent with the request of an external client.
//
// Nomad's official client reads its token once, for example from NOMAD_TOKEN, and sends it for as
// long as the program runs. The Client instead follows a file in which Nomad renews the token. A
// request can therefore carry an outdated token although the Client has a valid one. These rules
// apply:
//
//   - A request's token is normally sent unchanged.
//   - If an agent rejects a token that the Client once had, and the token has expired or was
//     deleted, the request is sent again with the current token. Later requests with the outdated
//     token get the current one from the start.
//   - A rejection alone is not enough. The token may lack a permission, and the request must not
//     gain more rights. Or the server may have just started, and not know any tokens yet.
//   - The token of a request to /v1/acl/ is never replaced, because the request may be about that
//     token.
type FormerTokens struct {
	mu sync.Mutex

	// invalid has an entry for the hash of each token. The value is true if the token is known to
	// be invalid.
	invalid map[[sha256.Size]byte]bool
}

// Add records the Client's current token. If the token was marked as invalid, it counts as valid
// again.
func (f *FormerTokens) Add(token string) { f.set(token, false) }

func (f *FormerTokens) set(token string, isInvalid bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.invalid == nil {
		f.invalid = map[[sha256.Size]byte]bool{}
	}
	f.invalid[sha256.Sum256([]byte(token))] = isInvalid
}

// find reports whether the Client has ever had the given token, and whether the token is known to
// be invalid. f is nil for a Client without a token file, and both results are then false.
func (f *FormerTokens) find(token string) (isFormer, isInvalid bool) {
	if f == nil || token == "" {
		return false, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	isInvalid, isFormer = f.invalid[sha256.Sum256([]byte(token))]
	return isFormer, isInvalid
}

// chooseToken sets the token for the next attempt. The Client's token is never sent to a host that
// is not one of its agents.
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

// hasOutdatedToken reports whether the caller's token was rejected because it is no longer valid,
// while the Client has a newer one. It may send probes to find out. An outdated token is recorded,
// so that chooseToken replaces it from then on.
func (r *request) hasOutdatedToken(ctx context.Context, conns *connections) bool {
	token := &r.config.Token
	if r.renewedToken != "" || r.route.isAboutToken || !token.hasReplaced(r.callerToken) {
		return false
	}
	// A lookup that fails for another reason than a refusal shows neither that a token is valid nor
	// that it is invalid.
	lookUp := func(secret string) (isValid, isInvalid bool) {
		// A successful lookup is not enough, because before Nomad 1.10.1 it also succeeds for an
		// expired token. So check the token's expiration time too.
		var self struct{ ExpirationTime time.Time }
		err := r.newTokenProbe(selfTokenPath, secret).fetch(ctx, conns, &self)
		if err != nil {
			return false, errors.Is(err, ErrPermissionDenied)
		}
		isExpired := hasExpired(self.ExpirationTime)
		return !isExpired, isExpired
	}
	expires, isIdentity := expiry(r.callerToken)
	isOutdated := hasExpired(expires)
	if !isIdentity {
		if isCurrentValid, _ := lookUp(token.current()); isCurrentValid {
			_, isOutdated = lookUp(r.callerToken)
		}
	}
	if isOutdated {
		token.Former.set(r.callerToken, true)
	}
	return isOutdated
}

// hasExpired reports whether a rejected token's expiration time has passed. It allows for an agent
// whose clock is up to a minute ahead. The zero time means that the token never expires.
func hasExpired(expires time.Time) bool {
	return !expires.IsZero() && time.Until(expires) < time.Minute
}

// expiry reports whether token is a workload identity, and if so, when it expires. The time is zero
// for other tokens, and for an identity that never expires.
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
