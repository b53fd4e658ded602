package simulation

import (
	"context"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/internal/memnet"
)

// A world runs a scenario and records what happens. It has its own model of Nomad, because that of
// package nomadtest applies no writes, elects a leader in no time, and has a single IP address.
type world struct {
	*scenario
	began    time.Time
	listener *memnet.Listener
	running  sync.WaitGroup

	mu       sync.Mutex
	requests []*request
	conns    map[net.Conn][2]host // the two hosts that a connection depends on
	probesAt map[uint64]uint64    // how many probes have begun, by instant and host
	nextSlot time.Duration        // when the proxy's rate limit is back to its full burst
	nextWord time.Duration        // when a full agent has its whole allowance of worded refusals again
	moves    int                  // how often a Client has switched to another agent
}

// A request is one attempt of a call, or a probe.
type request struct {
	call         *call // nil for a probe
	owner        *call // the call whose own Client has sent it, if each call has one
	to           host
	url          string
	began, ended time.Duration
	result       string
	failed       bool
	isFromNomad  bool
	arrivals     int
	http         *http.Request

	// hadNoEffect says that the Client has proof that the request was not carried out.
	hadNoEffect bool

	// wasAbandoned says that the Client has ended the request by itself, for a better way.
	wasAbandoned bool

	// These random numbers make what the world does independent of the order of goroutines.
	luck   float64
	choice int
}

// is reports whether the request is an attempt of a call of some kind.
func (r *request) is(kind callKind) bool { return r.call != nil && r.call.kind == kind }

// A reply is a response on its way. The zero value is a lost connection.
type reply struct {
	status int
	body   string
	header string // It is empty for the headers of Nomad.
	meta   string // These further headers say what a server knows.
	isCut  bool

	isStream bool
	source   host // the server whose events the stream has
}

func failure(text string) reply { return reply{status: 500, body: text} }

// refusalHeader tells the recorder that a response proves a refusal. The Client does not know this
// header, and has to recognize the refusal by its status and message.
const refusalHeader = "X-Simulated-Refusal"

// provesRefusal reports whether a reply is one that is only sent for requests that had no effect.
func (rep reply) provesRefusal() bool {
	message := strings.ReplaceAll(rep.body, "rpc error: ", "")
	isNotPassedOn := message == "No cluster leader" || message == "No path to region" ||
		strings.HasPrefix(message, "failed to get conn: ")
	return !rep.isCut && (isNotPassedOn || message == "404 page not found\n")
}

func page(status int) reply {
	body := "<html>" + http.StatusText(status) + "</html>"
	return reply{status: status, body: body, header: "Content-Type: text/html\r\n"}
}

// newWorld starts a world. From then on, Clients can connect to nothing else.
func newWorld(s *scenario) *world {
	w := &world{scenario: s, began: time.Now(), conns: map[net.Conn][2]host{}, probesAt: map[uint64]uint64{}}
	w.listener, _ = memnet.Listen("tcp", "simulation")
	dial := func(agentconn.Dial) agentconn.Dial { return w.dial }
	agentconn.Memory.Store(&dial)
	for _, f := range s.faults {
		if f.kind == kill {
			time.AfterFunc(f.from, func() { w.disconnect(f.host) })
		}
	}
	return w
}

func (w *world) now() time.Duration { return time.Since(w.began) }

func (w *world) disconnect(h host) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for conn, hosts := range w.conns {
		if hosts[0] == h || hosts[1] == h {
			conn.Close()
		}
	}
}

// await waits until a condition holds, but no longer than limit. It reports whether it holds.
func (w *world) await(ctx context.Context, limit time.Duration, holds func(time.Duration) bool) bool {
	now := w.now()
	t := now
	for !holds(t) && t < now+limit {
		t = min(t.Truncate(tick)+tick, now+limit)
	}
	if t > now {
		select {
		case <-time.After(t - now):
		case <-ctx.Done():
			return false
		}
	}
	return holds(t)
}

// work lets a host work for some time, and on while it is frozen. It returns false if the host is
// killed first.
func (w *world) work(h host, d time.Duration) bool {
	ctx := context.Background()
	isKilled := func(t time.Duration) bool { return w.has(h, t, kill) }
	if w.await(ctx, d, isKilled) {
		return false
	}
	w.await(ctx, horizon, func(t time.Duration) bool { return isKilled(t) || !w.has(h, t, freeze, unplug) })
	return !isKilled(w.now())
}

// travel waits for a packet between the program and a host. It returns false if the host is killed.
func (w *world) travel(h host) bool {
	w.awaitRoute(context.Background(), h)
	return w.work(h, w.latency/2)
}

// awaitRoute waits for the end of a blackout. The route to the first address comes back a little
// after the others.
func (w *world) awaitRoute(ctx context.Context, h host) {
	w.await(ctx, horizon, func(t time.Duration) bool {
		return !w.has(nobody, t, blackout) && (h != w.addresses[0] || !w.has(nobody, t-2*tick, blackout))
	})
}

func hostAt(address string) host {
	number, _ := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(address, "192.0.2."), ":4646"))
	return host(number - 1)
}

// isHit reports whether a request is among the share that an overload or a loss affects.
func (w *world) isHit(r *request) bool { return r.luck < w.faultShare }

func (w *world) mayLose(h host, r *request, rep reply) reply {
	if !w.has(h, w.now(), lose) || !w.isHit(r) {
		return rep
	}
	if r.is(signal) && rep.status == 200 && h < firstProxy {
		// The agent has lost the node's response, has tried again by itself, and reports only that.
		return choose(r.choice, failure(connectionRefused), reply{status: 404, body: "No path to node"})
	}
	if h >= firstProxy && w.replacesResponses {
		return w.errorPage(choose(r.choice/7, 502, 503, 504))
	}
	rep.isCut = true
	return choose(r.choice, rep, reply{})
}

func choose[T any](n int, choices ...T) T { return choices[n%len(choices)] }
