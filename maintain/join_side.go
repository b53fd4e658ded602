package maintain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// A side is what one agent says about the cluster that it belongs to, before or after a join.
type side struct {
	address string
	client  *nomad.Client

	// isTarget is set for a server that is to be joined, which can also be an agent of the Client.
	isTarget bool

	// err says why the agent has not responded. The maps are then empty, as they are if nobody has asked.
	err error

	// peers holds the Raft peers of each region that the agent knows. If it could not list them, the
	// region is in peersErr instead.
	peers    map[string][]string
	peersErr map[string]error

	// members is nil for a target, and if membersErr is set.
	members    *nomad.Members
	membersErr error
}

// askAgents asks all agents of the Client at the same time.
func (j *joiner) askAgents(ctx context.Context, needsPeers bool) []*side {
	sides := make([]*side, len(j.agents))
	var asking sync.WaitGroup
	for i, agent := range j.agents {
		asking.Go(func() { sides[i] = j.askAgent(ctx, agent, needsPeers) })
	}
	asking.Wait()
	return sides
}

// askAgent asks an agent of the Client for its members. It asks for the peers only if they are needed
// or the members are refused, because a region that hangs makes that slow.
func (j *joiner) askAgent(ctx context.Context, agent *nomad.Client, needsPeers bool) *side {
	members, err := agent.Agent.Members(ctx)
	if name := reach.ServerNameOffered(err); name != "" {
		// The Client lists servers of several regions, and can expect only one name.
		if renamed, renameErr := agent.With(nomad.WithServerName(name)); renameErr == nil {
			agent = renamed
			members, err = agent.Agent.Members(ctx)
		}
	}
	s := &side{address: agent.Address(), client: agent, err: err}
	if errors.As(err, new(*nomad.APIError)) || err == nil && needsPeers {
		s = j.askSide(ctx, agent)
	}
	s.members, s.membersErr = members, err
	return s
}

// maxRegions limits how many regions of one side are asked about.
const maxRegions = 1000

// askSide asks an agent for the Raft peers of all its regions. That needs no token and no leader.
func (j *joiner) askSide(ctx context.Context, agent *nomad.Client) *side {
	s := &side{address: agent.Address(), client: agent, peers: map[string][]string{}, peersErr: map[string]error{}}
	ask := func(path string, query url.Values) (list []string, err error) {
		ctx, cancel := context.WithTimeout(ctx, j.settings.Timeout)
		defer cancel()
		_, err = agent.Do(ctx, &nomad.Request{Path: path, Query: query}, &list)
		return list, err
	}
	// The empty list keeps the Client from adding its own region, which the agent may not know yet.
	regions, err := ask("/v1/regions", url.Values{"region": {}})
	if err == nil && (len(regions) == 0 || len(regions) > maxRegions) {
		err = refuse(nomad.ErrInvalidResponse, "it lists %d regions", len(regions))
	}
	if err != nil {
		s.err = err
		return s
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	slots := make(chan struct{}, survey.DefaultConcurrency)
	for _, region := range regions {
		slots <- struct{}{}
		asking.Go(func() {
			peers, err := ask("/v1/status/peers", url.Values{"stale": {"true"}, "region": {region}})
			<-slots
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				s.peersErr[region] = err
			} else {
				s.peers[region] = peers
			}
		})
	}
	asking.Wait()
	return s
}

// mayHaveData reports whether the side has Raft peers in a region, or may have.
func (s *side) mayHaveData() bool {
	for _, peers := range s.peers {
		if len(peers) > 0 {
			return true
		}
	}
	return len(s.peersErr) > 0
}

// sharesPeer reports whether two sides have a Raft peer in common.
func (s *side) sharesPeer(other *side) bool {
	for region := range s.peers {
		if s.sharesPeerIn(region, other) {
			return true
		}
	}
	return false
}

func (s *side) sharesPeerIn(region string, other *side) bool {
	return slices.ContainsFunc(s.peers[region], func(peer string) bool { return slices.Contains(other.peers[region], peer) })
}

// hasPeer reports whether the address of a Raft peer in any region satisfies match.
func (s *side) hasPeer(match func(netip.AddrPort) bool) bool {
	for _, peer := range slices.Concat(slices.Collect(maps.Values(s.peers))...) {
		if address, err := netip.ParseAddrPort(peer); err == nil && match(address) {
			return true
		}
	}
	return false
}

