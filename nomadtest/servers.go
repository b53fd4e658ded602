package nomadtest

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// upstream returns the first server in a client's list that it can connect to, or nil.
func (a *machine) upstream() *machine {
	if a.server {
		return a
	}
	for _, address := range a.servers {
		if other := registry[address]; other != nil && other.server && a.reaches(other) {
			return other
		}
	}
	return nil
}

// registerClients notes which clients have registered with a server. It is called before a server can be lost.
func registerClients() {
	for _, a := range registry {
		a.hasRegistered = a.hasRegistered || a.client && a.running && a.upstream() != nil
	}
}

// worksFor reports whether a client is connected to a server of the pool.
func (a *machine) isConnectedTo(p *pool) bool {
	server := a.upstream()
	return server != nil && server.pool == p
}

// firstHeartbeat is the time of the first heartbeat of an agent in both modes with real delays.
const firstHeartbeat = 15 * time.Second

// registered reports whether a client has had its first heartbeat.
func (a *machine) hadFirstHeartbeat() bool {
	return !a.server || !a.realDelays || time.Since(a.started) > firstHeartbeat
}

// heartbeatInterval is the interval at which a client renews its list of servers.
const heartbeatInterval = 15 * time.Second

// now returns the agent's time.
func (a *machine) now() time.Time { return time.Now().Add(a.clockOffset) }

// heartbeat renews a client's list of servers if the heartbeat is due.
//
// Without real delays it is also due when the list has changed. A region without a leader sends no list. Before its
// first heartbeat, an agent in both modes has its own address twice: from the configuration and from its server.
func (a *machine) heartbeat() {
	if !a.client || !a.running {
		return
	}
	if !a.hadFirstHeartbeat() {
		a.servers = []string{a.rpcAddr(), a.rpcAddr()}
		return
	}
	server := a.upstream()
	if server == nil || server.pool.leader(server.region) == nil {
		return
	}
	var renewed []string
	for _, other := range server.pool.aliveServers(server.region) {
		renewed = append(renewed, other.rpcAddr())
	}
	now := a.now()
	due := !now.Before(a.nextHeartbeat)
	if !a.realDelays && !a.strictHeartbeat {
		due = due || !slices.Equal(renewed, a.learned)
	}
	if due {
		a.servers = renewed
		a.learned = renewed
		a.nextHeartbeat = now.Add(heartbeatInterval)
	}
}

// setServers replaces a client's list of servers by the reachable servers at addresses. It returns an error if none is
// reachable.
func (a *machine) setServers(addresses []string) error {
	var reachable, problems []string
	for _, address := range addresses {
		host, port, err := net.SplitHostPort(address)
		if err != nil && strings.Contains(err.Error(), "missing port") {
			host = address
			port = "4647"
			err = nil
		}
		if err != nil {
			problems = append(problems, err.Error())
			continue
		}
		if n, err := strconv.Atoi(port); err != nil {
			problems = append(problems, fmt.Sprintf("lookup tcp/%s: unknown port", port))
			continue
		} else if n < 0 || n > 65535 {
			problems = append(problems, fmt.Sprintf("address %s: invalid port", port))
			continue
		}
		if host == "localhost" {
			host = "127.0.0.1"
		}
		resolved := net.JoinHostPort(host, port)
		switch other := registry[resolved]; {
		case host != "" && net.ParseIP(host) == nil:
			problems = append(problems, noSuchHost(host))
		case other != nil && other.server && a.reaches(other) && resolved == other.serfAddr():
			problems = append(problems, fmt.Sprintf("Server at address %s failed ping: rpc error: EOF", resolved))
		case other == nil || !other.server || !a.reaches(other) || resolved != other.rpcAddr():
			problems = append(problems, fmt.Sprintf("Server at address %s failed ping: rpc error: failed to get conn: "+
				"dial tcp %s: connect: connection refused", resolved, resolved))
		default:
			reachable = append(reachable, resolved)
		}
	}
	if len(reachable) == 0 {
		return multiError(problems)
	}
	a.heartbeat() // so that it does not replace the new list before the next heartbeat
	a.servers = reachable
	return nil
}

