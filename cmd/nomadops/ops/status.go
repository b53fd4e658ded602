package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
	"github.com/nomad-go/nomad/watch"
)

func status() *cli.Command {
	return command("status", 10*time.Second, []string{"json quiet", "watch status", "wait status", "wait every", "wait self"}, statusOrHealth,
		everyFlag("repeat it at this `interval`, until interrupted", 0),
		stringFlag("status", "print only servers with this `status`: alive, leaving, left or failed", "", "alive", "leaving", "left", "failed"),
		boolFlag("self", "check the health of the agent, not of the cluster"),
		listFlag("role", "with -self, check only this `role`: server or client"),
		durationFlag("wait", "wait up to this `time` until one more server may be stopped", 0, 0),
		boolFlag("quiet", "print only errors"),
		&cli.BoolFlag{Name: "watch", Hidden: true}) // of the program members
}

func statusOrHealth(ctx context.Context, c *call) error {
	switch {
	case c.Bool("watch"):
		return watchCluster(ctx, c)
	case c.Duration("wait") > 0:
		return c.wait(ctx)
	case c.Bool("self"):
		return c.rounds(ctx, c.health)
	}
	return c.rounds(ctx, c.status)
}

func (c *call) health(ctx context.Context) error {
	var roles []nomad.Role
	for _, name := range c.StringSlice("role") {
		roles = append(roles, nomad.Role(name))
	}
	is, err := c.clients[0].Agent.Health(ctx, roles...)
	if is == nil { // Otherwise the error says that it is unhealthy.
		return err
	}
	if !c.Bool("quiet") || !is.OK() {
		c.result(is, is.String())
	}
	return failure(!is.OK())
}

func (c *call) status(ctx context.Context) error {
	regions, err := c.look(ctx)
	if err != nil {
		return err
	}
	others := c.failures()
	shown, wrong := 0, len(others) > 0
	for _, r := range regions {
		if c.name == "members" { // which needs no more than node:read, and does not mind a server that has left
			r.Problems = nil
			for i := range r.Servers {
				if r.Servers[i].Member.Status == nomad.StatusLeft {
					r.Servers[i].Problem = ""
				}
			}
		}
		if want := c.String("status"); want != "" {
			r.Servers = slices.DeleteFunc(r.Servers, func(s survey.RegionServer) bool { return string(s.Member.Status) != want })
		}
		shown += len(r.Servers)
		wrong = wrong || len(r.Servers) > 0 && faults(r) > 0
	}
	for _, problem := range others {
		c.note("%s", problem)
	}
	if shown == 0 {
		return cli.Exit("no such server", 1)
	}
	c.show(regions)
	if wrong && c.demo != nil {
		c.note("-demo: a server has failed on purpose, so the exit code is 1")
	}
	return failure(wrong)
}

