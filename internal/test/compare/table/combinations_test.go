package table

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// A setup is the list of addresses that the Client gets. The cluster always has three servers, of
// which server-2 leads, and one client agent.
type setup struct {
	agents    []string
	discovery bool
}

var setups = map[string]setup{
	"one server":                  {agents: []string{"server-1"}},
	"three servers":               {agents: []string{"server-1", "server-2", "server-3"}},
	"client agent":                {agents: []string{"client-1"}},
	"client agent, then servers":  {agents: []string{"client-1", "server-1", "server-2", "server-3"}},
	"server, then client agent":   {agents: []string{"server-1", "client-1"}},
	"server with discovery":       {agents: []string{"server-1"}, discovery: true},
	"client agent with discovery": {agents: []string{"client-1"}, discovery: true},
}

// A situation begins just before the calls. It lasts until the end, unless its name says otherwise.
// "First" is the agent at the Client's first address.
var situations = map[string]func(w *world){
	"healthy":       func(w *world) {},
	"first is down": func(w *world) { w.first.Stop() },
	"first restarts in 3 s": func(w *world) {
		w.first.Stop()
		time.AfterFunc(3*time.Second, w.first.Start)
	},
	"first hangs":      func(w *world) { w.first.Inject(nomadtest.Stall()) },
	"first is full":    func(w *world) { w.fillFirst() },
	"server-1 is down": func(w *world) { w.cluster.Agent("server-1").Stop() },
	"leader is down":   func(w *world) { w.cluster.Agent("server-2").Stop() },
	"server-3 hangs":   func(w *world) { w.cluster.Agent("server-3").Inject(nomadtest.Stall()) },
	"no quorum for 8 s": func(w *world) {
		for _, name := range []string{"server-2", "server-3"} {
			w.cluster.Agent(name).Stop()
			time.AfterFunc(8*time.Second, w.cluster.Agent(name).Start)
		}
	},
	"no quorum": func(w *world) {
		w.cluster.Agent("server-2").Stop()
		w.cluster.Agent("server-3").Stop()
	},
	"calls take 2 s":          func(w *world) { w.failCalls(nomadtest.Delay(2 * time.Second)) },
	"calls get 503":           func(w *world) { w.failCalls(nomadtest.Status(503, "overloaded")) },
	"calls get 503 after 1 s": func(w *world) { w.failCalls(after(time.Second, nomadtest.Status(503, "overloaded"))) },
	"calls get 429":           func(w *world) { w.failCalls(nomadtest.Status(429, "slow down")) },
	"calls get 403":           func(w *world) { w.failCalls(nomadtest.Status(403, "Permission denied")) },
	"calls get an RPC error":  func(w *world) { w.failCalls(nomadtest.Status(500, "rpc error: EOF")) },
	"calls are reset":         func(w *world) { w.failCalls(nomadtest.Reset()) },
	"first answers calls with 503": func(w *world) {
		w.failCallsAtFirst(nomadtest.Status(503, "overloaded"))
	},
	"first is full and calls get 503": func(w *world) {
		w.fillFirst()
		w.failCalls(nomadtest.Status(503, "overloaded"))
	},
}

// A call is one call of the library. The paths of jobs stand for any read and any write.
type call func(ctx context.Context, w *world) error

var calls = map[string]call{
	"Members": func(ctx context.Context, w *world) error { return errorOf(w.client.Agent.Members(ctx)) },
	"Self":    func(ctx context.Context, w *world) error { return errorOf(w.client.Agent.Self(ctx)) },
	"Servers": func(ctx context.Context, w *world) error { return errorOf(w.client.Agent.Servers(ctx)) },
	"Health":  func(ctx context.Context, w *world) error { return errorOf(w.client.Agent.Health(ctx)) },
	"UpdateServers": func(ctx context.Context, w *world) error {
		return w.client.Agent.UpdateServers(ctx, w.cluster.Agent("server-1").RPCAddr(), w.cluster.Agent("server-3").RPCAddr())
	},
	"Join": func(ctx context.Context, w *world) error {
		return errorOf(w.client.Agent.Join(ctx, w.cluster.Agent("server-1").SerfAddr(), w.cluster.Agent("server-3").SerfAddr()))
	},
	"ForceLeave":      func(ctx context.Context, w *world) error { return w.client.Agent.ForceLeave(ctx, "gone.global") },
	"SchedulerConfig": func(ctx context.Context, w *world) error { return errorOf(w.client.Agent.SchedulerConfig(ctx)) },
	"read":            do("GET", "/v1/jobs"),
	"read with FailFast": func(ctx context.Context, w *world) error {
		return do("GET", "/v1/jobs")(nomad.FailFast(ctx), w)
	},
	"write": do("PUT", "/v1/job/pay/dispatch"),
	"idempotent write": func(ctx context.Context, w *world) error {
		return do("PUT", "/v1/job/pay/dispatch")(nomad.Idempotent(ctx), w)
	},
	"read of a node with FailFast": func(ctx context.Context, w *world) error {
		query := url.Values{"node_id": {w.cluster.Agent("client-1").NodeID()}}
		return errorOf(w.client.Do(nomad.FailFast(ctx), &nomad.Request{Path: "/v1/client/stats", Query: query}, nil))
	},
	"read through HTTPClient":       throughHTTPClient("GET", "/v1/jobs"),
	"ForceLeave through HTTPClient": throughHTTPClient("PUT", "/v1/agent/force-leave?node=gone.global"),
}

// repeatedCalls names the calls that also have a row in which they are made many times.
var repeatedCalls = []string{"read", "write", "Health", "SchedulerConfig"}

// Such a row makes five calls per second for 40 s.
const (
	repetitions  = 200
	callInterval = 200 * time.Millisecond
)

// after returns a fault that takes effect after a delay.
func after(delay time.Duration, fault nomadtest.Fault) nomadtest.Fault {
	return func(res http.ResponseWriter, req *http.Request, next http.HandlerFunc) {
		time.Sleep(delay)
		fault(res, req, next)
	}
}

// do returns a call that sends a request with Client.Do.
func do(method, path string) call {
	return func(ctx context.Context, w *world) error {
		return errorOf(w.client.Do(ctx, &nomad.Request{Method: method, Path: path}, nil))
	}
}

// throughHTTPClient returns a call that sends a request as the official client does.
func throughHTTPClient(method, path string) call {
	return func(ctx context.Context, w *world) error {
		req, err := http.NewRequestWithContext(ctx, method, w.client.Address()+path, nil)
		if err != nil {
			return err
		}
		res, err := w.client.HTTPClient().Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if res.StatusCode != http.StatusOK {
			return statusError(res.StatusCode)
		}
		return errorOf(io.ReadAll(res.Body))
	}
}

// A statusError is the status of a failed request through HTTPClient.
type statusError int

func (s statusError) Error() string { return fmt.Sprint("status ", int(s)) }

func errorOf[T any](_ T, err error) error { return err }
