package ops

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

func diff() *cli.Command {
	return command("diff", survey.DefaultTimeout, []string{"baseline write"}, func(ctx context.Context, c *call) error { return c.rounds(ctx, c.diff) },
		everyFlag("repeat it at this `interval`, until interrupted", 0),
		intFlag("concurrency", "`number` of servers to ask at the same time", survey.DefaultConcurrency, 1),
		stringFlag("only", "compare only this `part`: views or configuration; the latter exits with 2 if\na server does not respond", "", "views", "configuration"),
		listFlag("ignore", "leave out the settings at these `paths`, such as Datacenter or\nClient.Meta[rack], and all below them"),
		boolFlag("all", "include the settings that usually differ between servers:\n"+onPurpose+
			"\nand the redundancy zone, and tokens and certificates for Consul and Vault"),
		stringFlag("baseline", "compare each server with its configuration in this `file`", ""),
		stringFlag("write", "write the configurations to this new `file`, for -baseline, or to standard\noutput if it is -", ""),
		boolFlag("f", "replace the file of -write if it exists"))
}

func (c *call) diff(ctx context.Context) error {
	kept, err := c.load(c.String("baseline"))
	if err != nil {
		return err
	}
	if c.demo != nil {
		c.demo.Partition("server-5")
	}
	options := []survey.Option{survey.WithTimeout(c.Duration("timeout")), survey.WithConcurrency(c.Int("concurrency"))}
	compares := c.String("only") != "views"
	if compares {
		options = append(options, survey.WithSelf())
	}
	report, regions, err := c.survey(ctx, options...)
	if err != nil {
		return err
	}
	drifts, _ := report.Drifts() // The problems say which servers are not compared.
	if kept != nil && compares {
		drifts = kept.compare(report.Servers)
	}
	drifts = c.withoutIgnored(drifts)
	if path := c.String("write"); path != "" {
		if err := c.save(path, report.Servers); err != nil {
			return err
		}
	}
	missing := 0
	for _, s := range report.Servers {
		if compares && s.Self == nil {
			missing++
		}
	}
	problems := c.problemsOf(report, regions)
	if c.Bool("json") {
		c.printDiff(report, problems, drifts)
	} else {
		c.showDiff(report, problems, missing, drifts)
	}
	alone := c.String("only") == "configuration"
	if alone && missing > 0 {
		return cli.Exit("", 2)
	}
	return failure(missing > 0 || len(drifts) > 0 || !alone && len(problems) > 0)
}

// survey asks the servers in the region at -region, or all, and the leaders for what they know of them. If the context ends, the report
// has what there is. Its servers are as most of them see each other.
func (c *call) survey(ctx context.Context, options ...survey.Option) (*survey.Report, []*survey.Region, error) {
	agent := c.agent(ctx)
	var regions []*survey.Region
	var failed error
	var asking sync.WaitGroup
	asking.Go(func() { regions, failed = survey.Regions(ctx, agent, c.regions...) })
	report, err := survey.Run(ctx, agent, append(options, survey.WithAddress(func(m nomad.Member) string {
		if c.elsewhere(m) {
			return "" // It is not to be asked.
		}
		return c.address(m)
	}))...)
	asking.Wait()
	if report == nil {
		return nil, nil, err
	}
	report.Servers = slices.DeleteFunc(report.Servers, func(s survey.Server) bool { return c.elsewhere(s.Member) })
	for i := range report.Servers {
		for _, d := range report.Disagreements {
			if d.Name == report.Servers[i].Member.Name && d.Views[0].Known() {
				report.Servers[i].Member = d.Views[0].Member
			}
		}
	}
	return report, regions, cmp.Or(err, failed, ctx.Err())
}
