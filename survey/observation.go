package survey

import (
	"crypto/x509"
	"net"
	"slices"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/surveyopts"
)

// An observation holds the responses of the agent at one address, or the reason why there are none.
// The zero value stands for a server that was not asked.
type observation struct {
	address  string
	isGiven  bool          // isGiven is true if the caller chose the address, and false for a guess.
	isNomad  bool          // isNomad is true once the address has responded as a Nomad agent does.
	client   *nomad.Client // client sends the caller's credentials. It is nil for a guess that failed verification.
	duration time.Duration

	// If a given agent does not respond, ips holds the IP addresses of its host, which are used to
	// find out which server it is.
	ips []string

	// If a server was found at none of its guessed addresses, attempts has the result for each.
	attempts []observation

	// proxyErr is set if the responses may have come through a load balancer, so that they cannot be
	// attributed to one server with certainty.
	proxyErr error

	view     *nomad.Members // view is the agent's list of members.
	err      error          // err says why view is nil.
	isServer bool           // isServer is false for a client agent, which returns some server's view.

	askedForLeader bool
	knowsLeader    Answer
	leader         string // leader is the Raft address of the leader of the agent's own region.

	// leaf is the agent's own certificate if it was accepted, whereas certificate can be that of a
	// certificate authority.
	leaf *x509.Certificate

	certificate *x509.Certificate
	health      *nomad.Health
	healthErr   error // healthErr is set if the health was requested but not received.
	self        *nomad.Self
	detailErr   error // detailErr says why something that an option asked for is missing.
}

// setLeader stores the result of requestLeader.
func (obs *observation) setLeader(leader string, err error) {
	switch {
	case err == nil && leader == "":
		obs.leader = ""
		obs.knowsLeader = No
	case err == nil && isRPCAddress(leader):
		obs.leader = leader
		obs.knowsLeader = Yes
	default:
		obs.leader = ""
		obs.knowsLeader = Unknown
	}
}

// name returns the full name of the server that produced the member list. The list must not be nil.
func (obs observation) name() string { return reach.ResponderName(obs.view) }

// label returns how messages refer to the agent: by name if it is a server, and otherwise by address.
func (obs observation) label() string {
	if obs.isServer {
		return show.Message(obs.name(), 100)
	}
	return obs.address
}

// hasName reports whether the responses came from a server that has the same name as m.
func (obs observation) hasName(m nomad.Member) bool {
	return obs.view != nil && obs.isServer && obs.name() == m.Name
}

// isFrom reports whether the responses came from the server m, judging by both its name and its
// gossip address.
func (obs observation) isFrom(m nomad.Member) bool { return obs.hasName(m) && obs.gossipsAt(m) }

// hasOtherSelf reports whether the response to Self came from a client agent, or from a server that
// has another name than m.
func (obs observation) hasOtherSelf(m nomad.Member) bool {
	if obs.self == nil {
		return false
	}
	own := obs.self.Member
	return own.Status == nomad.StatusNone || own.Name != m.Name
}

// isAtOwnAddress reports whether the responses came from the server m, at an address that is unlikely
// to be a load balancer's: one that was guessed for this server, or that has its gossip IP address.
func (obs observation) isAtOwnAddress(m nomad.Member) bool {
	if !obs.isFrom(m) || obs.proxyErr != nil {
		return false
	}
	return !obs.isGiven || surveyopts.HasGossipHost(obs.address, m)
}

// gossipsAt reports whether the responses came from a server that has the same gossip address as m.
// That server may have a different name, for example after it was renamed.
func (obs observation) gossipsAt(m nomad.Member) bool {
	if obs.view == nil || !obs.isServer {
		return false
	}
	name := obs.name()
	for _, own := range obs.view.Members {
		if own.Name == name {
			return own.SerfAddr() == m.SerfAddr()
		}
	}
	return name == m.Name
}

// isServerOf reports whether the responses came from a server of the region.
func (obs observation) isServerOf(region string) bool {
	return obs.view != nil && obs.isServer && obs.view.ServerRegion == region
}

// isLeader reports whether the responses came from a server that names itself as the leader.
func (obs observation) isLeader() bool {
	if obs.view == nil || obs.knowsLeader != Yes {
		return false
	}
	return slices.ContainsFunc(obs.view.Members, func(m nomad.Member) bool { return m.IsLeader(obs.leader) && obs.isFrom(m) })
}

// hasForeignLeader reports whether the agent names a leader that is not among the given Raft
// addresses, which suggests that it belongs to another cluster.
func (obs observation) hasForeignLeader(raftAddresses map[string]bool) bool {
	host, _, _ := net.SplitHostPort(obs.leader)
	hasUnknownPort := raftAddresses[net.JoinHostPort(host, "")]
	return obs.knowsLeader == Yes && !raftAddresses[obs.leader] && !hasUnknownPort
}

// listsOtherCluster reports whether the agent's member list and the pool have at least two names in
// common, and the server IDs differ for all of them. One name is not enough, because a server that was
// rebuilt has a new ID and lists only itself until it has joined. The list must not be nil.
func (obs observation) listsOtherCluster(pool []nomad.Member) bool {
	poolIDs := make(map[string]string, len(pool))
	for _, m := range pool {
		poolIDs[m.Name] = m.ID()
	}
	differing := 0
	for _, m := range obs.view.Members {
		switch id := poolIDs[m.Name]; {
		case id == "" || m.ID() == "": // There is nothing to compare.
		case id == m.ID():
			return false
		default:
			differing++
		}
	}
	return differing >= 2
}

// isFailingAgent reports whether an agent listens at the address, but did not list its members.
func (obs observation) isFailingAgent() bool {
	return obs.hasErrorResponse() || obs.isNomad && obs.view == nil
}

// hasErrorResponse reports whether an agent answered the request for its members with an error,
// which shows that it is running. A response from an address that failed verification does not
// count.
func (obs observation) hasErrorResponse() bool { return obs.client != nil && isAPIError(obs.err) }

// hasFailedHandshake reports whether something speaks TLS at the address, but one side has rejected
// the other's certificate.
func (obs observation) hasFailedHandshake() bool {
	return rejectedCertificate(obs.err) != nil || agentconn.IsTLSAlert(obs.err)
}
