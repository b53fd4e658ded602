package ops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
	"github.com/nomad-go/nomad/watch"
)

const (
	defaultWatchInterval = time.Second
	minWatchInterval     = 100 * time.Millisecond
)

// watchOptions holds the flags of nomadops watch.
type watchOptions struct {
	commonOptions
	every time.Duration
}

func newWatchCommand(prog *program) *cli.Command {
	var opts watchOptions
	return newCommand(prog, subcommand{
		name:           "watch",
		defaultTimeout: 10 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runWatch(ctx, opts, conn, out)
		},
	})
}

func (opts *watchOptions) bindFlags(f *flagSet, _ commonFlags) {
	f.every(&opts.every, defaultWatchInterval, "check for changes at this `interval`")
}

func runWatch(ctx context.Context, opts watchOptions, conn *connection, out *printer) error {
	if opts.every < minWatchInterval {
		return fmt.Errorf("-every %v: want %v or more", opts.every, minWatchInterval)
	}
	stop := simulateActivity(conn.demo)
	defer stop()
	out.stdout.cancelWhenClosed()

	watcher := &clusterWatcher{
		conn:         conn,
		out:          out,
		regions:      map[string]*survey.Region{},
		problems:     map[string]string{},
		refusals:     map[string]bool{},
		refusedSince: map[string]time.Time{},
	}
	// The watcher has already reconciled the views of all agents, so a change needs no time to
	// settle. Printing it at once also keeps the lines in the order of their timestamps.
	watchOpts := watch.Options{Interval: opts.every, Settle: -1}
	synced := false
	for event, err := range watch.Members(ctx, watcher, watchOpts) {
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case out.json:
			out.printJSON(event)
		case event.Kind == watch.Synced:
			synced = true
		case event.Kind == watch.Joined && !synced:
			// A watch begins with a Joined event for every existing member, which is not a change.
		default:
			out.printText(event.Time.Format(time.RFC3339) + " " + event.String())
		}
	}
	return nil
}

// A clusterWatcher supplies watch.Members with a member list that is based on a look at the whole
// cluster, and not on the gossip of a single agent. It also prints the changes that a member list
// cannot show, such as a new leader.
type clusterWatcher struct {
	conn *connection
	out  *printer

	// regions holds the state of each region as it was last printed.
	regions map[string]*survey.Region

	// problems holds the problem of each alive server as it was last printed.
	problems map[string]string

	// hasChecked is set once a check has had a result.
	hasChecked bool

	// refusals holds the regions for which the note about the ACL token has been printed.
	refusals map[string]bool

	// refusedSince holds the time since which a region has refused the token in every check.
	refusedSince map[string]time.Time

	// failed has an entry for each server that the previous look reported as failed. Its value is
	// the status that gossip gave the server at that time, which can still be alive.
	failed map[string]nomad.MemberStatus
}

// Members implements watch.MembersAgent.
func (w *clusterWatcher) Members(ctx context.Context) (*nomad.Members, error) {
	cluster, err := w.conn.look(ctx)
	if err != nil {
		clear(w.refusedSince)
		return nil, err
	}
	gossipStatus := map[string]nomad.MemberStatus{}
	for _, member := range cluster.Report.Members {
		gossipStatus[member.Name] = member.Status
	}
	members := new(nomad.Members)
	failed := map[string]nomad.MemberStatus{}
	for _, region := range cluster.Regions {
		w.printRegionChange(region)
		w.noteNotChecked(region)
		w.noteRefusal(region)
		for _, server := range region.Servers {
			if server.Member.Status == nomad.StatusAlive && w.isStillFailed(server) {
				server.Member.Status = nomad.StatusFailed
			}
			if server.Member.Status == nomad.StatusFailed {
				failed[server.Member.Name] = gossipStatus[server.Member.Name]
			}
			members.Members = append(members.Members, server.Member)
			// Without the leader's report most problems are invisible, and a server would wrongly
			// appear to have recovered.
			hasReport := region.FailureTolerance != nil
			// The line that says that a failed server is back is printed after this function
			// returns. A remaining problem of that server must not appear before that line, so it is
			// left for the next check.
			_, wasFailed := w.failed[server.Member.Name]
			isBack := wasFailed && server.Member.Status == nomad.StatusAlive
			if hasReport && !isBack {
				w.printProblemChange(server)
			}
		}
	}
	w.failed = failed
	w.hasChecked = true
	return members, nil
}

