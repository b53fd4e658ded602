package simulation

import (
	"math/rand/v2"
	"time"
)

// drawStory gives some scenarios a combination of calls and faults that users meet, but that random
// faults would produce too rarely. It reports whether it has done so.
func (s *scenario) drawStory(r *rand.Rand, leader host) bool {
	first := r.IntN(len(s.calls))
	from := s.calls[first].due.Truncate(tick) + tick
	switch n := r.IntN(24); {
	case n < 4 && s.hasFailover():
		s.hangAgent(r, first+1, from)
	case n == 4:
		s.loseQuorum(r, from)
	case n == 5 && len(s.addresses) > 1 && !s.oneCall:
		s.overloadBurst(r)
	case n == 6 && !s.oneCall:
		s.watchJobs(r, leader)
	case n >= 7 && n < 11 && s.setup.hasProxy() && s.setup != layer4:
		s.failAfterWriting(r, from)
	case n == 7 && s.hasFailover() && !s.oneCall:
		s.pauseOwnNetwork(r)
	case n == 11 && r.IntN(4) == 0:
		s.loseNode(r, from)
	default:
		return false
	}
	return true
}

// hangAgent makes the agent in use hang for long. Under a steady load, the next calls are a read and
// some writes in quick succession.
func (s *scenario) hangAgent(r *rand.Rand, next int, from time.Duration) {
	s.faults = []fault{{oneOf(r, freeze, unplug), s.addresses[0], from, from + 40*second}}
	for i := 0; s.load == "steady" && i < 8 && next+i < len(s.calls); i++ {
		c := &s.calls[next+i]
		c.kind = write
		c.work = 2 * ms
		c.due = from + time.Duration(i)*75*ms
		if i == 0 {
			c.kind = read
		}
	}
}

// loseQuorum kills the agent in use for a while, and leaves the cluster without a leader for longer.
// Half of the calls are stale reads.
func (s *scenario) loseQuorum(r *rand.Rand, from time.Duration) {
	s.faults = []fault{
		{kill, s.addresses[0], from, from + between(r, second, 8*second)},
		{election, nobody, from, from + 40*second},
	}
	for i := 1; i < len(s.calls); i += 2 {
		c := &s.calls[i]
		c.kind = staleRead
		c.work = 2 * ms
		c.isRemote = false
	}
}

// overloadBurst sends a burst of reads to a leader that fails all requests for some seconds.
func (s *scenario) overloadBurst(r *rand.Rand) {
	const from = 5 * second
	s.load, s.calls = "bursts", nil
	for id := range 300 {
		s.calls = append(s.calls, call{id: id, kind: read, due: from, timeout: 30 * second, work: 2 * ms})
	}
	s.calls[0].due = 0 // The Client has seen the cluster work.
	s.faultShare = 1
	s.faults = []fault{{overload, nobody, from, from + between(r, second, 15*second)}}
}

// watchJobs kills the leader while a controller has a hundred blocking queries open. Some more begin
// during the election.
func (s *scenario) watchJobs(r *rand.Rand, leader host) {
	const from = 6 * second
	s.load = "steady"
	s.calls = []call{{kind: read, timeout: 30 * second, work: 2 * ms}}
	for id := 1; id <= 130; id++ {
		due := second + time.Duration(id)*30*ms
		if id > 100 {
			due = from + time.Duration(id-100)*100*ms
		}
		s.calls = append(s.calls, call{
			id: id, kind: blocking, due: due, timeout: 45 * second, work: blockingWait, official: r.IntN(3) == 0,
		})
	}
	s.faults = []fault{{kill, leader, from, from + between(r, 2*second, 40*second)}}
}

// failAfterWriting makes a proxy replace the responses of Nomad with error pages. Half of the calls
// are plain writes, which have been applied by then.
func (s *scenario) failAfterWriting(r *rand.Rand, from time.Duration) {
	s.replacesResponses = true
	s.faults = []fault{{lose, firstProxy, from, from + between(r, second, 20*second)}}
	for i := 1; i < len(s.calls); i += 2 {
		s.calls[i].kind = write
		s.calls[i].work = 2 * ms
	}
}

// pauseOwnNetwork cuts the program off for some seconds while it has a stream open and makes a call.
func (s *scenario) pauseOwnNetwork(r *rand.Rand) {
	const from = 3 * second
	s.load = "steady"
	s.calls = []call{
		{id: 0, kind: events, timeout: 30 * second, official: true},
		{id: 1, kind: read, due: from + between(r, 0, second), timeout: 30 * second, work: 2 * ms},
	}
	s.faults = []fault{{blackout, nobody, from, from + between(r, second, 3500*ms)}}
}

// loseNode keeps the servers from reaching a node for some seconds, and turns all calls into reads of
// an allocation there. The leader is well, so no probe shows the failure.
func (s *scenario) loseNode(r *rand.Rand, from time.Duration) {
	s.faults = []fault{{nodeAway, nobody, from, from + between(r, second, 5*second)}}
	s.calls = s.calls[:min(len(s.calls), 40)]
	for i := range s.calls {
		s.calls[i].kind = nodeRead
		s.calls[i].work = 2 * ms
		s.calls[i].isRemote = false
	}
}
