package survey

import (
	"slices"
	"time"

	"github.com/nomad-go/nomad"
)

// raft is what a leader reports of its servers.
type raft struct {
	FailureTolerance int
	Servers          []raftServer

	received time.Time
}

type raftServer struct {
	ID, Name, LastContact  string
	SerfStatus             nomad.MemberStatus
	LastIndex              uint64
	Leader, Healthy, Voter bool
}

// server returns what the leader reports of the server with an ID, and whether it reports anything.
func (r raft) server(id string) (raftServer, bool) {
	for _, s := range r.Servers {
		if s.ID == id {
			return s, true
		}
	}
	return raftServer{}, false
}

// leader returns what the leader reports of itself.
func (r raft) leader() raftServer {
	for _, s := range r.Servers {
		if s.Leader {
			return s
		}
	}
	return raftServer{}
}

// history has the reports that one leader has returned since the question was asked, the oldest first.
//
// A leader checks its servers in rounds, every 2 s. It publishes a report at the end of a round, and only then starts the next one.
// For a server that did not respond, the report repeats the last response, and nothing says how old that is.
type history []raft

// longestRound is more than the time between two rounds, which is 3 s while a server does not respond.
const longestRound = 4 * time.Second

// latest returns the newest report, or an empty one.
func (h history) latest() raft {
	if len(h) == 0 {
		return raft{}
	}
	return h[len(h)-1]
}

// hasChanged reports whether report i has another response of a server than the one before it. Each response has another LastContact,
// which is measured in nanoseconds.
func (h history) hasChanged(i int, id string) bool {
	before, _ := h[i-1].server(id)
	after, _ := h[i].server(id)
	return after.LastContact != before.LastContact
}

// responses returns how many new responses of a server the reports have.
func (h history) responses(id string) (n int) {
	for i := 1; i < len(h); i++ {
		if h.hasChanged(i, id) {
			n++
		}
	}
	return n
}

// hasResponded reports whether a follower has responded to the leader after the question was asked.
//
// The first new response can come from a round that was already running when the question was asked. The second one comes from a round
// that started after that one had ended.
func (h history) hasResponded(id string) bool {
	// A follower has "0s" if it has not heard from a leader since it started, or has never responded to this one.
	latest, _ := h.latest().server(id)
	return h.responses(id) >= 2 && latest.LastContact != "0s"
}

// hasMissedRound reports whether a round has passed without a response of a follower: another one has responded in it, or too much time
// has passed.
func (h history) hasMissedRound(id string) bool {
	last := 0 // the report with its last response
	for i := 1; i < len(h); i++ {
		if _, isListed := h[i].server(id); !isListed || h.hasChanged(i, id) {
			last = i
			continue
		}
		isRound := slices.ContainsFunc(h[i].Servers, func(s raftServer) bool { return h.hasChanged(i, s.ID) })
		if isRound || h[i].received.Sub(h[last].received) > longestRound {
			return true
		}
	}
	return false
}

// requiredIndex returns the Raft index that each server must have stored: the leader's, in the first round that is known to have
// started after the question was asked. It returns 0 until there is such a round.
func (h history) requiredIndex() uint64 {
	for i, report := range h {
		if slices.ContainsFunc(report.Servers, func(s raftServer) bool { return h[:i+1].hasResponded(s.ID) }) {
			return report.leader().LastIndex
		}
	}
	return 0
}

// standing is what the reports of a leader show of a server.
type standing int

const (
	unsettled standing = iota // another report is needed
	well
	silent    // it has not responded
	notStored // it responds, and lacks entries
	behind    // it responds, and the leader calls it unhealthy
)

// standings returns the standing of each server in the latest report, by ID. The leader itself has responded with each report.
func (h history) standings() map[string]standing {
	all, required := map[string]standing{}, h.requiredIndex()
	for _, s := range h.latest().Servers {
		isGone := s.SerfStatus != "" && s.SerfStatus != nomad.StatusAlive
		switch {
		case !s.Leader && (isGone || h.hasMissedRound(s.ID)):
			all[s.ID] = silent
		case !s.Leader && !h.hasResponded(s.ID):
			all[s.ID] = unsettled
		case s.LastIndex >= required && s.Healthy:
			all[s.ID] = well
		case h.responses(s.ID) < 3: // A busy server gets another round.
			all[s.ID] = unsettled
		case s.LastIndex < required:
			all[s.ID] = notStored
		default:
			all[s.ID] = behind
		}
	}
	return all
}

// has reports whether a server has a standing.
func (h history) has(want standing) bool {
	for _, is := range h.standings() {
		if is == want {
			return true
		}
	}
	return false
}
