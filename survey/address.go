package survey

import (
	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/surveyopts"
)

// HTTPAddress returns a function for WithAddress that makes an http address from the IP address at which a server gossips and the given
// port.
func HTTPAddress(port uint16) func(nomad.Member) string { return surveyopts.AddressFunc("http", port) }

// HTTPSAddress returns a function for WithAddress that makes an https address from the IP address at which a server gossips and the given
// port.
//
// The servers' certificates must be valid either for these IP addresses or for nomad.TLS.ServerName. If that name has the form
// server.<region>.nomad, the region in it is replaced by the region of each server.
func HTTPSAddress(port uint16) func(nomad.Member) string {
	return surveyopts.AddressFunc("https", port)
}

// Direct returns a copy of a Client that sends its requests straight to one agent, such as a Server of a Report or a node of the cluster.
//
// address is the address of the agent's HTTP API, in any form that nomad.WithAddress accepts.
//
// role and region describe the agent. If nomad.TLS.ServerName is a name such as server.global.nomad, the copy expects a certificate for
// this role and region instead. If you do not know the region, pass an empty string, and the name stays as it is.
//
// The copy has the Client's token and all of its other settings except for the region, so that the agent does not forward requests.
func Direct(client *nomad.Client, address string, role nomad.Role, region string) (*nomad.Client, error) {
	return client.With(nomad.WithAddress(address), nomad.WithRegion(""), nomad.WithServerName(reach.CertificateName(role, region)))
}

// raftAddressesOf returns the set of addresses by which an agent can name one of the servers as its
// leader.
func raftAddressesOf(servers []nomad.Member) map[string]bool {
	addresses := make(map[string]bool, len(servers))
	for _, m := range servers {
		addresses[reach.RaftAddress(m)] = true
	}
	return addresses
}

// portOf returns the port of an agent's address.
func portOf(address string) uint16 {
	_, port, _ := surveyopts.SchemeAndPort(address)
	return port
}

// countPorts returns how many different ports the addresses have.
func countPorts(addresses []string) int {
	ports := map[uint16]bool{}
	for _, address := range addresses {
		ports[portOf(address)] = true
	}
	return len(ports)
}

// A listener is the part of an address that the servers of a cluster usually have in common.
type listener struct {
	scheme string
	port   uint16
}

func listenerOf(address string) listener {
	scheme, port, _ := surveyopts.SchemeAndPort(address)
	return listener{scheme, port}
}
