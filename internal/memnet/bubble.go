package memnet

import (
	"context"
	"regexp"
	"runtime"
)

// A lifetime is the context of an address in a testing/synctest bubble. It lasts from the first
// Listen to Retire, so it includes the periods in which the agent is stopped.
type lifetime struct {
	// bubble identifies the only bubble that may use ctx. The runtime ends the program if another
	// one touches its channel, and later tests use the same addresses for other things.
	bubble string

	ctx    context.Context
	cancel context.CancelFunc
}

// lifetimes holds the latest lifetime of each address, even if it has ended. It is guarded by mu.
var lifetimes = map[string]*lifetime{}

// InBubble reports whether the caller runs in a testing/synctest bubble.
func InBubble() bool { return currentBubble() != "" }

// beginLifetime gives an address a new context if the caller is in a bubble, unless the address still
// has one there. The caller must hold mu.
func beginLifetime(address string) {
	if current := lifetimeOf(address); current != nil && current.ctx.Err() == nil {
		return
	}
	if bubble := currentBubble(); bubble != "" {
		ctx, cancel := context.WithCancel(context.Background())
		lifetimes[address] = &lifetime{bubble: bubble, ctx: ctx, cancel: cancel}
	}
}

// lifetimeOf returns the lifetime of an address in the caller's bubble, or nil if it has none there.
// The caller must hold mu.
func lifetimeOf(address string) *lifetime {
	if found := lifetimes[address]; found != nil && found.bubble == currentBubble() {
		return found
	}
	return nil
}

// contextOf implements agentconn.Lifetime.
func contextOf(address string) context.Context {
	mu.Lock()
	defer mu.Unlock()
	if found := lifetimeOf(address); found != nil {
		return found.ctx
	}
	return nil
}

// isRetired reports whether Retire was called for an address in the caller's bubble. The caller must
// hold mu.
func isRetired(address string) bool {
	found := lifetimeOf(address)
	return found != nil && found.ctx.Err() != nil
}

// Retire is like Release, but for an agent that will never return. In a bubble, it also cancels the
// address's context, and the address keeps refusing connections from that bubble. A call that
// outlives its cluster would otherwise send its token to whichever program has the real port.
func Retire(address string) {
	mu.Lock()
	defer mu.Unlock()
	if hosts[address] != nil {
		return
	}
	delete(hosts, address)
	if found := lifetimeOf(address); found != nil {
		found.cancel()
	}
}

// bubbleInHeader finds the bubble in the first line of a stack trace, such as
// "goroutine 7 [running, synctest bubble 1]:".
var bubbleInHeader = regexp.MustCompile(`^goroutine [^\]]*, synctest bubble (\d+)`)

// currentBubble returns the ID of the caller's bubble, or "" if the caller is in none. The runtime
// reveals that ID only in stack traces.
func currentBubble() string {
	header := make([]byte, 200)
	match := bubbleInHeader.FindSubmatch(header[:runtime.Stack(header, false)])
	if match == nil {
		return ""
	}
	return string(match[1])
}
