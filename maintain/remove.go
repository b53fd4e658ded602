package maintain

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

const (
	// gossipWait limits how long Remove waits for gossip to notice that a server has died. That takes
	// about 40 s in a small pool.
	gossipWait = 2 * time.Minute

	// leaderWait limits how long Remove waits for an election, such as the one after the server's death.
	leaderWait = 20 * time.Second

	// pruneWait limits how long one server may take to drop a name, or Raft to drop a peer.
	pruneWait = time.Minute
)

// Remove takes a dead server out of its region for good: out of Raft, and out of the list of members
// of each of the region's servers. Other regions can keep the name.
//
// name is the server's full name, such as server-2.global, or its short name if that is unique among
// the regions, which [survey.WithRegions] can limit. If no server has the name, the error is
// [nomad.ErrNotFound], and lists the members. It is also a [survey.ErrNotChecked] if a server could
// not be asked for its own list.
//
// Remove changes nothing and fails with [nomad.ErrConflict] if the server responds at its HTTP address,
// as one does that is only cut off from the others. It does the same if a running server has taken
// over its ID or its address, because Nomad would remove that one from Raft too. The guide's section
// "Remove a dead server" says what to do then. Remove cannot tell a dead server from one that hangs or
// that this machine cannot reach either. If the server has just died, Remove waits for up to two
// minutes until gossip has noticed that.
//
// The region needs a leader ([nomad.ErrNoLeader]). Remove prunes the name there, waits until Raft has
// dropped the server, and then repeats the prune at each follower that has ignored it. If a follower
// cannot be checked, the error says so, and running Remove again finishes the work. If that is because
// the follower cannot be reached at its own address, the error is a [survey.ErrNotChecked]. With
// [survey.WithUncheckedServers], such servers are skipped.
//
// It requires Nomad 1.6.3 or later, and the ACL capabilities node:read and agent:write.
func Remove(ctx context.Context, client *nomad.Client, name string, opts ...survey.Option) error {
	settings, err := readSettings("Remove", client, opts)
	if err != nil {
		return err
	}
	r := &removal{client: client, acceptsUnchecked: settings.AcceptsUnchecked, waiting: reporter{onWait: settings.OnWait}}
	if err := r.prepare(ctx, strings.TrimSpace(name), opts); err != nil {
		return err
	}
	if err := r.until(ctx, func() error { return r.pruneAtLeader(ctx) }); err != nil {
		return err
	}
	left := r.unchecked
	for _, follower := range r.followers {
		if err := r.until(ctx, func() error { return r.pruneAtFollower(ctx, follower) }); err != nil {
			left = append(left, fmt.Errorf("%s may still list it: %w", show.Line(follower.name), err))
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%s was removed from Raft and from the leader's members, but %w; remove it again to finish", r.name(), left)
	}
	return nil
}

// A removal holds the state of Remove.
type removal struct {
	client           *nomad.Client
	acceptsUnchecked bool
	waiting          reporter

	dead      nomad.Member
	leader    pruner
	followers []pruner

	// unchecked has an error for each running follower that cannot be reached at its own address.
	unchecked problems
}

// A pruner is a server at which a name can be pruned. Its name is empty if the client may lead to any
// server of the region.
type pruner struct {
	name   string
	client *nomad.Client
}

func (r *removal) name() string { return show.Line(r.dead.Name) }

// errNotYet is the kind of error for a step that is to be repeated.
var errNotYet = errors.New("not yet")

var errNeedsLeader = errors.New("removing a server requires a leader")

// prepare finds the server and the others of its region, and returns an error unless it is safe to
// remove it. It changes nothing.
func (r *removal) prepare(ctx context.Context, name string, opts []survey.Option) error {
	began := time.Now()
	var last error
	for {
		cluster, err := r.lookFor(ctx, name, opts)
		if err == nil {
			err = r.check(ctx, cluster, name)
		}
		switch {
		case last != nil && ctx.Err() != nil:
			return wait.Ended(ctx, last)
		case errors.Is(err, errNeedsLeader) && errors.Is(err, nomad.ErrUnavailable) && time.Since(began) < leaderWait:
		case !errors.Is(err, errNotYet):
			return err
		case time.Since(began) > gossipWait:
			return refuse(nomad.ErrConflict, "%v after %v, so it may still be running", err, gossipWait)
		}
		last = err
		r.waiting.report(err)
		wait.Sleep(ctx, 2*time.Second)
	}
}

// lookFor returns a look at the cluster in which the named server was asked, if that is possible. A look
// asks only the servers that its agents list, and after an unfinished removal only some followers may.
func (r *removal) lookFor(ctx context.Context, name string, opts []survey.Option) (*survey.Cluster, error) {
	agents := []*nomad.Client{r.client}
	cluster, err := glance(ctx, agents, opts)
	if err != nil {
		return nil, err
	}
	region, server, err := findServer(cluster, name)
	if errors.Is(err, nomad.ErrNotFound) && !r.acceptsUnchecked {
		err = withUncheckedListers(err, cluster)
	}
	if err != nil || server.Address != "" {
		return cluster, err
	}
	for _, other := range region.Servers {
		if other.NotChecked != nil {
			continue
		}
		direct, err := survey.Direct(r.client, other.Address, nomad.RoleServer, region.Name)
		if err != nil {
			return nil, err
		}
		agents = append(agents, direct)
	}
	return glance(ctx, agents, opts)
}

// withUncheckedListers adds to the error for an unknown name that a server may still list it, if one
// could not be asked.
func withUncheckedListers(err error, cluster *survey.Cluster) error {
	for _, region := range cluster.Regions {
		for _, server := range region.Servers {
			if server.Member.Status == nomad.StatusAlive && server.NotChecked != nil {
				return fmt.Errorf("%w; but %s may still list it: %s; %w",
					err, show.Line(server.Member.Name), show.Error(server.NotChecked), notChecked("skip it"))
			}
		}
	}
	return err
}

// glance asks each server at its own address, but does not wait for the leaders' reports.
func glance(ctx context.Context, agents []*nomad.Client, opts []survey.Option) (*survey.Cluster, error) {
	agents, err := reach.SplitByAddress(agents...)
	if err != nil {
		return nil, err
	}
	more := []survey.Option{survey.WithPatience(0), surveyopts.WithoutWaitOptions()}
	return survey.Look(ctx, agents, slices.Concat(opts, more)...)
}

// check is one attempt of prepare.
func (r *removal) check(ctx context.Context, cluster *survey.Cluster, name string) error {
	region, server, err := findServer(cluster, name)
	if err != nil {
		return err
	}
	r.dead = server.Member
	if err := r.checkStopped(ctx, cluster, server); err != nil {
		return err
	}
	if err := r.findPruners(ctx, cluster, region); err != nil {
		return err
	}
	for i, p := range slices.Concat([]pruner{r.leader}, r.followers) {
		members, err := p.members(ctx)
		switch {
		case err != nil && i == 0:
			return err
		case err != nil:
			continue // The follower is asked again later, and then reported.
		}
		// A follower's gossip can lag behind, so only the leader must have given up on the server.
		if _, err := r.checkListing(members); err != nil && (i == 0 || !errors.Is(err, errNotYet)) {
			return err
		}
	}
	return nil
}

// findServer returns the server that has the given full or short name, and its region.
func findServer(cluster *survey.Cluster, name string) (*survey.Region, survey.RegionServer, error) {
	var all, matches []string
	var region *survey.Region
	var found survey.RegionServer
	for _, candidate := range cluster.Regions {
		for _, server := range candidate.Servers {
			all = append(all, server.Member.Name)
			switch server.Member.Name {
			case name:
				return candidate, server, nil
			case name + "." + candidate.Name:
				matches = append(matches, server.Member.Name)
				region = candidate
				found = server
			}
		}
	}
	switch len(matches) {
	case 0:
		return nil, found, refuse(nomad.ErrNotFound, "no server is named %q; the members are %s", name, show.Message(strings.Join(all, ", "), 1000))
	case 1:
		return region, found, nil
	}
	return nil, found, refuse(nomad.ErrInvalidArgument, "%q can mean %s; give the full name", name, show.Line(strings.Join(matches, " or ")))
}

// checkStopped returns an error unless the server was asked at its own address, and is not there.
func (r *removal) checkStopped(ctx context.Context, cluster *survey.Cluster, server survey.RegionServer) error {
	if replacement, ok := (&nomad.Members{Members: cluster.Report.Members}).Replacement(r.dead); ok && server.Responds != survey.Yes {
		return r.replacedBy(replacement.Name)
	}
	var other interface{ IsReplacement() bool }
	switch {
	case errors.As(server.NotChecked, &other) && other.IsReplacement():
		return r.replacedBy("a server that is running at its address")
	case server.Responds == survey.Yes, !server.CertificateEnd.IsZero(), reach.IsTLSAlert(server.Err):
		return refuse(nomad.ErrConflict, "%s still responds at %s; stop it first, or reconnect it if it is only cut off", r.name(), server.Address)
	case r.acceptsUnchecked:
		return nil
	case server.Address != "" && !hasOtherResponse(server.NotChecked) && r.isAtConnectionLimit(ctx, server):
		return refuse(nomad.ErrConflict, "%s still responds at %s, with too many connections; stop it first", r.name(), server.Address)
	case server.Address != "" && !hasOtherResponse(server.NotChecked):
		return nil
	}
	return fmt.Errorf("cannot tell whether %s has stopped: %s; %w", r.name(), show.Error(server.NotChecked), notChecked("rely on gossip instead"))
}

// hasOtherResponse reports whether a server was not checked although something responds at its address.
// That can be the server itself, for example with another scheme, or else the address is wrong. Only
// a proxy's report that nothing is behind it is as good as no response.
func hasOtherResponse(notChecked error) bool {
	if response, ok := errors.AsType[*nomad.APIError](notChecked); ok {
		return response.StatusCode < http.StatusBadGateway || response.StatusCode > http.StatusGatewayTimeout
	}
	return errors.Is(notChecked, nomad.ErrInvalidResponse) || errors.Is(notChecked, http.ErrSchemeMismatch) ||
		errors.As(notChecked, new(interface{ IsReplacement() bool }))
}

// isAtConnectionLimit reports whether a server that has seemed to hang refuses requests with 429. The
// error of a look does not say so.
func (r *removal) isAtConnectionLimit(ctx context.Context, server survey.RegionServer) bool {
	anonymous, err := reach.NewVerifier(r.client, nomad.RoleServer, server.Member.Region(), nomad.WithAddress(server.Address), nomad.WithRetries(0))
	if err != nil {
		return false
	}
	defer anonymous.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	// The transport hides each 429, and opens another connection. A server that hangs gets only one.
	var connections atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connections.Add(1) }})
	_, err = anonymous.Do(ctx, &nomad.Request{Path: "/v1/regions"}, nil)
	return errors.Is(err, nomad.ErrTooManyRequests) || errors.Is(err, context.DeadlineExceeded) && connections.Load() > 2
}

