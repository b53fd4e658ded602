package maintain

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// setHosts resolves names from a table until the test ends. For any other name, the error differs in
// each lookup, as a real one does that names the local port of the query.
func setHosts(t *testing.T, hosts map[string]string) {
	usual := reach.LookupHost
	t.Cleanup(func() { reach.LookupHost = usual })
	lookups := 0
	reach.LookupHost = func(_ context.Context, host string) ([]netip.Addr, error) {
		var ips []netip.Addr
		for ip := range strings.FieldsSeq(hosts[host]) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
		if ips != nil {
			return ips, nil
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
		noName = "cannot tell whether the server is a member, because this machine cannot resolve its name; give its IP address"
	)
	setHosts(t, map[string]string{
		"own.test":        "127.0.1.1",
		"own-mapped.test": "::ffff:127.0.1.1", // The resolver can return an IPv4 address in this form.
		"other.test":      "127.0.0.2",
		"two.test":        "127.0.0.1 127.0.0.2",
		"dual.test":       "::1 127.0.0.1",
	})
	for name, test := range map[string]struct{ host, port, problem string }{
		"this machine's name on Debian":          {host: "own.test"},
		"that name with a mapped address":        {host: "own-mapped.test"},
		"that name with the port of no member":   {host: "own.test", port: "1", problem: noMember},
		"the address 127.0.1.1 itself":           {host: "127.0.1.1", problem: noMember},
		"a name for another loopback address":    {host: "other.test", problem: noMember},
		"an address that is not advertised":      {host: "127.0.0.2", problem: noMember},
		"a name that only the servers know":      {host: "internal.test", problem: noName},
		"a name with an IPv6 address too":        {host: "dual.test"},
		"a name with an address of no member":    {host: "two.test", problem: "its address 127.0.0.2 is not that of an alive member"},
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

				ctx, cancel := context.WithTimeout(t.Context(), 5500*time.Millisecond)
				defer cancel()
				var reasons []string
				onWait := survey.WithOnWait(func(reason error) { reasons = append(reasons, reason.Error()) })
				nowhere := survey.WithAddress(func(nomad.Member) string { return "" })
				err = Join(ctx, agent.Client(), []string{address}, onWait, nowhere, WithUncheckedJoins())
				if test.problem == "" {
					assert.NoError(t, err)
					return
				}
				assert.EqualError(t, err, "timed out: "+address+": "+test.problem)
				assert.Equal(t, []string{address + ": " + test.problem}, reasons, "it is said once")
			})
		})
	}
}

func TestJoinOfUnknownNameIsNotChecked(t *testing.T) {
	setHosts(t, nil)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := Join(ctx, nomadtest.New(t).Client("server-1"), []string{"internal.test"})
		assert.ErrorIs(t, err, survey.ErrNotChecked)
		assert.ErrorContains(t, err, "this machine cannot resolve its name")
	})
}

// TestCheckMemberIPv6 writes the address of a member in several ways.
func TestCheckMemberIPv6(t *testing.T) {
	setHosts(t, nil)
	members := &nomad.Members{Members: []nomad.Member{
		{Name: "a.global", Addr: netip.MustParseAddr("2001:db8::a"), Port: 4648, Status: nomad.StatusAlive},
	}}
	f := &facts{maker: &answer{members: members}}
	for _, address := range []string{
		"[2001:db8::a]:4648",
		"[2001:DB8::A]:4648",
		"[2001:db8:0:0:0:0:0:a]:4648",
		"a.global/[2001:0db8:0000:0000:0000:0000:0000:000a]:4648",
		"[2001:DB8::A]",
		"2001:DB8::A",
	} {
		assert.NoError(t, f.checkMember(resolve(t.Context(), address, time.Second)[0]), address)
	}
	for _, address := range []string{"[2001:DB8::B]:4648", "[2001:DB8::A]:4649"} {
		assert.ErrorContains(t, f.checkMember(resolve(t.Context(), address, time.Second)[0]), "no member has this address", address)
	}
}
