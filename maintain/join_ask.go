package maintain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// An asker asks one HTTP address at a time about its cluster. It is safe for concurrent use.
type asker struct {
	client   *nomad.Client
	settings surveyopts.Settings

	mu        sync.Mutex
	anonymous map[string]*nomad.Client // anonymous has a client without credentials for each region.

	// verdicts says for each address that was probed why it is not that of one server, and holds nil if
	// it is. A verdict is final, because repeated probes would sooner or later miss a load balancer.
	verdicts map[string]error
}

func newAsker(client *nomad.Client, settings surveyopts.Settings) *asker {
	return &asker{client: client, settings: settings, anonymous: map[string]*nomad.Client{}, verdicts: map[string]error{}}
}

func (a *asker) close() {
	for _, client := range a.anonymous {
		client.Close()
	}
}

var errSeveralServers = errors.New("several servers respond there")

// whyNotOneServer returns an error if an address is known to be that of a load balancer or a client agent.
func (a *asker) whyNotOneServer(address string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.verdicts[address]
}

func (a *asker) setVerdict(address string, verdict error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.verdicts[address] = verdict
}

// askListed asks an address of the Client.
func (a *asker) askListed(ctx context.Context, agent *nomad.Client) *side {
	s := a.ask(ctx, agent)
	if name := reach.ServerNameOffered(s.err); name != "" {
		// The Client lists servers of several regions, and can expect only one name.
		if renamed, err := agent.With(nomad.WithServerName(name)); err == nil {
			s = a.ask(ctx, renamed)
		}
	}
	if s.members == nil && s.host() != "" {
		s.ips, _ = reach.HostAddresses(ctx, s.host()) // Without them, the agent is matched to no member.
	}
	if s.members == nil && s.isEmpty() && a.whyNotOneServer(s.address) == nil {
		// Empty servers that refuse the token all look the same, so the next round has to probe again.
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.verdicts, s.address)
	}
	return s
}

// askAnonymously asks an address without credentials, and adds them only if isTrusted accepts what it
// has said. region selects the name to expect in one of Nomad's own certificates, and can be empty.
func (a *asker) askAnonymously(ctx context.Context, address, region string, isTrusted func(*side) bool) *side {
	anonymous, err := a.anonymousClient(address, region)
	if err != nil {
		return &side{address: address, err: err}
	}
	s := a.ask(ctx, anonymous)
	if name := reach.ServerNameOffered(s.err); name != "" && region == "" {
		// The server is in another region, as it is when two regions are federated.
		if other := strings.TrimSuffix(strings.TrimPrefix(name, "server."), ".nomad"); other != "" {
			return a.askAnonymously(ctx, address, other, isTrusted)
		}
	}
	if response, ok := errors.AsType[*nomad.APIError](s.err); ok && response.StatusCode < 500 {
		s.err = fmt.Errorf("the response is not from a Nomad agent (status %d)", response.StatusCode)
	}
	if s.err != nil || !isTrusted(s) {
		return s
	}
	s.client, s.err = survey.Direct(a.client, address, nomad.RoleServer, region)
	if s.err == nil && s.members == nil {
		a.askMembers(ctx, s)
	}
	return s
}

func (a *asker) anonymousClient(address, region string) (*nomad.Client, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.anonymous[region] == nil {
		client, err := reach.NewVerifier(a.client, nomad.RoleServer, region, nomad.WithRetries(0))
		if err != nil {
			return nil, err
		}
		a.anonymous[region] = client
	}
	return a.anonymous[region].With(nomad.WithAddress(address))
}

// maxRegions limits how many regions of one side are asked about.
const maxRegions = 1000

// ask asks the agent of a client for its members, its regions and its Raft peers. Only the
// members need a token, and nothing needs a leader.
func (a *asker) ask(ctx context.Context, agent *nomad.Client) *side {
	s := &side{address: agent.Address(), client: agent, peers: map[string][]string{}, peersErr: map[string]error{}}
	a.askMembers(ctx, s)
	if s.membersErr != nil && !errors.As(s.membersErr, new(*nomad.APIError)) {
		s.err = s.membersErr
		return s
	}
	s.err = a.get(ctx, s, "/v1/regions", nil, &s.regions)
	if s.err == nil && (len(s.regions) == 0 || len(s.regions) > maxRegions) {
		s.err = refuse(nomad.ErrInvalidResponse, "it lists %d regions", len(s.regions))
	}
	if s.err != nil {
		return s
	}
	err := a.get(ctx, s, "/v1/status/peers", url.Values{"stale": {"true"}}, &s.ownPeers)
	if len(s.regions) == 1 {
		s.setPeers(s.regions[0], s.ownPeers, err)
	}
	a.findResponders(ctx, s)
	if s.err == nil && s.members == nil && !s.isEmpty() {
		s.err = a.askLeader(ctx, s)
	}
	return s
}

