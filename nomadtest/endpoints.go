package nomadtest

import (
	"net/http"
	"slices"
	"strings"
)

// endpoints lists every path that the agents serve. A path that ends in a slash also matches
// everything below it.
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

	// The remaining endpoints are for the nomad command and other tools. They respond as they would
	// in a cluster without jobs.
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

// A streamer is a handler that writes its own response. It is called without mu held, so it may
// block.
type streamer func(a *machine, w http.ResponseWriter, r *http.Request) error

// An endpoint describes how agents respond to a path. Either serve or stream is set. The zero value
// stands for a path that does not exist.
type endpoint struct {
	serve   handler
	stream  streamer
	methods methods
	role    role

	// need is the permission that a request requires. A write requires agentWrite instead, unless
	// methods is anyMethod. If need is noPermission, any check of the token is up to the handler.
	need permission

	// how selects the response to an invalid token; see authStyle. It has no effect if need is
	// noPermission.
	how authStyle

	// since is the first Nomad version that has the endpoint. It is empty if the endpoint already
	// existed in 1.6.0.
	since string

	needsDebug bool // whether the endpoint exists only with enable_debug

	// subpaths lists the names that On accepts below a path that ends in a slash.
	subpaths []string
}

// The methods type says which HTTP methods an endpoint accepts. Others get status 405.
type methods int

const (
	reads          methods = iota // GET
	readsOnly                     // GET; Nomad accepts writes too, but they are not simulated
	writes                        // PUT and POST
	readsAndWrites                // GET, PUT and POST
	anyMethod
)

// A role selects the agents that serve an endpoint. Other agents respond with status 501.
type role int

const (
	anyRole role = iota
	serverRole
	clientRole
	schedulerRole // like serverRole, but other agents respond with status 400
)

// ServeHTTP does nothing. It exists only so that an endpoint can be registered with mux. Requests
// are handled by machine.serveEndpoint.
func (endpoint) ServeHTTP(http.ResponseWriter, *http.Request) {}

// has reports whether e exists in the agent's version and configuration.
func (a *machine) has(e endpoint) bool {
	if e.needsDebug && !a.debug {
		return false
	}
	return e.since == "" || a.atLeast(versionNumbers(e.since)...)
}

// endpointNames returns the names that On accepts: the paths below /v1/agent/, in alphabetical
// order.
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