func (r *removal) replacedBy(replacement string) error {
	return refuse(nomad.ErrConflict, "%s %s", r.name(), show.ReplacedBy(replacement))
}

// findPruners sets the leader and the followers, and the errors for those that cannot be reached.
func (r *removal) findPruners(ctx context.Context, cluster *survey.Cluster, region *survey.Region) error {
	relay, err := cluster.Agent(region.Name).With(nomad.WithRegion(region.Name), nomad.WithRetries(nomad.DefaultRetries))
	if err != nil {
		return err
	}
	leaderAddress, err := relay.Status.Leader(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", errNeedsLeader, err)
	}
	r.leader = pruner{client: relay}
	r.followers = nil
	r.unchecked = nil
	for _, server := range region.Servers {
		m := server.Member
		isDown := m.Status != nomad.StatusAlive && server.Responds != survey.Yes
		switch {
		case m.Name == r.dead.Name, isDown, server.NotChecked != nil && r.acceptsUnchecked:
			continue
		case server.NotChecked != nil && m.IsLeader(leaderAddress):
			return fmt.Errorf("the leader %s cannot be reached at its own address: %s; %w",
				show.Line(m.Name), show.Error(server.NotChecked), notChecked("prune at any server instead"))
		case server.NotChecked != nil:
			r.unchecked = append(r.unchecked, fmt.Errorf("%s may still list it: %s; %w",
				show.Line(m.Name), show.Error(server.NotChecked), notChecked("skip it")))
			continue
		}
		direct, err := survey.Direct(r.client, server.Address, nomad.RoleServer, region.Name)
		if err != nil {
			return err
		}
		if m.IsLeader(leaderAddress) {
			r.leader = pruner{m.Name, direct}
		} else {
			r.followers = append(r.followers, pruner{m.Name, direct})
		}
	}
	if r.leader.name == "" && !r.acceptsUnchecked {
		// The server to remove may have been the leader, and the others may not have noticed its death.
		if r.dead.IsLeader(leaderAddress) {
			return refuse(errNotYet, "%s is still named as the leader", r.name())
		}
		return refuse(errNotYet, "the leader at %s is not a running member", show.Line(leaderAddress))
	}
	return nil
}

