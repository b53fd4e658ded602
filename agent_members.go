package nomad

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"

	"github.com/nomad-go/nomad/internal/lenient"
	"github.com/nomad-go/nomad/internal/show"
)

// MemberStatus is the status of a member of the gossip pool, in Serf's words.
type MemberStatus string

// The statuses of members.
const (
	StatusNone    MemberStatus = "none"    // not a member; only Self of a client agent has it
	StatusAlive   MemberStatus = "alive"   // responds
	StatusLeaving MemberStatus = "leaving" // has announced that it leaves
	StatusLeft    MemberStatus = "left"    // has left, or ForceLeave has marked it as left
	StatusFailed  MemberStatus = "failed"  // has stopped responding
)

// Members is the list of servers in the gossip pool, as one agent sees it.
type Members struct {
	ServerName   string   // name of the server that responded, without its region
	ServerRegion string   // its region
	ServerDC     string   // its datacenter
	Members      []Member // in no fixed order; All returns them sorted
}

// All returns the members in the order of CompareMembers.
func (m *Members) All() iter.Seq[Member] {
	return slices.Values(slices.SortedFunc(slices.Values(m.Members), CompareMembers))
}

// String returns how many members there are and which server reports them.
func (m Members) String() string {
	return fmt.Sprintf("%d members, reported by %s", len(m.Members), show.Line(m.ServerName+"."+m.ServerRegion))
}

// MarshalJSON encodes the members as agents send them.
func (m Members) MarshalJSON() ([]byte, error) { type fields Members; return show.JSON(fields(m)) }

func (m *Members) check() error {
	if m.Members == nil {
		return errors.New("it has no list of Members")
	}
	for i := range m.Members {
		if m.Members[i].Name == "" {
			return fmt.Errorf("member %d has no name", i)
		}
	}
	return nil
}

// Member is a server of the gossip pool.
type Member struct {
	Name   string            // full name: the server and its region, such as server-1.global; unique in the pool
	Addr   netip.Addr        // gossip address; invalid for an agent that is no member
	Port   uint16            // gossip port
	Tags   map[string]string // properties; methods such as Region return the common ones
	Status MemberStatus

	// The lowest, highest and current version of the gossip protocol (Protocol…) and of Serf's own protocol (Delegate…).
	ProtocolMin, ProtocolMax, ProtocolCur uint8
	DelegateMin, DelegateMax, DelegateCur uint8
}

// Region returns the member's region, from the tag region.
func (m Member) Region() string { return m.Tags["region"] }

// Datacenter returns the member's datacenter, from the tag dc.
func (m Member) Datacenter() string { return m.Tags["dc"] }

// Version returns the version of Nomad that the member runs, such as 2.0.5, from the tag build.
func (m Member) Version() string { return m.Tags["build"] }

// Build is the former name of Version.
//
// Deprecated: use [Member.Version].
func (m Member) Build() string { return m.Version() }

// ID returns the member's server ID, which is also its ID in Raft, from the tag id.
func (m Member) ID() string { return m.Tags["id"] }

// SerfAddr returns the member's gossip address, as Agent.Join takes it.
func (m Member) SerfAddr() netip.AddrPort {
	if !m.Addr.IsValid() {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(m.Addr, m.Port)
}

// RPCAddr returns the RPC address that the member advertises, as Agent.UpdateServers takes it. It is invalid if the member does not
// advertise one.
func (m Member) RPCAddr() netip.AddrPort {
	addr, err := netip.ParseAddrPort(net.JoinHostPort(m.Tags["rpc_addr"], m.Tags["port"]))
	if err != nil {
		return netip.AddrPort{}
	}
	return addr
}

// IsLeader reports whether the member is the leader, whose address Status.Leader returned. That address is not the member's RPCAddr: Raft
// combines the gossip address with the RPC port.
func (m Member) IsLeader(leader string) bool {
	isGone := m.Status == StatusFailed || m.Status == StatusLeft // such as the old name of a server that was renamed
	return !isGone && m.Addr.IsValid() && leader == net.JoinHostPort(m.Addr.String(), m.Tags["port"])
}

// String returns the member's name and status, such as "server-1.global (alive)".
func (m Member) String() string { return show.Line(m.Name + " (" + string(m.Status) + ")") }

// MarshalJSON encodes the member as agents send it. An address or tags that are missing are null.
func (m Member) MarshalJSON() ([]byte, error) {
	type fields Member
	var addr *netip.Addr
	if m.Addr.IsValid() {
		addr = &m.Addr
	}
	return json.Marshal(struct {
		Name string
		Addr *netip.Addr
		fields
	}{m.Name, addr, fields(m)})
}

// CompareMembers orders members by region, name, address and ID, for slices.SortFunc.
func CompareMembers(a, b Member) int {
	return cmp.Or(
		strings.Compare(a.Region(), b.Region()),
		strings.Compare(a.Name, b.Name),
		a.Addr.Compare(b.Addr),
		cmp.Compare(a.Port, b.Port),
		strings.Compare(a.ID(), b.ID()),
	)
}

// DiffMembers returns the names of the fields that differ between two members, such as "Status". Tags come last, with names such as
// "Tags.build". If the members are equal, the list is empty.
func DiffMembers(a, b Member) []string {
	var fields, tags []string
	for _, field := range [...]struct {
		name string
		same bool
	}{
		{"Name", a.Name == b.Name},
		{"Addr", a.Addr == b.Addr},
		{"Port", a.Port == b.Port},
		{"Status", a.Status == b.Status},
		{"ProtocolMin", a.ProtocolMin == b.ProtocolMin},
		{"ProtocolMax", a.ProtocolMax == b.ProtocolMax},
		{"ProtocolCur", a.ProtocolCur == b.ProtocolCur},
		{"DelegateMin", a.DelegateMin == b.DelegateMin},
		{"DelegateMax", a.DelegateMax == b.DelegateMax},
		{"DelegateCur", a.DelegateCur == b.DelegateCur},
	} {
		if !field.same {
			fields = append(fields, field.name)
		}
	}
	for tag, value := range a.Tags {
		if other, ok := b.Tags[tag]; !ok || other != value {
			tags = append(tags, "Tags."+tag)
		}
	}
	for tag := range b.Tags {
		if _, ok := a.Tags[tag]; !ok {
			tags = append(tags, "Tags."+tag)
		}
	}
	slices.Sort(tags)
	return append(fields, tags...)
}

var membersEndpoint = &endpoint{name: "Members", method: http.MethodGet, path: "/v1/agent/members", acl: "node:read",
	limit: DefaultMaxResponseSize, decode: decodeMembers}

// decodeMembers decodes the only document that grows with the cluster.
func decodeMembers(body []byte, out any) error {
	if n := bytes.Count(body, []byte(`"Tags"`)); n > 0 {
		out.(*Members).Members = make([]Member, 0, min(n, len(body)/64))
	}
	return lenient.Decode(body, out, withTags)
}

var withTags = jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(lenient.DecodeTexts))

// Members returns the servers of all regions in the gossip pool, as the agent sees them. A client agent asks a server.
//
// Failed servers stay in the list for 72 hours, and servers that have left for 24 hours. Before Nomad 2.0, Autopilot marks a failed server
// as left within seconds.
//
// The call goes to the agent in use, and fails over to another one.
//
// It requires the ACL capability node:read.
//
// Endpoint: GET /v1/agent/members
func (a *Agent) Members(ctx context.Context) (*Members, error) {
	return get[Members](ctx, a.client, a.client.newRequest(membersEndpoint, nil))
}
