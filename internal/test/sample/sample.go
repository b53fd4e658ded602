// Package sample decides which cases a long test runs.
package sample

import (
	"hash/fnv"
	"io"
	"os"
	"testing"
)

// All reports whether long tests run all of their cases, which NOMAD_TEST_ALL asks for. It is false
// with -short. Call it in a test and not in TestMain, or go test would show the cached result of a sample.
func All() bool { return os.Getenv("NOMAD_TEST_ALL") != "" && !testing.Short() }

// OneIn skips all but one in n of the subtests that call it, and twice as many with -short, unless All
// is true. The test's name decides, so each run takes the same ones.
func OneIn(t *testing.T, n uint32) {
	t.Helper()
	if testing.Short() {
		n *= 2
	}
	hash := fnv.New32a()
	io.WriteString(hash, t.Name())
	if !All() && hash.Sum32()>>8%n != 0 {
		t.Skip("it is not in the sample; set NOMAD_TEST_ALL")
	}
}
