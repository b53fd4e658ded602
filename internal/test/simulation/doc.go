// Package simulation tests the promises that a Client makes about retries and failover.
//
// A seed draws a scenario: a cluster and the way to it, a workload, and faults. The scenario runs
// in simulated time on a network in memory, and then one function for each promise checks what has
// happened. The tests use a Client only as programs do, so they know nothing of its rules.
//
//	go test ./internal/test/simulation                        # a sample of seeds
//	go test ./internal/test/simulation -seeds 1000 -v         # more seeds, with a scorecard
//	go test ./internal/test/simulation -seed 42 -count 10 -v  # one seed, ten times
//
// A seed fixes the scenario, but not the run. The Client's jitter, the choices of select statements
// and the order of goroutines that wake at the same instant come from Go's runtime, which cannot be
// seeded. A failure that depends on them appears in only some runs, so repeat a seed with -count.
// The promises about writes, answers and deadlines fail the test the first time they are broken. The
// others fail it if the seed breaks them three times in a row, and are otherwise only logged and
// counted. Such a break is a race and not noise, so look for its cause.
package simulation
