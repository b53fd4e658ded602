// Package survey checks the state of a whole cluster, by asking all of its agents and comparing their responses.
//
//   - Who leads, what is wrong with each server, and how many more can fail? Use [Look].
//   - May I stop a server now? Use [WaitUntilSafeToStop], or [LookUntilSafeToStop] to also see the result.
//   - Do all servers see the same members, and have the same settings? Use [Run].
//   - Is every client node ready and healthy? Use [Nodes].
//   - What does one particular agent say? Use [Direct] to get a Client for it.
//
// This checks the health of every agent:
//
//	report, err := survey.Run(ctx, client)
//	if err != nil {
//		return err
//	}
//	fmt.Println(report)
//	clientNodes, err := survey.Nodes(ctx, client)
//	if err != nil {
//		return err
//	}
//	for _, node := range clientNodes {
//		fmt.Println(node)
//	}
//
// Servers learn of a change one after the other, so their views can differ for a few seconds. If the views stay different, the servers
// cannot gossip with each other, for example because of a network partition.
//
// # Timeouts
//
// A request that exceeds a timeout of this package fails like one that exceeds the Client's timeout.
// Its error matches [nomad.ErrUnavailable] and [context.DeadlineExceeded], and also
// [nomad.ErrTooManyRequests] if the request was waiting for an agent at its connection limit. The last
// match is missing for the requests without credentials, which verify a guessed address or ask a node
// for its health. A reason against stopping a server can mention a timeout without wrapping its error.
package survey

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/transport"
)

// Run asks each server that the Client's agent knows for its health and its view of the gossip pool,
// and compares the responses.
//
// An error that concerns one server is in Server.Err. It is ErrInvalidResponse if a different server
// responds at the address. Run fails without a Report if Members fails, and with ErrInvalidArgument if
// an option cannot be used. If the context ends, Run returns the context's error and a Report of the
// responses so far. The remaining servers then have the context's error in Server.Err.
//
// It sends the ACL token to every address in the gossip pool that responds as Nomad does. Give the
// context a deadline, because Run has no overall timeout.
//
// It requires the ACL capability node:read.
//
// # Addresses and credentials
//
// Run guesses the address of each server as [WithAddress] describes. It sends the Client's ACL token,
// the password of WithBasicAuth and the headers of WithHeader only to an address that has answered a
// request without them as Nomad does. For any other program at the address, Server.Err is
// ErrInvalidResponse. This check prevents accidents, but it does not stop a host that imitates Nomad,
// and anyone who can join the gossip pool can add an address. If the Client's address uses http, the
// secrets can also be sent unencrypted. To protect them, use https or a token that only has node:read.
// With https, the certificates must be valid as [HTTPSAddress] describes. A Client whose own address
// is a unix socket cannot reach other servers, and each Server.Err says so.
//
// Run also asks the servers that have failed or left. If such a server responds, it is running but cut
// off from the others. A server that has left gets at most 2 s or half of the remaining time, and is
// in Report.Servers only if it responds.
//
// # Large clusters
//
// A survey of a thousand servers transfers about a gigabyte, but keeps little of that in memory.
//
// Run has no limit on the number of servers that the agent can list. If no server responds, each batch
// of WithConcurrency servers takes the timeout of WithTimeout. With the defaults, that is more than
// five minutes for a thousand servers.
func Run(ctx context.Context, client *nomad.Client, opts ...Option) (*Report, error) {
	ctx = nomad.FailFast(ctx) // A server that is down is a result to report, not a reason to wait.
	s, err := newSettings(opts)
	if err != nil {
		return nil, err
	}
	if s.LookOption != "" {
		return nil, invalidArgument("%s is not an option of Run", s.LookOption)
	}
	s.WaitsForHealth = true
	members, err := client.Agent.Members(ctx)
	if err != nil {
		return nil, err
	}
	client, err = client.With(nomad.WithTimeout(s.Timeout))
	if err != nil {
		return nil, err
	}

	report := &Report{Members: sortedUnique(members.Members)}
	coll := newCollector(s, []*nomad.Client{client}, report.Members)
	defer coll.close()
	coll.noteTokenAccepted(members.ServerRegion)
	targets := make([]target, 0, len(report.Members))
	for _, m := range report.Members {
		targets = append(targets, coll.newTarget(m))
	}
	report.collectServers(ctx, coll, targets)
	if ctx.Err() != nil {
		return report, fmt.Errorf("nomad: survey: %w", contextError(ctx))
	}
	return report, nil
}

