package transport

import (
	"net/http"
	"strings"
)

// These headers of Nomad are written in the way in which package http stores them.
const (
	indexHeader       = "X-Nomad-Index"
	knownLeaderHeader = "X-Nomad-Knownleader"
	lastContactHeader = "X-Nomad-Lastcontact"
)

// tokenIn returns the token in a header, and the value that it stands in. X-Nomad-Token takes precedence over Authorization, as for agents. A
// program can set names that are not canonical.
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

// secretsOf returns what of headers must not appear in an error: their values, and the words in these, such as the token
// after Bearer and each part of a Cookie.
func secretsOf(header http.Header) (secrets []string) {
	for name, values := range header {
		switch name {
		case "User-Agent", "Accept-Encoding", "Content-Type":
			continue
		}
		for _, value := range values {
			parts := strings.FieldsFunc(value, func(char rune) bool { return char == ' ' || char == ';' })
			for _, part := range append(parts, value) {
				if len(part) >= 6 { // a shorter one would remove words from every message
					secrets = append(secrets, part)
				}
			}
		}
	}
	_, password, _ := (&http.Request{Header: header}).BasicAuth()
	return append(secrets, password)
}

// hideIdempotencyKey keeps an http.Transport from repeating a write by itself, which it does if it finds one of these headers. Nomad ignores them. They are still
// sent, in lower case.
func hideIdempotencyKey(header http.Header) {
	for _, name := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, has := header[name]; has {
			header[strings.ToLower(name)] = values
			delete(header, name)
		}
	}
}