// join merges a server's pool with the pools of the servers at addresses. It returns the number of servers that it joined,
// and the agent's message if there are none.
func (a *machine) join(addresses []string) (joined int, problem string) {
	var problems []string
	for _, address := range addresses {
		verb := "failed"
		if !a.atLeast(1, 11, 2) {
			verb = "Failed"
		}
		resolved, err := a.resolveSerf(address)
		if err != nil {
			problems = append(problems, fmt.Sprintf("%s to resolve %s: %s", verb, address, err))
			continue
		}
		other := registry[resolved]
		if other != nil && other.server && other.pool == nil {
			other = nil
		}
		switch {
		case other != nil && a.reaches(other) && resolved == other.rpcAddr():
			problems = append(problems, fmt.Sprintf("%s to join %s: read tcp 127.0.0.1:50000->%s: read: connection reset by peer",
				verb, resolved, resolved))
		case other == nil || !other.server || !a.reaches(other) || resolved != other.serfAddr():
			problems = append(problems, fmt.Sprintf("%s to join %s: dial tcp %s: connect: connection refused", verb, resolved, resolved))
		case !a.pool.keyring.shares(other.pool.keyring):
			problems = append(problems, fmt.Sprintf("%s to join %s: %s", verb, resolved, keyMismatch(a.pool.keyring, other.pool.keyring)))
		case a.pool.conflict(other.pool) != "":
			// Not Nomad's message: of two real servers with one name, one would be isolated.
			problems = append(problems, fmt.Sprintf("%s to join %s: both pools have a server %s", verb, resolved, a.pool.conflict(other.pool)))
		default:
			joined++
			mergePools(other.pool, a.pool)
		}
	}
	if joined == 0 {
		return 0, multiError(problems).Error()
	}
	if m := a.member(); m != nil && m.isRunning() {
		m.status = alive // a join refutes the status leaving
	}
	return joined, ""
}

// mismatch returns the error message of a server that cannot decrypt another server's gossip.
func keyMismatch(mine, theirs keyring) string {
	switch {
	case theirs.primary == "":
		return "encryption is configured but remote state is not encrypted"
	case mine.primary == "":
		return "remote state is encrypted and encryption is not configured"
	default:
		return "no installed keys could decrypt the message"
	}
}

// resolveSerf returns the host:port for an address of join.
//
// The address may have the form NAME/ADDRESS; the name is ignored. The default port is the agent's own.
func (a *machine) resolveSerf(address string) (string, error) {
	if name, rest, ok := strings.Cut(address, "/"); ok {
		if name == "" {
			return "", errors.New("empty node name provided")
		}
		address = rest
	}
	hasPort := strings.Count(address, ":") == 1
	if strings.LastIndex(address, "[") == 0 {
		hasPort = strings.LastIndex(address, ":") > strings.LastIndex(address, "]")
	}
	if !hasPort {
		address = net.JoinHostPort(strings.Trim(address, "[]"), strconv.Itoa(a.serf))
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", err
	}
	switch {
	case host == "localhost":
		host = "127.0.0.1"
	case net.ParseIP(host) == nil:
		return "", errors.New(noSuchHost(host))
	}
	return net.JoinHostPort(host, port), nil
}

// noSuchHost returns the message of a resolver for an unknown name.
//
// Names are never looked up. The message for an invalid name does not include a DNS server.
func noSuchHost(host string) string {
	if !domainName.MatchString(host) {
		return fmt.Sprintf("lookup %s: no such host", host)
	}
	return fmt.Sprintf("lookup %s on 192.0.2.53:53: no such host", host)
}

var domainName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// multiError formats several errors as Nomad's agents do, one a line.
type multiError []string

func (e multiError) Error() string {
	plural := "s"
	if len(e) == 1 {
		plural = ""
	}
	return fmt.Sprintf("%d error%s occurred:\n\t* %s\n\n", len(e), plural, strings.Join(e, "\n\t* "))
}

// nodes returns the nodes of a region, by ID. Stopped nodes remain in the list.
func (p *pool) nodes(region string) []node {
	r := p.raft(region)
	for _, a := range registry {
		if _, known := r.nodes[a]; !known && a.client && a.running && a.region == region && a.isConnectedTo(p) {
			r.nodes[a] = node{machine: a}
		}
	}
	nodes := slices.SortedFunc(maps.Values(r.nodes), func(a, b node) int { return cmp.Compare(a.machine.node, b.machine.node) })
	for i, n := range nodes {
		status := "down"
		if n.running && n.isConnectedTo(p) {
			status = "ready"
		}
		if n.status != status || n.runContext != n.machine.runContext {
			r.index++
			n.status = status
			n.runContext = n.machine.runContext
			n.create = cmp.Or(n.create, r.index)
			n.modify = r.index
			nodes[i] = n
			r.nodes[n.machine] = n
		}
	}
	return nodes
}

// lastChange returns the index of a response about nodes.
func maxModifyIndex(nodes []node) (index int) {
	for _, n := range nodes {
		index = max(index, n.modify)
	}
	return index
}
