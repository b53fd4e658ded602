package agentconn

import (
	"context"
	"net"
	"sync/atomic"
)

// This file has the hooks through which a Client reaches the in-memory agents of package nomadtest.
// Package memnet sets them, so they hold nil in programs without such agents.

// Memory holds a function that wraps a dialer so that it can also reach in-memory agents. The
// wrapper passes all other addresses to next.
var Memory atomic.Pointer[func(next Dial) Dial]

// Dial is the type of net.Dialer.DialContext.
type Dial = func(ctx context.Context, network, address string) (net.Conn, error)

// Lifetime holds a function that returns the context of an in-memory agent's address in the caller's
// testing/synctest bubble, or nil for any other address. That context is canceled when the agent's
// cluster is closed.
var Lifetime atomic.Pointer[func(address string) context.Context]

// CancelWithCluster calls cancel as soon as the in-memory cluster that has the given address is
// closed, unless ctx ends first. The address is host:port or the path of a socket. Outside a
// testing/synctest bubble, CancelWithCluster does nothing.
//
// It ends work that no call is waiting for. synctest panics if a goroutine is still blocked at the
// end of a test, and a test cannot close every Client, such as the one of failover.NewClient.
func CancelWithCluster(ctx context.Context, address string, cancel func()) {
	lookUp := Lifetime.Load()
	if lookUp == nil {
		return
	}
	lifetime := (*lookUp)(address)
	if lifetime == nil {
		return
	}
	if lifetime.Err() != nil {
		// AfterFunc would call cancel in another goroutine, while the work has already begun.
		cancel()
		return
	}
	stop := context.AfterFunc(lifetime, cancel)
	context.AfterFunc(ctx, func() { stop() })
}
