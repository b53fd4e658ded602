package nomadtest

import (
	"context"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
)

// streamer writes the response itself. It is called without the lock and may block.
type streamer func(a *machine, w http.ResponseWriter, r *http.Request) error

// target is the handler of a path: serve, stream or neither.
type target struct {
	serve  handler
	stream streamer
	takes  methods
	role   role
	need   permission // to read; to change something it takes agentWrite
	how    check      // of the token
	done   bool       // the response has been written
}

// methods are the HTTP methods that an endpoint takes. To others it responds with 405.
type methods int

const (
	reads          methods = iota // GET
	readsOnly                     // GET; Nomad also has requests here that change something
	writes                        // PUT and POST
	readsAndWrites                // GET, PUT and POST
	anyMethod
)

// role is the role of the agents that have an endpoint. Others respond with 501.
type role int

const (
	anyRole role = iota
	serverRole
	clientRole
	schedulerRole // a server too, with another response
)

// accept returns the error response to a request that an endpoint does not take: for its path, its method, the agent's
// role or the token.
func (a *machine) accept(t target, r *http.Request) error {
	get, write := r.Method == http.MethodGet, isWrite(r)
	switch {
	case t.serve == nil && t.stream == nil:
		return errNoEndpoint
	case t.role == schedulerRole && !a.server:
		return refusef(400, "Server only endpoint")
	case t.takes == readsOnly && (write || r.Method == http.MethodDelete):
		return notImitated(r)
	case t.takes != anyMethod && !(get && t.takes != writes) && !(write && t.takes >= writes):
		return invalidMethod(405)
	case t.role == serverRole && !a.server, t.role == clientRole && !a.client:
		return invalidMethod(501)
	case t.need == free:
		return nil
	case t.takes != anyMethod && write:
		return a.authorize(r, t.how, agentWrite)
	}
	return a.authorize(r, t.how, t.need)
}

