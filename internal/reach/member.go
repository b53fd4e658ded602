package reach

import (
	"net"

	"github.com/nomad-go/nomad"
)

// ResponderName returns the full name of the server that has sent a list of members.
func ResponderName(members *nomad.Members) string {
	return members.ServerName + "." + members.ServerRegion
}

// RaftAddress returns the address by which Raft knows a member. It combines the gossip IP address with
// the RPC port, and so can differ from the member's RPCAddr.
func RaftAddress(m nomad.Member) string { return net.JoinHostPort(m.Addr.String(), m.Tags["port"]) }
