package maintain_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

const lookupHasFailed = "the lookup of that name has failed"

var (
	errNoSuchHost = &net.DNSError{Err: "no such host", IsNotFound: true}
	errNameServer = &net.DNSError{Err: "server misbehaving", IsTemporary: true}
)

// failLookups makes those of Join's own lookups fail for whose number, from 1 up, fails returns true.
func failLookups(t *testing.T, err error, fails func(n int32) bool) {
	usual := reach.LookupHost
	t.Cleanup(func() { reach.LookupHost = usual })
	var lookups atomic.Int32
	reach.LookupHost = func(ctx context.Context, host string) ([]netip.Addr, error) {
		if fails(lookups.Add(1)) {
			return nil, err
		}
		return usual(ctx, host)
	}
}

func everyLookup(int32) bool { return true }

// The name's last record is a stopped server with data, and its lookups fail although a dial succeeds.
func TestJoinWaitsAfterFailedLookup(t *testing.T) {
	for _, test := range []struct {
		name  string
		err   error
		fails func(n int32) bool
	}{
		{"the name is denied later on", errNoSuchHost, func(n int32) bool { return n > 1 }},
		{"the name server fails", errNameServer, everyLookup},
	} {
		inLab(t, test.name, func(l lab) {
			fresh := l.empties(3)
			l.old.Stop()
			client := l.behindName(append(fresh, l.old)...)
			failLookups(l.t, test.err, test.fails)
			l.requireRefused(l.join(client, l.urls(), fresh...), survey.ErrNotChecked, lookupHasFailed)
		})
	}
}

// Join's very first lookup is denied, so only the lookup of a real connection shows that the name exists.
func TestJoinWaitsForNameThatItsConnectionResolves(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1))
	l := lab{Cluster: cluster, t: t}
	fresh := l.empties(3, nomadtest.Region("eu"))
	client := fresh[0].Client(nomad.WithAddress(strings.Replace(fresh[0].URL(), "127.0.0.1", "localhost", 1)))
	failLookups(t, errNoSuchHost, everyLookup)
	ctx, cancel := context.WithCancel(within(t, time.Minute))
	defer cancel()
	untilReason := survey.WithOnWait(func(reason error) {
		if strings.Contains(reason.Error(), lookupHasFailed) {
			cancel()
		}
	})
	err := maintain.Join(ctx, client, []string{fresh[1].SerfAddr(), fresh[2].SerfAddr()}, l.urls(), untilReason)
	l.requireRefused(err, survey.ErrNotChecked, lookupHasFailed)
}

func TestJoinOutlastsFailedLookups(t *testing.T) {
	inLab(t, "a first bootstrap goes on once a lookup succeeds", func(l lab) {
		fresh := l.empties(3)
		client := l.behindName(fresh...)
		failLookups(l.t, errNameServer, func(n int32) bool { return n <= 2 })
		var log strings.Builder
		addresses := []string{fresh[1].SerfAddr(), fresh[2].SerfAddr()}
		require.NoError(l.t, maintain.Join(within(l.t, time.Minute), client, addresses, l.urls(), collectReasons(&log)))
		assert.Contains(l.t, log.String(), lookupHasFailed)
		l.requirePeers(fresh[0], fresh...)
	})
	inLab(t, "a cluster with data gets another server without any", func(l lab) {
		client := l.behindName(l.old)
		failLookups(l.t, errNameServer, everyLookup)
		fresh := l.empty("fresh")
		require.NoError(l.t, l.join(client, l.urls(), fresh))
		assert.True(l.t, l.has(fresh))
	})
}

// namedByProxy returns a Client with a name for each server, which only its proxy can resolve.
func (l lab) namedByProxy(servers ...*nomadtest.Agent) *nomad.Client {
	failLookups(l.t, errNoSuchHost, everyLookup)
	var addresses []string
	for _, a := range servers {
		addresses = append(addresses, "http://"+a.Name()+".test:4646")
	}
	return l.old.Client(nomad.WithAddresses(addresses...), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if trace := httptrace.ContextClientTrace(r.Context()); trace != nil && trace.DNSStart != nil {
				trace.DNSStart(httptrace.DNSStartInfo{Host: "proxy.test"})
			}
			if name, ok := strings.CutSuffix(r.URL.Hostname(), ".test"); ok {
				r = r.Clone(r.Context())
				r.URL.Host = strings.TrimPrefix(l.Agent(name).URL(), "http://")
			}
			return next.RoundTrip(r)
		})
	}))
}

func TestJoinWithNamesThatOnlyProxyKnows(t *testing.T) {
	inLab(t, "a first bootstrap", func(l lab) {
		fresh := l.empties(3)
		require.NoError(l.t, l.join(l.namedByProxy(fresh...), l.urls(), fresh...))
		l.requirePeers(fresh[0], fresh...)
	})
	inLab(t, "a second region", func(l lab) {
		fresh := l.empties(3, nomadtest.Region("eu"))
		require.NoError(l.t, l.join(l.namedByProxy(l.old), l.urls(), fresh...))
		l.requirePeers(fresh[0], fresh...)
	})
	inLab(t, "another server", func(l lab) {
		fresh := l.empty("fresh")
		require.NoError(l.t, l.join(l.namedByProxy(l.old), l.urls(), fresh))
		assert.True(l.t, l.has(fresh))
	})
}
