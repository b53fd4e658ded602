package ops

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
)

// logsOptions holds the flags of nomadops logs.
type logsOptions struct {
	commonOptions
	level     string
	grep      string
	follow    bool
	service   string
	count     uint
	self      bool
	agents    []string
	serverIDs []string
	nodeIDs   []string
	color     string

	// since is the zero time if no stored entries are wanted. hasSince is set if -since was given,
	// even as -since 0.
	since    time.Time
	hasSince bool
}

func newLogsCommand(prog *program) *cli.Command {
	var opts logsOptions
	return newCommand(prog, subcommand{
		name:           "logs",
		defaultTimeout: 30 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runLogs(ctx, opts, conn, out)
		},
	})
}

func (opts *logsOptions) bindFlags(f *flagSet, common commonFlags) {
	f.logLevel(&opts.level, "info")
	f.string(&opts.grep, "grep", "",
		"print only entries whose module, message and fields match this regular\n`expression`; \"\" matches all")
	since := f.since(&opts.since, "0s",
		"begin with stored entries up to this `age`, or since a time such as 14:30;\nneeds Nomad 1.10.4")
	f.add(&cli.BoolFlag{
		Name:        "follow",
		Aliases:     []string{"f"},
		Usage:       "keep printing new entries; -follow=false stops after the stored ones",
		Value:       true,
		Destination: &opts.follow,
	})
	f.string(&opts.service, "service", "", "read stored entries from the journal of this systemd `service`")
	f.add(&cli.UintFlag{
		Name:        "n",
		Usage:       "stop after this `number` of entries: the latest of -since, then new ones",
		Destination: &opts.count,
	})
	self := f.bool(&opts.self, "self", "follow only the agent at -address")
	agent := f.list(&opts.agents, "agent", "follow the agent at this `address`; can be repeated")
	server := f.list(&opts.serverIDs, "server-id", "follow the server with this `name`, or leader; can be repeated")
	node := f.list(&opts.nodeIDs, "node-id",
		"follow the client agent with this name or node `ID`, or the beginning of an\nID; can be repeated")
	color := f.choice(&opts.color, "color", "auto", []string{"auto", "always", "never"},
		"`when` to use colors: always, never, or auto for a terminal unless\nNO_COLOR is set")

	f.exclusive(agent, server)
	f.exclusive(agent, node)
	f.exclusive(common.demo, agent)
	f.exclusive(common.demo, server)
	f.exclusive(common.demo, node)
	f.afterParse(func() error {
		opts.hasSince = since.IsSet()
		if opts.json {
			f.warnUnused("with -json", color)
		}
		selectsAgents := agent.IsSet() || server.IsSet() || node.IsSet()
		if selectsAgents {
			f.warnUnused("with -agent, -server-id or -node-id", self)
		}
		switch {
		case agent.IsSet():
			f.warnUnused("with -agent", common.region, common.port, common.https)
		case node.IsSet() && !server.IsSet():
			f.warnUnused("with -node-id alone", common.port, common.https)
		case opts.self && !selectsAgents:
			f.warnUnused("with -self", common.region, common.port, common.https)
		}
		return nil
	})
}

func runLogs(ctx context.Context, opts logsOptions, conn *connection, out *printer) error {
	if !opts.follow && opts.since.IsZero() {
		return errors.New("-follow=false requires -since")
	}
	pattern, err := regexp.Compile(opts.grep)
	if err != nil {
		return fmt.Errorf("-grep: %w", err)
	}
	if opts.grep == "" {
		pattern = nil
	}
	stop := simulateActivity(conn.demo)
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Unlike conn.warmUp, this limit also applies without a token, because a server that has just
	// started does not know the anonymous policy either.
	logWarmUp := min(acltoken.WarmUp, conn.timeout)
	explainDelay := warmUpNote(conn, out, logWarmUp)
	routes, err := retryRefused(ctx, conn.warmUp, explainDelay, func() ([]route, error) { return logRoutes(ctx, opts, conn) })
	if err != nil {
		return err
	}

	var names []string
	for _, r := range routes {
		names = append(names, r.name)
		if r.startNote != "" {
			out.note("%s", r.startNote)
		}
	}
	logOut := newLogPrinter(opts, out, names, cancel)
	logOut.canceled = ctx.Done()
	var sources []*logSource
	for _, r := range routes {
		r.warmUp = logWarmUp
		r.explainDelay = explainDelay
		sources = append(sources, newLogSource(opts, r, pattern, logOut))
	}
	if opts.follow {
		out.note("following %s", strings.Join(names, ", "))
	}
	out.stdout.cancelWhenClosed()

	logOut.merging.Go(func() { logOut.mergeStored(sources) })
	errs := make([]error, len(sources))
	inParallel(len(sources), func(i int) {
		errs[i] = sources[i].read(ctx)
		if errs[i] != nil {
			logOut.reportMissing(names[i], explainBriefly(errs[i]))
		}
	})
	logOut.merging.Wait()
	for i, source := range sources {
		if errs[i] == nil {
			source.reportUnreadStoredLog()
		}
	}
	logOut.flushNotes()

	// An interruption is an error only if it has cut work short. That is not so once -n is reached. It
	// is also the regular end of a log that is followed, unless -n was still reading stored entries.
	hasWorkLeft := logOut.remaining != 0 && (!opts.follow || logOut.isWithheld && !opts.since.IsZero())
	if err := out.interruption(ctx); err != nil && hasWorkLeft {
		return err
	}
	if ctx.Err() == nil && allFailed(errs) {
		return errNoResult
	}
	return failIf(logOut.incomplete || slices.ContainsFunc(sources, (*logSource).lacksEntries))
}

