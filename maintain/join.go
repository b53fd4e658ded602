package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// Join makes the Client's server join the servers at the given gossip addresses, and waits until all
// of them are alive members. It retries for a server that starts late, and it is safe to run it again.
//
// The addresses have the forms that [nomad.Agent.Join] accepts. Give those that the servers advertise,
// or names that this machine can resolve to them. Join succeeds only if every IPv4 address of a name,
// or every IPv6 address, is a member, and so is every server that the Client lists. The first of
// those that responds makes the join.
//
// Joining two clusters that have the same region name can replace the data of one with the other's,
// and a new server with bootstrap_expect = 1 is already a cluster of its own. So before each join, Join
// asks the Client's agents, and each server that is not a member yet, for their Raft peers. If two of
// them have peers in one region but share none, it joins nothing and fails with [nomad.ErrConflict].
// The check misses a server that has the Raft address of a dead peer, and it cannot stop retry_join
// or Consul from joining the two clusters.
//
// A server that is not a member yet is asked at its HTTP address, and gets no credentials. The
// function of [survey.WithAddress] is called with its gossip address in Addr and Port, and also as its
// Name unless the address begins with a name. A server that cannot be asked is joined only if no server
// that was asked has any data, or with [survey.WithUncheckedServers]. Otherwise Join waits for it, and
// the reason is a [survey.ErrNotChecked].
//
// It fails at once if none of the Client's agents responds, and with [nomad.ErrJoinFailed] if a server
// has another gossip key. When the context ends, the error wraps the context's error and the last
// reason for waiting.
//
// It uses the ACL capability node:read to list the members. Without it, as in a new cluster that has no
// token yet, it waits until the servers are Raft peers instead. From Nomad 2.1 on it requires
// agent:write.
func Join(ctx context.Context, client *nomad.Client, addresses []string, opts ...survey.Option) error {
	j, err := newJoiner(ctx, client, addresses, opts)
	if err != nil {
		return err
	}
	ctx = nomad.FailFast(ctx) // Each attempt reports what is missing now.
	waiting := reporter{onWait: j.settings.OnWait}
	var last error
	for {
		found, err := j.attempt(ctx)
		switch {
		case err == nil && len(found) == 0:
			return nil
		case ctx.Err() != nil:
			// The end of the context has cut this attempt short, so the previous one has the reasons.
			return wait.Ended(ctx, cmp.Or[error](last, err, found))
		case err != nil:
			return err
		}
		last = found
		waiting.report(last)
		wait.Sleep(ctx, j.settings.JoinInterval)
	}
}

// A joiner holds the arguments of Join.
type joiner struct {
	client    *nomad.Client
	agents    []*nomad.Client // agents has a copy of client for each of its addresses.
	addresses []string
	settings  surveyopts.Settings
}

func newJoiner(ctx context.Context, client *nomad.Client, addresses []string, opts []survey.Option) (*joiner, error) {
	settings, err := readSettings("Join", client, opts)
	if err != nil {
		return nil, err
	}
	j := &joiner{client: client, settings: settings}
	// Agent.Join checks its arguments first, and sends nothing if its context has ended. Until then, an
	// address must not be looked up or shown, because it could contain a password.
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := client.Agent.Join(canceled, addresses...); errors.Is(err, nomad.ErrInvalidArgument) {
		return nil, err
	}
	for _, address := range addresses {
		j.addresses = append(j.addresses, strings.TrimSpace(address))
	}
	j.agents, err = reach.SplitByAddress(client)
	return j, err
}

// attempt checks the sides, makes the joins that are safe, and returns what is still missing. The
// error is not nil if another attempt would not help.
func (j *joiner) attempt(ctx context.Context) (problems, error) {
	var targets []*target
	for _, address := range j.addresses {
		targets = append(targets, newTarget(ctx, address))
	}
	listed := j.askAgents(ctx, false)
	first, err := firstResponding(listed)
	if err == nil && (first.members == nil || slices.ContainsFunc(targets, func(t *target) bool { return !t.isAmong(first.members) })) {
		listed = j.askAgents(ctx, true)
		first, err = firstResponding(listed)
	}
	if err != nil {
		return nil, err
	}
	sides := slices.Concat(listed, j.askTargets(ctx, targets, listed, first.members))
	if err := findConflict(sides); err != nil {
		return nil, err
	}
	if err := findDoubt(sides); err != nil && !j.settings.AcceptsUnchecked {
		return problems{err}, nil
	}
	joinsUnasked := j.settings.AcceptsUnchecked || !slices.ContainsFunc(sides, (*side).mayHaveData)

	var found problems
	var contacted []*target
	maker := &maker{agents: slices.Concat(responding(listed), []*nomad.Client{j.client})}
	for _, t := range targets {
		problem, err := j.join(ctx, maker, t, joinsUnasked)
		switch {
		case err != nil:
			return nil, err
		case problem == nil:
			contacted = append(contacted, t)
		default:
			found = append(found, fmt.Errorf("%s: %w%s", show.Line(t.address), problem, show.WrongPort(t.address, show.GossipPort)))
		}
	}
	if slices.ContainsFunc(found, func(err error) bool { return errors.Is(err, errWrongKey) }) {
		return nil, found
	}
	unconfirmed, err := j.confirm(ctx, maker.agents[0], contacted)
	return append(found, unconfirmed...), err
}

