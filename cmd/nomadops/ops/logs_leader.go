package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/nomad-go/nomad"
)

// leaderLogRoute returns the route to the new entries of the leader's log. If -address has a server,
// that server resolves the name leader on each reconnection. A client agent cannot forward a server's
// log, so with only client agents the route leads straight to the server that is the leader now.
func leaderLogRoute(ctx context.Context, conn *connection) (route, error) {
	// All requests run at the same time, so that an agent that hangs is waited for only once.
	var best *nomad.Client
	var choosing sync.WaitGroup
	choosing.Go(func() { best = conn.bestClient(ctx) })
	roles := make([]nomad.Role, len(conn.clients))
	inParallel(len(roles), func(i int) { roles[i] = forwardingRole(ctx, conn, conn.clients[i]) })
	choosing.Wait()

	firstServer := slices.Index(roles, nomad.RoleServer)
	if firstServer < 0 && slices.Contains(roles, nomad.RoleClient) {
		return routeToCurrentLeader(ctx, conn)
	}
	var forwarders []*nomad.Client
	for i, client := range conn.clients {
		if roles[i] != nomad.RoleClient {
			forwarders = append(forwarders, client)
		} else if client.Address() == best.Address() {
			best = conn.clients[firstServer]
		}
	}
	return route{
		name:      "leader",
		client:    withFailover(best, forwarders),
		target:    nomad.OnServer("leader"),
		directErr: errors.New("another server may have been the leader in the meantime"),
	}, nil
}

// forwardingRole returns RoleClient for an agent that is not a server, and RoleServer for one that can
// be asked for the leader's log. It returns an empty role if the agent does not respond in time, or is
// a server outside the region of -region.
func forwardingRole(ctx context.Context, conn *connection, client *nomad.Client) nomad.Role {
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	self, err := client.Agent.Self(ctx)
	switch {
	case errors.Is(err, nomad.ErrPermissionDenied):
		// The token may be accepted a moment later. The health check needs none, but it is the second
		// choice, because a server without a leader takes 5 s to respond to it.
		if _, err := client.Agent.Health(ctx, nomad.RoleServer); errors.Is(err, nomad.ErrServerOnly) {
			return nomad.RoleClient
		}
		return nomad.RoleServer
	case err != nil:
		return ""
	case self.Member.Status == nomad.StatusNone:
		return nomad.RoleClient
	case conn.covers(self.Config.Region):
		return nomad.RoleServer
	}
	return ""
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
