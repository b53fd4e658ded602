package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// route is how an agent is asked: itself or, with a target, through another one.
type route struct {
	name, address string
	role          nomad.Role // empty if it is unknown
	region        string     // empty if it is unknown
	status        string     // of a server, as others see it
	client        *nomad.Client
	target        nomad.Target
	why           error       // why the agent is not asked itself, or does not respond
	self          *nomad.Self // what it reports about itself, if it does
}

// routeLimit is how long an agent has to show that it responds.
const routeLimit = 2 * time.Second

var errSilent = errors.New("it does not respond at its own address")

// direct has the agent asked itself if it has an address and responds there. Without a name any agent will do.
func (r *route) direct(ctx context.Context) {
	if r.address == "" {
		return
	}
	client, err := survey.Direct(r.client, r.address, r.role, r.region)
	if err != nil {
		r.why = err
		return
	}
	ctx, cancel := context.WithTimeout(ctx, routeLimit)
	defer cancel()
	self, err := client.Agent.Self(ctx)
	switch {
	case errors.As(err, new(*nomad.APIError)): // It responds, and will refuse the rest too.
		err = nil
	case errors.Is(err, context.DeadlineExceeded):
		err = errSilent
	case err == nil && r.name == "":
		r.name = show.Message(cmp.Or(self.Member.Name, self.Config.NodeName), 100)
	case err == nil && r.name != self.Member.Name && r.target != nomad.OnNode(self.Stats.NodeID()):
		err = fmt.Errorf("%s responds in its place: name the addresses of all servers with -address", cmp.Or(self.Member.Name, self.Config.NodeName))
		self = nil
	}
	r.why = err
	if err == nil || r.name == "" {
		r.client, r.self = client, self
		if r.isForwarded() {
			r.target = nomad.Target{}
		}
	}
	r.name = cmp.Or(r.name, r.address)
}

// isForwarded reports whether a server is asked through another agent. That does not return its stored log and configuration.
func (r *route) isForwarded() bool { return strings.HasPrefix(r.target.String(), "server") }

// hangs returns an error if an agent responds neither at its own address nor through the agent that forwards requests to it. A request for
// it would wait for its whole timeout, and then blame the one that forwards. A longer timeout is also for an agent that is slow.
func (r *route) hangs(ctx context.Context, timeout time.Duration) error {
	if r.why == nil || r.target == (nomad.Target{}) {
		return nil
	}
	limit := max(routeLimit, timeout/15)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	profile, err := r.client.Agent.Profile(limited, nomad.ProfileOptions{Type: "threadcreate", Target: r.target}) // the smallest one
	if err == nil {
		profile.Close()
	}
	if !isTimeout(err) || ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("it does not respond at %s, nor within %v through %s: a longer -timeout gives it more time", r.address, limit, r.client.Address())
}

// isNamed reports whether one of the names at -server-id can mean a server.
func isNamed(m nomad.Member, names ...string) bool {
	own := []string{"all", m.Name, strings.TrimSuffix(m.Name, "."+m.Region()), m.ID()}
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(own, name) })
}

// lookFor is the look for routes: it asks the servers that the names at -server-id can mean who they are.
func (c *call) lookFor(ctx context.Context, names []string) (*survey.Cluster, error) {
	isWanted := func(m nomad.Member) bool { return isNamed(m, names...) || slices.Contains(names, "leader") }
	return c.glance(ctx, isWanted, survey.WithSelf())
}

// routes returns the routes to servers and client agents in the regions of a look: see servers and nodes.
func (c *call) routes(ctx context.Context, cluster *survey.Cluster, names, ids []string) ([]route, error) {
	servers, err := c.servers(ctx, cluster, names)
	if err != nil {
		return nil, err
	}
	nodes, err := c.nodes(ctx, cluster, ids)
	return append(servers, nodes...), err
}

// servers returns the routes to all servers, the leader, or those with a name or ID.
func (c *call) servers(ctx context.Context, cluster *survey.Cluster, names []string) (routes []route, err error) {
	leader := ""
	if slices.Contains(names, "leader") {
		leader, err = c.agentFor(cluster, "").Status.Leader(ctx)
		if err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		before := len(routes)
		for _, s := range serversOf(cluster) {
			if isNamed(s.Member, name) || name == "leader" && s.Member.IsLeader(leader) {
				routes = append(routes, c.routeTo(cluster, s))
			}
		}
		if len(routes) == before {
			return nil, fmt.Errorf("-server-id: no server has the name %q", name)
		}
	}
	return routes, nil
}

// routeTo returns the route to a server: to its address if it has responded there, and otherwise through another agent.
func (c *call) routeTo(cluster *survey.Cluster, s survey.RegionServer) route {
	m := s.Member
	r := route{name: m.Name, address: s.Address, role: nomad.RoleServer, region: m.Region(), status: string(m.Status),
		client: c.agentFor(cluster, m.Region()), target: nomad.OnServer(m.Name)}
	if s.Responds != survey.Yes {
		r.why = errors.New(whyNotAsked(s))
		return r
	}
	direct, err := survey.Direct(r.client, s.Address, r.role, r.region)
	if err != nil {
		r.why = err
		return r
	}
	r.client, r.target, r.self = direct, nomad.Target{}, responsesOf(cluster.Report)[m.Name].Self
	return r
}

