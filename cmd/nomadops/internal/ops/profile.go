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
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// profileOptions holds the flags of nomadops profile.
type profileOptions struct {
	commonOptions
	profileType string
	duration    time.Duration
	serverIDs   []string
	nodeIDs     []string
	outputPath  string
	replace     bool
}

func newProfileCommand(prog *program) *cli.Command {
	var opts profileOptions
	return newCommand(prog, subcommand{
		name:           "profile",
		defaultTimeout: 30 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runProfile(ctx, opts, conn, out)
		},
	})
}

func (opts *profileOptions) bindFlags(f *flagSet, common commonFlags) {
	types := []string{"cpu", "trace", "heap", "allocs", "goroutine", "block", "mutex", "threadcreate"}
	f.choice(&opts.profileType, "type", "cpu", types,
		"`type`: cpu, trace, heap, allocs, goroutine,\nblock, mutex, threadcreate")
	duration := f.duration(&opts.duration, "duration", 5*time.Second, time.Second,
		"record cpu and trace for this `time`, at most 1h")
	server := f.list(&opts.serverIDs, "server-id", "profile the server with this `name`, or leader")
	node := f.list(&opts.nodeIDs, "node-id",
		"profile the client agent with this name or node `ID`, or the beginning of\nan ID")
	f.string(&opts.outputPath, "o", "",
		"`file` to write, or - for standard output\n(default <agent>-<type>.pprof or .trace)")
	f.bool(&opts.replace, "f", "replace the file if it exists")

	f.exclusive(server, node)
	f.afterParse(func() error {
		if duration.IsSet() && !opts.isRecording() {
			return fmt.Errorf("-duration and -type %s cannot be used together", opts.profileType)
		}
		if !server.IsSet() {
			f.warnUnused("without -server-id", common.port, common.https)
		}
		if opts.outputPath == "-" {
			f.warnUnused("with -o -", common.json)
		}
		return nil
	})
}

// isRecording reports whether the profile is recorded over a period of time. The other types of
// profile are snapshots.
func (opts *profileOptions) isRecording() bool {
	return opts.profileType == "cpu" || opts.profileType == "trace"
}

func runProfile(ctx context.Context, opts profileOptions, conn *connection, out *printer) error {
	agent, err := warmUp(ctx, conn, out, func() (route, error) { return profileRoute(ctx, opts, conn) })
	if err != nil {
		return err
	}
	extension := ".pprof"
	viewer := "go tool pprof -http=: "
	if opts.profileType == "trace" {
		extension = ".trace"
		viewer = "go tool trace "
	}
	// The viewer would take a name that begins with a hyphen for a flag.
	name := strings.TrimLeft(safeFileName(agent.name)+"-"+opts.profileType+extension, "-")
	path := cmp.Or(opts.outputPath, name)

	// The profile is requested only when the file is known to be writable, because a recording can
	// take up to an hour.
	var size int64
	requestFailed := false
	err = out.createFile(path, opts.replace, func(w io.Writer) error {
		profile, err := requestProfile(ctx, opts, conn, agent, out)
		if err != nil {
			requestFailed = ctx.Err() == nil
			return err
		}
		defer profile.Close()
		size, err = io.Copy(w, profile)
		return err
	})
	switch {
	case requestFailed:
		return err
	case err != nil:
		return cli.Exit(err, exitProblems)
	case path == "-":
	case out.json:
		out.printJSON(map[string]any{
			"agent":     agent.name,
			"type":      opts.profileType,
			"file":      path,
			"bytes":     size,
			"open_with": viewer + show.Argument(path),
		})
	default:
		fmt.Fprintf(out.stdout, "%s: %d bytes\nopen it with: %s\n", show.Line(path), size, viewer+show.Argument(path))
	}
	return nil
}

// requestProfile asks an agent for the profile, and waits until the agent begins to send it.
func requestProfile(ctx context.Context, opts profileOptions, conn *connection, agent route, out *printer) (io.ReadCloser, error) {
	request := nomad.ProfileOptions{Type: nomad.ProfileType(opts.profileType), Target: agent.target}
	if opts.profileType == "cpu" {
		request.Type = nomad.ProfileCPU
	}
	if opts.isRecording() {
		request.Duration = opts.duration
		out.note("profiling %s for %v", agent.name, opts.duration)
	}
	var started time.Time
	profile, err := warmUp(ctx, conn, out, func() (io.ReadCloser, error) {
		// Before a retry, the name is resolved again, because the server may have refused that too.
		if !started.IsZero() {
			current, err := profileRoute(ctx, opts, conn)
			if err != nil {
				return nil, err
			}
			// At a load balancer, another agent can respond than the one that the file is named after.
			if current.name == agent.name {
				agent = current
				request.Target = current.target
			}
		}
		started = time.Now()
		return agent.client.Agent.Profile(ctx, request)
	})
	wasInterrupted := ctx.Err() != nil && !errors.Is(err, nomad.ErrPermissionDenied)
	if remaining := request.Duration - time.Since(started); wasInterrupted && remaining > 0 {
		out.note("%s keeps profiling for another %v, and refuses a new profile until then",
			agent.name, remaining.Round(time.Second))
	}
	if responseContains(err, "already in use") {
		return nil, fmt.Errorf("%w; an earlier profile, perhaps an interrupted one, is still running, "+
			"so try again when it has ended", err)
	}
	if err != nil {
		return nil, explainProfileError(ctx, conn, agent, err)
	}
	return profile, nil
}

