package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/watch"
)

func logs() *cli.Command {
	return command("logs", 30*time.Second, []string{"agent server-id", "agent node-id", "demo agent", "demo server-id", "demo node-id"}, printLogs,
		levelFlag("info"),
		stringFlag("grep", "print only entries whose module, message and fields match this regular\n`expression`", ""),
		sinceFlag("begin with stored entries up to this `age`, or since a time such as 14:30;\nneeds Nomad 1.10.4", "0s"),
		&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Value: true,
			Usage: "go on with new entries; -follow=false ends after the stored ones"},
		stringFlag("service", "read stored entries from the journal of this systemd `service`", ""),
		&cli.UintFlag{Name: "n", Usage: "end after this `number` of entries: the last of -since, and then new ones"},
		boolFlag("self", "follow only the agent itself"),
		listFlag("agent", "follow the agent at this `address`; can be repeated"),
		listFlag(serverNames, "follow the server of this `name`, or leader; can be repeated"),
		listFlag(nodeNames, "follow the client agent with this name or node `ID`, or the beginning of an\nID; can be repeated"),
		stringFlag("color", "`when` to use colors: auto, which is on a terminal without NO_COLOR, always\nor never", "auto", "auto", "always", "never"))
}

func printLogs(ctx context.Context, c *call) error {
	since, _ := startOf(c.String("since"))
	follows := c.Bool("follow")
	if !follows && since.IsZero() {
		return errors.New("-follow=false requires -since")
	}
	pattern, err := regexp.Compile(c.String("grep"))
	if err != nil {
		return fmt.Errorf("-grep: %w", err)
	}
	defer c.act()()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	routes, err := c.logRoutes(ctx)
	if err != nil {
		return err
	}
	p := &logPrinter{call: c, pattern: pattern, follows: follows, left: cmp.Or(int(c.Uint("n")), -1), done: cancel, notes: map[string][]string{},
		colored: c.String("color") == "always" || c.String("color") == "auto" && c.width > 0 && os.Getenv("NO_COLOR") == ""}
	var names []string
	var sources []*source
	for _, r := range routes {
		sources = append(sources, &source{printer: p, name: r.name, agent: r, stored: make(chan watch.LogEvent), skipped: make(chan struct{})})
		names = append(names, r.name)
		if len(routes) > 1 {
			p.column = max(p.column, len([]rune(r.name)))
		}
	}
	if follows {
		c.note("following %s", strings.Join(names, ", "))
	}
	c.out.endWithReader()
	p.merging.Go(func() { p.merge(sources) })
	failed := make([]error, len(sources))
	each(len(sources), func(i int) {
		if failed[i] = sources[i].print(ctx, since); failed[i] != nil {
			p.problem(routes[i].name, brief(failed[i]))
		}
	})
	p.merging.Wait()
	p.report()
	if ctx.Err() == nil && !slices.Contains(failed, nil) {
		return cli.Exit("", 2)
	}
	lacksEntries := func(s *source) bool { return !s.unfilled.IsZero() || s.inOutage && p.left != 0 }
	return failure(p.incomplete || slices.ContainsFunc(sources, lacksEntries))
}

// logRoutes returns the routes to the agents whose logs are wanted.
func (c *call) logRoutes(ctx context.Context) ([]route, error) {
	addresses, targets, nodes := c.StringSlice("agent"), c.StringSlice("server-id"), c.StringSlice("node-id")
	switch {
	case len(addresses)+len(targets)+len(nodes) > 0:
	case c.Bool("self") && c.demo == nil:
		agent := c.bestAgent(ctx)
		return routesAt(ctx, agent, []string{agent.Address()})
	default:
		targets = []string{"all"}
	}
	if len(targets)+len(nodes) == 0 { // The agents at -agent need no other one.
		return routesAt(ctx, c.clients[0], addresses)
	}
	var routes []route
	if i := slices.Index(targets, "leader"); i >= 0 && c.Bool("follow") && !c.IsSet("since") { // Whoever leads is followed.
		targets = slices.Delete(targets, i, i+1)
		routes = append(routes, route{name: "leader", client: c.bestAgent(ctx), target: nomad.OnServer("leader"), why: errors.New("another server may have led")})
	}
	if len(targets)+len(nodes) > 0 {
		cluster, err := c.lookFor(ctx, targets)
		if err != nil {
			return nil, err
		}
		others, err := c.routes(ctx, cluster, targets, nodes)
		if err != nil {
			return nil, err
		}
		routes = append(routes, others...)
	}
	for i, r := range routes {
		if r.role == nomad.RoleClient {
			routes[i].name = r.name[:min(8, len(r.name))]
		}
		if r.why != nil || r.address == "" {
			routes[i].client = c.withFailover(r.client)
		}
	}
	named, err := routesAt(ctx, c.clients[0], addresses)
	if err == nil && len(named)+len(routes) == 0 {
		err = errors.New("there are no nodes")
	}
	return append(named, routes...), err
}