// wait waits until the next server may be stopped.
func (c *call) wait(ctx context.Context) error {
	end, said := time.Now().Add(c.Duration("wait")), ""
	for ; ; pause(ctx, 2*time.Second) {
		regions, err := c.look(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		against := c.failures()
		if err != nil {
			against = []string{reason(err)}
		}
		isSingle := func(r *survey.Region) bool { return len(r.Servers) == 1 && r.Servers[0].Member.Tags["expect"] <= "1" }
		hasLarger := slices.ContainsFunc(regions, func(r *survey.Region) bool { return !isSingle(r) })
		for _, r := range regions {
			if hasLarger && isSingle(r) && r.Leader != "" { // It never has a server to spare, so a leader is all that it needs.
				continue
			}
			if err := r.MayStop(); err != nil {
				against = append(against, brief(err))
			}
		}
		if len(against) == 0 {
			c.show(regions)
			return nil
		}
		if why := strings.Join(against, "; "); why != said {
			c.note("not yet: %s", why)
			said = why
		}
		if !time.Now().Before(end) {
			return cli.Exit("stop no other server", 1)
		}
	}
}

// server is what is printed about a server.
type server struct {
	Name        string             `json:"name"`
	Address     netip.Addr         `json:"address"`
	Port        uint16             `json:"port"`
	Status      nomad.MemberStatus `json:"status"`
	Leader      *bool              `json:"leader"` // nil if it is unknown who leads
	RaftVersion string             `json:"raft_version"`
	Build       string             `json:"build"`
	Datacenter  string             `json:"datacenter"`
	Region      string             `json:"region"`
	Voter       *bool              `json:"voter,omitempty"`
	Healthy     *bool              `json:"healthy,omitempty"`
	LastContact string             `json:"last_contact,omitempty"`
	Tolerance   *int               `json:"failure_tolerance,omitempty"` // of its region
	Problem     string             `json:"problem,omitempty"`
}

// show prints what is wrong, the region with most of it first, and then the servers.
func (c *call) show(regions []*survey.Region) {
	rows := [][]string{{"NAME", "ADDRESS", "STATUS", "LEADER", "BUILD", "DATACENTER", "REGION", "VOTER", "HEALTHY", "CONTACT"}}
	yes := func(b *bool) string {
		if b == nil {
			return "-"
		}
		return strconv.FormatBool(*b)
	}
	for _, r := range regions {
		for _, s := range r.Servers {
			m := s.Member
			row := server{Name: m.Name, Address: m.Addr, Port: m.Port, Status: m.Status, RaftVersion: m.Tags["raft_vsn"], Build: m.Version(),
				Datacenter: m.Datacenter(), Region: m.Region(), Tolerance: r.FailureTolerance, Problem: s.Problem}
			if r.Leader != "" || errors.Is(errors.Join(r.Problems...), nomad.ErrNoLeader) {
				row.Leader = new(m.Name == r.Leader)
			}
			if r.FailureTolerance != nil {
				row.Voter, row.Healthy = &s.Voter, &s.Healthy
			}
			if s.InRaft {
				row.LastContact = show.Duration(s.LastContact)
			}
			if c.Bool("json") {
				c.json(row)
			}
			rows = append(rows, []string{m.Name, netip.AddrPortFrom(m.Addr, m.Port).String(), string(m.Status), yes(row.Leader), row.Build,
				row.Datacenter, row.Region, yes(row.Voter), yes(row.Healthy), cmp.Or(row.LastContact, "-")})
		}
	}
	for _, r := range slices.SortedStableFunc(slices.Values(regions), func(a, b *survey.Region) int { return faults(b) - faults(a) }) {
		alive := 0
		names := map[string][]string{} // by problem
		for _, s := range r.Servers {
			if names[s.Problem] = append(names[s.Problem], s.Member.Name); s.Member.Status == nomad.StatusAlive {
				alive++
			}
		}
		delete(names, "")
		var problems []string
		for _, problem := range r.Problems {
			if !errors.Is(problem, nomad.ErrNoLeader) { // as the first line says
				problems = append(problems, brief(problem))
			}
		}
		source := "; "
		if r.FailureTolerance == nil { // and no leader knows better
			source = "; gossip calls "
		}
		if c.Bool("json") {
			for _, problem := range problems {
				c.note("%s: %s", r.Name, problem)
			}
		} else if !c.Bool("quiet") || faults(r) > 0 {
			first := fmt.Sprintf("%s%s%d of %s alive", r, source, alive, plural(len(r.Servers), "server"))
			c.say(first, append(problems, lines(names, " ")...)...)
		}
	}
	if c.Bool("json") || c.Bool("quiet") {
		return
	}
	fmt.Fprintln(c.out)
	for i := range rows {
		if c.width > 0 && c.width < 100 { // without what the name says, and the last contact
			rows[i] = slices.Delete(rows[i][:9], 5, 7)
		}
	}
	c.table(rows)
}

// faults returns how much is wrong in a region.
func faults(r *survey.Region) int {
	n := len(r.Problems)
	for _, s := range r.Servers {
		if s.Problem != "" {
			n++
		}
	}
	return n
}

// look returns the region at -region, or all, as the agent that sees most servers alive reports them, with what is wrong with others.
func (c *call) look(ctx context.Context) (regions []*survey.Region, err error) {
	agent := c.agent(ctx)
	regions, err = survey.Regions(ctx, agent, c.regions...)
	lacksLeader := slices.ContainsFunc(regions, func(r *survey.Region) bool { return r.Leader == "" })
	if lacksLeader && len(c.clients) > 1 { // A look takes seconds, and it may be the agent that has failed in that time.
		if other := c.agent(ctx); other != agent {
			agent = other
			regions, err = survey.Regions(ctx, agent, c.regions...)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, r := range regions {
		for i := range r.Servers {
			s := &r.Servers[i]
			at := c.address(s.Member)
			if why := c.failed[at]; why != "" {
				s.Problem = cmp.Or(s.Problem, "cannot be asked") + ": " + why
				delete(c.failed, at)
			} else if strings.HasPrefix(s.Problem, "did not respond") { // It may know why.
				direct := route{name: s.Member.Name, address: at, role: nomad.RoleServer, region: r.Name, client: agent}
				if direct.direct(ctx); direct.self != nil {
					s.Problem += ", but responds at " + at + ": its RPC port may be wrong or closed"
				} else if direct.why != nil && !errors.Is(direct.why, nomad.ErrInvalidResponse) {
					s.Problem += ": " + brief(direct.why)
				}
			}
		}
	}
	return regions, ctx.Err()
}

func watchChanges() *cli.Command {
	return command("watch", 10*time.Second, nil, watchCluster,
		everyFlag("check for changes at this `interval`", time.Second))
}

// watcher is an agent for watch.Members that looks at the leaders too.
type watcher struct {
	*call
	before map[string]*survey.Region // by name, when they last changed
}

func watchCluster(ctx context.Context, c *call) error {
	interval := cmp.Or(c.Duration("every"), time.Second) // status -watch has none
	if interval < 100*time.Millisecond {
		return fmt.Errorf("-every %v: want 100ms or more", interval)
	}
	defer c.act()()
	c.out.endWithReader()
	w := &watcher{call: c, before: map[string]*survey.Region{}}
	synced := false // until then, members join that were there before
	// All agents speak with one voice, so no change has to settle, and the lines are in the order of their times.
	for event, err := range watch.Members(ctx, w, watch.Options{Interval: interval, Settle: -1}) {
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		case c.Bool("json"):
			c.json(event)
		case event.Kind == watch.Synced:
			synced = true
		case synced || event.Kind != watch.Joined:
			w.say(event.Time.Format(time.RFC3339) + " " + event.String())
		}
	}
	return nil
}

// Members implements watch.MembersAgent. It reports another leader, none, and that more or fewer servers can fail, which is unknown for a
// while after an election.
func (w *watcher) Members(ctx context.Context) (*nomad.Members, error) {
	regions, err := w.look(ctx)
	if err != nil {
		return nil, err
	}
	members := new(nomad.Members)
	for _, r := range regions {
		for _, s := range r.Servers {
			members.Members = append(members.Members, s.Member)
		}
		before := w.before[r.Name]
		if before != nil && (before.String() == r.String() || before.FailureTolerance != nil && r.Leader != "" && r.FailureTolerance == nil) {
			continue
		}
		w.before[r.Name] = r
		if w.Bool("json") {
			w.json(map[string]any{"kind": "leader", "time": time.Now(), "region": r.Name, "leader": r.Leader, "failure_tolerance": r.FailureTolerance})
		} else {
			w.say(time.Now().Format(time.RFC3339) + " " + r.String())
		}
	}
	return members, nil
}
