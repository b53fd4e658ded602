package maintain_test

import (
	"cmp"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"

	"github.com/nomad-go/nomad/nomadtest"
)

const (
	balancerIP = "10.0.0.200"
	firstName  = "localhost" // firstName is a name of 10.0.0.1 that needs no name server.
)

// A network gives each agent an IP address of its own and Nomad's default ports, so that discovery and the guessed
// addresses work as they do on real machines. It calls the agents directly, and opens no connection.
type network struct {
	end   <-chan struct{}
	hangs bool // hangs makes an address without an agent act as a machine that is off, and not refuse connections.

	mu       sync.Mutex
	machines map[string]*nomadtest.Agent // by IP address
	outside  map[string]string           // outside has the address for each RPC and gossip address of nomadtest.
	members  map[string]string           // members has the lists that were translated before.
	backends []*nomadtest.Agent
	turn     int
}

func newNetwork(end <-chan struct{}) *network {
	return &network{end: end, machines: map[string]*nomadtest.Agent{}, outside: map[string]string{}, members: map[string]string{}}
}

// plug starts an agent at an IP address. No response is translated in between.
func (n *network) plug(ip string, start func() *nomadtest.Agent) *nomadtest.Agent {
	n.mu.Lock()
	defer n.mu.Unlock()
	a := start()
	n.machines[ip] = a
	n.outside[a.RPCAddr()] = ip + ":4647"
	n.outside[a.SerfAddr()] = ip + ":4648"
	if a.ServerID() != "" && strings.HasSuffix(a.MemberName(), ".global") {
		n.backends = append(n.backends, a)
	}
	return a
}

func (n *network) ipOf(a *nomadtest.Agent) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.TrimSuffix(n.outside[a.RPCAddr()], ":4647")
}

// at returns the agent that runs at an IP address, or nil. The load balancer takes the healthy servers in turn.
func (n *network) at(ip string) *nomadtest.Agent {
	n.mu.Lock()
	defer n.mu.Unlock()
	for i := 0; ip == balancerIP && i < len(n.backends); i++ {
		n.turn++
		if a := n.backends[n.turn%len(n.backends)]; a.Running() && len(peersOf(a)) > 1 {
			return a
		}
	}
	if a := n.machines[ip]; a != nil && a.Running() {
		return a
	}
	return nil
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	a := n.at(strings.Replace(r.URL.Hostname(), firstName, "10.0.0.1", 1))
	if a == nil && n.hangs {
		select {
		case <-r.Context().Done():
		case <-n.end:
		}
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: cmp.Or(r.Context().Err(), os.ErrDeadlineExceeded)}
	}
	if a == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	inner := r.Clone(r.Context())
	inner.Body = cmp.Or[io.ReadCloser](r.Body, http.NoBody)
	if query := r.URL.Query(); query.Has("address") {
		for i, address := range query["address"] {
			if target := n.at(strings.TrimSuffix(address, ":4648")); target != nil {
				query["address"][i] = target.SerfAddr()
			}
		}
		inner.URL.RawQuery = query.Encode()
	}
	recorder := serve(a, inner)
	if recorder == nil {
		return nil, &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", syscall.ECONNRESET)}
	}
	recorder.Header().Del("Content-Length")
	body := n.translate(r.URL.Path, recorder.Body.String())
	return &http.Response{
		StatusCode: recorder.Code, Header: recorder.Header(), Request: r,
		Body: io.NopCloser(strings.NewReader(body)), ContentLength: int64(len(body)),
	}, nil
}

var insideAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// translate replaces the addresses of nomadtest in a response.
func (n *network) translate(path, body string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if path != "/v1/agent/members" || !strings.HasPrefix(body, "{") {
		return insideAddress.ReplaceAllStringFunc(body, func(address string) string { return cmp.Or(n.outside[address], address) })
	}
	if n.members[body] == "" {
		var list map[string]any
		json.Unmarshal([]byte(body), &list)
		for _, entry := range list["Members"].([]any) {
			m := entry.(map[string]any)
			tags := m["Tags"].(map[string]any)
			ip := strings.TrimSuffix(n.outside["127.0.0.1:"+tags["port"].(string)], ":4647")
			m["Addr"], m["Port"], tags["rpc_addr"], tags["port"] = ip, 4648, ip, "4647"
		}
		text, _ := json.Marshal(list)
		n.members[body] = string(text)
	}
	return n.members[body]
}
