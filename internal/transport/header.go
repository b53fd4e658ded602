package transport

import (
	"net/http"
	"strings"
)

// These names of Nomad's headers are in the canonical form that net/http uses for map keys.
const (
	indexHeader       = "X-Nomad-Index"
	knownLeaderHeader = "X-Nomad-Knownleader"
	lastContactHeader = "X-Nomad-Lastcontact"
)

// tokenIn returns the ACL token in header, and a pointer to the header value that contains it.
// X-Nomad-Token takes precedence over Authorization, as it does in Nomad. Names are compared
// without regard to case, because a program can set keys that are not canonical.
func tokenIn(header http.Header) (value *string, token string) {
	for name, values := range header {
		for i := range values {
			text := strings.TrimSpace(values[i])
			scheme, credentials, _ := strings.Cut(text, " ")
			switch {
			case strings.EqualFold(name, "X-Nomad-Token") && text != "":
				return &values[i], text
			case strings.EqualFold(name, "Authorization") && strings.EqualFold(scheme, "Bearer"):
				value = &values[i]
				token = credentials
			}
		}
	}
	return value, token
}

// secretsOf returns the strings in header that must not appear in an error. These are the header
// values and their parts, such as the token after "Bearer", each cookie, and the basic auth
// password.
func secretsOf(header http.Header) (secrets []string) {
	for name, values := range header {
		switch name {
		case "User-Agent", "Accept-Encoding", "Content-Type":
			continue
		}
		for _, value := range values {
			parts := strings.FieldsFunc(value, func(char rune) bool { return char == ' ' || char == ';' })
			for _, part := range append(parts, value) {
				// Redacting shorter strings would remove ordinary words from messages.
				if len(part) >= 6 {
					secrets = append(secrets, part)
				}
			}
		}
	}
	_, password, _ := (&http.Request{Header: header}).BasicAuth()
	return append(secrets, password)
}

// forbidCaching adds the headers that keep caches from answering a read, unless the request has them
// already. Nomad's responses do not forbid caching, and caches know nothing of its ACL token. Varnish
// ignores Cache-Control in a request, but passes on any request that has a cookie.
func forbidCaching(req *http.Request) {
	if req.Method != "" && req.Method != http.MethodGet && req.Method != http.MethodHead {
		return
	}
	var hasCacheControl, hasCookie bool
	for name := range req.Header { // A program can set names that are not canonical.
		hasCacheControl = hasCacheControl || strings.EqualFold(name, "Cache-Control")
		hasCookie = hasCookie || strings.EqualFold(name, "Cookie")
	}
	if !hasCacheControl {
		req.Header["Cache-Control"] = []string{"no-cache, no-store"}
	}
	if !hasCookie {
		req.Header["Cookie"] = []string{"nomad-go=no-cache"}
	}
}

// hideIdempotencyKey prevents an http.Transport from retrying a write on its own, which it does if
// the request has an idempotency key header. That is unsafe, because Nomad ignores these headers.
// They are still sent, but under lowercase names that net/http does not look for.
func hideIdempotencyKey(header http.Header) {
	for _, name := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, has := header[name]; has {
			header[strings.ToLower(name)] = values
			delete(header, name)
		}
	}
}
