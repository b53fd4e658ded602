package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
)

// leaderLogRoute returns the route to the new entries of the leader's log. The agent at -address
// normally resolves the name leader on each reconnection. A client agent cannot forward a server's
// log, so a listed server of the same region takes its place, or else the current leader itself.
//
// If hasOtherLogs is set, a leader that cannot be found does not keep those logs from being followed.
func leaderLogRoute(ctx context.Context, conn *connection, hasOtherLogs bool) (route, error) {
	// All requests run at the same time, so that an agent that hangs is waited for only once.
	var best *nomad.Client
	var choosing sync.WaitGroup
	choosing.Go(func() { best = conn.bestClient(ctx) })
	agents := make([]agentIdentity, len(conn.clients))
	inParallel(len(agents), func(i int) { agents[i] = identify(ctx, conn.clients[i]) })
	choosing.Wait()

	var chosen agentIdentity
	var forwarders []*nomad.Client
	for i, client := range conn.clients {
		if client.Address() == best.Address() {
			chosen = agents[i]
		}
		if agents[i].role != nomad.RoleClient {
			forwarders = append(forwarders, client)
		}
	}
	if chosen.role != nomad.RoleClient {
		return routeToAnyLeader(withFailover(best, forwarders)), nil
	}
	wanted := agentIdentity{nomad.RoleServer, cmp.Or(conn.region, chosen.region)}
	if i := slices.Index(agents, wanted); i >= 0 {
		return routeToAnyLeader(withFailover(conn.clients[i], forwarders)), nil
	}
	r, err := routeToCurrentLeader(ctx, conn)
	if err != nil && hasOtherLogs && !acltoken.IsRefused(err) {
		// This route only reports an outage, which marks the result as incomplete.
		r = routeToAnyLeader(best)
		r.startNote = explain(err)
		return r, nil
	}
	return r, err
}

// An agentIdentity holds the role and the region of an agent, each of which is empty if it is unknown.
// An agent that has both roles counts as a server.
type agentIdentity struct {
	role   nomad.Role
	region string
}

// identify asks an agent for its role and region, and waits for at most directTimeout.
func identify(ctx context.Context, client *nomad.Client) agentIdentity {
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	self, err := client.Agent.Self(ctx)
	switch {
	case err == nil && self.Member.Status == nomad.StatusNone:
		return agentIdentity{nomad.RoleClient, self.Config.Region}
	case err == nil:
		return agentIdentity{nomad.RoleServer, self.Config.Region}
	case acltoken.IsRefused(err):
		// The token may be accepted a moment later. The health check shows the role without one.
		if _, err := client.Agent.Health(ctx, nomad.RoleServer); errors.Is(err, nomad.ErrServerOnly) {
			return agentIdentity{role: nomad.RoleClient}
		}
	}
	return agentIdentity{}
}

// routeToAnyLeader returns a route on which the agent of client forwards to whichever server leads.
func routeToAnyLeader(client *nomad.Client) route {
	return route{
		name:      "leader",
		client:    client,
		target:    nomad.OnServer("leader"),
		directErr: errors.New("another server may have been the leader in the meantime"),
	}
}

// routeToCurrentLeader returns the route to the server that is the leader now.
func routeToCurrentLeader(ctx context.Context, conn *connection) (route, error) {
	const reason = "a client agent cannot forward the leader's log"
	leader := []string{"leader"}
	var routes []route
	cluster, err := lookForServers(ctx, conn, leader)
	if err == nil {
		routes, err = serverRoutes(ctx, conn, cluster, leader)
	}
	if err != nil {
		return route{}, fmt.Errorf("%s, and the leader's own address cannot be found: %w", reason, err)
	}
	r := routes[0]
	if r.directErr != nil {
		r.client = withFailover(r.client, conn.clients)
	}
	r.startNote = reason + ", so this command stays with " + r.name + " even after an election"
	return r, nil
}
