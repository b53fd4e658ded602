package nomadtest

import (
	"cmp"
	"time"
)

// Listeners returns the number of open log streams of an agent.
func (a *Agent) Listeners() int {
	mu.Lock()
	defer mu.Unlock()
	return len(a.listeners)
}

// WaitForRequests waits until the agent has finished and logged all requests in progress. No request
// may begin in the meantime.
func (a *Agent) WaitForRequests() { a.handling.Wait() }

// Elapse advances the agent's clock.
func (a *Agent) Elapse(d time.Duration) {
	mu.Lock()
	defer mu.Unlock()
	a.clockOffset += d
}

// Identify changes the IDs of an agent.
func (a *Agent) Identify(server, node string) {
	mu.Lock()
	defer mu.Unlock()
	a.id, a.node = cmp.Or(server, a.id), cmp.Or(node, a.node)
	if m := a.member(); m != nil {
		m.tags = a.memberTags()
	}
}

// BeatByTheClock makes a client renew its list of servers only when its heartbeat is due.
func (a *Agent) BeatByTheClock() {
	mu.Lock()
	defer mu.Unlock()
	a.strictHeartbeat = true
}

// EndpointNames are the endpoints that On accepts.
var EndpointNames = endpointNames()
