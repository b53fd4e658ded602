package reach

import (
	"fmt"
	"net"
	"strconv"

	"github.com/nomad-go/nomad"
)

// ResponderName returns the full name of the server that has sent a list of members.
func ResponderName(members *nomad.Members) string {
	return members.ServerName + "." + members.ServerRegion
}

// RaftAddress returns the address by which Raft knows a member. It combines the gossip IP address with
// the RPC port, and so can differ from the member's RPCAddr.
func RaftAddress(m nomad.Member) string { return net.JoinHostPort(m.Addr.String(), m.Tags["port"]) }

// BootstrapExpect returns the highest bootstrap_expect setting of some members, or 0 if none has one.
func BootstrapExpect(members ...nomad.Member) int {
	highest := 0
	for _, m := range members {
		n, _ := strconv.Atoi(m.Tags["expect"])
		highest = max(highest, n)
	}
	return highest
}

// WhyLacking returns an error if an address at which nothing responds may be that of a server which is
// still to come, and nil if it can only be that of one which is gone.
//
// region has the members of the region in question. addresses counts the Client's addresses that may
// be those of servers, and servers counts the members of the regions in which one of them responds.
// Dead members count in both.
func WhyLacking(region []nomad.Member, servers, addresses int) error {
	const advice = "start the missing server, or leave out an address that is gone for good"
	if servers < addresses {
		return fmt.Errorf("there are fewer servers (%d) than addresses (%d); %s", servers, addresses, advice)
	}
	if expected := BootstrapExpect(region...); len(region) < expected {
		return fmt.Errorf("there are fewer servers (%d) than bootstrap_expect asks for (%d); %s", len(region), expected, advice)
	}
	return nil
}
