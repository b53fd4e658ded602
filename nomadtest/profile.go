package nomadtest

import (
	"bytes"
	"fmt"
	"net/http"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"sync"
	"time"
)

// profileNames lists the endpoints below /v1/agent/pprof/.
var profileNames = []string{"allocs", "block", "cmdline", "goroutine", "heap", "mutex", "profile", "threadcreate", "trace"}

// serveProfile handles the paths below /v1/agent/pprof/ by profiling the current process. It is
// called without mu held.
func (a *machine) serveProfile(w http.ResponseWriter, r *http.Request) error {
	query := r.URL.Query()
	name := strings.TrimPrefix(r.URL.Path, endpointPrefix+profilePrefix)
	if name == "" {
		return invalidMethod(404)
	}
	if query.Get("server_id") != "" && query.Get("node_id") != "" {
		return errTwoTargets
	}
	target, queryErr, err := a.profileTarget(r)
	writeResponseError(w, queryErr)
	if err != nil {
		return err
	}
	return target.profile(w, r, name)
}

// streamDebug handles /debug/pprof/ as package net/http/pprof does. It needs enable_debug but no
// token.
func (a *machine) streamDebug(w http.ResponseWriter, r *http.Request) error {
	name := strings.TrimPrefix(r.URL.Path, "/debug/pprof/")
	if name != "" {
		return a.profile(w, r, name)
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	fmt.Fprint(w, "<html>\n<head>\n<title>/debug/pprof/</title>\n</head>\n<body>\n/debug/pprof/\n")
	for _, profile := range pprof.Profiles() {
		fmt.Fprintf(w, "<br><a href='%s?debug=1'>%s</a>\n", profile.Name(), profile.Name())
	}
	fmt.Fprint(w, "</body>\n</html>\n")
	return nil
}

// profile responds with the named profile. All simulated agents share one process, so the profile
// covers that whole process.
func (a *machine) profile(w http.ResponseWriter, r *http.Request, name string) error {
	query := r.URL.Query()
	seconds, _ := strconv.Atoi(query.Get("seconds"))
	debug, _ := strconv.Atoi(query.Get("debug"))
	var body bytes.Buffer
	contentType := "application/octet-stream"
	switch name {
	case "cmdline":
		contentType = "text/plain; charset=utf-8"
		body.WriteString(strings.Join([]string{"/usr/bin/nomad", "agent", "-config", a.name + ".hcl"}, "\x00"))
	case "profile":
		err := cpuProfiler.record(r, a, seconds, func() error { return pprof.StartCPUProfile(&body) }, pprof.StopCPUProfile)
		if err != nil {
			return err
		}
	case "trace":
		err := traceProfiler.record(r, a, seconds, func() error { return trace.Start(&body) }, trace.Stop)
		if err != nil {
			return err
		}
	default:
		profile := pprof.Lookup(name)
		if profile == nil {
			return errorf(404, "Pprof profile not found profile: %s", name)
		}
		if query.Get("gc") == "1" {
			runtime.GC()
		}
		if debug > 0 {
			contentType = "text/plain; charset=utf-8"
		}
		if err := profile.WriteTo(&body, debug); err != nil {
			return err
		}
	}
	if contentType == "application/octet-stream" {
		w.Header().Set("Content-Disposition", `attachment; filename="`+name+`"`)
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Write(body.Bytes())
	return nil
}

// shortestProfile is the minimum time that an agent records for, even if it has spent the requested
// duration waiting for its turn.
const shortestProfile = 20 * time.Millisecond

// A profiler makes agents take turns at recording a CPU profile or a trace, because a process can
// record only one of each at a time.
//
// As with a real agent, a second request to the same agent fails at once. Concurrent requests to
// different agents take about as long as in a real cluster, because the time that an agent waits
// for its turn is deducted from its recording.
type profiler struct {
	turn  chan struct{}
	inUse string // error message for a second profile of the same agent

	mu   sync.Mutex
	busy map[*machine]bool
}

var (
	cpuProfiler   = profiler{turn: make(chan struct{}, 1), inUse: "cpu profiling already in use", busy: map[*machine]bool{}}
	traceProfiler = profiler{turn: make(chan struct{}, 1), inUse: "execution tracer already enabled", busy: map[*machine]bool{}}
)

func (p *profiler) record(r *http.Request, a *machine, seconds int, start func() error, stop func()) error {
	if a.memory {
		// The agent may be in a testing/synctest bubble, where recording causes a fatal runtime
		// error.
		return errorf(500, "an agent on a network in memory cannot record a CPU profile or trace")
	}
	p.mu.Lock()
	again := p.busy[a]
	p.busy[a] = true
	p.mu.Unlock()
	if again {
		return errorf(500, "%s", p.inUse)
	}
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.busy, a)
	}()
	began := time.Now()
	select {
	case p.turn <- struct{}{}:
	case <-r.Context().Done():
		panic(http.ErrAbortHandler)
	}
	defer func() { <-p.turn }()
	if err := start(); err != nil {
		return err
	}
	defer stop()
	pause(r, max(time.Duration(max(seconds, 1))*time.Second-time.Since(began), shortestProfile))
	return nil
}

// profileTarget checks the request's token, and returns the agent to profile. A client agent
// forwards the request to a server unless node_id names its own node.
//
// An invalid query parameter is reported in queryErr, and does not stop the request.
func (a *machine) profileTarget(r *http.Request) (found *machine, queryErr, err error) {
	mu.Lock()
	defer mu.Unlock()
	values := r.URL.Query()
	q, queryErr := a.parse(r)
	to := destination{node: values.Get("node_id"), server: values.Get("server_id"), region: q.region}
	how := denied403
	if !a.server && a.isLocalNode(to.node) {
		how = rpcError500
	}
	if err := a.authorize(r, how, agentWrite); err != nil {
		return nil, queryErr, err
	}
	found = a
	if !a.isLocalNode(to.node) {
		if found, err = callServer(a, func(server *machine) (*machine, error) { return server.findTarget(to) }); err != nil {
			return nil, queryErr, err
		}
	}
	return found, queryErr, found.checkDebugAllowed()
}
