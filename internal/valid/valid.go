// Package valid checks names that Nomad accepts in a request although nothing can have them. It
// responds to such a request with an empty list, or with an event stream that stays silent.
package valid

import (
	"fmt"
	"regexp"
)

var namespace = regexp.MustCompile(`^(\*|[a-zA-Z0-9-]{0,128})$`)

// Namespace returns an error unless name is empty, is the wildcard, or can be the name of a namespace.
//
// The module failover calls it, and programs can combine that module with a later version of this
// one, so the signature must not change.
func Namespace(name string) error {
	if !namespace.MatchString(name) {
		return fmt.Errorf(`namespace %q: want up to 128 letters, digits and hyphens, or "*" for all`, name)
	}
	return nil
}
