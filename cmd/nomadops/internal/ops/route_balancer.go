package ops

import (
	"context"
	"errors"
	"slices"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/survey"
)

// This file keeps a load balancer from passing one agent's data off as another's. A request that
// Nomad can forward gets its target from directTarget. A request for a server's data that Nomad cannot
// forward is sent only after checkNotBalanced. A server's live log, which only servers can forward, is
// read only after checkOnlyServers.

const (
	// balancerProbes is how many requests checkNotBalanced sends.
	balancerProbes = reach.BalancerProbes

	// balancerRounds is how many times checkOnlyServers sends those requests to a load balancer. If that
	// picks one of three servers and a client agent at random, a single round misses the client agent
	// once in 10 times, and all rounds do so once in 100,000 times.
	balancerRounds = 5

	// maxSelfSize is the library's limit for the response of Agent.Self.
	maxSelfSize = 1 << 20
)

// targetOf returns the target that selects the agent which self describes.
func targetOf(self *nomad.Self) nomad.Target {
	if self.Member.Name == "" {
		return nomad.OnNode(self.Stats.NodeID())
	}
	return nomad.OnServer(self.Member.Name)
}

// directTarget returns the target for requests to the agent that has sent self to client.
//
// A live server is always named, because a load balancer that stays with one server until it fails
// cannot be told from a tunnel. Other agents are named only if that is known to be necessary, because
// a node can return with a new ID, and a server that is leaving does not know its own name.
func directTarget(ctx context.Context, client *nomad.Client, self *nomad.Self) nomad.Target {
	target := targetOf(self)
	if self.Member.Status == nomad.StatusAlive || checkNotBalanced(ctx, client, target) != nil {
		return target
	}
	return nomad.Target{}
}

// checkNotBalanced returns an error if an agent other than want responds at the address of client.
// A request that fails proves nothing, so it is ignored.
func checkNotBalanced(ctx context.Context, client *nomad.Client, want nomad.Target) error {
	isOther := func(self *nomad.Self) bool { return targetOf(self) != want }
	if slices.ContainsFunc(probeAgents(ctx, client), isOther) {
		return errors.New("cannot be queried: another agent responds at " + client.Address() +
			"; if that is a load balancer, give the agents' own addresses instead")
	}
	return nil
}

// A bothRolesError reports that a client agent responds at an address at which a server's log was
// opened.
type bothRolesError struct{ address string }

func (e *bothRolesError) Error() string {
	return "its log cannot be told from a client agent's, because both servers and client agents respond at " + e.address +
		"; give the servers' own addresses, or a load balancer that has only servers"
}

// Is makes the error match nomad.ErrInvalidArgument, so that watch.LogSince does not try again. Sooner
// or later, the probes of another attempt would miss the client agent.
func (e *bothRolesError) Is(target error) bool { return target == nomad.ErrInvalidArgument }

// checkOnlyServers returns a bothRolesError if a client agent responds at address, which must be one of
// the addresses of client. A request that fails proves nothing, so it is ignored.
func checkOnlyServers(ctx context.Context, client *nomad.Client, address string) error {
	opts := []nomad.Option{nomad.WithRetries(0)}
	if len(client.Addresses()) > 1 {
		// The probes must not fail over, because another address may well be a client agent's.
		opts = append(opts, nomad.WithAddress(address))
	}
	client, err := client.With(opts...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	servers := map[string]bool{}
	for range balancerRounds {
		for _, self := range probeAgents(ctx, client) {
			if self.Member.Status == nomad.StatusNone {
				return &bothRolesError{address}
			}
			servers[self.Member.Name] = true
		}
		if len(servers) < 2 {
			// Nothing suggests a load balancer.
			break
		}
	}
	return nil
}

// isSelfUnavailable reports whether a server lists its members, but keeps failing or hanging in Self.
// The library does not open the log of a named server then, so the server must not be named.
func isSelfUnavailable(ctx context.Context, client *nomad.Client, response survey.Server) bool {
	hasFailed := response.Sees > 0 && errors.Is(response.Err, nomad.ErrUnavailable)
	return hasFailed && len(probeAgents(ctx, client)) == 0 && ctx.Err() == nil
}

// probeAgents requests Self several times at the address of client, and returns the responses that arrive.
func probeAgents(ctx context.Context, client *nomad.Client) []*nomad.Self {
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	responses := make([]*nomad.Self, balancerProbes)
	inParallel(len(responses), func(i int) { responses[i] = probeSelf(ctx, client) })
	return slices.DeleteFunc(responses, func(self *nomad.Self) bool { return self == nil })
}

// probeSelf is like Agent.Self, but closes its connection, and returns nil if it fails.
func probeSelf(ctx context.Context, client *nomad.Client) *nomad.Self {
	var self nomad.Self
	if reach.Probe(ctx, client, "/v1/agent/self", maxSelfSize, &self) != nil {
		return nil
	}
	return &self
}