// endpoints maps paths to handlers. A path that ends in a slash handles everything below it.
var endpoints = map[string]target{
	"/v1/agent/members":           {serve: (*machine).serveMembers},
	"/v1/agent/servers":           {serve: (*machine).serveServers, takes: readsAndWrites, role: clientRole},
	"/v1/agent/self":              {serve: (*machine).serveSelf, need: agentRead, how: resolved},
	"/v1/agent/join":              {serve: (*machine).serveJoin, takes: writes, role: serverRole},
	"/v1/agent/force-leave":       {serve: (*machine).serveForceLeave, takes: writes, role: serverRole, need: agentWrite, how: helped},
	"/v1/agent/host":              {stream: (*machine).streamHost, need: agentRead, how: resolved},
	"/v1/agent/schedulers":        {serve: (*machine).serveSchedulers, role: schedulerRole, need: agentRead, how: helped},
	"/v1/agent/schedulers/config": {serve: (*machine).serveSchedulersConfig, takes: readsAndWrites, role: schedulerRole, need: agentRead, how: helped},
	"/v1/agent/reload":            {serve: (*machine).serveReload, takes: writes, need: agentWrite, how: resolved},
	"/v1/agent/keyring/":          {serve: (*machine).serveKeyring, takes: anyMethod, role: serverRole, need: agentWrite, how: helped},
	"/v1/agent/health":            {stream: (*machine).streamHealth},
	"/v1/agent/monitor":           {stream: (*machine).streamMonitor, takes: anyMethod},
	"/v1/agent/monitor/export":    {stream: (*machine).streamExport, takes: anyMethod},
	"/v1/agent/pprof/":            {stream: (*machine).serveProfile, takes: anyMethod},
	"/v1/status/leader":           {serve: (*machine).serveLeader},
	"/v1/status/peers":            {serve: (*machine).servePeers},
	"/v1/regions":                 {serve: (*machine).serveRegions},
	"/v1/nodes":                   {serve: (*machine).serveNodes},
	"/v1/node/":                   {serve: (*machine).serveNode, takes: anyMethod},
	"/v1/node/pools":              {serve: (*machine).serveNodePools, takes: readsOnly},
	"/v1/node/pool/":              {serve: (*machine).serveNodePool, takes: readsOnly},
	"/debug/pprof/":               {stream: (*machine).streamDebug, takes: anyMethod},
	"/":                           {stream: (*machine).streamRoot, takes: anyMethod},
	"/ui/":                        {stream: (*machine).streamUI, takes: anyMethod},

	// What the nomad command and other tools request besides: as in a cluster without jobs.
	"/v1/jobs":                             {serve: list(management, 0), takes: readsOnly},
	"/v1/jobs/statuses":                    {serve: list(management, 0)},
	"/v1/allocations":                      {serve: list(management, 0)},
	"/v1/evaluations":                      {serve: list(management, 0)},
	"/v1/deployments":                      {serve: list(management, 0)},
	"/v1/services":                         {serve: list(management, firstIndex)},
	"/v1/vars":                             {serve: list(anyToken, firstIndex)},
	"/v1/scaling/policies":                 {serve: list(management, firstIndex)},
	"/v1/plugins":                          {serve: (*machine).serveTyped},
	"/v1/volumes":                          {serve: (*machine).serveTyped, takes: readsOnly},
	"/v1/namespaces":                       {serve: (*machine).serveNamespaces},
	"/v1/namespace/":                       {serve: (*machine).serveNamespace, takes: readsOnly},
	"/v1/job/":                             {serve: one("", nil, 0, "job not found"), takes: readsOnly},
	"/v1/metrics":                          {serve: (*machine).serveMetrics},
	"/v1/client/stats":                     {serve: (*machine).serveClientStats, takes: anyMethod},
	"/v1/operator/license":                 {stream: (*machine).streamLicense, takes: anyMethod},
	"/v1/operator/scheduler/configuration": {serve: (*machine).serveSchedulerConfiguration, takes: anyMethod},
	"/v1/operator/raft/configuration":      {serve: (*machine).serveRaftConfiguration, takes: anyMethod},
	"/v1/operator/autopilot/health":        {serve: (*machine).serveAutopilotHealth, takes: anyMethod},
	"/v1/operator/autopilot/configuration": {serve: (*machine).serveAutopilotConfiguration, takes: anyMethod},
	"/v1/event/stream":                     {stream: (*machine).streamEvents},
	"/v1/acl/policies":                     {serve: (*machine).serveNoACL, takes: anyMethod},
	"/v1/acl/tokens":                       {serve: (*machine).serveNoACL, takes: anyMethod},
	"/v1/acl/roles":                        {serve: (*machine).serveNoACL, takes: anyMethod},
}

// mux finds the endpoint of a path, and redirects paths that are not clean. Real agents use the same.
var mux = http.NewServeMux()

func init() {
	for path, target := range endpoints {
		mux.Handle(path, target)
	}
}

// ServeHTTP is there for mux, which takes only handlers. answer does the work.
func (target) ServeHTTP(http.ResponseWriter, *http.Request) {}

// missing reports whether the agent's version or configuration does not have an endpoint.
func (a *machine) missing(pattern string) bool {
	switch pattern {
	case "/v1/agent/reload":
		return !a.atLeast(2, 0, 3)
	case "/v1/agent/monitor/export":
		return !a.atLeast(1, 10, 4)
	case "/debug/pprof/":
		return !a.debug
	}
	return false
}

// route returns the endpoint of a request, or responds with a redirect.
func (a *machine) route(w http.ResponseWriter, r *http.Request) target {
	handler, pattern := mux.Handler(r)
	found, ok := handler.(target)
	switch {
	case a.missing(pattern):
		return target{}
	case pattern == "/" && r.URL.Path != "/":
		return target{serve: (*machine).serveOther, takes: anyMethod}
	case !ok:
		handler.ServeHTTP(w, r)
		return target{done: true}
	}
	return found
}

// serveOther handles all paths for which there is no endpoint. Nomad has none either where others are imitated.
func (a *machine) serveOther(r *http.Request) (any, error) {
	if !strings.HasPrefix(r.URL.Path, "/v1/") || imitated.MatchString(r.URL.Path) {
		return nil, errNoEndpoint
	}
	return nil, notImitated(r)
}

// imitated matches the paths of all endpoints whose kind is imitated as a whole.
var imitated = regexp.MustCompile(`^/v1/(agent|status|regions|nodes|node)(/|$)`)