func (a *asker) askLeader(ctx context.Context, s *side) error {
	return a.get(ctx, s, "/v1/status/leader", url.Values{"stale": {"true"}}, &s.leader)
}

func (a *asker) askMembers(ctx context.Context, s *side) {
	ctx, cancel := context.WithTimeout(ctx, a.settings.Timeout)
	defer cancel()
	s.members, s.membersErr = s.client.Agent.Members(ctx)
}

func (a *asker) get(ctx context.Context, s *side, path string, query url.Values, out any) error {
	ctx, cancel := context.WithTimeout(ctx, a.settings.Timeout)
	defer cancel()
	_, err := s.client.Do(ctx, &nomad.Request{Path: path, Query: query}, out)
	return err
}

func (s *side) setPeers(region string, peers []string, err error) {
	if err != nil {
		s.peersErr[region] = err
	} else {
		s.peers[region] = peers
	}
}

// askPeers asks a side for the Raft peers of some of its regions.
func (a *asker) askPeers(ctx context.Context, s *side, regions []string) {
	peers := make([][]string, len(regions))
	errs := make([]error, len(regions))
	wait.Concurrently(len(regions), survey.DefaultConcurrency, func(i int) {
		errs[i] = a.get(ctx, s, "/v1/status/peers", url.Values{"stale": {"true"}, "region": {regions[i]}}, &peers[i])
	})
	for i, region := range regions {
		s.setPeers(region, peers[i], errs[i])
	}
}

// findResponders sets the responders of a side, and the verdict on its address.
func (a *asker) findResponders(ctx context.Context, s *side) {
	a.mu.Lock()
	verdict, isProbed := a.verdicts[s.address]
	a.mu.Unlock()
	found := map[string]*nomad.Members{"": s.members}
	if !isProbed {
		if found = a.probe(ctx, s.client); len(found) > 1 {
			// One server can seem to be two if it gets its peers or the token during the probes.
			found = a.probe(ctx, s.client)
		}
		if len(found) == 0 || ctx.Err() != nil {
			s.err = refuse(nomad.ErrUnavailable, "%s has not responded on a new connection", s.address)
			return
		}
		if len(found) > 1 {
			verdict = errSeveralServers
		}
		a.setVerdict(s.address, verdict)
	} else if verdict == errSeveralServers {
		found = a.probe(ctx, s.client)
	}
	for _, key := range slices.Sorted(maps.Keys(found)) {
		if found[key] != nil {
			s.responders = append(s.responders, found[key])
		}
	}
}

// probe returns an entry for each server that responds to one of several concurrent probes. Servers that
// do not list their members have nil, and are told apart by their Raft peers.
func (a *asker) probe(ctx context.Context, client *nomad.Client) map[string]*nomad.Members {
	ctx, cancel := context.WithTimeout(ctx, a.settings.Timeout)
	defer cancel()
	var mu sync.Mutex
	found := map[string]*nomad.Members{}
	add := func(key string, members *nomad.Members) {
		mu.Lock()
		defer mu.Unlock()
		found[key] = members
	}
	wait.Concurrently(reach.BalancerProbes, reach.BalancerProbes, func(int) {
		var members nomad.Members
		err := reach.Probe(ctx, client, "/v1/agent/members", nomad.DefaultMaxResponseSize, &members)
		if err == nil {
			self, _ := responder(&members)
			add(fmt.Sprint(reach.ResponderName(&members), self.SerfAddr()), &members)
			return
		}
		var peers []string
		if errors.Is(err, reach.ErrStatus) && reach.Probe(ctx, client, "/v1/status/peers?stale=true", nomad.DefaultMaxResponseSize, &peers) == nil {
			add(fmt.Sprint(peers), nil)
		}
	})
	return found
}
