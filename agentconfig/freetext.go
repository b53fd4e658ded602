package agentconfig

import (
	"reflect"
	"regexp"

	"github.com/nomad-go/nomad/internal/show"
)

// A freeText is a value of a field with the tag wire:"free", such as a tag or an entry of metadata.
// Operators can put anything there, so it counts as a secret if it has the name or the form of one.
type freeText struct {
	name string // name is its key in a map, or empty.
	text string
}

var (
	secretNames = show.SecretNames(append([]string{`basicauth\.users`}, show.SecretSuffixes...))
	secretName  = regexp.MustCompile(secretNames + `$`)

	// namedSecret matches the first secret in a text such as api_key:abc, "provider=aws token=abc" or
	// "-v -password abc".
	namedSecret = regexp.MustCompile(`(?s)(?:` + secretNames + `["']?\s*[:=]\s*|(?:^|\s)-[\w-]*` + secretNames + `\s+|\bBearer\s+)(.*)`)

	// secretForm matches a login, a URL with a user or a query, a command of go-netaddrs, a JSON Web Token,
	// a token of Vault, and a private key.
	secretForm = regexp.MustCompile(`\S:[^\s:].*\S@|\S:[^\s:]@|://\S*[@?]|^\s*exec=|\beyJ[\w-]+\.[\w-]+\.|\bhv[sbr]\.[\w-]{20}|PRIVATE KEY-----`)

	// hostAndPort matches an address such as secrets.internal:4647, which only looks like a named secret.
	hostAndPort = regexp.MustCompile(`^[\w-]+(\.[\w-]+)+:\d{1,5}$`)
)

// String returns the text with "<redacted>" in place of a secret and of everything that follows it.
func (t freeText) String() string {
	if show.IsHarmless(t.text) {
		return t.text
	}
	if secretName.MatchString(t.name) || secretForm.MatchString(t.text) {
		return show.Mark
	}
	at := namedSecret.FindStringSubmatchIndex(t.text)
	if at == nil || show.IsHarmless(t.text[at[2]:]) || hostAndPort.MatchString(t.text) {
		return t.text
	}
	return t.text[:at[2]] + show.Mark
}

func (t freeText) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// asFreeText converts the strings in the value of a field with the tag wire:"free".
func asFreeText(field reflect.Value) reflect.Value {
	switch value := field.Interface().(type) {
	case []string:
		var list []freeText
		if value != nil {
			list = []freeText{}
		}
		for _, text := range value {
			list = append(list, freeText{text: text})
		}
		return reflect.ValueOf(list)
	case map[string]string:
		var entries map[string]freeText
		if value != nil {
			entries = map[string]freeText{}
		}
		for name, text := range value {
			entries[name] = freeText{name, text}
		}
		return reflect.ValueOf(entries)
	}
	return reflect.ValueOf(freeText{text: field.String()})
}
