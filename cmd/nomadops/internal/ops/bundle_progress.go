package ops

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/wait"
)

const (
	// progressInterval is how often new problems are printed while a bundle is collected. A bundle
	// that finishes sooner shows its problems only in the final result.
	progressInterval = 2 * time.Second

	// progressGrace is how much longer than expected a bundle may take before the operator is told
	// which files it is waiting for.
	progressGrace = 5 * time.Second
)

// A bundleProgress keeps the operator informed while the files of a bundle are being fetched.
type bundleProgress struct {
	out    *printer
	agents []*bundleAgent

	mu   sync.Mutex
	done map[*part]bool
}

func newBundleProgress(out *printer, agents []*bundleAgent) *bundleProgress {
	return &bundleProgress{out: out, agents: agents, done: map[*part]bool{}}
}

// markDone records that a part is finished. Only then may the reporting goroutine read its result.
func (bp *bundleProgress) markDone(p *part) {
	bp.mu.Lock()
	defer bp.mu.Unlock()
	bp.done[p] = true
}

// start prints the progress in the background until stop is called. The argument expected is how long
// the recording of logs and profiles should take.
func (bp *bundleProgress) start(ctx context.Context, expected time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { bp.report(ctx, time.Now().Add(expected+progressGrace)) })
	return func() {
		cancel()
		running.Wait()
	}
}

// report prints each problem once, until the context ends. After the deadline, it also prints the
// names of the unfinished files once.
func (bp *bundleProgress) report(ctx context.Context, deadline time.Time) {
	type problem struct{ message, name string }
	printed := map[problem]bool{}
	printedPending := false
	for {
		wait.Sleep(ctx, progressInterval)
		if ctx.Err() != nil {
			return
		}
		problems, pending := bp.snapshot()
		news := namesByMessage{}
		for message, names := range problems {
			for _, name := range names {
				if !printed[problem{message, name}] {
					printed[problem{message, name}] = true
					news.add(message, name)
				}
			}
		}
		if !printedPending && time.Now().After(deadline) {
			maps.Copy(news, pending)
			printedPending = true
		}
		for _, line := range news.lines(": ") {
			bp.out.note("%s", line)
		}
	}
}

// snapshot returns the problems that have occurred so far, and messages that name the files which each
// agent has yet to send.
func (bp *bundleProgress) snapshot() (problems, pending namesByMessage) {
	bp.mu.Lock()
	defer bp.mu.Unlock()
	problems = namesByMessage{}
	pending = namesByMessage{}
	for _, agent := range bp.agents {
		if agent.hung {
			continue
		}
		var finished []*part
		var unfinished []string
		for _, p := range agent.Parts {
			switch {
			case !bp.done[p]:
				unfinished = append(unfinished, path.Base(p.File))
			case agent.directErr == nil || p == agent.Parts[0]:
				// The first part of an unreachable agent carries the reason. The errors of its other
				// parts would only be consequences of that.
				finished = append(finished, p)
			}
		}
		agent.addProblems(problems, finished)
		if len(unfinished) > 0 {
			slices.Sort(unfinished)
			pending.add("waiting for "+strings.Join(slices.Compact(unfinished), ", "), agent.Name)
		}
	}
	return problems, pending
}
