package table

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// maxConns is the connection limit of each agent.
const maxConns = 100

// A world is the cluster and the Client of one row. It exists in a bubble of package synctest.
type world struct {
	t       *testing.T
	cluster *nomadtest.Cluster
	client  *nomad.Client

	// first is the agent at the Client's first address.
	first *nomadtest.Agent

	// fault is applied to the requests of calls at every agent. It is nil in most situations.
	fault atomic.Pointer[nomadtest.Fault]

	requests, probes atomic.Int64
}

func newWorld(t *testing.T, setup setup) *world {
	limit := nomadtest.MaxConns(maxConns)
	cluster := nomadtest.NewCluster(nomadtest.Servers(3, limit), nomadtest.ClientAgents(1, limit), nomadtest.InMemoryNetwork())
	t.Cleanup(cluster.Close)
	cluster.Agent("server-2").TakeLead()
	w := &world{t: t, cluster: cluster, first: cluster.Agent(setup.agents[0])}
	for _, agent := range cluster.Agents() {
		agent.Inject(w.intercept)
	}

	var addresses []string
	for _, name := range setup.agents {
		index := slices.Index(cluster.Agents(), cluster.Agent(name))
		addresses = append(addresses, "http://"+hostOf(index)+":4646")
	}
	opts := []nomad.Option{nomad.WithAddresses(addresses...), ownHosts(cluster)}
	if setup.discovery {
		opts = append(opts, nomad.WithDiscovery(0))
	}
	var err error
	w.client, err = nomad.NewClient(opts...)
	require.NoError(t, err)
	t.Cleanup(func() { w.client.Close() })
	return w
}

// record lets the Client see the cluster work, begins a situation, and then makes a call count times.
func (w *world) record(situation func(*world), call call, count int) Row {
	require.NoError(w.t, calls["read"](w.t.Context(), w))
	time.Sleep(9 * time.Second) // The Client still knows the cluster, but has no open connection.
	situation(w)
	w.requests.Store(0)
	w.probes.Store(0)

	errs := make([]error, count)
	durations := make([]time.Duration, count)
	var running sync.WaitGroup
	for i := range count {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
			defer cancel()
			began := time.Now()
			errs[i] = call(ctx, w)
			durations[i] = time.Since(began)
		})
		time.Sleep(callInterval)
	}
	running.Wait()

	slices.Sort(durations)
	row := Row{
		Calls:    count,
		Outcomes: map[string]int{},
		Median:   durations[count/2],
		Longest:  durations[count-1],
		Requests: int(w.requests.Load()),
		Probes:   int(w.probes.Load()),
	}
	for _, err := range errs {
		row.Outcomes[outcomeOf(err)]++
	}
	time.Sleep(10 * time.Second) // Restarts and probes have to end before the bubble does.
	return row
}

// intercept counts a request, and applies the situation's fault unless the request is a probe. It
// answers the endpoints that nomadtest lacks with a list of jobs, which needs a leader too.
func (w *world) intercept(res http.ResponseWriter, req *http.Request, next http.HandlerFunc) {
	if req.Header.Get(callHeader) == "" {
		w.probes.Add(1)
		next(res, req)
		return
	}
	w.requests.Add(1)
	if !strings.HasPrefix(req.URL.Path, "/v1/agent/") {
		req = req.Clone(req.Context())
		req.Method = http.MethodGet
		req.URL.Path = "/v1/jobs"
	}
	if fault := w.fault.Load(); fault != nil {
		(*fault)(res, req, next)
		return
	}
	next(res, req)
}

// failCalls applies a fault to the requests of calls at every agent. Probes still succeed.
func (w *world) failCalls(fault nomadtest.Fault) { w.fault.Store(&fault) }

// failCallsAtFirst applies a fault to the requests of calls at the first address only. Probes still
// succeed. The fault runs after intercept, which has counted the request.
func (w *world) failCallsAtFirst(fault nomadtest.Fault) {
	w.first.Inject(func(res http.ResponseWriter, req *http.Request, next http.HandlerFunc) {
		if req.Header.Get(callHeader) == "" {
			next(res, req)
			return
		}
		fault(res, req, next)
	})
}

// fillFirst lets another program take all connections of the first address.
func (w *world) fillFirst() {
	other := w.first.Client()
	w.t.Cleanup(func() { other.Close() })
	for open, _ := w.first.Connections(); open < maxConns; open, _ = w.first.Connections() {
		stream, err := other.Agent.Monitor(w.t.Context(), nomad.MonitorOptions{})
		require.NoError(w.t, err)
		w.t.Cleanup(func() { stream.Close() })
	}
}

// sentinels holds the errors that an outcome can name.
var sentinels = map[string]error{
	"ClientOnly":       nomad.ErrClientOnly,
	"InvalidArgument":  nomad.ErrInvalidArgument,
	"InvalidResponse":  nomad.ErrInvalidResponse,
	"JoinFailed":       nomad.ErrJoinFailed,
	"NoLeader":         nomad.ErrNoLeader,
	"NotFound":         nomad.ErrNotFound,
	"OutcomeUnknown":   nomad.ErrOutcomeUnknown,
	"PermissionDenied": nomad.ErrPermissionDenied,
	"ServerOnly":       nomad.ErrServerOnly,
	"TooManyRequests":  nomad.ErrTooManyRequests,
	"Unavailable":      nomad.ErrUnavailable,
	"Unhealthy":        nomad.ErrUnhealthy,
}

// otherError is the outcome of a call whose error matches none of the sentinels.
const otherError = "other error"

// outcomeOf returns Success, a status, or the names of the errors that err matches.
func outcomeOf(err error) string {
	if err == nil {
		return Success
	}
	if status, ok := errors.AsType[statusError](err); ok {
		return status.Error()
	}
	var names []string
	for _, name := range slices.Sorted(maps.Keys(sentinels)) {
		if errors.Is(err, sentinels[name]) {
			names = append(names, name)
		}
	}
	if names == nil {
		return otherError
	}
	return strings.Join(names, "+")
}
