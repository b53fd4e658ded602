package nomadtest

import (
	"net/http"
	"slices"
	"strings"
)

// endpoints has one row for each path that agents respond to. A path that ends in a slash handles everything below it.
var endpoints = map[string]endpoint{
	"/v1/agent/members":           {serve: (*machine).serveMembers},
	"/v1/agent/servers":           {serve: (*machine).serveServers, methods: readsAndWrites, role: clientRole},
	"/v1/agent/self":              {serve: (*machine).serveSelf, need: agentRead, how: resolveError500},
	"/v1/agent/join":              {serve: (*machine).serveJoin, methods: writes, role: serverRole},
	"/v1/agent/force-leave":       {serve: (*machine).serveForceLeave, methods: writes, role: serverRole, need: agentWrite, how: reason403},
	"/v1/agent/host":              {stream: (*machine).streamHost, need: agentRead, how: resolveError500},
	"/v1/agent/schedulers":        {serve: (*machine).serveSchedulers, role: schedulerRole, need: agentRead, how: reason403},
	"/v1/agent/schedulers/config": {serve: (*machine).serveSchedulersConfig, methods: readsAndWrites, role: schedulerRole, need: agentRead, how: reason403},
	"/v1/agent/reload":            {serve: (*machine).serveReload, methods: writes, need: agentWrite, how: resolveError500, since: "2.0.3"},
	"/v1/agent/keyring/":          {serve: (*machine).serveKeyring, methods: anyMethod, role: serverRole, need: agentWrite, how: reason403, subpaths: keyringOperations},
	"/v1/agent/health":            {stream: (*machine).streamHealth},
	"/v1/agent/monitor":           {stream: (*machine).streamMonitor, methods: anyMethod},
	"/v1/agent/monitor/export":    {stream: (*machine).streamExport, methods: anyMethod, since: "1.10.4"},
	"/v1/agent/pprof/":            {stream: (*machine).serveProfile, methods: anyMethod, subpaths: profileNames},
	"/v1/status/leader":           {serve: (*machine).serveLeader},
	"/v1/status/peers":            {serve: (*machine).servePeers},
	"/v1/regions":                 {serve: (*machine).serveRegions},
	"/v1/nodes":                   {serve: (*machine).serveNodes},
	"/v1/node/":                   {serve: (*machine).serveNode, methods: anyMethod},
	"/v1/node/pools":              {serve: (*machine).serveNodePools, methods: readsOnly},
	"/v1/node/pool/":              {serve: (*machine).serveNodePool, methods: readsOnly},
	"/debug/pprof/":               {stream: (*machine).streamDebug, methods: anyMethod, needsDebug: true},
	"/":                           {stream: (*machine).streamRoot, methods: anyMethod},
	"/ui/":                        {stream: (*machine).streamUI, methods: anyMethod},

	// What the nomad command and other tools request besides: as in a cluster without jobs.
	"/v1/jobs":                             {serve: list(management, 0), methods: readsOnly},
	"/v1/jobs/statuses":                    {serve: list(management, 0), methods: readsAndWrites, since: "1.8.0"},
	"/v1/allocations":                      {serve: list(management, 0)},
	"/v1/evaluations":                      {serve: list(management, 0)},
	"/v1/deployments":                      {serve: list(management, 0)},
	"/v1/services":                         {serve: list(management, firstIndex)},
	"/v1/vars":                             {serve: list(anyToken, firstIndex)},
	"/v1/scaling/policies":                 {serve: list(management, firstIndex)},
	"/v1/plugins":                          {serve: (*machine).serveTyped},
	"/v1/volumes":                          {serve: (*machine).serveTyped, methods: readsOnly},
	"/v1/namespaces":                       {serve: (*machine).serveNamespaces},
	"/v1/namespace/":                       {serve: (*machine).serveNamespace, methods: readsOnly},
	"/v1/job/":                             {serve: (*machine).serveJob, methods: readsOnly},
	"/v1/metrics":                          {serve: (*machine).serveMetrics},
	"/v1/client/stats":                     {serve: (*machine).serveClientStats, methods: anyMethod},
	"/v1/operator/license":                 {stream: (*machine).streamLicense, methods: anyMethod},
	"/v1/operator/scheduler/configuration": {serve: (*machine).serveSchedulerConfiguration, methods: anyMethod},
	"/v1/operator/raft/configuration":      {serve: (*machine).serveRaftConfiguration, methods: anyMethod},
	"/v1/operator/autopilot/health":        {serve: (*machine).serveAutopilotHealth, methods: anyMethod},
	"/v1/operator/autopilot/configuration": {serve: (*machine).serveAutopilotConfiguration, methods: anyMethod},
	"/v1/event/stream":                     {stream: (*machine).streamEvents},
	"/v1/acl/token/self":                   {serve: (*machine).serveOwnToken},
	"/v1/acl/policies":                     {serve: (*machine).serveNoACL, methods: anyMethod},
	"/v1/acl/tokens":                       {serve: (*machine).serveNoACL, methods: anyMethod},
	"/v1/acl/roles":                        {serve: (*machine).serveNoACL, methods: anyMethod},
}

// streamer writes the response itself. It is called without the lock and may block.
type streamer func(a *machine, w http.ResponseWriter, r *http.Request) error

// endpoint says how agents respond to a path: with serve or with stream. With neither, they do not have it.
type endpoint struct {
	serve   handler
	stream  streamer
	methods methods
	role    role
	need    permission // to read; to change something it takes agentWrite
	how     authStyle  // of the token

	since      string   // the first version of Nomad that has it; empty if 1.6.0 has it
	needsDebug bool     // it exists only with enable_debug
	subpaths   []string // for a path that ends in a slash: the names below it that On accepts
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

// ServeHTTP is there for mux, which takes only handlers. answer does the work.
func (endpoint) ServeHTTP(http.ResponseWriter, *http.Request) {}

// has reports whether the agent's version and configuration have an endpoint.
func (a *machine) has(e endpoint) bool {
	if e.needsDebug && !a.debug {
		return false
	}
	return e.since == "" || a.atLeast(versionNumbers(e.since)...)
}

// endpointNames returns the names that On accepts: the paths below /v1/agent/, in alphabetical order.
func endpointNames() []string {
	var names []string
	for path, e := range endpoints {
		name, isOfAgent := strings.CutPrefix(path, endpointPrefix)
		if !isOfAgent {
			continue
		}
		if len(e.subpaths) == 0 {
			names = append(names, name)
		}
		for _, last := range e.subpaths {
			names = append(names, name+last)
		}
	}
	slices.Sort(names)
	return names
}
