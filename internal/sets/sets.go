// Package sets treats short lists, such as the Raft peers of a region, as sets.
package sets

import "slices"

// Overlap reports whether two lists have an element in common.
func Overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(element string) bool { return slices.Contains(b, element) })
}
