package main

import (
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/compare/table"
)

// rowWith returns a row of 100 calls, of which half succeed, after edit has changed it.
func rowWith(name string, edit func(*table.Row)) table.Row {
	row := table.Row{
		Name: name, Calls: 100, Outcomes: map[string]int{table.Success: 50, "Unavailable": 50},
		Median: 2 * time.Second, Longest: 4 * time.Second, Requests: 100, Probes: 10,
	}
	edit(&row)
	return row
}

func unchanged(*table.Row) {}

func slower(row *table.Row) { row.Median = 30 * time.Second }

func succeeding(calls int) func(*table.Row) {
	return func(row *table.Row) { row.Outcomes = map[string]int{table.Success: calls, "Unavailable": 100 - calls} }
}

func TestChanges(t *testing.T) {
	for _, test := range []struct {
		want string
		edit func(*table.Row)
	}{
		{"", unchanged},
		{"", succeeding(41)},
		{"MORE FAILURES", succeeding(40)},
		{"fewer failures", succeeding(60)},
		{"", func(row *table.Row) { row.Median = 4 * time.Second }},
		{"SLOWER", slower},
		{"SLOWER", func(row *table.Row) { row.Longest = 10 * time.Second }},
		{"faster", func(row *table.Row) { row.Median = 0 }},
		{"", func(row *table.Row) { row.Requests = 130 }},
		{"MORE REQUESTS", func(row *table.Row) { row.Requests = 140 }},
		{"MORE REQUESTS", func(row *table.Row) { row.Probes = 30 }},
		{"fewer requests", func(row *table.Row) { row.Requests = 50 }},
		{"other errors", func(row *table.Row) { row.Outcomes = map[string]int{table.Success: 50, "NotFound": 50} }},
		{"fewer failures", func(row *table.Row) {
			succeeding(100)(row)
			row.Requests = 200
		}},
	} {
		after := rowWith("", test.edit)
		row := samples{[]table.Row{rowWith("", unchanged)}, []table.Row{after}}
		assert.Equal(t, test.want, describe(row.changes()), after)
	}
}

// replay returns a recorder whose rows are edited differently in each of its runs.
func replay(edit func(run int, row *table.Row)) recorder {
	run := 0
	return func(_ context.Context, pattern string) (rows []table.Row, _ error) {
		run++
		for _, name := range []string{"a / always", "a / by chance", "a / never"} {
			if regexp.MustCompile(pattern).MatchString(name) {
				rows = append(rows, rowWith(name, func(row *table.Row) { edit(run, row) }))
			}
		}
		return rows, nil
	}
}

func TestCompare(t *testing.T) {
	same := func(int, *table.Row) {}
	regressed := func(run int, row *table.Row) {
		if row.Name == "a / always" || row.Name == "a / by chance" && run < runs {
			slower(row)
		}
	}
	var out strings.Builder
	isWorse, err := compare(t.Context(), &out, replay(same), replay(regressed), "")
	require.NoError(t, err)
	assert.True(t, isWorse)
	assert.Equal(t, `a / always: SLOWER
    before: 50 Unavailable, 50 ok; median 2.0 s, longest 4.0 s; 100 requests, 10 probes
    after:  50 Unavailable, 50 ok; median 30.0 s, longest 4.0 s; 100 requests, 10 probes
1 of 3 rows differ, 1 of them for the worse
`, out.String())

	isWorse, err = compare(t.Context(), io.Discard, replay(regressed), replay(same), "")
	require.NoError(t, err)
	assert.False(t, isWorse, "an improvement")

	_, err = compare(t.Context(), io.Discard, replay(same), replay(same), "typo")
	assert.ErrorContains(t, err, `-run: no row matches "typo"`)

	broken := func(context.Context, string) ([]table.Row, error) { return nil, errors.New("it panicked") }
	_, err = compare(t.Context(), io.Discard, replay(same), broken, "")
	assert.EqualError(t, err, "it panicked")
}