// sortedUnique sorts members in place and keeps only the first member with each name.
func sortedUnique(members []nomad.Member) []nomad.Member {
	slices.SortFunc(members, nomad.CompareMembers)
	// Members are sorted by region first, so two entries with the same name need not be adjacent.
	seen := map[string]bool{}
	return slices.DeleteFunc(members, func(m nomad.Member) bool {
		isDuplicate := seen[m.Name]
		seen[m.Name] = true
		return isDuplicate
	})
}

// collectServers probes the targets and fills in the report's Servers and Disagreements.
func (r *Report) collectServers(ctx context.Context, coll *collector, targets []target) {
	servers := make([]*Server, len(targets)) // An entry stays nil for a server that has left and is silent.
	store := func(i int, obs observation) {
		m := targets[i].member
		server := newServer(m, coll.interpret(m, obs), obs.hasName(m), r.Members)
		if !server.Healthy() { // An unhealthy server may still name a leader that it cannot reach.
			server.Leader = ""
		}
		servers[i] = &server
	}

	// A member list can be large, so each one is merged into allViews and then dropped.
	var allViews views
	failed := map[int]observation{}
	progress, _ := coll.Progress.(func(done, total int, server Server))
	done, total := 0, 0
	for _, server := range targets {
		if !hasLeft(server.member) {
			total++
		}
	}
	for i, obs := range coll.collect(ctx, targets, coll.probeMember) {
		m := targets[i].member
		if hasLeft(m) && !obs.isFrom(m) && !r.isRefusalOf(m, obs) {
			continue
		}
		store(i, obs)
		if obs.hasName(m) {
			allViews.add(m.Name, obs.view.Members)
		} else if obs.view == nil {
			failed[i] = obs
		}
		if progress != nil && !hasLeft(m) {
			done++
			progress(done, total, *servers[i])
		}
	}
	// The explanation of a failure depends on how the other servers responded, which is known now.
	for i, obs := range failed {
		store(i, obs)
	}
	r.Servers = slices.Grow(r.Servers, total)
	for _, server := range servers {
		if server != nil {
			r.Servers = append(r.Servers, *server)
		}
	}
	r.Disagreements = allViews.disagreements()
}

// probeMember asks a server at its guessed addresses. A server that has left gets little time, because
// its machine is usually gone, and would delay every survey for a day.
func (c *collector) probeMember(ctx context.Context, server target) observation {
	if hasLeft(server.member) {
		server.ignoresOthers = true // Its address may have passed to another cluster that has no leader yet.
		limit := c.GracePeriod()
		if deadline, ok := ctx.Deadline(); ok {
			limit = min(limit, time.Until(deadline)/2)
		}
		var cancel context.CancelFunc
		ctx, cancel = transport.WithUncountedTimeout(ctx, limit)
		defer cancel()
	}
	return c.probeGuesses(ctx, server)
}

// isRefusalOf reports whether the server m has refused to list its members, as one that is cut off
// does with a token that it does not know. The refusal of an agent that may be another one does not count.
func (r *Report) isRefusalOf(m nomad.Member, obs observation) bool {
	sharesIP := func(other nomad.Member) bool { return other.Addr == m.Addr && !hasLeft(other) }
	return obs.isNomad && obs.hasErrorResponse() && obs.knowsLeader == No && !slices.ContainsFunc(r.Members, sharesIP)
}

func hasLeft(m nomad.Member) bool { return m.Status == nomad.StatusLeft }