var errNotListed = errors.New("does not list its nodes")

// nodes returns the routes to the client agents that ids mean: by the name of the node, the beginning of its ID, or all that are not
// down. If a region does not list all, it also returns why.
func (c *call) nodes(ctx context.Context, cluster *survey.Cluster, ids []string) (routes []route, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	var conditions []string
	for _, id := range ids {
		switch {
		case id == "" || strings.ContainsAny(id, "\"\\`"):
			return nil, fmt.Errorf("-node-id %q: want the name of a node, its ID or the beginning of its ID, or all", id)
		case id == "all":
			conditions = append(conditions, `Status != "down"`)
		case strings.Trim(id, "-0123456789abcdef") == "":
			conditions = append(conditions, `ID matches "^`+id+`"`, `Name == "`+id+`"`)
		default:
			conditions = append(conditions, `Name == "`+id+`"`)
		}
	}
	type node struct{ ID, Name, region string }
	var found []node
	for _, r := range cluster.Regions {
		var nodes []node
		query := url.Values{"stale": {""}, "filter": {strings.Join(conditions, " or ")}}
		if _, failed := c.agentFor(cluster, r.Name).Do(ctx, &nomad.Request{Path: "/v1/nodes", Query: query}, &nodes); failed != nil {
			err = fmt.Errorf("region %s %w: %w", r.Name, errNotListed, failed)
		}
		for _, n := range nodes {
			found = append(found, node{n.ID, n.Name, r.Name})
		}
	}
	all, isMeant := slices.Contains(ids, "all"), map[string]bool{} // by ID
	for _, id := range ids {
		isName := slices.ContainsFunc(found, func(n node) bool { return n.Name == id }) // A name such as c1 can be the beginning of an ID too.
		isFound := id == "all"
		for _, n := range found {
			if id == "all" || n.Name == id || !isName && strings.HasPrefix(n.ID, id) {
				isMeant[n.ID], isFound = true, true
			}
		}
		if !isFound {
			return nil, fmt.Errorf("-node-id: %w", cmp.Or(err, fmt.Errorf("no node has the name %q, or an ID that begins with it", id)))
		}
	}
	for _, n := range found {
		if isMeant[n.ID] {
			routes = append(routes, route{name: n.ID, role: nomad.RoleClient, region: n.region, client: c.agentFor(cluster, n.region), target: nomad.OnNode(n.ID)})
		}
	}
	if !all {
		err = nil
	}
	each(len(routes), func(i int) {
		var node struct {
			HTTPAddr   string
			TLSEnabled bool
		}
		r := &routes[i]
		r.client.Do(ctx, &nomad.Request{Path: "/v1/node/" + r.name, Query: url.Values{"stale": {""}}}, &node)
		if node.HTTPAddr == "" {
			return // It is asked through the servers.
		}
		r.address = "http://" + node.HTTPAddr
		if node.TLSEnabled {
			r.address = "https://" + node.HTTPAddr
		}
		r.direct(ctx)
	})
	return routes, err
}

// byClock returns a time as the clock of the agent has it.
func (r *route) byClock(ctx context.Context, at time.Time) time.Time {
	if at.IsZero() {
		return at
	}
	if response, err := r.client.Do(ctx, &nomad.Request{Path: "/v1/regions"}, nil); err == nil {
		if now, err := http.ParseTime(response.Header.Get("Date")); err == nil {
			return at.Add(time.Until(now))
		}
	}
	return at
}

// Monitor implements watch.StoredLogAgent. A server that is asked through another one may respond itself again.
func (r *route) Monitor(ctx context.Context, opts nomad.MonitorOptions) (log *nomad.LogStream, err error) {
	if r.isForwarded() {
		r.direct(ctx)
	}
	opts.Target = r.target
	for range 10 { // An agent that has just started refuses valid tokens for up to 2 s.
		log, err = r.client.Agent.Monitor(ctx, opts)
		if !errors.Is(err, nomad.ErrPermissionDenied) || ctx.Err() != nil {
			break
		}
		pause(ctx, 500*time.Millisecond)
	}
	if errors.Is(err, nomad.ErrServerOnly) { // The agent that was asked is none.
		err = r.why
	}
	return log, err
}

// MonitorExport implements watch.StoredLogAgent.
func (r *route) MonitorExport(ctx context.Context, opts nomad.MonitorExportOptions) (*nomad.LogStream, error) {
	if r.isForwarded() {
		return nil, errors.New(brief(r.why))
	}
	opts.Target = r.target
	return r.client.Agent.MonitorExport(ctx, opts)
}