// isStillFailed reports whether a server that was reported as failed has shown no sign of life since,
// although gossip lists it as alive. Gossip does that for about 40 s after a crash, and a newly
// elected leader has no report yet that would contradict it.
func (w *clusterWatcher) isStillFailed(server survey.RegionServer) bool {
	earlierGossip, wasFailed := w.failed[server.Member.Name]
	if !wasFailed || server.Healthy || server.Responds == survey.Yes {
		return false
	}
	if server.Responds == survey.No && !server.Guessed {
		return true
	}
	// If gossip has changed the server's status from failed to alive, it has heard from the server.
	return earlierGossip == nomad.StatusAlive
}

// printRegionChange prints a line if a region's leader or failure tolerance has changed. The tolerance
// is briefly unknown after an election, which does not count as a change.
func (w *clusterWatcher) printRegionChange(region *survey.Region) {
	if previous := w.regions[region.Name]; previous != nil {
		toleranceBecameUnknown := previous.FailureTolerance != nil && region.FailureTolerance == nil
		if previous.Leader == region.Leader && toleranceBecameUnknown {
			return
		}
		if previous.String() == region.String() {
			return
		}
	}
	w.regions[region.Name] = region
	var leader *string
	if region.HasLeader != survey.Unknown {
		leader = &region.Leader
	}
	now := time.Now()
	event := map[string]any{
		"kind":              "leader",
		"time":              now,
		"region":            region.Name,
		"leader":            leader,
		"failure_tolerance": region.FailureTolerance,
	}
	w.out.printResult(event, now.Format(time.RFC3339)+" "+region.String())
}

// noteNotChecked names the servers that the first check could not ask at their own addresses. Later
// checks add nothing, because every server that restarts is unchecked for a moment.
func (w *clusterWatcher) noteNotChecked(region *survey.Region) {
	if w.hasChecked {
		return
	}
	for _, line := range notChecked(region) {
		w.out.note("%s: %s", region.Name, line)
	}
}

// noteRefusal says once that a region refuses the ACL token. The watch then lacks the leader's report,
// and misses outages that are too short for gossip. The refusal must last, because a server that has
// just started refuses valid tokens too.
func (w *clusterWatcher) noteRefusal(region *survey.Region) {
	i := slices.IndexFunc(region.Problems, acltoken.IsRefused)
	since, wasRefused := w.refusedSince[region.Name]
	switch {
	case i < 0:
		delete(w.refusedSince, region.Name)
	case !wasRefused:
		w.refusedSince[region.Name] = time.Now()
	case time.Since(since) >= acltoken.WarmUp && !w.refusals[region.Name]:
		w.refusals[region.Name] = true
		w.out.note("%s: %s; short outages of servers can go unnoticed", region.Name, explainBriefly(region.Problems[i]))
	}
}

// printProblemChange prints a line if an alive server has a new problem or has recovered. For a server
// that is not alive, watch.Members reports the change of its status instead.
func (w *clusterWatcher) printProblemChange(server survey.RegionServer) {
	name := server.Member.Name
	if server.Member.Status != nomad.StatusAlive {
		delete(w.problems, name)
		return
	}
	if server.Problem == w.problems[name] {
		return
	}
	w.problems[name] = server.Problem
	now := time.Now()
	event := map[string]any{"kind": "problem", "time": now, "server": name, "problem": server.Problem}
	w.out.printResult(event, now.Format(time.RFC3339)+" "+show.Line(name)+" "+cmp.Or(server.Problem, "recovered"))
}
