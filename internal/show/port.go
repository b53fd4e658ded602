package show

import "net"

// These are Nomad's default ports.
const (
	HTTPPort   = "4646"
	RPCPort    = "4647"
	GossipPort = "4648"
)

var portNames = map[string]string{HTTPPort: "HTTP", RPCPort: "RPC", GossipPort: "gossip"}

// WrongPort returns advice to append to an error, if an address of the form host:port has one of
// Nomad's default ports other than the wanted one. Otherwise it returns an empty string.
func WrongPort(address, want string) string {
	_, port, _ := net.SplitHostPort(address)
	if port == want || portNames[port] == "" {
		return ""
	}
	return "; " + port + " is Nomad's default " + portNames[port] + " port, but this address needs the " +
		portNames[want] + " port, which is " + want + " by default"
}
