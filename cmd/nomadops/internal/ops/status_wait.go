package ops

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/survey"
)

// minFirstCheck is how long the first check may take even if -wait is shorter. The check of a healthy
// region takes up to 4 s, so a shorter wait could otherwise never succeed.
const minFirstCheck = 5 * time.Second

// maxLastChecks is how many times -timeout a healthy period may last beyond its length. The check that
// ends the period begins just before, and has several steps.
const maxLastChecks = 6

// waitUntilSafeToStop implements status -wait. It ends when a server may be stopped, when the time is
// over, or as soon as it is clear that waiting cannot help. The time limits how long the servers may
// take to become healthy, so a healthy period that has begun may finish.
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
		left := time.Until(deadline)
		if errors.As(reason, new(interface{ IsHealthyPeriod() })) {
			left = max(left, opts.minHealthyTime+maxLastChecks*opts.timeout)
		}
		timer.Reset(left)
		if left <= 0 {
			cancel(context.DeadlineExceeded) // The timer could fire too late to prevent another check.
		}
		// Two reasons that differ only in a detail such as a local port get the same explanation.
		if text := explainWait(reason); text != printed {
			out.note("not yet: %s", text)
			printed = text
		}
	}
	options := conn.lookOptions(survey.WithOnWait(onWait), survey.WithMinHealthyTime(opts.minHealthyTime), checkingAll(opts.allChecked))
	cluster, err := survey.LookUntilSafeToStop(waitCtx, conn.clients, options...)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil:
		for _, problem := range cluster.Problems {
			out.note("passed over %s; no server is missing", explainBriefly(problem))
		}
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