// useColor reports whether log entries are colored by their level.
func useColor(opts logsOptions, out *printer) bool {
	if opts.color == "auto" {
		return out.isTerminal() && os.Getenv("NO_COLOR") == ""
	}
	return opts.color == "always"
}

// logRoutes returns the routes to the agents whose logs the flags select. By default, these are all
// servers.
func logRoutes(ctx context.Context, opts logsOptions, conn *connection) ([]route, error) {
	switch {
	case len(opts.agents) > 0:
		return routesToAddresses(ctx, conn.clients[0], opts.agents)
	case len(opts.serverIDs) > 0 || len(opts.nodeIDs) > 0:
		return selectedLogRoutes(ctx, opts, conn)
	case opts.self:
		client := conn.bestClient(ctx)
		return routesToAddresses(ctx, client, []string{client.Address()})
	}
	opts.serverIDs = []string{"all"}
	return selectedLogRoutes(ctx, opts, conn)
}

// selectedLogRoutes returns the routes to the agents that -server-id and -node-id select.
func selectedLogRoutes(ctx context.Context, opts logsOptions, conn *connection) ([]route, error) {
	var leader, routes []route
	serverIDs := slices.Clone(opts.serverIDs)
	// If only new entries are wanted, the log can follow whichever server leads. Stored entries need a
	// particular server.
	if i := slices.Index(serverIDs, "leader"); i >= 0 && opts.follow && !opts.hasSince {
		serverIDs = slices.Delete(serverIDs, i, i+1)
		r, err := leaderLogRoute(ctx, conn, len(serverIDs) > 0 || len(opts.nodeIDs) > 0)
		if err != nil {
			return nil, err
		}
		leader = []route{r}
	}
	if len(serverIDs) > 0 || len(opts.nodeIDs) > 0 {
		cluster, err := lookForServers(ctx, conn, serverIDs)
		if err != nil {
			return nil, err
		}
		routes, err = findRoutes(ctx, conn, cluster, serverIDs, opts.nodeIDs)
		if err != nil {
			return nil, err
		}
	}
	if len(leader) == 0 && len(routes) == 0 {
		return nil, errors.New("the cluster has no running client nodes")
	}
	for i, r := range routes {
		if r.role == nomad.RoleClient {
			routes[i].name = shortID(r.name)
		}
		if r.directErr != nil || r.address == "" {
			routes[i].client = withFailover(r.client, conn.clients)
		}
	}
	if len(leader) > 0 {
		// The current leader may also have been selected by its name.
		routes = slices.DeleteFunc(routes, func(r route) bool { return r.name == leader[0].name })
	}
	return append(leader, routes...), nil
}

// routesToAddresses returns a direct route to the agent at each address, with the settings of client.
func routesToAddresses(ctx context.Context, client *nomad.Client, addresses []string) ([]route, error) {
	routes := make([]route, len(addresses))
	for i, address := range addresses {
		if _, err := client.With(nomad.WithAddress(address)); err != nil {
			return nil, errors.New("-agent: " + withoutOptionName(err))
		}
		routes[i] = route{address: address, client: client}
	}
	inParallel(len(routes), func(i int) { routes[i].tryDirect(ctx) })
	return routes, nil
}

// withFailover returns a copy of client that fails over to the agents of the other clients. A
// forwarded log needs that, because the agent that forwards it can be restarted too.
func withFailover(client *nomad.Client, others []*nomad.Client) *nomad.Client {
	if len(others) == 1 {
		return client
	}
	addresses := []string{client.Address()}
	for _, other := range others {
		addresses = append(addresses, other.Address())
	}
	failover, err := client.With(nomad.WithAddresses(addresses...), nomad.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return client
	}
	return failover
}
