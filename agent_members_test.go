package nomad_test

import (
	"fmt"
	"net/netip"
	"reflect"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
)

// TestDiffMembers changes each field of a member.
func TestDiffMembers(t *testing.T) {
	typ := reflect.TypeFor[nomad.Member]()
	for i := range typ.NumField() {
		a, b := nomad.Member{}, nomad.Member{}
		want := typ.Field(i).Name
		switch field := reflect.ValueOf(&b).Elem().Field(i); {
		case want == "Tags":
			b.Tags, want = map[string]string{"build": ""}, "Tags.build"
		case want == "Addr":
			b.Addr = netip.MustParseAddr("10.0.0.1")
		case field.CanUint():
			field.SetUint(1)
		default:
			field.SetString("x")
		}
		assert.Equal(t, []string{want}, nomad.DiffMembers(a, b))
		assert.Equal(t, []string{want}, nomad.DiffMembers(b, a))
		assert.Empty(t, nomad.DiffMembers(b, b))
	}
	a, b := nomad.Member{Tags: map[string]string{"a": "1", "b": "1", "c": "1"}}, nomad.Member{Port: 1, Tags: map[string]string{"b": "2", "c": "1", "0": ""}}
	assert.Equal(t, []string{"Port", "Tags.0", "Tags.a", "Tags.b"}, nomad.DiffMembers(a, b))
}

func ExampleDiffMembers() {
	before := nomad.Member{Name: "server-1.global", Status: nomad.StatusFailed, Tags: map[string]string{"build": "2.0.4", "dc": "dc1"}}
	after := nomad.Member{Name: "server-1.global", Status: nomad.StatusAlive, Tags: map[string]string{"build": "2.0.5", "dc": "dc1"}}
	fmt.Println(nomad.DiffMembers(before, after))
	// Output: [Status Tags.build]
}

// TestIsLeader compares what Raft compares: the gossip address with the RPC port, whatever address the server advertises.
func TestIsLeader(t *testing.T) {
	m := nomad.Member{Addr: netip.MustParseAddr("10.0.0.1"), Port: 4648, Tags: map[string]string{"rpc_addr": "192.168.0.1", "port": "4647"}}
	assert.True(t, m.IsLeader("10.0.0.1:4647"))
	assert.False(t, m.IsLeader("192.168.0.1:4647"))
	assert.False(t, m.IsLeader("10.0.0.1:4648"))
	assert.False(t, nomad.Member{}.IsLeader(""))
	m.Addr = netip.MustParseAddr("fd00::1")
	assert.True(t, m.IsLeader("[fd00::1]:4647"))
	for status, want := range map[nomad.MemberStatus]bool{nomad.StatusAlive: true, nomad.StatusLeaving: true, nomad.StatusLeft: false, nomad.StatusFailed: false} {
		m.Status = status // the old name of a server that was renamed stays as failed or left, with the same address
		assert.Equal(t, want, m.IsLeader("[fd00::1]:4647"), status)
	}
}

func TestSerfAddr(t *testing.T) {
	assert.Equal(t, "[fd00::1]:4648", nomad.Member{Addr: netip.MustParseAddr("fd00::1"), Port: 4648}.SerfAddr().String())
	assert.False(t, nomad.Member{Port: 4648}.SerfAddr().IsValid())
}
