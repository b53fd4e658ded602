package main

import (
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/test/compare/table"
)

// A change is one way in which a row can differ between two versions.
type change struct {
	name    string
	isWorse bool
	applies func(before, after table.Row) bool
}

// allChanges lists the changes that are reported. Their thresholds are above the usual effect of
// random backoffs.
var allChanges = []change{
	{"more failures", true, failsMore},
	{"slower", true, isSlower},
	{"more requests", true, hasMoreLoad},
	{"fewer failures", false, reversed(failsMore)},
	{"faster", false, reversed(isSlower)},
	{"fewer requests", false, reversed(hasMoreLoad)},
	{"other errors", false, hasOtherErrors},
}

func reversed(applies func(before, after table.Row) bool) func(before, after table.Row) bool {
	return func(before, after table.Row) bool { return applies(after, before) }
}

// isMore reports whether after has noticeably more calls with an outcome than before. That takes a
// tenth of the row's calls, and at least one.
func isMore(outcome string, before, after table.Row) bool {
	return after.Outcomes[outcome] >= before.Outcomes[outcome]+max(after.Calls/10, 1)
}

func failsMore(before, after table.Row) bool { return isMore(table.Success, after, before) }

func isSlower(before, after table.Row) bool {
	return after.Median > before.Median*3/2+time.Second || after.Longest > before.Longest*3/2+3*time.Second
}

// hasMoreLoad reports whether after puts more load on the agents, without more calls succeeding.
func hasMoreLoad(before, after table.Row) bool {
	hasMoreRequests := after.Requests > before.Requests*13/10+2
	hasMoreProbes := after.Probes > before.Probes*3/2+10
	return (hasMoreRequests || hasMoreProbes) && !isMore(table.Success, before, after)
}

// hasOtherErrors reports whether an error has become more frequent, although no more calls fail.
func hasOtherErrors(before, after table.Row) bool {
	for outcome := range after.Outcomes {
		if outcome != table.Success && isMore(outcome, before, after) {
			return !failsMore(before, after)
		}
	}
	return false
}

// samples holds the runs of one row with the old and the new version.
type samples struct{ before, after []table.Row }

// changes returns the changes that show between every old run and every new run.
func (s samples) changes() []change {
	var found []change
	for _, c := range allChanges {
		if s.alwaysShow(c) {
			found = append(found, c)
		}
	}
	return found
}

func (s samples) alwaysShow(c change) bool {
	for _, before := range s.before {
		for _, after := range s.after {
			if !c.applies(before, after) {
				return false
			}
		}
	}
	return true
}

// describe lists the names of changes. Those for the worse are in capitals.
func describe(changes []change) string {
	var names []string
	for _, c := range changes {
		name := c.name
		if c.isWorse {
			name = strings.ToUpper(name)
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}
