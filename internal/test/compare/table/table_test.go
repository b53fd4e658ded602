package table

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var recordFlag = flag.String("record", "", "write the rows that match the regular expression on standard input to this `file`")

// A combination selects one row, by the names of its parts.
type combination struct {
	setup, situation, call string
	count                  int
}

func (c combination) String() string {
	return fmt.Sprintf("%s / %s / %d × %s", c.setup, c.situation, c.count, c.call)
}

func namesOf[T any](parts map[string]T) []string { return slices.Sorted(maps.Keys(parts)) }

// combinations returns all combinations, always in the same order.
func combinations() []combination {
	var all []combination
	for _, setup := range namesOf(setups) {
		for _, situation := range namesOf(situations) {
			for _, call := range namesOf(calls) {
				all = append(all, combination{setup, situation, call, 1})
				if slices.Contains(repeatedCalls, call) {
					all = append(all, combination{setup, situation, call, repetitions})
				}
			}
		}
	}
	return all
}

func (c combination) record(t *testing.T) (row Row) {
	defer func() {
		if t.Failed() {
			t.Log("the row was", c)
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		row = newWorld(t, setups[c.setup]).record(situations[c.situation], calls[c.call], c.count)
	})
	row.Name = c.String()
	return row
}

// TestRecord is how the command in the parent folder runs the table.
func TestRecord(t *testing.T) {
	if *recordFlag == "" {
		t.Skip("only go run ./internal/test/compare records the table")
	}
	text, err := io.ReadAll(os.Stdin)
	require.NoError(t, err)
	pattern, err := regexp.Compile(string(text))
	require.NoError(t, err)
	var rows []Row
	for _, c := range combinations() {
		if pattern.MatchString(c.String()) {
			rows = append(rows, c.record(t))
		}
	}
	encoded, err := json.Marshal(rows)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(*recordFlag, encoded, 0o600))
}

// TestKnownRows checks that the table counts outcomes, time, requests and probes.
func TestKnownRows(t *testing.T) {
	for c, want := range map[combination]string{
		{"one server", "healthy", "read", 3}:                             "3 ok; median 0.0 s, longest 0.0 s; 3 requests, 0 probes",
		{"one server", "calls take 2 s", "Members", 1}:                   "1 ok; median 2.0 s, longest 2.0 s; 1 requests, 0 probes",
		{"three servers", "calls get 503", "write", 1}:                   "1 OutcomeUnknown+Unavailable; median 0.0 s, longest 0.0 s; 1 requests, 0 probes",
		{"three servers", "first answers calls with 503", "read", 1}:     "1 ok; median 0.0 s, longest 0.0 s; 2 requests, 6 probes",
		{"client agent with discovery", "healthy", "SchedulerConfig", 1}: "1 ok; median 0.0 s, longest 0.0 s; 2 requests, 2 probes",
	} {
		assert.Equal(t, want, c.record(t).String(), c)
	}
}

// TestEachPart uses every set-up, situation and call in at least one row.
func TestEachPart(t *testing.T) {
	pick := func(names []string, i int) string { return names[i%len(names)] }
	for i := range max(len(setups), len(situations), len(calls)) {
		c := combination{pick(namesOf(setups), i), pick(namesOf(situations), i), pick(namesOf(calls), i), 1}
		assert.NotContains(t, c.record(t).Outcomes, otherError, c)
	}
}
