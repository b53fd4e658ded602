package ops

import (
	"context"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/survey"
)

// statusOptions holds the flags of nomadops status.
type statusOptions struct {
	commonOptions
	every  time.Duration
	status string
	nodes  bool
	self   bool
	roles  []string
	wait   time.Duration
	quiet  bool

	// allChecked and minHealthyTime say how strict the check of -wait is.
	allChecked     bool
	minHealthyTime time.Duration

	// hasWait is set if -wait was given, because -wait 0 differs from no -wait at all.
	hasWait bool

	// hasTimeout is set if -timeout was given. Nodes have a shorter default timeout than servers.
	hasTimeout bool
}

func newStatusCommand(prog *program) *cli.Command {
	var opts statusOptions
	return newCommand(prog, subcommand{
		name:           "status",
		defaultTimeout: 10 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runStatus(ctx, opts, conn, out)
		},
	})
}

func (opts *statusOptions) bindFlags(f *flagSet, common commonFlags) {
	every := f.every(&opts.every, 0, "repeat the check at this `interval`, until interrupted")
	status := f.choice(&opts.status, "status", "", []string{"alive", "leaving", "left", "failed"},
		"list only servers with this `status`: alive, leaving, left or failed")
	nodes := f.bool(&opts.nodes, "nodes", "check the health of every client node instead of the servers")
	self := f.bool(&opts.self, "self", "check only the health of the agents at -address")
	role := f.list(&opts.roles, "role", "with -self, check only this `role`: server or client")
	wait := f.duration(&opts.wait, "wait", 0, 0,
		"wait until it is safe to stop a server, and give the servers this `time` to\nbecome healthy; 0 if they must be healthy now")
	allChecked := f.allChecked(&opts.allChecked,
		"with -wait, every server must be checked at its own address;\n-all-checked=false relies on the leader's report instead")
	minHealthy := f.duration(&opts.minHealthyTime, "min-healthy-time", survey.DefaultMinHealthyTime, 0,
		"with -wait, the servers must stay healthy for this `time`")
	quiet := f.bool(&opts.quiet, "quiet", "print only problems")

	f.exclusive(common.json, quiet)
	f.exclusive(wait, status)
	f.exclusive(wait, every)
	f.exclusive(wait, self)
	f.exclusive(nodes, self)
	f.exclusive(nodes, wait)
	// These are errors and not warnings, because a script would take the exit code 0 for their promise.
	f.requires(allChecked, wait)
	f.requires(minHealthy, wait)
	f.afterParse(func() error {
		opts.hasWait = wait.IsSet()
		opts.hasTimeout = common.timeout.IsSet()
		switch {
		case opts.self:
			f.warnUnused("with -self", status, common.region, common.port, common.https)
		case opts.nodes:
			f.warnUnused("with -nodes", role, status, common.port, common.https)
		default:
			f.warnUnused("without -self", role)
		}
		return nil
	})
}

func runStatus(ctx context.Context, opts statusOptions, conn *connection, out *printer) error {
	check := checkServers
	switch {
	case opts.hasWait:
		return waitUntilSafeToStop(ctx, opts, conn, out)
	case opts.self:
		check = checkAgents
	case opts.nodes:
		check = checkNodes
	}
	if opts.every > 0 {
		conn.warmUp = 0
	}
	return repeat(ctx, opts.every, out, func() error { return check(ctx, opts, conn, out) })
}

// checkServers implements status without -self, -nodes and -wait.
func checkServers(ctx context.Context, opts statusOptions, conn *connection, out *printer) error {
	cluster, err := warmUp(ctx, conn, out, func() (*survey.Cluster, error) { return conn.look(ctx) })
	if err != nil {
		return err
	}
	addCutLinks(ctx, conn, cluster)
	hasServers := false
	hasProblems := len(cluster.Problems) > 0
	for _, region := range cluster.Regions {
		hasServers = hasServers || slices.ContainsFunc(region.Servers, opts.lists)
		hasProblems = hasProblems || countProblems(region) > 0
	}
	// The nodes are listed before anything is printed, because with -every the first output clears the
	// screen.
	var nodeRemarks map[string]string
	if hasServers && !opts.quiet {
		nodeRemarks = remarksOnNodes(ctx, conn, cluster)
	}
	if err := out.interruption(ctx); err != nil {
		return err
	}

	for _, problem := range cluster.Problems {
		out.note("%s", explainBriefly(problem))
	}
	if !hasServers {
		// The regions' problems are printed all the same, but no empty table.
		withProblems := slices.DeleteFunc(cluster.Regions, func(region *survey.Region) bool { return countProblems(region) == 0 })
		opts.quiet = !out.json
		printRegions(out, withProblems, nil, opts)
		return cli.Exit("no matching server was found", exitProblems)
	}
	printRegions(out, cluster.Regions, nodeRemarks, opts)
	if hasProblems && opts.demo {
		out.note("-demo: a server has failed on purpose, so the exit code is 1")
	}
	return failIf(hasProblems)
}

// lists reports whether a server belongs in the table, which -status can limit.
func (opts *statusOptions) lists(server survey.RegionServer) bool {
	return opts.status == "" || string(server.Member.Status) == opts.status
}

// countProblems returns the number of problems of a region and of its servers.
func countProblems(region *survey.Region) int {
	n := len(region.Problems)
	for _, server := range region.Servers {
		if server.Problem != "" {
			n++
		}
	}
	return n
}
