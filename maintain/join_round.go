package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// A round holds what all servers have said before one join. Their HTTP addresses are usually guessed, so
// the hard part is to be sure that a response comes from the server that was meant.
type round struct {
	*joiner

	listed  []*side // listed has a side for each address of the Client.
	maker   *side   // maker is the Client's server that makes the joins.
	targets []*target
	servers []*targetServer // servers has those of all targets.

	// sides has every side that has responded and belongs to one of the pools that are to be joined.
	sides []*side

	// unaskedFellow is set if the maker is empty, and another member of its pool could not be asked.
	unaskedFellow error

	// isWarmingUp is set if the maker refuses a token that its leader accepts.
	isWarmingUp bool

	askedMu sync.Mutex
	asked   map[string]func() *side // asked makes sure that each address is asked only once.
}

// askAll asks the Client's servers, the targets, and the fellow members of those that are empty.
func (j *joiner) askAll(ctx context.Context) (*round, error) {
	r := &round{joiner: j, listed: make([]*side, len(j.agents)), asked: map[string]func() *side{}}
	wait.Concurrently(len(j.agents), survey.DefaultConcurrency, func(i int) { r.listed[i] = j.askListed(ctx, j.agents[i]) })
	for _, s := range r.listed {
		r.asked[s.address] = func() *side { return s }
		r.add(s)
	}
	if len(r.sides) == 0 {
		return nil, r.listed[0].err
	}
	if err := r.chooseMaker(ctx); err != nil {
		return nil, err
	}
	if r.maker.members == nil && !r.maker.isTokenRefused() && j.joinedAddresses() != nil {
		return nil, r.maker.membersErr
	}
	if r.maker.isTokenRefused() && r.maker.leader != "" {
		leaderCtx, cancel := context.WithTimeout(ctx, j.settings.Timeout)
		defer cancel()
		r.isWarmingUp = acltoken.AskLeader(leaderCtx, r.maker.client) == nil
	}
	r.askTargets(ctx)
	r.askFellows(ctx)
	r.askDetails(ctx)
	return r, nil
}

func (r *round) add(sides ...*side) {
	for _, s := range sides {
		if s.err == nil && !slices.Contains(r.sides, s) {
			r.sides = append(r.sides, s)
		}
	}
}

// chooseMaker sets the maker to the first of the Client's servers that has peers, or else to the first
// one. It must be the same server that is asked and that makes the join, so each server behind an address
// of the Client is tried at its own address before that one.
func (r *round) chooseMaker(ctx context.Context) error {
	var candidates []*side
	var why error
	for _, listed := range slices.Clone(r.sides) {
		own, err := r.findServersBehind(ctx, listed)
		r.add(own...)
		candidates = append(candidates, own...)
		why = cmp.Or(why, err)
	}
	if len(candidates) == 0 {
		return problems{why}
	}
	r.maker = candidates[max(0, slices.IndexFunc(candidates, func(s *side) bool { return !s.isEmpty() }))]
	return nil
}

// findServersBehind returns a side for each server behind an address of the Client that can make a join.
func (r *round) findServersBehind(ctx context.Context, listed *side) ([]*side, error) {
	verdict := r.whyNotOneServer(listed.address)
	var behind []nomad.Member
	for _, members := range listed.responders {
		if self, ok := responder(members); ok {
			behind = append(behind, self)
		}
	}
	if verdict == nil && len(behind) == 1 {
		if slices.Contains(r.httpAddresses(behind[0]), listed.address) {
			return []*side{listed}, nil
		}
		// The listed address will do too, so one that a firewall blocks must not take long.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.settings.GracePeriod())
		defer cancel()
	}
	own, errs := r.askEach(ctx, behind, true)
	own = slices.DeleteFunc(own, func(s *side) bool { return s == nil })
	switch {
	case len(own) > 0:
		return own, nil
	case verdict == nil, verdict == errSeveralServers && r.settings.AcceptsUnchecked:
		return []*side{listed}, nil
	case verdict == errSeveralServers:
		verdict = fmt.Errorf("%s: %w", listed.address, verdict)
	}
	if err := cmp.Or(errs...); err != nil {
		verdict = fmt.Errorf("%w, and %w", verdict, err)
	}
	return nil, fmt.Errorf("cannot tell which server would make the join: %w; %w", verdict, notChecked("join at any server"))
}

