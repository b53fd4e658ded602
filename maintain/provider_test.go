package maintain_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

var (
	// usableSetUps has the set-ups with which a roll can begin.
	usableSetUps = []setUp{oneServer, allServers, oneDiscovers, allDiscovers, agentFirst, loadBalancer}
	listOnly     = []setUp{allServers}

	errInterrupted = errors.New("interrupted")
)

// A provider creates and destroys the machines of a site, as a Plan requires.
type provider struct {
	*site
	image     []nomadtest.AgentOption
	created   map[string]string // created has the IP address of each old server's replacement.
	destroyed int
}

// newProvider returns a provider whose servers wait to be joined.
func newProvider(s *site) *provider {
	return &provider{site: s, image: []nomadtest.AgentOption{nomadtest.Unjoined()}, created: map[string]string{}}
}

// plan returns a Plan that replaces the servers which the site began with.
func (p *provider) plan() maintain.Plan {
	isOld := func(m nomad.Member) bool { return strings.HasPrefix(m.Name, "server-") }
	return maintain.Plan{Servers: p.servers, IsOld: isOld, Create: p.create, Destroy: p.destroy}
}

// create boots one machine for each old server, however often it is called.
func (p *provider) create(ctx context.Context, old nomad.Member) (string, error) {
	if p.created[old.Name] == "" {
		p.created[old.Name] = p.newIP()
		p.boot(p.created[old.Name], p.image...)
	}
	return p.created[old.Name] + ":4648", ctx.Err()
}

// destroy stops a server. It fails the test unless that server is running and has a replacement.
func (p *provider) destroy(ctx context.Context, old nomad.Member) error {
	assert.Contains(p.t, p.created, old.Name, "Destroy is called before Create")
	assert.Greater(p.t, p.running(), p.servers, "%s is destroyed without a replacement", old.Name)
	assert.True(p.t, p.Agent(old.Name).Running(), "%s is destroyed although it is dead", old.Name)
	p.Agent(old.Name).Stop()
	p.destroyed++
	time.Sleep(5 * time.Second)
	return ctx.Err()
}

// run calls Replace with a deadline, and with a short minimum of healthy time.
func (p *provider) run(limit time.Duration, plan maintain.Plan, opts ...survey.Option) error {
	return maintain.Replace(within(p.t, limit), p.client, "global", plan, append(opts, survey.WithMinHealthyTime(4*time.Second))...)
}

// members returns the running servers that have joined a region.
func (p *provider) members() []*nomadtest.Agent {
	return slices.DeleteFunc(p.Agents(), func(a *nomadtest.Agent) bool { return a.ServerID() == "" || !a.Running() || len(peersOf(a)) < 2 })
}

// newest returns the agent that was started last.
func (p *provider) newest() *nomadtest.Agent { return p.Agents()[len(p.Agents())-1] }

// reconnect makes a Client for the servers that are running now, as a new process would.
func (p *provider) reconnect() {
	members := p.members()
	p.connect(members[:min(len(members), p.servers)]...)
}

// assertReplaced checks that each old server was replaced once, and that no other server is left.
func (p *provider) assertReplaced() {
	assert.Equal(p.t, p.servers, p.running(), "running servers")
	assert.Equal(p.t, p.servers, p.destroyed, "destroyed servers")
	assert.Len(p.t, p.created, p.servers, "created servers")
	p.reconnect()
	members, err := p.client.Agent.Members(p.t.Context())
	require.NoError(p.t, err)
	assert.Len(p.t, members.Members, p.servers, "members")
}

// afterNthCreate returns a Plan that also calls do after the nth call of Create, and returns its error.
func afterNthCreate(plan maintain.Plan, n int, do func(old nomad.Member) error) maintain.Plan {
	create, calls := plan.Create, 0
	plan.Create = func(ctx context.Context, old nomad.Member) (string, error) {
		address, err := create(ctx, old)
		calls++
		if calls == n {
			err = errors.Join(err, do(old))
		}
		return address, err
	}
	return plan
}

func interrupt(nomad.Member) error { return errInterrupted }

// addSpare leaves the region as a run does that is interrupted after its first join, and returns the
// new server.
func (p *provider) addSpare() *nomadtest.Agent {
	require.ErrorIs(p.t, p.run(time.Minute, afterNthCreate(p.plan(), 1, interrupt)), errInterrupted)
	require.NoError(p.t, p.join(p.created[p.old[0].MemberName()]))
	return p.newest()
}

// reusingPlan returns a Plan whose new servers get the IP address of the one that was destroyed last.
func (p *provider) reusingPlan() maintain.Plan {
	var free string
	plan := p.plan()
	plan.Create = func(ctx context.Context, old nomad.Member) (string, error) {
		if p.created[old.Name] == "" && free != "" {
			p.created[old.Name] = free
			p.start(free, p.image...)
		}
		return p.create(ctx, old)
	}
	plan.Destroy = func(ctx context.Context, old nomad.Member) error {
		free = old.Addr.String()
		return p.destroy(ctx, old)
	}
	return plan
}

// planWith returns a Plan whose servers boot at once, and calls prepare for each of them before its
// join. It calls prepare for the site's present agents too.
func (p *provider) planWith(prepare func(*nomadtest.Agent)) maintain.Plan {
	for _, a := range p.Agents() {
		prepare(a)
	}
	plan := p.plan()
	plan.Create = func(_ context.Context, old nomad.Member) (string, error) {
		if p.created[old.Name] == "" {
			p.created[old.Name] = p.newIP()
			prepare(p.start(p.created[old.Name], p.image...))
		}
		return p.created[old.Name] + ":4648", nil
	}
	return plan
}

// collectReasons returns an option that appends each reason for waiting to a log.
func collectReasons(log *strings.Builder) survey.Option {
	return survey.WithOnWait(func(reason error) { log.WriteString(reason.Error() + "\n") })
}
