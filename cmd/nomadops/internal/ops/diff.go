package ops

import (
	"context"
	"errors"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/survey"
)

// diffOptions holds the flags of nomadops diff.
type diffOptions struct {
	commonOptions
	every        time.Duration
	concurrency  int
	only         string
	ignore       []string
	all          bool
	baselinePath string
	writePath    string
	replace      bool
}

func (opts *diffOptions) comparesViews() bool   { return opts.only != "configuration" }
func (opts *diffOptions) comparesConfigs() bool { return opts.only != "views" }

func newDiffCommand(prog *program) *cli.Command {
	var opts diffOptions
	return newCommand(prog, subcommand{
		name:           "diff",
		defaultTimeout: survey.DefaultTimeout,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runDiff(ctx, opts, conn, out)
		},
	})
}

func (opts *diffOptions) bindFlags(f *flagSet, _ commonFlags) {
	f.every(&opts.every, 0, "repeat the comparison at this `interval`, until interrupted")
	f.int(&opts.concurrency, "concurrency", survey.DefaultConcurrency, 1,
		"`number` of servers to query at the same time")
	f.choice(&opts.only, "only", "", []string{"views", "configuration"},
		"compare only this `part`: views or configuration; the latter exits with 2 if\n"+
			"a server does not respond, and with 1 if that server has left")
	ignore := f.list(&opts.ignore, "ignore",
		"leave out the settings at these `paths`, such as Datacenter or\n"+
			"Client.Meta[rack], and all below them")
	all := f.bool(&opts.all, "all",
		"include the settings that usually differ between servers:\n"+perServerSettings+"\n"+
			"and the redundancy zone, and tokens and certificates for Consul and Vault;\n"+
			"-baseline leaves out only addresses, ports and TLSConfig.Checksum")
	baseline := f.string(&opts.baselinePath, "baseline", "",
		"compare each server with its configuration in this `file`")
	write := f.string(&opts.writePath, "write", "",
		"write the configurations to this new `file`, for -baseline, or to standard\noutput if it is -")
	replace := f.bool(&opts.replace, "f", "replace the file of -write if it exists")

	f.exclusive(baseline, write)
	f.afterParse(func() error {
		if !opts.comparesConfigs() && opts.writePath != "" {
			return errors.New("-write and -only views cannot be used together")
		}
		if !opts.comparesConfigs() {
			f.warnUnused("with -only views", ignore, all, baseline)
		}
		if opts.writePath == "" {
			f.warnUnused("without -write", replace)
		}
		return nil
	})
}

// A diffResult is the result of one comparison of the servers.
type diffResult struct {
	cluster *survey.Cluster

	// problems describes the servers that are unhealthy or see the cluster differently.
	problems []string

	// drifts lists the settings that differ, and uncompared counts the servers whose configuration
	// could not be compared.
	drifts     []agentconfig.Drift
	uncompared int

	// secrets counts the settings that could not be compared, because the baseline lacks their values.
	secrets int
}

// outcome returns the error that decides the exit code.
func (r diffResult) outcome(opts diffOptions) error {
	if opts.comparesViews() {
		return failIf(r.uncompared > 0 || len(r.drifts) > 0 || len(r.problems) > 0)
	}
	if r.uncompared > 0 {
		return errNoResult
	}
	// The report omits a server that has left and does not respond.
	return failIf(len(r.drifts) > 0 || len(r.cluster.Report.Servers) < len(allServers(r.cluster)))
}

func runDiff(ctx context.Context, opts diffOptions, conn *connection, out *printer) error {
	if opts.every > 0 {
		conn.warmUp = 0
	}
	return repeat(ctx, opts.every, out, func() error { return diffOnce(ctx, opts, conn, out) })
}

func diffOnce(ctx context.Context, opts diffOptions, conn *connection, out *printer) error {
	base, err := loadBaseline(opts.baselinePath, conn.region, out)
	if err != nil {
		return err
	}
	if opts.demo {
		conn.demo.Partition("server-5")
	}
	options := []survey.Option{survey.WithHealth(), survey.WithConcurrency(opts.concurrency)}
	if opts.comparesConfigs() {
		options = append(options, survey.WithSelf())
	}
	cluster, err := warmUp(ctx, conn, out, func() (*survey.Cluster, error) { return conn.look(ctx, options...) })
	if err != nil {
		return err
	}
	result := compareServers(cluster, base, opts)
	if opts.writePath != "" {
		if err := saveBaseline(opts.writePath, opts.replace, cluster, out); err != nil {
			return err
		}
	}
	if out.json {
		printDiffJSON(out, result, opts)
	} else {
		printDiffText(out, result, opts)
	}
	return result.outcome(opts)
}

// compareServers compares the servers with each other, or with the baseline if that is not nil.
func compareServers(cluster *survey.Cluster, base baseline, opts diffOptions) diffResult {
	result := diffResult{cluster: cluster}
	report := cluster.Report
	// Drifts returns an error if some servers sent no configuration. It is ignored here, because
	// describeProblems reports those servers.
	drifts, _ := report.Drifts()
	if base != nil && opts.comparesConfigs() {
		drifts = base.compare(report.Servers)
		result.secrets = base.countSecrets(report.Servers)
	}
	result.drifts = withoutIgnored(drifts, opts)
	for _, server := range report.Servers {
		if opts.comparesConfigs() && server.Self == nil {
			result.uncompared++
		}
	}
	result.problems = describeProblems(cluster)
	return result
}
