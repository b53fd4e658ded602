package nomad

import (
	"errors"
	"net/http"
	"regexp"
	"strings"
	"unicode"
)

// isToken matches the names of headers and of methods (RFC 9110).
var isToken = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$")

// reservedHeaders are those that an option or the connection sets.
var reservedHeaders = map[string]string{
	"X-Nomad-Token":     "use WithToken or WithTokenFile",
	"User-Agent":        "use WithUserAgent",
	"Accept-Encoding":   "use WithCompression",
	"Host":              "it is set from the address",
	"Content-Length":    "it belongs to the connection",
	"Transfer-Encoding": "it belongs to the connection",
	"Connection":        "it belongs to the connection",
	"Upgrade":           "it belongs to the connection",
}

// checkHeader refuses a header that a program cannot set.
func checkHeader(name string, values ...string) error {
	if !isToken.MatchString(name) {
		return errors.New("not the name of a header")
	}
	if why := reservedHeaders[name]; why != "" {
		return errors.New(why)
	}
	return checkValue(values...)
}

// tokenIn returns the token in a header, and the value that it stands in. X-Nomad-Token counts more than Authorization, as for agents. A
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
				value, token = &values[i], credentials
			}
		}
	}
	return value, token
}

// checkValue refuses what a header cannot carry, such as a line break.
func checkValue(values ...string) error {
	for _, value := range values {
		if strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }) {
			return errors.New("the value has a character that a header cannot carry")
		}
	}
	return nil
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
			parts := strings.FieldsFunc(value, func(r rune) bool { return r == ' ' || r == ';' })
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

// hideIdempotencyKey keeps an http.Transport from repeating a change by itself, which it does if it finds one of these headers. Nomad ignores them. They are still
// sent, in lower case.
func hideIdempotencyKey(header http.Header) {
	for _, name := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, has := header[name]; has {
			header[strings.ToLower(name)] = values
			delete(header, name)
		}
	}
}