// httpAddresses returns the addresses at which a server may listen for HTTP. It calls the function of
// survey.WithAddress, so it must run in the caller's goroutine.
func (r *round) httpAddresses(m nomad.Member) []string {
	addresses := r.settings.GuessAddresses(r.client, m)
	for i, address := range addresses {
		// The copy only completes the address, which gets the Client's scheme if it has none.
		if direct, err := survey.Direct(r.client, address, nomad.RoleServer, ""); err == nil {
			addresses[i] = direct.Address()
		}
	}
	return addresses
}

// askOnce returns the result of ask, or that of an earlier question at the same address. The side has an
// error unless the address is that of one server.
func (r *round) askOnce(address string, ask func() *side) *side {
	r.askedMu.Lock()
	if r.asked[address] == nil {
		r.asked[address] = sync.OnceValue(ask)
	}
	once := r.asked[address]
	r.askedMu.Unlock()
	s := once()
	if err := r.whyNotOneServer(address); s.err == nil && err != nil {
		return &side{address: address, err: err}
	}
	return s
}

// showsClusterPeers reports whether a side has a server as its Raft peer that the Client's agents list.
func (r *round) showsClusterPeers(s *side) bool {
	isPeer := func(m nomad.Member) bool { return slices.Contains(s.ownPeers, reach.RaftAddress(m)) }
	return slices.ContainsFunc(r.listed, func(listed *side) bool {
		return slices.ContainsFunc(listed.responders, func(members *nomad.Members) bool { return slices.ContainsFunc(members.Members, isPeer) })
	})
}

var (
	errNoAddress    = errors.New("it has no known HTTP address of its own")
	errAnotherAgent = errors.New("another agent responds there")
)

// askEach asks members at their own addresses, and returns a side or an error for each. If they are
// behind the Client's addresses, one that the caller has chosen for them gets the credentials at once.
func (r *round) askEach(ctx context.Context, members []nomad.Member, areListed bool) ([]*side, []error) {
	addresses := make([][]string, len(members))
	for i, m := range members {
		addresses[i] = r.httpAddresses(m)
	}
	sides := make([]*side, len(members))
	errs := make([]error, len(members))
	wait.Concurrently(len(members), survey.DefaultConcurrency, func(i int) {
		m := members[i]
		why := errNoAddress
		for n, address := range addresses[i] {
			s := r.askOnce(address, func() *side {
				if direct, err := survey.Direct(r.client, address, nomad.RoleServer, m.Region()); err == nil && areListed && !r.settings.IsFromGossip(address, m) {
					return r.ask(ctx, direct)
				}
				return r.askAnonymously(ctx, address, m.Region(), r.showsClusterPeers)
			})
			if self, ok := s.self(); s.err == nil && ok && self.Name == m.Name && self.SerfAddr() == m.SerfAddr() {
				sides[i] = s
				return
			}
			if n == 0 {
				why = fmt.Errorf("%s: %s", address, reach.Reason(cmp.Or(s.err, s.membersErr, errAnotherAgent)))
			}
		}
		errs[i] = fmt.Errorf("%s cannot be asked: %w", show.Line(m.Name), why)
	})
	return sides, errs
}

