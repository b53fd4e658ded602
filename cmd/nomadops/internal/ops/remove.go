package ops

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/survey"
)

// removeOptions holds the flags and arguments of nomadops remove.
type removeOptions struct {
	commonOptions
	allChecked bool
	names      []string
}

func newRemoveCommand(prog *program) *cli.Command {
	var opts removeOptions
	return newCommand(prog, subcommand{
		name:           "remove",
		defaultTimeout: 10 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		args:           &opts.names,
		argsUsage:      "[flags] name",
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runRemove(ctx, opts, conn, out)
		},
	})
}

func (opts *removeOptions) bindFlags(f *flagSet, _ commonFlags) {
	f.allChecked(&opts.allChecked,
		"every server must be checked at its own address;\n-all-checked=false skips those that cannot be reached")
}

func runRemove(ctx context.Context, opts removeOptions, conn *connection, out *printer) error {
	if opts.demo && len(opts.names) == 0 {
		opts.names = []string{"server-3.global"}
	}
	if len(opts.names) != 1 {
		return errors.New("give the name of one server, after all flags (see -h)")
	}
	name := opts.names[0]
	onWait := survey.WithOnWait(func(reason error) { out.note("not yet: %s", explainBriefly(reason)) })
	options := conn.lookOptions(checkingAll(opts.allChecked), onWait)
	client := conn.listingAll(conn.clients[0])
	_, err := warmUp(ctx, conn, out, func() (any, error) { return nil, maintain.Remove(ctx, client, name, options...) })
	isAboutCluster := errors.Is(err, nomad.ErrConflict) || errors.Is(err, nomad.ErrNoLeader) || errors.Is(err, survey.ErrNotChecked) ||
		errors.As(err, new(problemList))
	switch {
	case err == nil:
		out.printResult(map[string]string{"name": name, "result": "removed"}, "removed "+name)
		return nil
	case isAboutCluster && ctx.Err() == nil:
		return cli.Exit(explain(err), exitProblems)
	}
	return err
}

// A problemList is an error of package maintain that lists why a procedure has not finished.
type problemList interface {
	error
	Problems() []error
}

// isRemovable reports whether nomadops remove can remove a server that is not alive. Its region needs a
// leader, and each server there that is alive must have been checked at an address of its own.
func isRemovable(cluster *survey.Cluster, dead nomad.Member) bool {
	for _, region := range cluster.Regions {
		i := slices.IndexFunc(region.Servers, func(s survey.RegionServer) bool { return s.Member.Name == dead.Name })
		if i < 0 {
			continue
		}
		address := region.Servers[i].Address
		isObstacle := func(s survey.RegionServer) bool {
			return s.Member.Status == nomad.StatusAlive && (s.NotChecked != nil || s.Address == address)
		}
		return region.HasLeader == survey.Yes && address != "" && !slices.ContainsFunc(region.Servers, isObstacle)
	}
	return false
}
