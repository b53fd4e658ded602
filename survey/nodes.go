package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
)

// maxLookups limits how many requests Nodes sends to the servers at the same time.
const maxLookups = 8

// Nodes returns all client nodes of a region, each with its status according to the servers and the
// health that its own agent reports.
//
//	nodes, err := survey.Nodes(ctx, client)
//	if err != nil {
//		return err
//	}
//	for _, node := range nodes {
//		fmt.Println(node) // client-1: ready, healthy
//	}
//
// The region is the one of nomad.WithRegion, or else the agent's own. The nodes are sorted by name.
// For the health of the servers, use [Run] or [Look].
//
// Each agent is asked at the address that it advertises. If it cannot be reached from here, its health
// is unknown, and Node.Err says why. No ACL token, password or header of nomad.WithHeader is sent to a
// node.
//
// It fails without nodes if the servers do not list them, for example with ErrNoLeader: it does not
// wait for an election. If the context ends later, it returns the context's error together with all
// nodes, and the health of the remaining ones is unknown.
//
// It requires the ACL capability node:read. With nomad.WithRegion, the token must also be valid in the
// agent's own region.
//
// Endpoints: GET /v1/nodes, GET /v1/node/:id and, on each node, GET /v1/agent/health
//
// # Limits
//
// With Nomad's own certificates, set nomad.TLS.ServerName to the name of the agent that the Client
// connects to, server.<region>.nomad or client.<region>.nomad. Nodes then accepts either name from the
// nodes, because a node can also be a server. A Client with a unix socket cannot reach any node.
//
// Nodes that advertise the same address, such as 127.0.0.1, have unknown health, because one agent
// would answer for all of them. A node that is down does not count against another node that has taken
// over its address.
//
// A node whose TLS was turned on with SIGHUP still advertises plain HTTP, so its health is unknown.
//
// # Options
//
// It accepts the options [WithConcurrency] and [WithTimeout]. A node that hangs occupies one of the
// concurrent requests until its timeout, which is DefaultNodeTimeout by default, and the other
// requests continue. The servers get one request per node, at most 8 at a time.
func Nodes(ctx context.Context, client *nomad.Client, opts ...Option) ([]Node, error) {
	s, err := newSettings(append([]Option{WithTimeout(DefaultNodeTimeout)}, opts...))
	if err != nil {
		return nil, err
	}
	if name := cmp.Or(s.ServerOption, s.LookOption); name != "" {
		return nil, invalidArgument("%s is not an option of Nodes", name)
	}
	ctx = nomad.FailFast(ctx)
	nodes, err := listNodes(ctx, client)
	if err != nil || len(nodes) == 0 {
		return nodes, err
	}
	region, err := regionOf(ctx, client)
	if err != nil {
		return nil, err
	}
	for i := range nodes {
		nodes[i].Region = region
	}
	lookUpAddresses(ctx, client, nodes)
	s.probeNodes(ctx, client, region, nodes)
	return nodes, ctx.Err()
}

// listNodes returns the nodes of the client's region, sorted by name. It does not allow a stale read,
// because a follower that is cut off would still list dead nodes as ready.
func listNodes(ctx context.Context, client *nomad.Client) ([]Node, error) {
	var listed []struct {
		ID, Name, Version, SchedulingEligibility string
		Status                                   NodeStatus
		Drain                                    bool
	}
	if _, err := client.Do(ctx, &nomad.Request{Path: "/v1/nodes"}, &listed); err != nil {
		return nil, err
	}
	nodes := make([]Node, len(listed))
	for i, n := range listed {
		nodes[i] = Node{Name: n.Name, ID: n.ID, Version: n.Version, Status: n.Status, Draining: n.Drain, Ineligible: n.SchedulingEligibility == "ineligible"}
	}
	slices.SortFunc(nodes, func(a, b Node) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return nodes, nil
}

// regionOf returns the name of the region that a client's requests go to. No endpoint reports that
// name, so if the pool has several regions, it is taken from the member that is the client's leader.
func regionOf(ctx context.Context, client *nomad.Client) (string, error) {
	members, err := client.Agent.Members(ctx)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(members.Members, func(m nomad.Member) bool { return m.Region() != members.ServerRegion }) {
		return members.ServerRegion, nil
	}
	leader, err := client.Status.Leader(ctx)
	if err != nil {
		return "", err
	}
	for _, m := range members.Members {
		if m.IsLeader(leader) {
			return m.Region(), nil
		}
	}
	return "", fmt.Errorf("%w: survey: the region is unknown, because its leader %s is not alive in the gossip pool", nomad.ErrUnavailable, show.Message(leader, 100))
}

// lookUpAddresses sets either Address or Err for each node. The list of nodes has no port or scheme,
// so this takes one request per node. Guessing them would be unsafe, because a health response does
// not say which agent sent it.
func lookUpAddresses(ctx context.Context, client *nomad.Client, nodes []Node) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	wait.Concurrently(len(nodes), maxLookups, func(i int) {
		err := context.Cause(ctx)
		if err == nil {
			nodes[i].Address, err = reach.NodeAddress(ctx, client, nodes[i].ID)
		}
		if errors.Is(err, nomad.ErrUnavailable) { // Do not add load to servers that are already failing.
			giveUp(err)
		}
		if err != nil {
			err = cmp.Or(context.Cause(ctx), err)
			nodes[i].Err = explainedError{"the servers did not provide its address: " + shortReason(err), err}
		}
	})
}

