// Package corpus gives fuzz tests random inputs that are the same in each run of go test.
package corpus

import (
	"flag"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/nomad-go/nomad/internal/test/sample"
)

// F is a testing.F that go test also runs with changed seeds. For go test -fuzz, which finds its own, it is a testing.F.
type F struct {
	*testing.F
	seeds [][]any
}

// New returns an F without seeds.
func New(f *testing.F) *F { return &F{F: f} }

// Add adds a seed.
func (f *F) Add(args ...any) {
	f.seeds = append(f.seeds, args)
	f.F.Add(args...)
}

// Fuzz runs a function with the seeds and with what is made of them.
func (f *F) Fuzz(test any) {
	f.Helper()
	count := 100
	if sample.All() {
		count = 1000
	}
	if flag.Lookup("test.fuzz").Value.String() != "" {
		count = 0
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range count {
		args, others := slices.Clone(f.seeds[random.IntN(len(f.seeds))]), f.seeds[random.IntN(len(f.seeds))]
		for i := range args {
			for range random.IntN(4) {
				args[i] = change(random, args[i], others[i])
			}
		}
		f.F.Add(args...)
	}
	f.F.Fuzz(test)
}

// change returns a value that is like another one.
func change(random *rand.Rand, value, other any) any {
	switch value := value.(type) {
	case bool:
		return !value
	case int:
		return []int{other.(int), value + 1, value - 1, -value, random.Int()}[random.IntN(5)]
	case uint8:
		return uint8(random.UintN(256))
	case []byte:
		return changeText(random, value, other.([]byte))
	case string:
		return string(changeText(random, []byte(value), []byte(other.(string))))
	}
	panic("a seed has a type that no fuzz test has had")
}

// changeText replaces a part of a text by nothing, itself twice, random bytes, a mark, or a part of another text.
func changeText(random *rand.Rand, text, other []byte) []byte {
	part := func(text []byte) (from, to int) {
		from = random.IntN(len(text) + 1)
		return from, from + random.IntN(min(len(text)-from, 1<<random.IntN(12))+1)
	}
	from, to := part(text)
	start, end := part(other)
	noise := make([]byte, 1+random.IntN(4))
	for i := range noise {
		noise[i] = byte(random.UintN(256))
	}
	const marks = " \n\x00\"'\\/:%#?@[]{},.-<"
	mark := []byte{marks[random.IntN(len(marks))]}
	in := [][]byte{nil, slices.Concat(text[from:to], text[from:to]), noise, mark, other[start:end]}[random.IntN(5)]
	return slices.Concat(text[:from], in, text[to:])
}
