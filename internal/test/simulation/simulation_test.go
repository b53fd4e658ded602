package simulation

import (
	"crypto/tls"
	"flag"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

var (
	seedFlag  = flag.Int("seed", -1, "run only this seed, or begin with it if -seeds is set")
	seedsFlag = flag.Int("seeds", 0, "run this many seeds, and print a scorecard")
)

// sampleSize is how many seeds run without flags. The step simulation of .ci/run runs a thousand.
const sampleSize = 30

// formerFailures are seeds that have shown rare faults. They mean something else after any change to
// what a seed draws.
var formerFailures = []int{
	371, 420, 472, 497, 610, 769, 927, 960, 11013, 31094, 32983, 40052, 42196, 43627, 53458, 72995, 73127,
	3000033, 3000252, 3000275, 3000369, 3001391, 3104276, 4000124, 4004584,
	5003951, 5009144, 5009363, 5009813, 6001321, 6009001, 7000955,
}

// seeds returns the seeds that the flags ask for.
func seeds() []int {
	first, count := max(*seedFlag, 0), *seedsFlag
	var list []int
	switch {
	case count > 0:
	case *seedFlag >= 0:
		count = 1
	case testing.Short():
		count = sampleSize
	default:
		count = sampleSize
		list = slices.Clone(formerFailures)
	}
	for i := range count {
		list = append(list, first+i)
	}
	return list
}

func TestPromises(t *testing.T) {
	t.Setenv("NO_PROXY", "*")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // That is faster, and leaves less to chance.
	agentTLS = &tls.Config{
		Certificates:     []tls.Certificate{testkit.NewPKI(t).Pair},
		CurvePreferences: []tls.CurveID{tls.X25519},
	}
	card := newScorecard()
	for _, seed := range seeds() {
		w, found := runSeed(t, seed)
		card.add(w, found)
		for _, broken := range found.broken {
			if broken.promise.isStrict || recurs(t, seed, broken.promise) {
				t.Error(broken.report)
			} else {
				t.Log("by chance, ", broken.report)
			}
		}
	}
	if *seedsFlag > 0 {
		card.print()
	}
}

func runSeed(t *testing.T, seed int) (w *world, found findings) {
	synctest.Test(t, func(*testing.T) {
		w = newWorld(draw(uint64(seed)))
		w.run()
		found = w.check()
	})
	return w, found
}

// recurs reports whether a seed breaks a promise in each of two more runs. A bound on time or load
// can be missed once through the Client's jitter, and that must not fail a test. The scorecard still
// counts it.
func recurs(t *testing.T, seed int, p *promise) bool {
	for range 2 {
		_, found := runSeed(t, seed)
		if !slices.ContainsFunc(found.broken, func(b brokenPromise) bool { return b.promise == p }) {
			return false
		}
	}
	return true
}

// findings are what the promises have found in a run. Each promise counts once.
type findings struct {
	broken []brokenPromise
	limits []string // the known limits that have excused a promise
}

type brokenPromise struct {
	promise *promise
	report  string
}

func (w *world) check() (found findings) {
	for i := range promises {
		p := &promises[i]
		var problem, history, limit string
		if p.wholeRun != nil {
			problem = p.wholeRun(w)
		}
		for i := 0; p.eachCall != nil && problem == "" && i < len(w.calls); i++ {
			c := &w.calls[i]
			wrong := p.eachCall(w, c)
			if wrong == "" {
				continue
			}
			if excuse := w.knownLimit(p.name, c); excuse != "" {
				limit = excuse
			} else {
				problem = wrong
				history = w.history(c)
			}
		}
		if limit != "" {
			found.limits = append(found.limits, limit)
		}
		if problem != "" {
			const format = "seed %d breaks %q: %s\n%v\n%s" +
				"repeat: go test ./internal/test/simulation -seed %[1]d -count 10 -v"
			report := fmt.Sprintf(format, w.seed, p.name, problem, w.scenario, history)
			found.broken = append(found.broken, brokenPromise{p, report})
		}
	}
	return found
}

// history describes a call, with its requests and the first probes that were sent meanwhile.
func (w *world) history(c *call) string {
	var b strings.Builder
	fmt.Fprintf(&b, "call %d: %s at %v, timeout %v, work %v, token %d, official %t, fail fast %t, remote %t\n",
		c.id, c.kind, c.began.Round(ms), c.timeout, c.work, c.token+1, c.official, c.failFast, c.isRemote)
	probes := 0
	for _, r := range w.requests {
		name := "attempt"
		if r.call == nil && r.ended >= c.began && r.began <= c.ended && probes < 12 {
			name = "  probe " + r.url
			probes++
		} else if r.call != c {
			continue
		}
		fmt.Fprintf(&b, "  %v to %v: %s at %v: %s\n", r.began.Round(ms), r.ended.Round(ms), name, r.to, r.result)
	}
	fmt.Fprintf(&b, "  applied at %v; returned at %v: %v\n", c.applied, c.ended.Round(ms), c.err)
	return b.String()
}
