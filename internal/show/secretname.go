package show

import (
	"strings"
	"time"
)

// A name is that of a secret if it contains one of SecretWords, or if its last word is one of
// SecretSuffixes.
var (
	SecretWords = strings.Fields(`token secret password passwd passphrase credential encrypt apikey api_key api-key accesskey access_key access-key
		privatekey private_key private-key sshkey ssh_key ssh-key`)
	SecretSuffixes = strings.Fields("auth authorization pass pwd")
)

// SecretNames returns a regular expression for the end of a name that contains one of SecretWords, or
// whose last word is one of the suffixes.
func SecretNames(suffixes []string) string {
	return `(?i:(?:` + strings.Join(SecretWords, "|") + `)[\w.-]*|(?:\b|_)(?:` + strings.Join(suffixes, "|") + `)|(?-i:Auth|Authorization|Pass|Pwd))`
}

// IsHarmless reports whether a value is empty, a boolean or a duration, and so cannot be a secret.
// Settings such as encrypted and ACLTokenGCThreshold have these values despite their names.
func IsHarmless(value string) bool {
	_, err := time.ParseDuration(value)
	return err == nil || value == "" || value == "true" || value == "false"
}
