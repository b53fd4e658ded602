// Compare shows how the library in the work tree behaves differently from that of a commit: which
// calls fail more often, take longer or make more requests. The simulation misses such a change as
// long as its promises hold.
//
//	go run ./internal/test/compare main                  # the work tree against a commit
//	go run ./internal/test/compare main~1 main           # the second commit against the first
//	go run ./internal/test/compare -run ForceLeave main  # only the rows whose names match
//
// It builds package table of the work tree with both versions, and prints the rows in which they
// differ. A row is named after its set-up, situation and calls, as in "three servers / leader is down
// / 200 × read". Changes for the worse are in capitals, and make the command fail. A commit must have
// the options and the features of nomadtest that the table uses.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/nomad-go/nomad/internal/test/compare/table"
)

// runs is how often a row that seems to differ is recorded with each version. Backoffs are random,
// so a change counts only if it shows between every run of one version and every run of the other.
const runs = 6

func main() {
	pattern := flag.String("run", "", "compare only the rows whose names match this regular `expression`")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: go run ./internal/test/compare [-run expression] old-commit [new-commit]")
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() < 1 || flag.NArg() > 2 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	isWorse, err := run(ctx, flag.Arg(0), flag.Arg(1), *pattern)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(2)
	}
	if isWorse {
		os.Exit(1)
	}
}

// run compares two commits, and reports whether a row is worse. If newCommit is empty, it stands for
// the work tree.
func run(ctx context.Context, oldCommit, newCommit, pattern string) (isWorse bool, err error) {
	if _, err := regexp.Compile(pattern); err != nil {
		return false, fmt.Errorf("-run: %w", err)
	}
	if oldCommit == "" {
		return false, errors.New("the name of the old commit is empty")
	}
	folder, err := os.MkdirTemp("", "compare")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(folder)
	before, err := build(ctx, oldCommit, folder)
	if err != nil {
		return false, err
	}
	after, err := build(ctx, newCommit, folder)
	if err != nil {
		return false, err
	}
	return compare(ctx, os.Stdout, before.record, after.record, pattern)
}

// A recorder records the rows whose names match a regular expression, with one version.
type recorder func(ctx context.Context, pattern string) ([]table.Row, error)

// compare prints the rows in which two versions differ, and reports whether one of them is worse.
func compare(ctx context.Context, out io.Writer, before, after recorder, pattern string) (isWorse bool, err error) {
	var names []string
	all := map[string]samples{}
	for range runs {
		if err := recordBoth(ctx, before, after, pattern, all); err != nil {
			return false, err
		}
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return len(all[name].changes()) == 0 })
		if len(names) == 0 {
			break
		}
		pattern = matchExactly(names)
	}
	if len(all) == 0 {
		return false, fmt.Errorf("-run: no row matches %q: rows have names such as %q", pattern, "one server / healthy / 1 × Self")
	}

	worse := 0
	for _, name := range names {
		row := all[name]
		changes := row.changes()
		if slices.ContainsFunc(changes, func(c change) bool { return c.isWorse }) {
			worse++
		}
		fmt.Fprintf(out, "%s: %s\n    before: %v\n    after:  %v\n", name, describe(changes), row.before[0], row.after[0])
	}
	fmt.Fprintf(out, "%d of %d rows differ, %d of them for the worse\n", len(names), len(all), worse)
	return worse > 0, nil
}

// recordBoth records the matching rows with both versions at the same time, and adds them to all.
func recordBoth(ctx context.Context, before, after recorder, pattern string, all map[string]samples) error {
	var oldRows, newRows []table.Row
	var oldErr, newErr error
	var both sync.WaitGroup
	both.Go(func() { oldRows, oldErr = before(ctx, pattern) })
	both.Go(func() { newRows, newErr = after(ctx, pattern) })
	both.Wait()
	if err := errors.Join(oldErr, newErr); err != nil {
		return err
	}
	// Both versions were built with the same table, so they have the same rows in the same order.
	for i, oldRow := range oldRows {
		row := all[oldRow.Name]
		row.before = append(row.before, oldRow)
		row.after = append(row.after, newRows[i])
		all[oldRow.Name] = row
	}
	return nil
}

// matchExactly returns a regular expression that matches only the given names.
func matchExactly(names []string) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, regexp.QuoteMeta(name))
	}
	return "^(" + strings.Join(quoted, "|") + ")$"
}