// probeNodes sets either Health or Err for each node that has an address. It sends no credentials,
// because any node can advertise any address.
func (s *settings) probeNodes(ctx context.Context, client *nomad.Client, region string, nodes []Node) {
	// Without keep-alive, the program is not left with an idle connection to every node.
	withoutKeepAlive := func(next http.RoundTripper) http.RoundTripper { return closingTransport{next} }
	anonymous, err := reach.NewAnonymous(client, nomad.RoleClient, region,
		nomad.WithTimeout(s.Timeout), nomad.WithRetries(1), nomad.WithTransport(withoutKeepAlive))
	if err != nil {
		for i := range nodes {
			if nodes[i].Err == nil {
				nodes[i].Err = err
			}
		}
		return
	}
	defer anonymous.Close()
	markSharedAddresses(nodes)

	// Nodes that are not ready are the most likely to hang, so they are asked last.
	ready := make([]*Node, 0, len(nodes))
	var others []*Node
	for i := range nodes {
		switch node := &nodes[i]; {
		case node.Err != nil:
		case node.Status == NodeReady:
			ready = append(ready, node)
		default:
			others = append(others, node)
		}
	}
	queue := append(ready, others...)
	wait.Concurrently(len(queue), s.Concurrency, func(i int) {
		node := queue[i]
		health, err := healthAt(ctx, anonymous, node.Address)
		node.Health = health
		node.Err = explainName(err, nomad.RoleClient, region)
	})
}

// A closingTransport closes each connection after its response.
type closingTransport struct{ next http.RoundTripper }

func (t closingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	closing := *req // A RoundTripper must not modify the request that it is given.
	closing.Close = true
	return t.next.RoundTrip(&closing)
}

var errSharedAddress = errors.New("other nodes advertise the same address, so one agent would answer for all of them")

// markSharedAddresses sets Err for each node whose address may reach the agent of a different node.
//
// A machine that has lost its data directory registers as a new node, and leaves a node that is down
// with the same address. Therefore a node that is down does not count against a node that is not.
func markSharedAddresses(nodes []Node) {
	type users struct {
		all, notDown int32
		owner        *Node
	}
	byAddress := make(map[string]users, len(nodes))
	for i := range nodes {
		node := &nodes[i]
		count := byAddress[node.Address]
		count.all++
		if node.Status != NodeDown {
			count.notDown++
			count.owner = node
		}
		byAddress[node.Address] = count
	}
	for i := range nodes {
		node := &nodes[i]
		switch count := byAddress[node.Address]; {
		case node.Err != nil, count.all == 1:
		case count.notDown != 1:
			node.Err = errSharedAddress
		case count.owner != node:
			node.Err = fmt.Errorf("its address belongs to the %s node %s", show.Line(string(count.owner.Status)), show.Line(count.owner.Name))
		}
	}
}

// healthAt returns the health of the client agent at an address. An agent that reports itself
// unhealthy is not an error.
func healthAt(ctx context.Context, anonymous *nomad.Client, address string) (*nomad.Health, error) {
	agent, err := anonymous.With(nomad.WithAddress(address))
	if err != nil {
		return nil, err
	}
	health, err := agent.Agent.Health(ctx, nomad.RoleClient)
	if health == nil {
		return nil, err
	}
	return health, nil
}
