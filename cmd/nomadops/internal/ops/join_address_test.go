package ops

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// setHosts resolves names from a table until the test ends. For any other name, the error differs in
// each lookup, as a real one does that names the local port of the query.
func setHosts(t *testing.T, hosts map[string]string) {
	usual := lookupHost
	t.Cleanup(func() { lookupHost = usual })
	lookups := 0
	lookupHost = func(_ context.Context, host string) ([]netip.Addr, error) {
		if ip, ok := hosts[host]; ok {
			return []netip.Addr{netip.MustParseAddr(ip)}, nil
		}
		lookups++
		return nil, &net.DNSError{Name: host, Err: fmt.Sprintf("query %d was refused", lookups)}
	}
}

// TestJoinAddresses joins a server that advertises 127.0.0.1, which is the address of one of this
// machine's interfaces. The agent reports that it can contact every address.
func TestJoinAddresses(t *testing.T) {
	const (
		noMember = "the server responds, but no member has this address; if it advertises another one, give that; " +
			"otherwise check whether another server, even a dead one, has the same name"
		noName = "cannot tell whether the server is a member, because this machine cannot resolve its name; " +
			"give its IP address, or use -expect without addresses"
	)
	setHosts(t, map[string]string{
		"own.test":        "127.0.1.1",
		"own-mapped.test": "::ffff:127.0.1.1", // The resolver can return an IPv4 address in this form.
		"other.test":      "127.0.0.2",
	})
	for name, test := range map[string]struct{ host, port, problem string }{
		"this machine's name on Debian":          {host: "own.test"},
		"that name with a mapped address":        {host: "own-mapped.test"},
		"that name with the port of no member":   {host: "own.test", port: "1", problem: noMember},
		"the address 127.0.1.1 itself":           {host: "127.0.1.1", problem: noMember},
		"a name for another loopback address":    {host: "other.test", problem: noMember},
		"an address that is not advertised":      {host: "127.0.0.2", problem: noMember},
		"a name that only the servers know":      {host: "internal.test", problem: noName},
		"the advertised address, mapped to IPv6": {host: "::FFFF:7F00:1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(2))
				agent := cluster.Agent("server-1")
				agent.Inject(nomadtest.Status(200, `{"num_joined":1}`), nomadtest.On("join"))
				_, port, err := net.SplitHostPort(cluster.Agent("server-2").SerfAddr())
				require.NoError(t, err)
				if test.port != "" {
					port = test.port
				}
				address := net.JoinHostPort(test.host, port)

				got := run(t, agent, "join", "-timeout", "5500ms", address)
				if test.problem == "" {
					assert.Zero(t, got.code, got.out)
					return
				}
				assert.Equal(t, 1, got.code)
				assert.Contains(t, got.out, "the join is incomplete\n  "+address+": "+test.problem+"\n\n")
				assert.Equal(t, "nomadops: not yet: "+address+": "+test.problem+"\n", got.log, "it is said once")
			})
		})
	}
}

// TestCheckMemberIPv6 writes the address of a member in several ways.
func TestCheckMemberIPv6(t *testing.T) {
	setHosts(t, nil)
	members := &nomad.Members{Members: []nomad.Member{
		{Name: "a.global", Addr: netip.MustParseAddr("2001:db8::a"), Port: 4648, Status: nomad.StatusAlive},
	}}
	for _, address := range []string{
		"[2001:db8::a]:4648",
		"[2001:DB8::A]:4648",
		"[2001:db8:0:0:0:0:0:a]:4648",
		"a.global/[2001:0db8:0000:0000:0000:0000:0000:000a]:4648",
		"[2001:DB8::A]",
		"2001:DB8::A",
	} {
		assert.NoError(t, checkMember(t.Context(), members, address), address)
	}
	for _, address := range []string{"[2001:DB8::B]:4648", "[2001:DB8::A]:4649"} {
		assert.ErrorContains(t, checkMember(t.Context(), members, address), "no member has this address", address)
	}
}
