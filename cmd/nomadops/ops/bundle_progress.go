package ops

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// progress says what has gone wrong with an archive, and what it waits for, while its parts are collected.
type progress struct {
	call   *call
	agents []*bundleAgent

	mu     sync.Mutex
	isDone map[*part]bool
}

func newProgress(c *call, agents []*bundleAgent) *progress {
	return &progress{call: c, agents: agents, isDone: map[*part]bool{}}
}

// done notes that a part does not change any more.
func (r *progress) done(p *part) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isDone[p] = true
}

// report prints new problems every two seconds until stop is called, so an archive that is soon finished has them only in its result. If the
// parts take longer than expected, it says once which ones.
func (r *progress) report(ctx context.Context, expected time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	reporting.Go(func() {
		late := time.Now().Add(expected + 5*time.Second)
		said, saidLate := map[[2]string]bool{}, false
		for pause(ctx, 2*time.Second); ctx.Err() == nil; pause(ctx, 2*time.Second) {
			problems, pending := r.state()
			for why, names := range problems {
				problems[why] = slices.DeleteFunc(names, func(name string) bool { return said[[2]string{name, why}] })
				for _, name := range problems[why] {
					said[[2]string{name, why}] = true
				}
			}
			maps.DeleteFunc(problems, func(_ string, names []string) bool { return len(names) == 0 })
			if !saidLate && time.Now().After(late) {
				maps.Copy(problems, pending)
				saidLate = true
			}
			for _, line := range lines(problems, ": ") {
				r.call.note("%s", line)
			}
		}
	})
	return func() {
		cancel()
		reporting.Wait()
	}
}

// state returns the names of agents and regions by their problems so far, and by the files that are not there yet.
func (r *progress) state() (problems, pending map[string][]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	problems, pending = map[string][]string{}, map[string][]string{}
	for _, a := range r.agents {
		if a.isReported {
			continue
		}
		var done []*part
		var files []string
		for _, p := range a.Parts {
			if r.isDone[p] {
				done = append(done, p)
			} else {
				files = append(files, path.Base(p.File))
			}
		}
		if a.unreachable != nil { // Its first part says why, and what else fails follows from that.
			done = slices.DeleteFunc(done, func(p *part) bool { return p != a.Parts[0] })
		}
		a.addProblems(problems, done)
		if len(files) > 0 {
			waiting := "waiting for " + strings.Join(slices.Compact(slices.Sorted(slices.Values(files))), ", ")
			pending[waiting] = append(pending[waiting], a.Name)
		}
	}
	return problems, pending
}