// routesAt returns the routes to the agents at some addresses.
func routesAt(ctx context.Context, client *nomad.Client, addresses []string) ([]route, error) {
	routes := make([]route, len(addresses))
	for i, address := range addresses {
		if _, err := client.With(nomad.WithAddress(address)); err != nil {
			return nil, errors.New("-agent: " + withoutOption(err))
		}
		routes[i] = route{address: address, client: client}
	}
	each(len(routes), func(i int) { routes[i].direct(ctx) })
	return routes, nil
}

// withFailover returns a client that goes on with the other agents at -address, because the one that forwards a log can stop.
func (c *call) withFailover(client *nomad.Client) *nomad.Client {
	all := nomad.WithAddresses(append([]string{client.Address()}, c.all...)...)
	more, err := client.With(all, nomad.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil || len(c.all) == 1 {
		return client
	}
	return more
}

// source is an agent whose log is printed.
type source struct {
	printer *logPrinter
	name    string // of the agent, for other goroutines
	agent   route
	stored  chan watch.LogEvent // the stored entries, until merge has all or closes skipped
	skipped chan struct{}
	next    watch.LogEvent // of them, for merge

	offset   time.Duration // of its clock, if that is wrong
	unfilled time.Time     // the beginning of the first gap that can be filled when the agent has been upgraded; zero if there is none
	inOutage bool
	matched  bool // by -grep, the last entry
}

// print prints the log until the context ends, or returns why there is none.
func (s *source) print(ctx context.Context, since time.Time) error {
	p := s.printer
	endStored := sync.OnceFunc(func() { close(s.stored) })
	defer endStored()
	level, _ := nomad.ParseLogLevel(p.call.String("log-level"))
	opts := watch.LogOptions{MonitorOptions: nomad.MonitorOptions{Level: level, Target: s.agent.target}, Service: p.call.String("service")}
	if !p.follows && s.agent.isForwarded() {
		return s.agent.why // Another server does not send its stored log.
	}
	isFirst, isStored := true, s.agent.why == nil // Others do not wait for a server that does not respond.
	if !isStored {
		endStored()
	}
	byClock := s.agent.byClock(ctx, since)
	if note := clockNote(byClock.Sub(since)); note != "" && s.agent.self != nil { // Otherwise it is the clock of the agent that forwards the log.
		s.offset = byClock.Sub(since)
		p.note(s.agent.name, note+", and its entries show its own time")
	}
	for event, err := range watch.LogSince(ctx, &s.agent, byClock, opts) {
		noNode := errors.Is(event.Err, nomad.ErrNotFound) && s.agent.status == ""
		refused := isFirst && (noNode || errors.Is(event.Err, nomad.ErrPermissionDenied))
		isFirst = false
		if event.Kind != watch.Entry {
			isStored = false
			endStored()
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case event.Kind == watch.Outage && (refused || !p.follows):
			return event.Err
		case event.Kind == watch.Synced:
			s.inOutage = false
			s.reportMissing(event, level)
			if !p.follows {
				return nil
			}
			continue
		case event.Kind == watch.Entry && !s.matches(event.Entry):
			continue
		}
		if isStored {
			select {
			case s.stored <- event:
				continue
			case <-s.skipped:
			}
		}
		s.inOutage = s.inOutage || event.Kind == watch.Outage
		p.merging.Wait()
		p.print(s, event)
	}
	return nil
}

// reportMissing reports what the stored log lacks.
func (s *source) reportMissing(synced watch.LogEvent, level nomad.LogLevel) {
	mayBeMissing := func(why string) string {
		return watch.LogEvent{Kind: watch.Synced, Since: synced.Since, Err: errors.New(why)}.String()
	}
	switch {
	case errors.Is(synced.Err, nomad.ErrUnsupported):
		s.unfilled = cmp.Or(s.unfilled, synced.Since)
		s.printer.note(s.agent.name, mayBeMissing(brief(synced.Err)))
	case synced.Err != nil:
		s.printer.problem(s.agent.name, mayBeMissing(brief(synced.Err)))
	case !s.unfilled.IsZero() && synced.Since.Equal(s.unfilled):
		s.unfilled = time.Time{}
		s.printer.note(s.agent.name, "the entries since "+synced.Since.Format(time.RFC3339)+" are no longer missing")
	case beginningNote(synced) != "":
		s.printer.note(s.agent.name, beginningNote(synced))
	}
	stored := nomad.LevelInfo // unless the agent says otherwise
	if s.agent.self != nil {
		if own, err := nomad.ParseLogLevel(s.agent.self.Config.LogLevel); err == nil {
			stored = own
		}
	}
	if !synced.Since.IsZero() && !stored.Includes(level) {
		s.printer.problem(s.agent.name, mayBeMissing("by its log_level it stores only "+string(stored)+" and above"))
	}
}

// nextTime returns when the next stored entry was written, by the local clock.
func (s *source) nextTime() time.Time { return s.next.Entry.Time.Add(-s.offset) }

// matches reports whether -grep matches an entry, or the one that a line belongs to.
func (s *source) matches(e nomad.LogEntry) bool {
	if !e.Continues() {
		pattern := s.printer.pattern
		e.Time, e.Level = time.Time{}, ""
		s.matched = pattern.String() == "" || pattern.MatchString(e.String())
	}
	return s.matched
}
