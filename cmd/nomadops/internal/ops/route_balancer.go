package ops

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

// This file keeps a load balancer from passing one agent's data off as another's. A request that
// Nomad can forward gets its target from directTarget. A request for a server's data that Nomad cannot
// forward is sent only after checkNotBalanced.

const (
	// balancerProbes is how many requests checkNotBalanced sends. A load balancer that picks one of
	// three servers at random passes the check once in 6,561 times.
	balancerProbes = 8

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

// probeSelf is like Agent.Self, but returns nil if it fails. It closes its connection, because a load
// balancer can choose an agent once for each connection.
func probeSelf(ctx context.Context, client *nomad.Client) *nomad.Self {
	address := client.Address()
	if strings.HasPrefix(address, "unix:") {
		// The socket's path must not become a part of the request's path.
		address = "http://localhost"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address+"/v1/agent/self", nil)
	if err != nil {
		return nil
	}
	request.Close = true
	response, err := client.HTTPClient().Do(request)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	var self nomad.Self
	if response.StatusCode != http.StatusOK || json.NewDecoder(io.LimitReader(response.Body, maxSelfSize)).Decode(&self) != nil {
		return nil
	}
	return &self
}
