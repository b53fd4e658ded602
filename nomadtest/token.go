package nomadtest

import (
	"net/http"
	"slices"
	"strings"
	"time"
)

// serveOwnToken handles /v1/acl/token/self, which programs call to find out whether a token is
// valid. The endpoint requires no permission.
func (a *machine) serveOwnToken(r *http.Request) (any, error) {
	if !a.acls && !a.authenticatesOwnToken() {
		return nil, errNoACLs
	}
	return a.readState(r, noPermission, func(server *machine, _ query) (any, error) {
		token, err := a.tokenChecker(server).describeToken(r)
		return withMeta{body: token, index: firstIndex, server: server}, err
	})
}

// authenticatesOwnToken reports whether /v1/acl/token/self authenticates a request as other
// endpoints do. Older versions of Nomad only look up the token's secret.
func (a *machine) authenticatesOwnToken() bool { return a.atLeast(1, 10, 1) }

// describeToken returns the JSON object that describes the request's token. The token's policies
// are named after its rights, such as agent-read.
func (a *machine) describeToken(r *http.Request) (object, error) {
	if !a.acls {
		return tokenDocument("acls-disabled", "", nil), nil
	}
	secret := strings.ToLower(tokenOf(r))
	status := a.checkToken(r, anyToken)
	if err := a.ownTokenError(secret, status); err != nil {
		return nil, err
	}
	rights, _ := a.rightsOf(secret)
	if secret == "" {
		return tokenDocument("anonymous", "", []string{"anonymous"}), nil
	}
	document := tokenDocument(idOf("accessor", secret), secret, rights)
	if status == expired {
		document["ExpirationTime"] = time.Now().Add(-time.Second).UTC().Format(time.RFC3339)
	}
	return document, nil
}

// ownTokenError returns the error with which /v1/acl/token/self rejects a token, or nil if the
// token is accepted.
func (a *machine) ownTokenError(secret string, status tokenStatus) error {
	if a.authenticatesOwnToken() {
		switch status {
		case unknown:
			return errPermission
		case malformed, expired:
			return errorf(500, "%s", status.reason())
		}
		return nil
	}
	switch {
	case secret == "":
		return errorf(500, "acl token lookup failed: missing secret id")
	case status == unknown:
		return codedErrorf(404, tokenNotFound)
	case status == malformed:
		return errorf(500, badUUID)
	}
	// Older versions accept even an expired token here.
	return nil
}

func tokenDocument(accessor, secret string, rights []string) object {
	document := object{"AccessorID": accessor, "SecretID": secret, "Name": "", "Type": "management", "Policies": nil, "Roles": nil, "Global": false}
	if slices.Contains(rights, "management") {
		return document
	}
	var policies []string
	for _, right := range rights {
		policies = append(policies, strings.ReplaceAll(right, ":", "-"))
	}
	document["Type"] = "client"
	document["Policies"] = policies
	return document
}
