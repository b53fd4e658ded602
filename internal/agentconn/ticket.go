package agentconn

import (
	"context"
	"sync/atomic"
)

// A Ticket controls how a request waits for a connection. It also lets the caller withdraw the
// request while it is waiting.
type Ticket struct {
	// ServerName is the name that the agent's certificate must have, such as server.eu.nomad.
	ServerName string

	// HasAlternative indicates that the request can go to another agent instead. Such a request
	// gives up on a full agent after maxWaitAlternative.
	HasAlternative bool

	// FailsFast makes the request give up after maxWaitFailFast if new connections are closed
	// without a response. The cause may be a full agent, but also a load balancer without a
	// backend.
	FailsFast bool

	// SkipsQueue gives the request a separate connection if all others are in use. Such a request
	// gives up on a full agent after maxWaitAlternative.
	SkipsQueue bool

	// A new connection is pinged before a write if it has TLS or if WantsPing is set, but never if
	// SkipsPing is set.
	WantsPing, SkipsPing bool

	state atomic.Int32

	// awaitsTurn is set while the request's dial is waiting for its turn at a full agent.
	awaitsTurn atomic.Bool
}

// A Ticket goes from unused to queued, and then to either sent or withdrawn. It never returns to an
// earlier state.
const (
	unused = iota
	queued
	sent
	withdrawn
)

type ticketKey struct{}

// WithTicket returns a copy of ctx that carries t.
func WithTicket(ctx context.Context, t *Ticket) context.Context {
	return context.WithValue(ctx, ticketKey{}, t)
}

// ticketOf returns the Ticket that ctx carries, or a new Ticket if there is none.
func ticketOf(ctx context.Context) *Ticket {
	if t, ok := ctx.Value(ticketKey{}).(*Ticket); ok {
		return t
	}
	return new(Ticket)
}

// Withdraw withdraws the request if it is still waiting for a connection, and reports whether it
// did. A withdrawn request is never sent. The caller must then cancel the request's context to make
// RoundTrip return.
func (t *Ticket) Withdraw() bool { return t.state.CompareAndSwap(queued, withdrawn) }

// HasReachedPool reports whether the request has been passed to Pool.RoundTrip.
func (t *Ticket) HasReachedPool() bool { return t.state.Load() != unused }

// markSent marks the request as sent, so that it can no longer be withdrawn. It returns false if
// the request has already been withdrawn.
func (t *Ticket) markSent() bool {
	return t.state.CompareAndSwap(queued, sent) || t.state.Load() == sent
}
