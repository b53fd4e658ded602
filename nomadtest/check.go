package nomadtest

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// must returns a value, and panics if there is an error. It is for calls that fail only for a lack of memory or disk space.
func must[T any](value T, err error) T {
	if err != nil {
		panic("nomadtest: " + err.Error())
	}
	return value
}

// demand panics with a message unless ok is true. It checks what callers of the package pass.
func panicUnless(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("nomadtest: "+format, args...))
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// object is an object of JSON.
type object = map[string]any

// idOf returns an ID that is the same in every run.
func idOf(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return fmt.Sprintf("%x-%x-%x-%x-%x", sum[0:4], sum[4:6], sum[6:8], sum[8:10], sum[10:16])
}
