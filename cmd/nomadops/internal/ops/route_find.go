package ops

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/survey"
)

// matchesServer reports whether a value of -server-id selects a server. It can be the server's name
// with or without the region, its ID, or the word all.
func matchesServer(member nomad.Member, value string) bool {
	shortName := strings.TrimSuffix(member.Name, "."+member.Region())
	return slices.Contains([]string{"all", member.Name, shortName, member.ID()}, value)
}

// lookForServers returns the cluster that serverRoutes needs. It contacts only the servers that the
// values of -server-id can select, which is all of them if one value is leader.
func lookForServers(ctx context.Context, conn *connection, serverIDs []string) (*survey.Cluster, error) {
	shouldAsk := func(member nomad.Member) bool {
		return slices.ContainsFunc(serverIDs, func(id string) bool {
			return id == "leader" || matchesServer(member, id)
		})
	}
	return conn.quickLook(ctx, shouldAsk, survey.WithSelf())
}

// findRoutes returns the routes to the agents that the values of -server-id and -node-id select.
func findRoutes(ctx context.Context, conn *connection, cluster *survey.Cluster, serverIDs, nodeIDs []string) ([]route, error) {
	servers, err := serverRoutes(ctx, conn, cluster, serverIDs)
	if err != nil {
		return nil, err
	}
	nodes, err := nodeRoutes(ctx, conn, cluster, nodeIDs)
	return append(servers, nodes...), err
}

// serverRoutes returns the routes to the servers that the values of -server-id select. A value that
// selects no server is an error.
func serverRoutes(ctx context.Context, conn *connection, cluster *survey.Cluster, serverIDs []string) ([]route, error) {
	var leader string
	if slices.Contains(serverIDs, "leader") {
		var err error
		leader, err = conn.clientFor(cluster, "").Status.Leader(ctx)
		if err != nil {
			return nil, err
		}
	}
	// Choosing a client ranks all servers, so do that once for each region and not for each server.
	clients := map[string]*nomad.Client{}
	for _, region := range cluster.Regions {
		clients[region.Name] = conn.clientFor(cluster, region.Name)
	}
	var routes []route
	for _, id := range serverIDs {
		found := false
		for _, server := range allServers(cluster) {
			if matchesServer(server.Member, id) || id == "leader" && server.Member.IsLeader(leader) {
				routes = append(routes, routeToServer(ctx, conn, cluster, clients[server.Member.Region()], server))
				found = true
			}
		}
		if !found {
			return nil, fmt.Errorf("-server-id: no server has the name %q; nomadops status lists them", id)
		}
	}
	return routes, nil
}

// routeToServer returns a direct route if the server has responded at its own address, and otherwise
// a route through client, which must be the result of clientFor for the server's region.
func routeToServer(ctx context.Context, conn *connection, cluster *survey.Cluster, client *nomad.Client, server survey.RegionServer) route {
	member := server.Member
	r := route{
		name:    member.Name,
		address: server.Address,
		role:    nomad.RoleServer,
		region:  member.Region(),
		status:  string(member.Status),
		client:  client,
		target:  nomad.OnServer(member.Name),
	}
	if server.Responds != survey.Yes {
		// The address may belong to another program, so no request of the route may go there.
		r.directErr = errors.New(whyUnreachable(server))
		r.findServer = func(ctx context.Context) (route, bool) { return findServerAgain(ctx, conn, member.Name) }
		return r
	}
	direct, err := survey.Direct(r.client, r.address, r.role, r.region)
	if err != nil {
		r.directErr = err
		return r
	}
	r.client = direct
	response := responsesByName(cluster.Report)[member.Name]
	r.self = response.Self
	if r.self != nil {
		r.target = directTarget(ctx, direct, r.self)
	} else if isSelfUnavailable(ctx, direct, response) {
		r.target = nomad.Target{}
	}
	return r
}

// findServerAgain repeats the search for one server, and returns the route to it. It reports false if
// no agent lists that server.
func findServerAgain(ctx context.Context, conn *connection, name string) (route, bool) {
	// The time allows for one agent at -address that hangs, and then for the server itself.
	ctx, cancel := context.WithTimeout(ctx, 2*directTimeout)
	defer cancel()
	cluster, _ := lookForServers(ctx, conn, []string{name})
	if cluster == nil {
		return route{}, false
	}
	for _, server := range allServers(cluster) {
		if server.Member.Name == name {
			return routeToServer(ctx, conn, cluster, conn.clientFor(cluster, server.Member.Region()), server), true
		}
	}
	return route{}, false
}

var errCannotListNodes = errors.New("cannot list the nodes")

// A nodeStub is an entry in the list of a region's nodes.
type nodeStub struct {
	ID, Name string
	region   string
}

