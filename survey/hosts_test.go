package survey_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// hosts gives the agents of nomadtest, which share one IP address, an address each. The nth agent
// gossips at 192.0.2.n.
type hosts struct {
	cluster *nomadtest.Cluster

	// routes chooses the agent for each request to a host:port. Other addresses refuse connections.
	routes map[string]func(*http.Request) *nomadtest.Agent
}

// newHosts returns hosts whose agents serve HTTP at the given port.
func newHosts(cluster *nomadtest.Cluster, port int) *hosts {
	h := &hosts{cluster: cluster, routes: map[string]func(*http.Request) *nomadtest.Agent{}}
	for i, agent := range cluster.Agents() {
		h.routes[fmt.Sprintf("192.0.2.%d:%d", i+1, port)] = func(*http.Request) *nomadtest.Agent { return agent }
	}
	return h
}

// client returns a Client whose requests reach only the routes.
func (h *hosts) client(t *testing.T, opts ...nomad.Option) *nomad.Client {
	client, err := nomad.NewClient(append(opts, nomad.WithTransport(h.wrap))...)
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func (h *hosts) wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripper(func(req *http.Request) (*http.Response, error) {
		route := h.routes[req.URL.Host]
		if route == nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
		}
		req = req.Clone(req.Context())
		req.URL.Host = strings.TrimPrefix(route(req).URL(), "http://")
		res, err := next.RoundTrip(req)
		if err != nil {
			return nil, err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			return nil, err
		}
		res.Body = io.NopCloser(strings.NewReader(h.rewrite(string(body))))
		res.ContentLength = -1
		return res, nil
	})
}

// rewrite replaces the IP addresses in a list of members and in the addresses of Raft.
func (h *hosts) rewrite(body string) string {
	var members nomad.Members
	isList := json.Unmarshal([]byte(body), &members) == nil && len(members.Members) > 0
	for i, agent := range h.cluster.Agents() {
		ip := netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})
		if rpc, err := netip.ParseAddrPort(agent.RPCAddr()); err == nil {
			body = strings.ReplaceAll(body, rpc.String(), netip.AddrPortFrom(ip, rpc.Port()).String())
		}
		for j, m := range members.Members {
			if m.Name == agent.MemberName() {
				members.Members[j].Addr = ip
				members.Members[j].Tags["rpc_addr"] = ip.String()
			}
		}
	}
	if !isList {
		return body
	}
	list, _ := json.Marshal(members)
	return string(list)
}
