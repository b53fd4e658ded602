package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// Join joins the servers at the given gossip addresses to the Client's, and waits until all of them are
// alive members. It retries for a server that starts late, and it is safe to run it again.
//
// The addresses have the forms that [nomad.Agent.Join] accepts. Give those that the servers advertise,
// or names that this machine can resolve to them. Join succeeds only if every IPv4 address of a name,
// or every IPv6 address, is a member, and so is every server that the Client lists.
//
// The joins are made by the first of the Client's servers that has Raft peers, or else by the first
// that responds. Behind a load balancer or a client agent, that server must be reachable at its own
// HTTP address, or the error is a [survey.ErrNotChecked]. Servers with data are joined before empty
// ones, which would otherwise form a second cluster.
//
// Before each join, Join asks all of these servers who they are. It fails with [nomad.ErrConflict] if
//
//   - two of them are separate clusters with the same region name, because the data of one could
//     replace the other's. A new server with bootstrap_expect = 1 is already a cluster of its own.
//   - one has the address or the ID of a member with another name, because that costs a vote.
//     [Remove] a dead member before another server takes its place. With ACLs, an empty server cannot
//     tell its name, so if it has the dead member's, give its address as NAME.REGION/ADDRESS.
//
// With ACLs, a server that has not joined cannot tell its ID or its fellow members either. Join then
// reports a running member's ID only after the join, and misses that an empty server has joined another
// cluster which has no quorum. A dead member's address is also reported only afterwards if the Client
// lists none of the cluster's servers. Nothing here stops retry_join, Consul, or the gossip that goes
// on at a dead member's address, from making a join.
//
// A server is asked at its HTTP address, and gets no credentials unless it shows the cluster's peers.
// For one that is not a member, the function of [survey.WithAddress] is called with its gossip address
// in Addr and Port, and also as its Name unless the address begins with a name. A server that cannot be
// asked is joined only while no server is known to have data, and counts as empty once that has brought
// no peers for 10 s. Otherwise Join waits for it, and the reason is a [survey.ErrNotChecked]. With
// [survey.WithUncheckedServers], it is joined unasked.
//
// It fails at once if none of the Client's agents responds, and with [nomad.ErrJoinFailed] if a server
// has another gossip key. When the context ends, the error wraps the context's error and the last
// reason for waiting.
//
// It uses the ACL capability node:read to list the members. Without it, as in a new cluster that has no
// token yet, it cannot compare names and IDs, and waits until the servers are Raft peers. From Nomad 2.1
// on it requires agent:write.
func Join(ctx context.Context, client *nomad.Client, addresses []string, opts ...survey.Option) error {
	j, err := newJoiner(ctx, client, addresses, opts)
	if err != nil {
		return err
	}
	defer j.close()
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

// A joiner holds the arguments of Join, and what it has done so far.
type joiner struct {
	*asker
	agents    []*nomad.Client // agents has a copy of the Client for each of its addresses.
	addresses []string

	// first is the maker of the first round in which it listed its members.
	first *side

	// histories has an entry for the address of each step that was considered.
	histories map[string]*history
}

// A history records the joins that were tried for one server.
type history struct {
	joinedAt  time.Time // joinedAt is the time of the first join that succeeded.
	failure   error     // failure says why the last join has failed.
	hasFailed bool      // hasFailed is set once any join has failed.
}

func (h *history) isJoined() bool { return !h.joinedAt.IsZero() }

func newJoiner(ctx context.Context, client *nomad.Client, addresses []string, opts []survey.Option) (*joiner, error) {
	settings, err := readSettings("Join", client, opts)
	if err != nil {
		return nil, err
	}
	// Agent.Join checks its arguments first, and sends nothing if its context has ended. Until then, an
	// address must not be looked up or shown, because it could contain a password.
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := client.Agent.Join(canceled, addresses...); errors.Is(err, nomad.ErrInvalidArgument) {
		return nil, err
	}
	// An agent would pass requests on to the Client's region, which it may not know yet.
	if client, err = client.With(nomad.WithRegion("")); err != nil {
		return nil, err
	}
	j := &joiner{asker: newAsker(client, settings), histories: map[string]*history{}}
	for _, address := range addresses {
		j.addresses = append(j.addresses, strings.TrimSpace(address))
	}
	j.agents, err = reach.SplitByAddress(client)
	return j, err
}

func (j *joiner) historyOf(address string) *history {
	if j.histories[address] == nil {
		j.histories[address] = new(history)
	}
	return j.histories[address]
}

// attempt asks all servers, looks for a conflict and makes one join, until each join that is safe has
// been tried once. It returns what is still missing. The error is not nil if waiting would not help.
func (j *joiner) attempt(ctx context.Context) (problems, error) {
	tried := map[*history]bool{}
	var r *round
	for {
		var err error
		r, err = j.askAll(ctx, r)
		if joined := j.joinedAddresses(); err != nil && joined != nil {
			err = fmt.Errorf("the join with %s was made, but cannot be confirmed: %w", strings.Join(joined, ", "), err)
		}
		if err != nil {
			return nil, err
		}
		if err := r.findConflict(); err != nil {
			return nil, problems{err}
		}
		if r.isWarmingUp {
			return problems{fmt.Errorf("%s does not accept the ACL token yet", r.maker.address)}, nil
		}
		steps := slices.DeleteFunc(r.safeSteps(), func(s step) bool { return tried[s.history] })
		if len(steps) == 0 {
			return r.findMissing(), nil
		}
		next := steps[0]
		switch err := j.take(ctx, next); {
		case err == nil:
			tried[next.history] = true
		case errors.Is(err, nomad.ErrServerOnly) && j.whyNotOneServer(next.maker.address) == nil:
			j.setVerdict(next.maker.address, err) // The next round chooses another agent.
		default:
			return nil, err
		}
	}
}

// take makes the join of a step, and records its result. It returns only errors that end Join.
func (j *joiner) take(ctx context.Context, s step) error {
	result, err := s.maker.client.Agent.Join(ctx, s.address)
	if err == nil {
		s.history.failure = nil
		s.history.joinedAt = cmp.Or(s.history.joinedAt, time.Now())
		if result.Warning != "" {
			j.settings.OnJoinNote(result.Warning)
		}
		return nil
	}
	response, ok := errors.AsType[*nomad.APIError](err)
	switch {
	case ok && errors.Is(err, nomad.ErrJoinFailed):
		err = joinFailure(response, s.address)
	case !s.isReversed:
		return err
	}
	if errors.Is(err, errWrongKey) {
		return problems{problemAt(s.label, err)}
	}
	s.history.failure = err
	s.history.hasFailed = true
	return nil
}

// joinedAddresses returns the sorted addresses for which a join has succeeded.
func (j *joiner) joinedAddresses() []string {
	var joined []string
	for address, h := range j.histories {
		if h.isJoined() {
			joined = append(joined, show.Line(address))
		}
	}
	slices.Sort(joined)
	return joined
}

// problemAt returns the error for a server that could not be joined at an address.
func problemAt(address string, err error) error {
	return fmt.Errorf("%s: %w%s", show.Line(address), err, show.WrongPort(address, show.GossipPort))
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
