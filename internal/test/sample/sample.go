// Package sample decides which cases a long test runs.
package sample

import (
	"hash/fnv"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
)

// All reports whether long tests run all of their cases, which NOMAD_TEST_ALL asks for. It is false
// with -short. Call it in a test and not in TestMain, or go test would show the cached result of a sample.
func All() bool { return os.Getenv("NOMAD_TEST_ALL") != "" && !testing.Short() }

// firstCases maps the name of a top-level test to that of its first case which has called OneIn.
var firstCases sync.Map

// OneIn skips all but one in n of the subtests that call it, and twice as many with -short, unless All
// is true or n is 1. The test's name decides, so each run takes the same ones.
//
// The first case of each top-level test runs too, so that no test passes without any, and so that -run
// can select a single case. If the cases come from a map, that can be any of them.
func OneIn(t *testing.T, n uint32) {
	t.Helper()
	if testing.Short() && n > 1 {
		n *= 2
	}
	topLevel, _, _ := strings.Cut(t.Name(), "/")
	if first, _ := firstCases.LoadOrStore(topLevel, t.Name()); first == t.Name() {
		return
	}
	hash := fnv.New32a()
	io.WriteString(hash, t.Name())
	if !All() && hash.Sum32()>>8%n != 0 {
		t.Skip("it is not in the sample; set NOMAD_TEST_ALL")
	}
}