// explainProfileError names the ACL token as the cause of a failed request for a profile, in the cases
// in which Nomad's response points to something else.
func explainProfileError(ctx context.Context, conn *connection, agent route, err error) error {
	region := cmp.Or(agent.region, conn.region)
	if acltoken.IsRefused(err) && region != "" && isTokenOfOtherRegion(ctx, conn, agent.client) {
		return unknownTokenError(region)
	}
	isUnknownAgent := errors.Is(err, nomad.ErrNotFound) || responseContains(err, "UUID")
	if isUnknownAgent && agent.lookupHint != "" {
		return fmt.Errorf("%w; %s", err, agent.lookupHint)
	}
	return err
}

// isTokenOfOtherRegion reports whether the region of client does not know the ACL token, although the
// region of the agent at -address does. If both refuse to describe the token, the cause can also be
// that it has expired, that it is a workload identity, or that a proxy is in the way.
func isTokenOfOtherRegion(ctx context.Context, conn *connection, client *nomad.Client) bool {
	if conn.token == "" || !acltoken.IsUnknown(ctx, client) {
		return false
	}
	local, err := conn.bestClient(ctx).With(nomad.WithRegion(""))
	return err == nil && !acltoken.IsUnknown(ctx, local)
}

// lookupHint returns what to tell an operator whose token was not allowed to look up the name of an
// agent. cluster is nil if even the list of servers was refused.
func lookupHint(ctx context.Context, conn *connection, cluster *survey.Cluster) string {
	if cluster != nil {
		for _, region := range cluster.Regions {
			if isTokenOfOtherRegion(ctx, conn, conn.clientFor(cluster, region.Name)) {
				return unknownTokenError(region.Name).Error() + ", so the name could not be looked up there"
			}
		}
	}
	return "without node:read, give a server's full name, <name>.<region>, or a node's full ID, " +
		"and -region if the agent is in another region"
}

// profileRoute returns the route to the agent that -server-id or -node-id selects, or else to the
// agent at -address. The route has the name that the operator typed, which becomes the file name.
func profileRoute(ctx context.Context, opts profileOptions, conn *connection) (route, error) {
	name := strings.Join(slices.Concat(opts.serverIDs, opts.nodeIDs), ",")
	if strings.Trim(name, ",") == "" {
		return routeToOwnAgent(ctx, conn)
	}
	var routes []route
	cluster, err := lookForServers(ctx, conn, opts.serverIDs)
	if err == nil {
		routes, err = findRoutes(ctx, conn, cluster, opts.serverIDs, opts.nodeIDs)
	}
	if len(routes) > 1 && len(opts.nodeIDs) == 0 {
		// Servers in different regions can have the same short name. The agent's own region wins.
		members, err := conn.clientFor(cluster, "").Agent.Members(ctx)
		if err != nil {
			return route{}, err
		}
		routes = slices.DeleteFunc(routes, func(r route) bool { return r.region != members.ServerRegion })
	}
	switch {
	case errors.Is(err, nomad.ErrPermissionDenied):
		// The token may not list servers or nodes, but Nomad can resolve a full name or ID by itself.
		target := nomad.OnServer(name)
		if len(opts.nodeIDs) > 0 {
			target = nomad.OnNode(name)
		}
		return route{name: name, client: conn.bestClient(ctx), target: target, lookupHint: lookupHint(ctx, conn, cluster)}, nil
	case err != nil:
		return route{}, err
	case len(routes) != 1 || name == "all":
		return route{}, fmt.Errorf("%q does not select exactly one agent; give its full name or ID", name)
	}
	agent := routes[0]
	if err := agent.checkHang(ctx, conn.timeout); err != nil {
		return route{}, fmt.Errorf("%s: %w", name, err)
	}
	agent.name = name
	return agent, nil
}

// routeToOwnAgent returns the route to the agent at -address.
func routeToOwnAgent(ctx context.Context, conn *connection) (route, error) {
	agent := route{client: conn.bestClient(ctx)}
	self, err := agent.client.Agent.Self(ctx)
	if err != nil {
		return route{}, err
	}
	region := self.Config.Region
	if !conn.covers(region) {
		return route{}, fmt.Errorf("the agent is in region %s; select a server in %s with -server-id",
			region, conn.region)
	}
	nodeID := self.Stats.NodeID()
	serverName := strings.TrimSuffix(self.Member.Name, "."+region)
	agent.name = cmp.Or(self.Config.NodeName, serverName, shortID(nodeID), "agent")
	// A client agent forwards a request without a target to its server, so it has to name itself.
	if !self.Config.Server.Enabled {
		agent.target = nomad.OnNode(nodeID)
		return agent, nil
	}
	agent.target = directTarget(ctx, agent.client, self)
	return agent, nil
}
