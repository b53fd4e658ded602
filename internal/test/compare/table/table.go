// Package table records what the library does in every combination of set-up, situation and call, in
// simulated time. It judges nothing: the command in the parent folder compares the records of two
// versions. The table itself is in the test files, because package synctest runs only in tests.
//
// The command copies this folder into other commits, so it may import no internal package.
package table

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Success is the outcome of a call that returned no error.
const Success = "ok"

// A Row is what happened to the calls of one combination.
type Row struct {
	Name  string
	Calls int

	// Outcomes counts the calls by their outcome, which is Success or the meaning of an error.
	Outcomes map[string]int

	// Median and Longest are durations of the calls.
	Median, Longest time.Duration

	// Requests and Probes count what has reached an agent. Requests does not include the probes.
	Requests, Probes int
}

// String returns the row's results on one line, without its name.
func (r Row) String() string {
	var outcomes []string
	for _, outcome := range slices.Sorted(maps.Keys(r.Outcomes)) {
		outcomes = append(outcomes, fmt.Sprint(r.Outcomes[outcome], " ", outcome))
	}
	return fmt.Sprintf("%s; median %.1f s, longest %.1f s; %d requests, %d probes",
		strings.Join(outcomes, ", "), r.Median.Seconds(), r.Longest.Seconds(), r.Requests, r.Probes)
}
