package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
)

func profile() *cli.Command {
	types := []string{"cpu", "trace", "heap", "allocs", "goroutine", "block", "mutex", "threadcreate"}
	return command("profile", 30*time.Second, []string{"server-id node-id"}, takeProfile,
		stringFlag("type", "`type`: "+strings.Join(types[:5], ", ")+",\n"+strings.Join(types[5:], ", "), "cpu", types...),
		durationFlag("duration seconds", "record cpu and trace for this `time`, at most 1h", 5*time.Second, time.Second),
		listFlag(serverNames, "the server of this `name`, or leader"),
		listFlag(nodeNames, "the client agent with this name or node `ID`, or the beginning of an ID"),
		stringFlag("o", "`file` to write, or - for standard output\n(default <agent>-<type>.pprof or .trace)", ""),
		boolFlag("f", "replace the file if it exists"))
}

// profiled returns the route to the agent that -server-id or -node-id names, with that name.
func (c *call) profiled(ctx context.Context, servers, ids []string) (route, error) {
	name := strings.Join(slices.Concat(servers, ids), ",")
	cluster, err := c.lookFor(ctx, servers)
	var routes []route
	if err == nil {
		routes, err = c.routes(ctx, cluster, servers, ids)
	}
	if len(routes) > 1 && len(ids) == 0 { // Regions can have servers of the same name.
		own, err := c.agentFor(cluster, "").Agent.Members(ctx)
		if err != nil {
			return route{}, err
		}
		routes = slices.DeleteFunc(routes, func(r route) bool { return r.region != own.ServerRegion })
	}
	switch {
	case errors.Is(err, nomad.ErrPermissionDenied) && len(ids) > 0: // The agent may know it by this name.
		return route{name: name, client: c.bestAgent(ctx), target: nomad.OnNode(name)}, nil
	case errors.Is(err, nomad.ErrPermissionDenied):
		return route{name: name, client: c.bestAgent(ctx), target: nomad.OnServer(name)}, nil
	case err != nil:
		return route{}, err
	case len(routes) != 1 || name == "all":
		return route{}, fmt.Errorf("want the name or ID of one agent, and not %q", name)
	}
	r := routes[0]
	if err := r.hangs(ctx, c.Duration("timeout")); err != nil {
		return route{}, fmt.Errorf("%s: %w", name, err)
	}
	r.name = name
	return r, nil
}

// itself returns the route to the agent at -address.
func (c *call) itself(ctx context.Context) (route, error) {
	r := route{client: c.bestAgent(ctx)}
	self, err := r.client.Agent.Self(ctx)
	if err != nil {
		return route{}, err
	}
	if region := self.Config.Region; len(c.regions) > 0 && c.regions[0] != region {
		return route{}, fmt.Errorf("the agent is in region %s: name one in %s with -server-id", region, c.regions[0])
	}
	id := self.Stats.NodeID()
	r.name = cmp.Or(self.Config.NodeName, strings.TrimSuffix(self.Member.Name, "."+self.Config.Region), id[:min(8, len(id))], "agent")
	if !self.Config.Server.Enabled { // Without a target a client agent has its server profiled.
		r.target = nomad.OnNode(id)
	}
	return r, nil
}

func takeProfile(ctx context.Context, c *call) (err error) {
	kind, servers, ids := c.String("type"), c.StringSlice("server-id"), c.StringSlice("node-id")
	timed := kind == "cpu" || kind == "trace"
	if c.IsSet("duration") && !timed {
		return fmt.Errorf("-duration and -type %s exclude each other", kind)
	}
	var r route
	if strings.Join(slices.Concat(servers, ids), "") == "" {
		r, err = c.itself(ctx)
	} else {
		r, err = c.profiled(ctx, servers, ids)
	}
	if err != nil {
		return err
	}
	name, agent := r.name, r.client
	opts := nomad.ProfileOptions{Type: nomad.ProfileType(strings.Replace(kind, "cpu", string(nomad.ProfileCPU), 1)), Target: r.target}
	if timed {
		opts.Duration = c.Duration("duration")
	}
	extension, tool := ".pprof", "go tool pprof -http=: "
	if kind == "trace" {
		extension, tool = ".trace", "go tool trace "
	}
	path := cmp.Or(c.String("o"), fileName(name)+"-"+kind+extension)
	size, refused := int64(0), false
	err = c.create(path, c.Bool("f"), func(w io.Writer) error {
		if timed {
			c.note("profiling %s for %v", name, opts.Duration)
		}
		started := time.Now()
		profile, err := agent.Agent.Profile(ctx, opts)
		if left := opts.Duration - time.Since(started); ctx.Err() != nil && left > 0 {
			c.note("%s goes on profiling for %v and refuses another profile until then", name, left.Round(time.Second))
		}
		if err != nil {
			refused = ctx.Err() == nil
			if strings.Contains(err.Error(), "already in use") {
				err = fmt.Errorf("%w: somebody else's profile has not ended, or one that was interrupted", err)
			}
			return err
		}
		defer profile.Close()
		size, err = io.Copy(w, profile)
		return err
	})
	switch {
	case refused:
		return err
	case err != nil:
		return cli.Exit(err, 1)
	case path == "-":
	case c.Bool("json"):
		c.json(map[string]any{"agent": name, "type": kind, "file": path, "bytes": size, "open_with": tool + path})
	default:
		fmt.Fprintf(c.out, "%s: %d bytes\nopen it with: %s\n", path, size, tool+path)
	}
	return nil
}