// askTargets resolves the targets, and asks each of their servers that has not been joined yet. While the
// maker is empty, it asks the others too, because one of them may have data.
func (r *round) askTargets(ctx context.Context) {
	var asked []*targetServer
	addresses := map[*targetServer][]string{}
	users := map[string]map[netip.AddrPort]bool{} // users has the gossip addresses that lead to each HTTP address.
	for _, address := range r.addresses {
		t := newTarget(ctx, address)
		r.targets = append(r.targets, t)
		for _, server := range t.servers {
			server.history = r.historyOf(server.joinAddress)
			if !r.isDone(server) || r.maker.isEmpty() {
				asked = append(asked, server)
			}
			addresses[server] = r.targetAddresses(server)
			for _, address := range addresses[server] {
				if users[address] == nil {
					users[address] = map[netip.AddrPort]bool{}
				}
				const defaultGossipPort = 4648
				users[address][netip.AddrPortFrom(server.ips[0], cmp.Or(t.port, defaultGossipPort))] = true
			}
		}
	}
	wait.Concurrently(len(asked), survey.DefaultConcurrency, func(i int) {
		r.askTarget(ctx, asked[i], addresses[asked[i]], func(address string) bool { return len(users[address]) > 1 })
	})
	for _, t := range r.targets {
		t.keepOneIPVersion(r.maker)
		r.servers = append(r.servers, t.servers...)
	}
	for _, server := range r.servers {
		r.add(server.sides...)
	}
}

// targetAddresses returns the addresses at which a target's server may listen for HTTP.
func (r *round) targetAddresses(server *targetServer) []string {
	for _, s := range r.sides {
		if self, ok := s.self(); ok && server.isAt(self) && r.whyNotOneServer(s.address) == nil {
			return []string{s.address}
		}
	}
	if member, ok := server.listedBy(r.maker); ok {
		return r.httpAddresses(member)
	}
	var addresses []string
	onMachine := slices.DeleteFunc(slices.Clone(r.listed), func(s *side) bool { return !slices.ContainsFunc(s.ips, server.hasIP) })
	if len(onMachine) == 1 && !server.hasNeighbor(r.maker) {
		addresses = append(addresses, onMachine[0].address) // The Client lists one nameless agent there.
	}
	for _, ip := range server.ips {
		member := nomad.Member{Name: cmp.Or(server.name, server.gossipAddress(ip)), Addr: ip, Port: server.port}
		addresses = append(addresses, r.httpAddresses(member)...)
	}
	return addresses
}

// askTarget sets the sides of a server, or else why there is none. It does not stop at the first address
// that responds, which could be a proxy on the server's machine. isShared reports whether an address may
// also be that of another target.
func (r *round) askTarget(ctx context.Context, server *targetServer, addresses []string, isShared func(string) bool) {
	sides := make([]*side, len(addresses))
	errs := make([]error, len(addresses))
	wait.Concurrently(len(addresses), survey.DefaultConcurrency, func(i int) {
		s := r.askOnce(addresses[i], func() *side { return r.askAnonymously(ctx, addresses[i], "", r.showsClusterPeers) })
		if s.err == nil && !r.mayBeAnotherAgent(ctx, s, server, isShared(addresses[i])) {
			sides[i] = s
			return
		}
		errs[i] = fmt.Errorf("%s: %s", s.address, reach.Reason(cmp.Or(s.err, errAnotherAgent)))
	})
	server.sides = slices.DeleteFunc(sides, func(s *side) bool { return s == nil })
	switch {
	case len(server.ips) == 0:
		server.unasked = errors.New("this machine cannot resolve its name")
	case len(server.sides) == 0:
		server.unasked = cmp.Or(append(errs, errNoAddress)...)
	}
}

