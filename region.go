package nomad

import (
	"cmp"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// region is what an agent that sees a leader has said about its region.
type region struct {
	agent   *url.URL
	servers []string // their addresses, as they stand in Raft
	at      time.Time
	urls    []*url.URL // the agents that the Client can use: with WithDiscovery the servers, and always the given addresses
}

// regionAge is how long the servers of a region are remembered. While a program sends no requests, or only reads a stream, all of them may be replaced.
const regionAge = 10 * time.Minute

// hasAny reports whether one of some servers belongs to the region.
func (r *region) hasAny(servers []string) bool {
	return slices.ContainsFunc(servers, func(server string) bool { return slices.Contains(r.servers, server) })
}

// hasMember reports whether a discovered agent that names some servers belongs to the region. It is not enough that it names itself: so does a server of
// another cluster that has been given the same IP address.
func (r *region) hasMember(agent *url.URL, servers []string) bool {
	if len(r.servers) == 1 {
		return r.hasAny(servers)
	}
	isItself := func(server string) bool { return ipOf(server) == agent.Hostname() }
	return r.hasAny(slices.DeleteFunc(slices.Clone(servers), isItself))
}

// ipOf returns the IP address of a server in Raft, or "" if it has none.
func ipOf(server string) string {
	address, err := netip.ParseAddrPort(server)
	if err != nil {
		return ""
	}
	return address.Addr().String()
}

// urlsOf returns the addresses of some servers, and after them the other given addresses, which may belong to servers that are long gone. An agent keeps the URL
// that it has in former, because agents are compared by these pointers.
func (d *discovery) urlsOf(servers []string, given, former []*url.URL) []*url.URL {
	first := given[0]
	port := first.Port()
	if d.port != 0 {
		port = strconv.Itoa(d.port)
	}
	port = cmp.Or(port, map[string]string{"http": "80", "https": "443"}[first.Scheme])
	var urls []*url.URL
	add := func(agent *url.URL) {
		if !slices.Contains(urls, agent) {
			urls = append(urls, agent)
		}
	}
	for _, server := range servers {
		ip := ipOf(server)
		if ip == "" {
			continue
		}
		agent := &url.URL{Scheme: first.Scheme, Host: net.JoinHostPort(ip, port)}
		known := slices.Concat(given, former, urls)
		if i := slices.IndexFunc(known, func(u *url.URL) bool { return hostOf(u) == hostOf(agent) }); i >= 0 {
			agent = known[i]
		}
		add(agent)
	}
	for _, agent := range given {
		add(agent)
	}
	return urls
}

// withoutHeaders returns settings with which a request carries no password and no header of WithHeader.
func (s *settings) withoutHeaders() *settings {
	bare := *s
	bare.header = http.Header{"User-Agent": s.header["User-Agent"]}
	return &bare
}
