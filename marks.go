package nomad

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
)

// marks are what responses have shown about the other side of a Client's addresses. The Client asks a single address questions of its own only if that is
// Nomad, because a mistyped address is not worth waiting for, and the fake agents of tests do not expect them. A nil *marks shows nothing.
type marks struct {
	ofAgent  atomic.Bool // see isFromAgent
	ofServer atomic.Bool // what a server knows of its leader. Fake agents for the official client say that too
}

// isFromAgent reports whether a response has the header that agents add to all responses of their API.
func isFromAgent(header http.Header) bool {
	return slices.Contains(header["Vary"], "Accept-Encoding") && !strings.HasPrefix(header.Get("Content-Type"), "text/html")
}

func (m *marks) note(header http.Header) {
	switch {
	case m == nil, m.ofAgent.Load():
	case isFromAgent(header):
		m.ofAgent.Store(true)
	case header.Get(knownLeaderHeader) != "":
		m.ofServer.Store(true)
	}
}

// showAgent reports whether requests may wait for the cluster, which takes checks.
func (m *marks) showAgent() bool { return m != nil && m.ofAgent.Load() }

// showServer reports whether a response that seems made up is worth a question. That takes less: without the question, a change could be lost.
func (m *marks) showServer() bool { return m != nil && (m.ofAgent.Load() || m.ofServer.Load()) }

// knownLeaderHeader is X-Nomad-KnownLeader, written so that package http need not convert it.
const knownLeaderHeader = "X-Nomad-Knownleader"
