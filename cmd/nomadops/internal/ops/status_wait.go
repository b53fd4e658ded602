package ops

import (
	"context"
	"math"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/survey"
)

// minFirstCheck is how long the first check may take even if -wait is shorter. The check of a healthy
// region takes up to 4 s, so a shorter wait could otherwise never succeed.
const minFirstCheck = 5 * time.Second

// waitUntilSafeToStop implements status -wait. It ends when a server may be stopped, when the time is
// over, or as soon as it is clear that waiting cannot help.
func waitUntilSafeToStop(ctx context.Context, opts statusOptions, conn *connection, out *printer) error {
	deadline := time.Now().Add(opts.wait)
	firstCheck := max(opts.wait, minFirstCheck)
	if opts.wait == 0 {
		firstCheck = math.MaxInt64 // With -wait 0, the only check always runs to its end.
	}
	waitCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(firstCheck, func() { cancel(context.DeadlineExceeded) })
	defer timer.Stop()

	printed := ""
	onWait := func(reason error) {
		// A check has finished, so from here on the time of -wait applies, however short it is.
		timer.Reset(time.Until(deadline))
		// Two reasons that differ only in a detail such as a local port get the same explanation.
		if text := explainWait(reason); text != printed {
			out.note("not yet: %s", text)
			printed = text
		}
	}
	options := conn.lookOptions(survey.WithOnWait(onWait), survey.WithMinHealthyTime(opts.minHealthyTime))
	if opts.allChecked {
		options = append(options, survey.WithAllServersChecked())
	}
	cluster, err := survey.LookUntilSafeToStop(waitCtx, conn.clients, options...)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil:
		printRegions(out, cluster.Regions, nil, opts)
		return nil
	case waitCtx.Err() == nil:
		// The library has given up early because the failure is permanent.
		return cli.Exit(explainWait(err), exitNoResult)
	case cluster == nil:
		return cli.Exit("the cluster could not be checked; do not stop another server", exitNoResult)
	case opts.wait == 0:
		return cli.Exit("do not stop another server", exitProblems)
	}
	return cli.Exit("timed out; do not stop another server", exitProblems)
}

// explainWait explains why no server may be stopped. The reason is either a failed request, which is
// shown with the agent's address, or a list of problems that name their servers themselves.
func explainWait(reason error) string {
	if _, isList := reason.(interface{ Unwrap() []error }); isList {
		return explainBriefly(reason)
	}
	return explain(reason)
}