func firstResponding(sides []*side) (*side, error) {
	if i := slices.IndexFunc(sides, func(s *side) bool { return s.err == nil }); i >= 0 {
		return sides[i], nil
	}
	return nil, sides[0].err
}

// responding returns the clients of the sides that have responded.
func responding(sides []*side) []*nomad.Client {
	var clients []*nomad.Client
	for _, s := range sides {
		if s.err == nil {
			clients = append(clients, s.client)
		}
	}
	return clients
}

// A maker sends joins to the first of its agents that is a server.
type maker struct{ agents []*nomad.Client }

func (m *maker) join(ctx context.Context, addresses []string) (*nomad.JoinResult, error) {
	for {
		result, err := m.agents[0].Agent.Join(ctx, addresses...)
		if !errors.Is(err, nomad.ErrServerOnly) || len(m.agents) == 1 {
			return result, err
		}
		m.agents = m.agents[1:]
	}
}

// join joins the servers of a target as far as that is safe. Each target gets a request of its own,
// because the response says only how many joins have succeeded. problem is nil if one has.
func (j *joiner) join(ctx context.Context, maker *maker, t *target, joinsUnasked bool) (problem, err error) {
	addresses := []string{t.address}
	if !joinsUnasked && t.whyUnasked() != nil {
		if addresses = t.checkedAddresses(); addresses == nil {
			return t.whyUnasked(), nil
		}
		t.isPartlyJoined = true
	}
	result, err := maker.join(ctx, addresses)
	if response, ok := errors.AsType[*nomad.APIError](err); ok && errors.Is(err, nomad.ErrJoinFailed) {
		return joinFailure(response, t.address), nil
	}
	if err != nil {
		return nil, err
	}
	if result.Warning != "" {
		j.settings.OnJoinNote(result.Warning)
	}
	return nil, nil
}

// errWrongKey is the kind of error for a wrong gossip key or gossip port, which no retry can fix.
var errWrongKey = fmt.Errorf("%w: wrong gossip key", nomad.ErrJoinFailed)

// wrongKeyPhrases identifies Serf's messages about a wrong gossip key. A single word would not do,
// because a message can also contain a host name such as s4.crypto.internal.
var wrongKeyPhrases = []string{"is encrypted", "not encrypted", "encryption version", "could decrypt", "cannot decrypt", "to decrypt"}

// joinFailure explains a message of Serf, which has the form
// "1 error occurred: * failed to join ADDRESS: REASON".
func joinFailure(response *nomad.APIError, address string) error {
	_, item, _ := strings.Cut(response.Message, "* ")
	reason := strings.TrimSpace(strings.TrimPrefix(cmp.Or(item, response.Message), "failed to join "+address+": "))
	has := func(phrase string) bool { return strings.Contains(strings.ToLower(reason), phrase) }
	switch {
	case has("remote state is not encrypted"):
		// Serf gives this message for any unencrypted response, even one from the HTTP port.
		return refuse(errWrongKey, "the server has a different gossip key, or this is not its gossip port; "+
			"check server.encrypt and the port: %s", reason)
	case slices.ContainsFunc(wrongKeyPhrases, has):
		return refuse(errWrongKey, "the server has a different gossip key; check server.encrypt: %s", reason)
	}
	return refuse(nomad.ErrJoinFailed, "%s", reason)
}

// confirm returns a problem for each contacted target, and each server that the Client lists, that is
// not in the pool of the agent which has made the joins. A successful join does not prove membership,
// because the pool rejects a server whose name is taken, and a server can join itself.
func (j *joiner) confirm(ctx context.Context, agent *nomad.Client, contacted []*target) (problems, error) {
	var others []*side
	if len(j.agents) > 1 {
		others = j.askAgents(ctx, false)
	}
	pool := j.askAgent(ctx, agent, slices.ContainsFunc(others, func(s *side) bool { return s.err == nil && s.members == nil }))
	if pool.members == nil && !isRefusedByNomad(pool.membersErr) {
		var addresses []string
		for _, t := range contacted {
			addresses = append(addresses, show.Line(t.address))
		}
		if addresses == nil {
			return nil, pool.membersErr
		}
		return nil, fmt.Errorf("the join with %s was made, but cannot be confirmed: %w", strings.Join(addresses, ", "), pool.membersErr)
	}
	var found problems
	for _, t := range contacted {
		err := t.checkJoined(pool)
		if err != nil && t.isPartlyJoined {
			err = t.whyUnasked()
		}
		if err != nil {
			found = append(found, fmt.Errorf("%s: %w", show.Line(t.address), err))
			continue
		}
		j.settings.OnJoinNote("joined " + t.address)
	}
	for _, listed := range others {
		if err := listed.checkInPool(ctx, pool); err != nil {
			found = append(found, fmt.Errorf("%s: %w", listed.address, err))
		}
	}
	return found, nil
}

// isRefusedByNomad reports whether an agent, and not a proxy's web page, has refused the token.
func isRefusedByNomad(err error) bool {
	response, ok := errors.AsType[*nomad.APIError](err)
	return ok && acltoken.IsRefused(err) && !reach.IsWebPage(response)
}