// members returns the pruner's own list of members.
func (p pruner) members(ctx context.Context) (*nomad.Members, error) {
	members, err := p.client.Agent.Members(ctx)
	if err == nil && p.name != "" && reach.ResponderName(members) != p.name {
		return nil, refuse(nomad.ErrInvalidResponse, "another agent than %s responds at %s", show.Line(p.name), p.client.Address())
	}
	return members, err
}

// checkListing reports whether a list of members has the dead server. If so, it returns an error
// unless that entry may be pruned.
func (r *removal) checkListing(members *nomad.Members) (isListed bool, err error) {
	listed, isListed := memberNamed(members, r.dead.Name)
	if !isListed {
		return false, nil
	}
	if listed.Status != nomad.StatusFailed && listed.Status != nomad.StatusLeft {
		return true, refuse(errNotYet, "gossip still lists %s as %s", r.name(), show.Line(string(listed.Status)))
	}
	if replacement, ok := members.Replacement(listed); ok {
		return true, r.replacedBy(replacement.Name)
	}
	return true, nil
}

// prune returns nil if a server does not list the dead one. Otherwise it prunes the name there if
// isStillGone returns nil, and then returns errNotYet, so that the result is checked.
func (r *removal) prune(ctx context.Context, at pruner, isStillGone func() error) error {
	members, err := at.members(ctx)
	if err != nil {
		return err
	}
	if isListed, err := r.checkListing(members); !isListed || err != nil {
		return err
	}
	if err := isStillGone(); err != nil {
		return err
	}
	if err := at.client.Agent.ForceLeave(ctx, r.dead.Name, nomad.RemoveFromMembers()); err != nil {
		return err
	}
	return refuse(errNotYet, "%s is still a member", r.name())
}