// mayBeAnotherAgent reports whether a side may be another agent than the server that it was asked for,
// such as one that runs on the same machine.
func (r *round) mayBeAnotherAgent(ctx context.Context, s *side, server *targetServer, isShared bool) bool {
	if self, ok := s.self(); ok {
		// A server at another IP address that nobody knows is the target, which advertises that address.
		isKnown := slices.ContainsFunc(r.listed, func(listed *side) bool { return listed.listsAsAlive(self) })
		return !server.isAt(self) && (isShared || isKnown || server.hasIP(self.Addr))
	}
	if isShared {
		return true
	}
	if !slices.ContainsFunc(r.listed, s.sharesPeer) {
		return false
	}
	// The agent belongs to the cluster, but does not say who it is.
	isGuessed := r.settings.Address == nil || slices.Contains(r.listed, s)
	if isGuessed && server.hasNeighbor(r.maker) {
		return true
	}
	if s.leader == "" {
		return false // A server without a leader would take 5 s to report its health.
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	health, _ := s.client.Agent.Health(ctx)
	return health != nil && health.Server == nil
}

// askFellows asks the other members that an empty server lists. A server that has joined a region without
// a quorum gets no peers, but would be a bridge to its data.
func (r *round) askFellows(ctx context.Context) {
	for _, server := range r.servers {
		for _, s := range server.sides {
			if !s.isEmpty() || s == r.maker {
				continue
			}
			fellows, err := r.askOthers(ctx, s, func(m nomad.Member) bool { return m.Status != nomad.StatusLeft && !r.maker.listsAsAlive(m) })
			server.fellows = append(server.fellows, fellows...)
			if err != nil {
				server.unasked = fmt.Errorf("its fellow member %w", err)
			}
		}
	}
	if r.maker.isEmpty() {
		isTarget := func(m nomad.Member) bool {
			return slices.ContainsFunc(r.servers, func(s *targetServer) bool { return s.isAt(m) && s.isJoined() })
		}
		_, r.unaskedFellow = r.askOthers(ctx, r.maker, func(m nomad.Member) bool { return m.Status != nomad.StatusLeft && !isTarget(m) })
	}
	// Other regions can keep the name of a server that was removed, so its own region has to be asked.
	for _, server := range r.servers {
		dead, ok := r.maker.find(func(m nomad.Member) bool { return isDead(m) && server.isAt(m) })
		if ok && dead.Region() != r.maker.members.ServerRegion {
			r.askOthers(ctx, r.maker, func(m nomad.Member) bool { return m.Status == nomad.StatusAlive && m.Region() == dead.Region() })
		}
	}
}

// askOthers asks the other members of a side's pool that satisfy isWanted. It returns the sides that have
// responded, and the error for the first member that has not.
func (r *round) askOthers(ctx context.Context, s *side, isWanted func(nomad.Member) bool) ([]*side, error) {
	if s.members == nil {
		return nil, nil
	}
	others := slices.DeleteFunc(slices.Collect(s.members.All()), func(m nomad.Member) bool {
		return m.Name == reach.ResponderName(s.members) || !isWanted(m)
	})
	sides, errs := r.askEach(ctx, others, false)
	sides = slices.DeleteFunc(sides, func(s *side) bool { return s == nil })
	r.add(sides...)
	return sides, cmp.Or(errs...)
}

// askDetails asks each side for what it takes to compare it with the others. Among several regions, these
// are only the peers of those that a possibly separate cluster has too, because a region that hangs would
// delay the join.
func (r *round) askDetails(ctx context.Context) {
	needed := make([][]string, len(r.sides))
	for i, s := range r.sides {
		needed[i] = slices.DeleteFunc(slices.Clone(s.regions), func(region string) bool {
			isSeparate := func(other *side) bool {
				return other != s && slices.Contains(other.regions, region) && !s.sharesPeer(other)
			}
			confirmsByPeers := s == r.maker && s.members == nil
			return len(s.regions) == 1 || !confirmsByPeers && !slices.ContainsFunc(r.sides, isSeparate)
		})
	}
	wait.Concurrently(len(r.sides), survey.DefaultConcurrency, func(i int) {
		s := r.sides[i]
		r.askPeers(ctx, s, needed[i])
		if slices.ContainsFunc(r.sides, func(other *side) bool { return mayBeSplit(s, other) }) {
			r.askLeader(ctx, s) // A failure leaves the leader empty, which counts as a conflict.
		}
	})
}
