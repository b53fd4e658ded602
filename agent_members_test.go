package nomad_test

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
)

func TestReplacement(t *testing.T) {
	type server struct{ id, ip, port string }
	member := func(name string, status nomad.MemberStatus, s server) nomad.Member {
		// All members advertise the same RPC address, which Raft does not use.
		tags := map[string]string{"region": "global", "id": s.id, "port": s.port, "rpc_addr": "192.0.2.9"}
		m := nomad.Member{Name: name, Status: status, Port: 4648, Tags: tags}
		if s.ip != "" {
			m.Addr = netip.MustParseAddr(s.ip)
		}
		return m
	}
	usual := server{"a", "192.0.2.1", "4647"}

	for name, test := range map[string]struct {
		old, other server
		want       bool
	}{
		"same ID":                  {usual, server{"a", "192.0.2.2", "5647"}, true},
		"same Raft address":        {usual, server{"b", "192.0.2.1", "4647"}, true},
		"same IPv6 Raft address":   {server{"a", "fd00::1", "4647"}, server{"b", "fd00::1", "4647"}, true},
		"same ID without address":  {server{id: "a"}, server{id: "a"}, true},
		"same address without ID":  {server{"", "192.0.2.1", "4647"}, usual, true},
		"only the same IP address": {usual, server{"b", "192.0.2.1", "5647"}, false},
		"only the same port":       {usual, server{"b", "192.0.2.2", "4647"}, false},
		"missing IDs":              {server{"", "192.0.2.1", "4647"}, server{"", "192.0.2.2", "4647"}, false},
		"missing ports":            {server{"a", "192.0.2.1", ""}, server{"b", "192.0.2.1", ""}, false},
		"missing IP addresses":     {server{"a", "", "4647"}, server{"b", "", "4647"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			old := member("old.global", nomad.StatusFailed, test.old)
			other := member("other.global", nomad.StatusAlive, test.other)
			members := nomad.Members{Members: []nomad.Member{old, other}}
			got, ok := members.Replacement(old)
			assert.Equal(t, test.want, ok)
			if test.want {
				assert.Equal(t, other, got)
			} else {
				assert.Zero(t, got)
			}
		})
	}

	t.Run("only another live member of the region counts", func(t *testing.T) {
		old := member("old.global", nomad.StatusLeft, usual)
		foreign := member("other.eu", nomad.StatusAlive, usual)
		foreign.Tags["region"] = "eu"
		members := nomad.Members{Members: []nomad.Member{
			foreign,
			member("old.global", nomad.StatusAlive, usual),
			member("failed.global", nomad.StatusFailed, usual),
			member("leaving.global", nomad.StatusLeaving, usual),
			member("left.global", nomad.StatusLeft, usual),
		}}
		got, ok := members.Replacement(old)
		assert.False(t, ok, got)

		members.Members = append(members.Members,
			member("z.global", nomad.StatusAlive, usual),
			member("y.global", nomad.StatusAlive, usual))
		got, _ = members.Replacement(old)
		assert.Equal(t, "y.global", got.Name)
	})
}
