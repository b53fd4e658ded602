package transport

import (
	"fmt"
	"slices"
	"strings"
)

// region decides which agents may get the requests of a Client, and with them its token. An agent of another region or cluster would answer for its own, and
// may register jobs there even if the request names a region.
type region struct {
	given     []*agent   // the addresses that the program has given
	name      string     // by the options of the Client; empty if they have none
	discovery *Discovery // nil without WithDiscovery

	// These are guarded by monitor.mu.
	agents  []*agent // those that can be used: with WithDiscovery the servers, and always the given addresses
	servers []string // the addresses of the servers, as they stand in Raft; nil until an agent has named them
	source  *agent   // the agent that has named them
}

func newRegion(config *Config, tlsName string) region {
	reg := region{name: regionName(config, tlsName), discovery: config.Discovery}
	for _, address := range config.Addresses {
		reg.given = append(reg.given, &agent{url: address})
	}
	reg.agents = reg.given
	return reg
}

// regionName returns the name of the region that the agents are expected to be in, or "". The name in their certificates takes precedence, because WithRegion
// can also name a region that they pass requests on to.
func regionName(config *Config, tlsName string) string {
	if !nomadName.MatchString(tlsName) {
		return config.Region
	}
	if nomadName.MatchString(config.ServerName) {
		tlsName = config.ServerName
	}
	return strings.Split(tlsName, ".")[1]
}

func (g *region) isKnown() bool { return g.servers != nil }

// verify returns nil if an agent may get requests, by its last probe result, or else why it may not.
func (g *region) verify(agent *agent, isInUse bool) error {
	switch {
	case g.isDefinedBy(agent, isInUse), !g.isKnown() && agent.status.isInRegion:
		return nil
	case agent.status.serversErr != nil:
		return agent.status.serversErr
	case !g.isKnown():
		return g.verifyAtStart(agent)
	case !g.namesKnownServer(agent):
		return unavailable(agent, "belongs to another region or cluster: it names none of the servers that %s has named", g.source.url)
	}
	return nil
}

// isDefinedBy reports whether an agent needs no proof, because the program has chosen it to say what the region is. At first that is the first address, and
// then the given address in use. With WithDiscovery the first address stays so, because it is all that is left if the servers are replaced between two requests.
func (g *region) isDefinedBy(agent *agent, isInUse bool) bool {
	isFirst := agent == g.given[0]
	switch {
	case !g.isKnown():
		return isFirst
	case agent.isDiscovered:
		return false
	}
	return isInUse || isFirst && g.discovery != nil
}

// namesKnownServer reports whether an agent names one of the servers of the region. For a discovered one it is not enough to name itself: so does a server of
// another cluster that has been given the same IP address. That holds unless the region is so small that one server which leaves can leave it alone.
func (g *region) namesKnownServer(agent *agent) bool {
	needsOther := agent.isDiscovered && len(g.servers) > 2
	return slices.ContainsFunc(agent.status.servers, func(server string) bool {
		return slices.Contains(g.servers, server) && !(needsOther && agent.hasIPOf(server))
	})
}

// verifyAtStart decides about an agent while the first address has not said what the region is, because it is down or has not joined yet.
//
// No other address must contradict the agent. That is not enough if the options name another region than its own, or while the first address may only be slow.
// Then the first address must be one of its servers, or most addresses must agree with it.
func (g *region) verifyAtStart(agent *agent) error {
	first := g.given[0]
	agreeing := 1
	for _, other := range g.given[1:] {
		switch {
		case other == agent, len(agent.status.servers) == 0, len(other.status.servers) == 0:
		case overlap(agent.status.servers, other.status.servers):
			agreeing++
		default:
			return unavailable(agent, "and %s belong to different regions or clusters, and %s has not said which is right: remove one of them, or use WithRegion",
				other.url, first.url)
		}
	}
	namesFirst := first.url.Hostname() != agent.url.Hostname() && slices.ContainsFunc(agent.status.servers, first.hasIPOf)
	switch {
	case namesFirst, agreeing > len(g.given)/2:
	case g.name != "":
		return unavailable(agent, "has not shown that it belongs to the region %s, and %s has not said what the region is", g.name, first.url)
	case first.probe.ended.IsZero():
		return unavailable(agent, "has not shown that it belongs to the region of %s, which may still respond", first.url)
	}
	return nil
}

func overlap(servers, others []string) bool {
	return slices.ContainsFunc(servers, func(server string) bool { return slices.Contains(others, server) })
}

// learn takes the servers that a verified agent has named for those of the region. A server that has been removed sees no leader, and still names the servers
// of that time.
func (g *region) learn(agent *agent) {
	servers := agent.status.servers
	if !g.isKnown() && agent.status.serversErr != nil && agent.status.leader != "" { // One server is enough to tell the region from others.
		servers = []string{agent.status.leader}
	}
	isCurrent := agent.status.leader != "" || !g.isKnown() && agent == g.given[0]
	if !isCurrent || len(servers) == 0 {
		return
	}
	g.servers = servers
	g.source = agent
	if g.discovery == nil {
		return
	}
	g.agents = g.discovery.agentsOf(g.servers, slices.Concat(g.given, g.agents))
	for _, server := range g.agents {
		server.isDiscovered = true
	}
	for _, given := range g.given {
		if !slices.Contains(g.agents, given) {
			g.agents = append(g.agents, given)
		}
	}
}

// unavailable says why an agent cannot be used. That can change, as when the first address is back.
func unavailable(agent *agent, format string, args ...any) error {
	return newRequestError("nomad: "+agent.url.String()+" "+fmt.Sprintf(format, args...), ErrUnavailable)
}
