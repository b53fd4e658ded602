package ops

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

// agent returns the client of the agent that sees most servers alive: one that is cut off sees only itself, and one that has
// just started can refuse a valid token. It keeps what is wrong with the others, and which server each of them is. They have
// little time, because there are others.
func (c *call) agent(ctx context.Context) *nomad.Client {
	limit := min(2*time.Second, c.Duration("timeout")/5)
	if end, ends := ctx.Deadline(); ends {
		limit = min(limit, max(time.Until(end)/5, 200*time.Millisecond))
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	views, selves, errs := make([]*nomad.Members, len(c.clients)), make([]*nomad.Self, len(c.clients)), make([]error, len(c.clients))
	each(len(c.clients), func(i int) {
		views[i], errs[i] = c.clients[i].Agent.Members(limited)
		if other := (x509.HostnameError{}); errors.As(errs[i], &other) { // the certificate of a server of another region
			name := slices.IndexFunc(other.Certificate.DNSNames, func(name string) bool { return strings.HasPrefix(name, "server.") })
			if name >= 0 {
				c.clients[i], _ = c.clients[i].With(nomad.WithServerName(other.Certificate.DNSNames[name]))
				views[i], errs[i] = c.clients[i].Agent.Members(limited)
			}
		}
		if errs[i] == nil && len(c.clients) > 1 {
			selves[i], _ = c.clients[i].Agent.Self(limited)
		}
	})
	best, most := c.clients[0], 0
	c.pool, c.failed, c.known, c.silent = nil, map[string]string{}, map[string]string{}, map[string][]string{}
	for i, client := range c.clients {
		if errors.Is(errs[i], context.DeadlineExceeded) {
			errs[i] = errors.New("no response")
		}
		if errs[i] != nil {
			c.failed[client.Address()] = brief(errs[i])
			if at, err := url.Parse(client.Address()); err == nil {
				ips, _ := net.DefaultResolver.LookupHost(ctx, at.Hostname()) // no request if it is an IP address
				for _, ip := range ips {
					c.silent[ip] = append(c.silent[ip], client.Address())
				}
			}
		} else if sees := alive(views[i]); sees > most {
			best, most, c.pool = client, sees, views[i].Members
		}
		if selves[i] != nil {
			c.known[selves[i].Member.Name] = client.Address()
		}
	}
	if most == 0 { // The first one will say what is wrong.
		c.failed = nil
	}
	return best
}

// address returns the HTTP address of a server. Agents know only where servers gossip, so each agent at -address was asked who
// it is. One that does not respond stands for a server at its IP address that no other one is.
func (c *call) address(m nomad.Member) string {
	if c.demo != nil {
		return c.demo.Agent(m.Name).URL()
	}
	ip := m.Addr.String()
	if c.known[m.Name] == "" && len(c.silent[ip]) > 0 {
		c.known[m.Name], c.silent[ip] = c.silent[ip][0], c.silent[ip][1:]
	}
	scheme, host, _ := strings.Cut(c.clients[0].Address(), "://")
	port, _ := strconv.ParseUint(host[strings.LastIndex(host, ":")+1:], 10, 16) // none in the address of a proxy or a socket
	guess := survey.HTTPAddress
	if scheme == "https" || c.Bool("https") {
		guess = survey.HTTPSAddress
	}
	return cmp.Or(c.known[m.Name], guess(cmp.Or(c.Uint16("port"), uint16(port), 4646))(m))
}

// failures returns a line for each problem of agents that no region has. An agent in another region than the one at -region is no problem.
func (c *call) failures() []string {
	for _, m := range c.pool {
		if c.elsewhere(m) {
			delete(c.failed, c.address(m))
		}
	}
	addresses := map[string][]string{}
	for address, problem := range c.failed {
		addresses[problem] = append(addresses[problem], address)
	}
	return lines(addresses, ": ")
}

func (c *call) routes(ctx context.Context, agent *nomad.Client, names, ids []string) (*nomad.Members, []route, error) {
	for i, client := range c.clients {
		if size := c.Int("max-size"); size > 0 {
			c.clients[i], _ = client.With(nomad.WithMaxResponseSize(int64(size) << 20))
		}
	}
	cluster, err := c.lookFor(ctx, names)
	if err != nil {
		return nil, nil, err
	}
	routes, err := c.routesIn(ctx, cluster, names, ids)
	if routes == nil && err != nil {
		return nil, nil, err
	}
	for i, r := range routes {
		if r.why != nil || r.address == "" {
			routes[i].client, _ = agent.With(nomad.WithRegion(r.region))
		}
	}
	return &nomad.Members{Members: slices.DeleteFunc(cluster.Report.Members, c.elsewhere)}, routes, err
}