// pruneAtLeader returns nil once neither the leader's members nor Raft have the dead server. The leader
// comes first, because a follower can drop a server that the leader still lists.
func (r *removal) pruneAtLeader(ctx context.Context) error {
	if err := r.prune(ctx, r.leader, func() error { return nil }); err != nil {
		return err
	}
	peers, err := r.leader.client.Status.Peers(ctx)
	if err != nil {
		return err
	}
	if address := reach.RaftAddress(r.dead); slices.Contains(peers, address) {
		return refuse(errNotYet, "%s is gone from the leader's members, but %s is still a Raft peer", r.name(), show.Line(address))
	}
	return nil
}

// pruneAtFollower returns nil once a follower does not list the dead server. A prune there reaches
// the leader too, so it is not made if the server has rejoined or been replaced in the meantime.
func (r *removal) pruneAtFollower(ctx context.Context, follower pruner) error {
	return r.prune(ctx, follower, func() error {
		members, err := r.leader.members(ctx)
		if err != nil {
			return err
		}
		if _, isListed := memberNamed(members, r.dead.Name); isListed {
			return refuse(nomad.ErrConflict, "%s has rejoined", r.name())
		}
		if replacement, ok := members.Replacement(r.dead); ok {
			return r.replacedBy(replacement.Name)
		}
		return nil
	})
}

// until repeats a step while it returns errNotYet, for up to pruneWait. The first repetition follows at
// once and is not reported, because it only confirms a prune.
func (r *removal) until(ctx context.Context, step func() error) error {
	deadline := time.Now().Add(pruneWait)
	var last error
	for {
		err := step()
		switch {
		case err != nil && last != nil && ctx.Err() != nil:
			return wait.Ended(ctx, last)
		case !errors.Is(err, errNotYet) || time.Now().After(deadline):
			return err
		case last != nil:
			r.waiting.report(err)
			wait.Sleep(ctx, time.Second)
		}
		last = err
	}
}
