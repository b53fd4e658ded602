package ops

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/wait"
)

// repeat implements the flag -every. It calls run once if the interval is 0. Otherwise it calls run
// again and again until the context ends, and prints an error instead of returning it.
func repeat(ctx context.Context, interval time.Duration, out *printer, run func() error) error {
	if interval == 0 {
		return run()
	}
	out.stdout.cancelWhenClosed()
	for {
		ensureHeading := beginRound(out)
		if err := run(); err != nil && ctx.Err() == nil && err.Error() != "" {
			out.note("%s", explain(err))
		}
		if ctx.Err() == nil {
			ensureHeading() // With -quiet, a round can end without any output.
		}
		wait.Sleep(ctx, interval)
		if ctx.Err() != nil {
			return nil
		}
	}
}

// beginRound prints the time as the heading of a round, unless -json is set. On a terminal the heading
// clears the screen. A round takes seconds, so there it is printed only just before the round's first
// output, or when the returned function is called. The previous result stays visible until then.
func beginRound(out *printer) (ensureHeading func()) {
	heading := time.Now().Format(time.RFC3339) + "\n"
	if out.json {
		return func() {}
	}
	if !out.isTerminal() {
		fmt.Fprint(out.stdout, heading)
		return func() {}
	}
	screen := out.stdout
	ensureHeading = sync.OnceFunc(func() { screen.writeDirectly([]byte(clearScreen + heading)) })
	out.stdout.beforeWrite.Store(&ensureHeading)
	out.stderr.beforeWrite.Store(&ensureHeading)
	return ensureHeading
}

// inParallel calls do concurrently for each index from 0 to n-1, and waits for all calls to return.
func inParallel(n int, do func(i int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { do(i) })
	}
	calls.Wait()
}
