package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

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
		s := r.askServerOnce(addresses[i], func() *side { return r.askAnonymously(ctx, addresses[i], "", r.showsClusterPeers) })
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
		server.unasked = cmp.Or(cmp.Or(errs...), errNoAddress)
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
