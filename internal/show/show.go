// Package show writes values for programs, as JSON, and for people, as lines.
package show

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// JSON encodes a value. Invalid UTF-8 is replaced and the names in maps are sorted.
func JSON(v any, opts ...json.Options) ([]byte, error) {
	return json.Marshal(v, jsontext.AllowInvalidUTF8(true), json.Deterministic(true), json.JoinOptions(opts...))
}

// MemberNulls is the option of JSON for values that contain a nomad.Member. It encodes a missing IP
// address and a nil map as null, as agents do for a member that has no address or no tags.
var MemberNulls = json.JoinOptions(
	json.FormatNilMapAsNull(true),
	json.WithMarshalers(json.MarshalToFunc(func(encoder *jsontext.Encoder, addr netip.Addr) error {
		if addr.IsValid() {
			// ErrUnsupported tells the encoder to handle the value in the usual way.
			return errors.ErrUnsupported
		}
		return encoder.WriteToken(jsontext.Null)
	})),
)

// Line returns s on one line. Characters that cannot be printed are escaped.
func Line(s string) string {
	if utf8.ValidString(s) && strings.IndexFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) < 0 {
		return s
	}
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}

// Text returns JSON as text to print. Characters that cannot be printed are escaped.
func Text(json []byte) string {
	var b strings.Builder
	for _, r := range string(json) {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// Error returns the message of an error, or an empty string if err is nil.
func Error(err error) string {
	if err == nil {
		return ""
	}
	return Line(err.Error())
}

// Duration returns a duration such as "1.5s", rounded to milliseconds.
func Duration(d time.Duration) string { return d.Round(time.Millisecond).String() }

// Mark replaces a secret in text.
const Mark = "<redacted>"

// Redact replaces the secrets in text, as they are, in JSON and in a URL. The text may have been cut: a piece at its end
// with which a secret begins is replaced too.
func Redact(text string, secrets ...string) string {
	longestFirst := func(a, b string) int { return len(b) - len(a) } // One can be a part of another.
	secrets = slices.SortedFunc(slices.Values(secrets), longestFirst)
	var forms []string
	for _, secret := range secrets {
		if secret != "" {
			plain, _ := JSON(secret)
			escaped, _ := jsonv1.Marshal(secret) // < as \u003c
			for _, form := range []string{secret, string(plain[1 : len(plain)-1]), string(escaped[1 : len(escaped)-1]), url.QueryEscape(secret), url.PathEscape(secret)} {
				forms = append(forms, form, Mark)
			}
		}
	}
	text = strings.NewReplacer(forms...).Replace(text)
	for _, secret := range secrets {
		for n := len(secret) - 1; n > 6; n-- {
			if strings.HasSuffix(text, secret[:n]) {
				return text[:len(text)-n] + Mark
			}
		}
	}
	return text
}

// Message returns text from the network on one line of at most about limit bytes.
func Message(text string, limit int) string {
	return Cut(Line(strings.Join(strings.Fields(text), " ")), limit)
}

// Cut shortens text to limit bytes.
func Cut(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + " …"
}