// self returns the member that has sent the side's list of members, and reports whether it is known.
func (s *side) self() (nomad.Member, bool) {
	if s.members == nil {
		return nomad.Member{}, false
	}
	return memberNamed(s.members, reach.ResponderName(s.members))
}

func memberNamed(members *nomad.Members, name string) (nomad.Member, bool) {
	i := slices.IndexFunc(members.Members, func(m nomad.Member) bool { return m.Name == name })
	if i < 0 {
		return nomad.Member{}, false
	}
	return members.Members[i], true
}

// findConflict returns an ErrConflict if two sides are separate clusters with the same region name.
func findConflict(sides []*side) error {
	for i, a := range sides {
		for _, b := range sides[i+1:] {
			for _, region := range slices.Sorted(maps.Keys(a.peers)) {
				if len(a.peers[region]) == 0 || len(b.peers[region]) == 0 || a.sharesPeerIn(region, b) {
					continue
				}
				return problems{refuse(nomad.ErrConflict, "%s and %s are separate clusters of the region %s, with the Raft peers %s and %s; "+
					"they were not joined, because one could lose its data; stop a new server that has bootstrap_expect = 1, "+
					"and start it again without that setting and with an empty data directory",
					a.address, b.address, show.Message(region, 100), showPeers(a.peers[region]), showPeers(b.peers[region]))}
			}
		}
	}
	return nil
}

func showPeers(peers []string) string { return "[" + show.Message(strings.Join(peers, " "), 300) + "]" }

// findDoubt returns an error if a conflict with a target cannot be ruled out, because one of two sides
// that know a region has not listed its peers.
func findDoubt(sides []*side) error {
	for _, a := range sides {
		for _, region := range slices.Sorted(maps.Keys(a.peersErr)) {
			mayConflict := func(b *side) bool {
				return b != a && (a.isTarget || b.isTarget) && (len(b.peers[region]) > 0 || b.peersErr[region] != nil)
			}
			if slices.ContainsFunc(sides, mayConflict) {
				return fmt.Errorf("%s has not listed the Raft peers of the region %s: %w", a.address, show.Message(region, 100), a.peersErr[region])
			}
		}
	}
	return nil
}

// checkInPool returns an error unless an agent of the Client is in the same gossip pool as another.
func (s *side) checkInPool(ctx context.Context, pool *side) error {
	if s.address == pool.address {
		return nil
	}
	if s.err != nil {
		if reach.IsFromClientAgent(s.err) || pool.hasAbsentMemberAt(s.hostAddresses(ctx)) {
			return nil
		}
		return errors.New("cannot tell whether it is a member: " + reach.Reason(s.err))
	}
	const advice = "it is not in the same gossip pool as the server that has made the join; add its gossip address to those to join"
	self, isKnown := s.self()
	if !isKnown || pool.members == nil {
		if s.sharesPeer(pool) || s.listsPeerOf(pool) {
			return nil
		}
		return errors.New(advice)
	}
	member, _ := memberNamed(pool.members, self.Name)
	if member.Status != nomad.StatusAlive || member.SerfAddr() != self.SerfAddr() {
		return errors.New(advice)
	}
	return nil
}

// listsPeerOf reports whether one of the side's alive members is a Raft peer of another side.
func (s *side) listsPeerOf(other *side) bool {
	return s.members != nil && slices.ContainsFunc(s.members.Members, func(m nomad.Member) bool {
		return slices.ContainsFunc(other.peers[m.Region()], m.IsLeader)
	})
}

// hasAbsentMemberAt reports whether the side lists a member that is not alive at one of the IP
// addresses. A server that is down cannot be asked, but it is no obstacle to a join of others.
func (s *side) hasAbsentMemberAt(ips []netip.Addr) bool {
	return s.members != nil && slices.ContainsFunc(s.members.Members, func(m nomad.Member) bool {
		return m.Status != nomad.StatusAlive && slices.Contains(ips, m.Addr.Unmap())
	})
}

// hostAddresses returns the IP addresses of the side's host, or nil if they cannot be looked up.
func (s *side) hostAddresses(ctx context.Context) []netip.Addr {
	u, err := url.Parse(s.address)
	if err != nil || u.Hostname() == "" {
		return nil
	}
	ips, _ := reach.HostAddresses(ctx, u.Hostname())
	return ips
}
