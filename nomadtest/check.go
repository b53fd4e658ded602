package nomadtest

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"uuid"
)

// must returns value, or panics if err is not nil. It is for errors from which a test could not
// recover, such as a full disk.
func must[T any](value T, err error) T {
	if err != nil {
		panic("nomadtest: " + err.Error())
	}
	return value
}

// panicUnless panics with a formatted message unless ok is true. It is used to validate the
// arguments of exported functions.
func panicUnless(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("nomadtest: "+format, args...))
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// An object is a JSON object.
type object = map[string]any

// idOf derives a UUID from parts, so that IDs are the same in every run.
func idOf(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return uuid.UUID(sum[:16]).String()
}
