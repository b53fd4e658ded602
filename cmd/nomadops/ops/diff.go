package ops

import (
	"context"

	"github.com/urfave/cli/v3"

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
	options := []survey.Option{survey.WithHealth(), survey.WithConcurrency(c.Int("concurrency"))}
	compares := c.String("only") != "views"
	if compares {
		options = append(options, survey.WithSelf())
	}
	cluster, err := c.look(ctx, options...)
	if err != nil {
		return err
	}
	report := cluster.Report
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
	problems := problemsOf(cluster)
	if c.Bool("json") {
		c.printDiff(report, problems, drifts)
	} else {
		c.showDiff(cluster, problems, missing, drifts)
	}
	alone := c.String("only") == "configuration"
	if alone && missing > 0 {
		return cli.Exit("", 2)
	}
	return failure(missing > 0 || len(drifts) > 0 || !alone && len(problems) > 0)
}