// streamRoot redirects / to the web UI.
func (a *machine) streamRoot(w http.ResponseWriter, r *http.Request) error {
	http.Redirect(w, r, (&url.URL{Path: "/ui/", RawQuery: r.URL.RawQuery}).String(), http.StatusTemporaryRedirect)
	return nil
}

// streamUI responds to browsers. There is no web UI.
func (a *machine) streamUI(w http.ResponseWriter, _ *http.Request) error {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, err := w.Write([]byte("<!DOCTYPE html>\n<p>nomadtest has no web UI.</p>\n"))
	return err
}

// logRequest logs a finished request if the log is being streamed.
func (a *machine) logRequest(r *http.Request, began time.Time) {
	mu.Lock()
	defer mu.Unlock()
	if len(a.listeners) > 0 {
		a.emit("debug", "http", "request complete", "method", r.Method, "path", r.URL.RequestURI(), "duration", time.Since(began))
	}
}

// answer writes the agent's own response, without faults.
func (a *machine) answer(w http.ResponseWriter, r *http.Request) {
	target := a.route(w, r)
	var result any
	err := a.accept(target, r)
	switch {
	case target.done:
		return
	case err != nil:
	case target.stream != nil:
		for err = target.stream(a, w, r); err == errNotRegistered; err = target.stream(a, w, r) {
			pause(r, pollInterval)
		}
		_, end := a.mustRun(r)
		end()
	case target.serve != nil:
		for result, err = a.await(target.serve, r); err == errNotRegistered; result, err = a.await(target.serve, r) {
			pause(r, pollInterval)
		}
	}
	if m, ok := result.(withMeta); ok {
		m.writeHeaders(w.Header())
		result = m.body
		if m.status != 0 {
			err = refusef(m.status, "%s", m.message)
		}
	}
	switch {
	case err == errNoEndpoint:
		w.WriteHeader(http.StatusNotFound)
	case err == errEnded:
		w.Header().Set("Content-Type", "application/json")
	case err != nil:
		a.writeError(w, err)
	case result != nil:
		writeJSON(w, r, result)
	}
}

// await calls a handler and blocks where agents block.
//
// A request with an index waits for newer state or for the wait time of the request. With real delays, a request that
// needs a leader first waits for one.
func (a *machine) await(serve handler, r *http.Request) (any, error) {
	result, err := a.decide(serve, r)
	if err != nil && a.realDelays && strings.HasSuffix(err.Error(), noLeader) {
		for until := time.Now().Add(leaderWait); err != nil && strings.HasSuffix(err.Error(), noLeader) && time.Now().Before(until); {
			pause(r, leaderWait/100)
			result, err = a.decide(serve, r)
		}
	}
	q, invalid := a.parse(r)
	if m, ok := result.(withMeta); !ok || invalid != nil || err != nil || q.index == 0 || uint64(m.index) > q.index {
		return result, err
	}
	if q.wait <= 0 || q.wait > maxWait {
		q.wait = maxWait
	}
	until := time.Now().Add(q.wait + q.wait/16) // real agents add up to a sixteenth, and a program has to wait for that
	for time.Now().Before(until) {
		pause(r, min(time.Until(until), pollInterval))
		result, err = a.decide(serve, r)
		if m, ok := result.(withMeta); !ok || err != nil || uint64(m.index) > q.index {
			break
		}
	}
	return result, err
}

// Limits and poll interval of blocking queries.
const (
	maxWait      = 5 * time.Minute // also the default
	pollInterval = 50 * time.Millisecond
)

// mustRun aborts the request if the agent is stopped.
//
// Otherwise it returns the request with a context that ends when the agent stops, and a function that releases the
// context.
func (a *machine) mustRun(r *http.Request) (*http.Request, func()) {
	mu.Lock()
	defer mu.Unlock()
	if !a.running {
		panic(http.ErrAbortHandler)
	}
	a.handling.Add(1)
	ctx, cancel := context.WithCancel(r.Context())
	forget := context.AfterFunc(a.runContext, cancel)
	return r.WithContext(ctx), func() {
		forget()
		cancel()
		a.handling.Done()
	}
}