// nodeRoutes returns the routes to the client agents that the values of -node-id select. A value can
// be the name of a node, a prefix of its ID, or the word all for every node that is not down.
//
// If a value is all and a region fails to list its nodes, nodeRoutes returns the routes for the other
// regions together with an errCannotListNodes.
func nodeRoutes(ctx context.Context, conn *connection, cluster *survey.Cluster, nodeIDs []string) ([]route, error) {
	if len(nodeIDs) == 0 {
		return nil, nil
	}
	candidates, listErr := listNodes(ctx, conn, cluster, nodeFilter(nodeIDs))

	selected := map[nodeStub]bool{}
	for _, id := range nodeIDs {
		nodes := selectNodes(candidates, id)
		if len(nodes) == 0 && id != "all" {
			if listErr != nil {
				return nil, fmt.Errorf("-node-id: %w", listErr)
			}
			return nil, fmt.Errorf("-node-id: no node has the name %q, or an ID that begins with it", id)
		}
		for _, node := range nodes {
			selected[node] = true
		}
	}
	candidates = slices.DeleteFunc(candidates, func(node nodeStub) bool { return !selected[node] })

	routes := make([]route, len(candidates))
	inParallel(len(routes), func(i int) {
		routes[i] = routeToNode(ctx, conn, cluster, candidates[i])
	})
	if slices.Contains(nodeIDs, "all") {
		return routes, listErr
	}
	return routes, nil
}

// nodeFilter returns a filter expression that makes the servers list only the nodes which the values
// of -node-id can select. The whole list would be megabytes in a large cluster.
func nodeFilter(nodeIDs []string) string {
	var conditions []string
	for _, id := range nodeIDs {
		canBeID := strings.Trim(id, "-0123456789abcdef") == ""
		switch {
		case id == "all":
			conditions = append(conditions, `Status != "down"`)
		case canBeID:
			conditions = append(conditions, `ID matches "^`+id+`"`, `Name == "`+id+`"`)
		default:
			conditions = append(conditions, "Name == "+filterString(id))
		}
	}
	return strings.Join(conditions, " or ")
}

// filterString returns text as a string in a filter expression. Those have Go's escapes, but they end
// at any quotation mark, and one that begins with a slash is taken for a JSON Pointer.
func filterString(text string) string {
	quoted := strconv.Quote(text)
	return `"` + strings.NewReplacer(`\\`, `\\`, `\"`, `\x22`, "/", `\x2f`).Replace(quoted[1:len(quoted)-1]) + `"`
}

// listNodes returns the nodes of all regions that match a filter. If a region fails to list its
// nodes, it returns the nodes of the other regions together with the error.
func listNodes(ctx context.Context, conn *connection, cluster *survey.Cluster, filter string) ([]nodeStub, error) {
	var all []nodeStub
	var lastErr error
	for _, region := range cluster.Regions {
		var nodes []nodeStub
		request := &nomad.Request{Path: "/v1/nodes", Query: url.Values{"stale": {""}, "filter": {filter}}}
		if _, err := conn.clientFor(cluster, region.Name).Do(ctx, request, &nodes); err != nil {
			lastErr = fmt.Errorf("%w of region %s: %w", errCannotListNodes, region.Name, err)
		}
		for _, node := range nodes {
			node.region = region.Name
			all = append(all, node)
		}
	}
	return all, lastErr
}

// selectNodes returns the nodes that one value of -node-id selects. Names take precedence over IDs,
// because a name such as c1 can also be the beginning of another node's ID.
func selectNodes(nodes []nodeStub, id string) []nodeStub {
	if id == "all" {
		return nodes
	}
	var byName, byID []nodeStub
	for _, node := range nodes {
		if node.Name == id {
			byName = append(byName, node)
		} else if strings.HasPrefix(node.ID, id) {
			byID = append(byID, node)
		}
	}
	if len(byName) > 0 {
		return byName
	}
	return byID
}

// routeToNode returns a direct route if the node responds at the address that it advertises, and
// otherwise a route through the servers.
func routeToNode(ctx context.Context, conn *connection, cluster *survey.Cluster, node nodeStub) route {
	client := conn.clientFor(cluster, node.region)
	r := route{
		name:   node.ID,
		role:   nomad.RoleClient,
		region: node.region,
		client: client,
		target: nomad.OnNode(node.ID),
	}
	address, err := reach.NodeAddress(ctx, client, node.ID)
	if err != nil {
		r.directErr = fmt.Errorf("cannot look up its address: %w", err)
		return r
	}
	r.address = address
	r.directErr = verifyNodeAddress(ctx, conn, r)
	if r.directErr == nil {
		r.tryDirect(ctx)
	}
	return r
}

// verifyNodeAddress returns an error unless the address of a route may get the credentials. It checks
// without them that a client agent responds there, because an advertised address such as 127.0.0.1 can
// be any program when it is seen from this machine.
func verifyNodeAddress(ctx context.Context, conn *connection, r route) error {
	if strings.HasPrefix(conn.clients[0].Address(), "https:") && !strings.HasPrefix(r.address, "https:") {
		return errors.New("it does not use TLS, and credentials for an https address are not sent over http")
	}
	anonymous, err := reach.NewVerifier(r.client, r.role, r.region, nomad.WithAddress(r.address), nomad.WithRetries(1))
	if err != nil {
		return err
	}
	defer anonymous.Close()
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	health, err := anonymous.Agent.Health(ctx, nomad.RoleClient)
	switch {
	case health != nil:
		return nil
	case isTimeout(err):
		return errNoDirectResponse
	case errors.As(err, new(*nomad.APIError)), errors.Is(err, nomad.ErrInvalidResponse):
		// The original error is dropped, because a proxy's 403 would be taken for a refused token.
		return errors.New("the response at its advertised address is not from a Nomad client agent")
	}
	return err
}

// shortID returns the first eight characters of a node's ID, as the nomad command shows it.
func shortID(id string) string { return id[:min(8, len(id))] }
