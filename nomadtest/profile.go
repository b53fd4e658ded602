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

// profileNames are the endpoints below pprof/.
var profileNames = []string{"allocs", "block", "cmdline", "goroutine", "heap", "mutex", "profile", "threadcreate", "trace"}

// serveProfile handles pprof/ with profiles of the current process. It is called without the lock.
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

// streamDebug handles /debug/pprof/ as package net/http/pprof does. It needs enable_debug but no token.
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

// profile writes a profile of the agent.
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

// shortestProfile is how long an agent records after it has waited for its turn.
const shortestProfile = 20 * time.Millisecond

// turns serializes the profiles of agents, which share a process.
//
// A second profile of the same agent fails at once, as it does in a real agent. Profiles of several agents take as long
// as in a real cluster: an agent that waits for its turn records less.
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
	if a.memory { // In a bubble of testing/synctest a recording is a fatal error of the runtime.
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

// profileTarget returns the agent to profile, after a check of the request's token.
//
// An agent in client mode forwards a request without node_id to its server. complaint is an error in the query.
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
