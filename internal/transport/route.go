package transport

import (
	"net/http"
	"net/url"
	"strings"
)

// class says what may be done with a request that has failed or has to wait.
type class struct {
	isWrite    bool // it can change something, so its error says whether it may have taken effect
	repeat     repetition
	isUrgent   bool // it does not wait for the cluster
	isForAgent bool // it is about the agent that gets it, so no other agent gets it once it may have arrived
	isStream   bool // its response is passed on while it arrives
}

// repetition says when a request may be sent again although an agent may have acted on it.
type repetition int

const (
	never repetition = iota
	afterPause
	always
)

var (
	read            = class{repeat: always}
	urgentRead      = class{repeat: always, isUrgent: true}
	agentRead       = class{repeat: always, isForAgent: true}
	stream          = class{repeat: always, isStream: true}
	write           = class{isWrite: true}
	agentWrite      = class{isWrite: true, isForAgent: true}
	idempotentWrite = class{isWrite: true, repeat: always}
	agentUpdate     = class{isWrite: true, repeat: always, isForAgent: true}
	urgentWrite     = class{isWrite: true, repeat: always, isUrgent: true}

	// Nomad recognizes a dispatch by its idempotency token, but only once the earlier attempt has ended. Two at the same moment make two jobs, or since
	// Nomad 1.11.2 name a job that does not exist.
	tokenWrite = class{isWrite: true, repeat: afterPause}
)

// route is a row of the table of routes.
type route struct {
	methods methods
	path    string                // a * stands for at least one character, including slashes
	when    func(url.Values) bool // nil for any query
	class

	// configuresAgent marks the requests that read or change a setting of the agent that gets them.
	// role is the role that this agent needs, for the one endpoint whose refusal does not name it.
	configuresAgent bool
	role            string

	isLocal      bool    // it needs no leader
	isForOwnNode bool    // unless its body names a node, it is about that of the agent which gets it
	agentsResend bool    // agents repeat it after a lost connection, and report only their last error
	follows      bool    // the stream has no end, so it is ended when its agent is left
	isEvents     bool    // the status 200 does not mean that the stream has begun
	skipsQueue   bool    // it does not wait behind other requests for a connection
	hasJob       bool    // its body is a job, which can name a namespace and a region
	isAboutToken bool    // the token that it carries is never replaced
	unhealthy    int     // the status with which it sends its document if something is unhealthy
	omitsLeader  bool    // servers send X-Nomad-KnownLeader: false although there is a leader
	neverSends   content // the empty responses that only a stopping agent sends
}

// methods is a set of HTTP methods.
type methods int

const (
	get methods = 1 << iota // and HEAD
	put                     // and POST, which Nomad treats alike
	otherMethods

	anyMethod = get | put | otherMethods
)

// These paths are also used by probes.
const (
	leaderPath    = "/v1/status/leader"
	peersPath     = "/v1/status/peers"
	regionsPath   = "/v1/regions"
	healthPath    = "/v1/agent/health"
	membersPath   = "/v1/agent/members"
	selfTokenPath = "/v1/acl/token/self"
)

// nodePrefix begins the paths of requests that a node handles.
const nodePrefix = "/v1/client/"

// routes says what each request is. The first row that matches counts.
var routes = []route{
	// The agent.
	{methods: get, path: membersPath, class: read, isLocal: true, neverSends: onlyZeros},
	{methods: get, path: healthPath, class: urgentRead, isLocal: true},
	{methods: anyMethod, path: "/v1/agent/monitor", class: stream, isLocal: true, follows: true},
	{methods: anyMethod, path: "/v1/agent/monitor/export", when: is("follow", "true"), class: stream, isLocal: true, follows: true},
	{methods: anyMethod, path: "/v1/agent/monitor/export", class: stream, isLocal: true},
	{methods: get, path: "/v1/agent/pprof/*", class: agentRead, isLocal: true, neverSends: noBody},
	{methods: get, path: "/v1/agent/servers", class: agentRead, isLocal: true, configuresAgent: true, role: "client"},
	{methods: put, path: "/v1/agent/servers", class: agentUpdate, isLocal: true, configuresAgent: true, role: "client"},
	{methods: put, path: "/v1/agent/reload", class: agentUpdate, isLocal: true, configuresAgent: true},
	{methods: get, path: "/v1/agent/schedulers", class: agentRead, isLocal: true, configuresAgent: true},
	{methods: get, path: "/v1/agent/schedulers/config", class: agentRead, isLocal: true, configuresAgent: true},
	{methods: put, path: "/v1/agent/schedulers/config", class: agentWrite, isLocal: true, configuresAgent: true},
	{methods: get, path: "/v1/agent/*", class: read, isLocal: true},
	{methods: put, path: "/v1/agent/join", class: idempotentWrite, isLocal: true},
	{methods: put, path: "/v1/agent/force-leave", class: idempotentWrite, isLocal: true},
	{methods: put, path: "/v1/agent/keyring/*", class: idempotentWrite, isLocal: true},
	{methods: anyMethod, path: "/v1/agent/*", class: agentWrite, isLocal: true},
	{methods: get, path: "/v1/metrics", class: read, isLocal: true},

	// Nodes and their allocations. Without node_id, a request is about the agent's own node.
	{methods: anyMethod, path: "/v1/client/fs/logs/*", when: is("follow", "true"), class: stream, isLocal: true, follows: true},
	{methods: anyMethod, path: "/v1/client/fs/stream/*", when: not(is("follow", "false")), class: stream, isLocal: true, follows: true},
	{methods: anyMethod, path: "/v1/client/fs/ls/*", class: read, isLocal: true},
	{methods: anyMethod, path: "/v1/client/fs/stat/*", class: read, isLocal: true},
	{methods: anyMethod, path: "/v1/client/fs/*", class: stream, isLocal: true},
	{methods: get, path: "/v1/client/allocation/*/snapshot", class: stream, isLocal: true},
	{methods: anyMethod, path: "/v1/client/allocation/*/gc", class: write, isLocal: true, agentsResend: true},
	{methods: anyMethod, path: "/v1/client/allocation/*/exec", class: write, isLocal: true},
	{methods: anyMethod, path: "/v1/client/gc", when: namesNoNode, class: agentUpdate, isLocal: true, isForOwnNode: true},
	{methods: get, path: "/v1/client/metadata", when: namesNoNode, class: agentRead, isLocal: true, isForOwnNode: true},
	{methods: put, path: "/v1/client/metadata", when: namesNoNode, class: agentWrite, isLocal: true, isForOwnNode: true, agentsResend: true},
	{methods: put, path: "/v1/client/identity/renew", when: namesNoNode, class: agentWrite, isLocal: true, isForOwnNode: true, agentsResend: true},
	{methods: get, path: "/v1/client/stats", when: namesNoNode, class: agentRead, isLocal: true, isForOwnNode: true},
	{methods: get, path: "/v1/client/identity", when: namesNoNode, class: agentRead, isLocal: true, isForOwnNode: true},
	{methods: get, path: nodePrefix + "*", class: read, isLocal: true},
	{methods: anyMethod, path: nodePrefix + "*", class: write, isLocal: true, agentsResend: true},

	// Jobs.
	{methods: put, path: "/v1/jobs", class: write, hasJob: true, neverSends: onlyZeros},
	{methods: put, path: "/v1/jobs/parse", class: read, isLocal: true},
	{methods: get | put, path: "/v1/jobs/statuses", class: read, omitsLeader: true},
	{methods: put, path: "/v1/validate/job", class: read},
	{methods: put, path: "/v1/job/*/plan", class: read, hasJob: true},
	{methods: put, path: "/v1/job/*/dispatch", when: hasValue("idempotency_token"), class: tokenWrite, neverSends: onlyZeros},
	{methods: put, path: "/v1/job/*/dispatch/payload", when: hasValue("idempotency_token"), class: tokenWrite, neverSends: onlyZeros},
	{methods: put, path: "/v1/job/*/dispatch", class: write, neverSends: onlyZeros},
	{methods: put, path: "/v1/job/*/dispatch/payload", class: write, neverSends: onlyZeros},
	{methods: put, path: "/v1/job/*/evaluate", class: write},
	{methods: put, path: "/v1/job/*/periodic/force", class: write},
	{methods: put, path: "/v1/job/*/revert", class: write, omitsLeader: true},
	{methods: put, path: "/v1/job/*/stable", class: write},
	{methods: put, path: "/v1/job/*/scale", class: write},
	{methods: put, path: "/v1/job/*/tag", class: write},
	{methods: anyMethod, path: "/v1/job/*/action", class: write},
	{methods: get, path: "/v1/job/*/actions", class: read, omitsLeader: true},
	{methods: put, path: "/v1/job/*", class: write, hasJob: true},

	// The cluster.
	{methods: get, path: leaderPath, class: urgentRead, neverSends: emptyText},
	{methods: get, path: peersPath, class: read, neverSends: emptyList},
	{methods: get, path: regionsPath, class: read, neverSends: null},
	{methods: get, path: "/v1/operator/autopilot/health", class: urgentRead, neverSends: onlyZeros, unhealthy: http.StatusTooManyRequests},
	{methods: get, path: "/v1/operator/raft/configuration", class: read, neverSends: onlyZeros},
	{methods: get, path: "/v1/operator/snapshot", class: stream},
	{methods: get, path: "/v1/event/stream", class: stream, follows: true, isEvents: true},
	{methods: put, path: "/v1/search", class: read},
	{methods: put, path: "/v1/search/fuzzy", class: read},

	// Variables. Whoever delays the renewal of a lock lets its holder work on after the lock has gone to another program.
	{methods: put, path: "/v1/var/*", when: has("lock-renew"), class: urgentWrite, skipsQueue: true, neverSends: noBody | null},
	{methods: put | otherMethods, path: "/v1/var/*", class: write, neverSends: noBody | null},

	// Volumes and ACLs.
	{methods: get, path: "/v1/volumes/external", class: read, omitsLeader: true},
	{methods: get, path: "/v1/volumes/snapshot", class: read, omitsLeader: true},
	{methods: anyMethod, path: "/v1/volumes/snapshot", class: write, omitsLeader: true},
	{methods: get, path: "/v1/acl/policy/self", class: read, isAboutToken: true, omitsLeader: true},
	{methods: get, path: "/v1/acl/*", class: read, isAboutToken: true},
	{methods: anyMethod, path: "/v1/acl/*", class: write, isAboutToken: true},

	// Everything else. What is not a part of the API, such as the web interface, is passed on as it arrives.
	{methods: get, path: "/v1/*", class: read},
	{methods: get, path: "*", class: stream},
}

// otherWrite is the route of a request that matches no row.
var otherWrite = route{class: write}

// routeOf returns the route of a request. Like an agent, it looks at the unescaped path.
func routeOf(method, path string, query url.Values) *route {
	set := otherMethods
	switch method {
	case http.MethodGet, http.MethodHead:
		set = get
	case http.MethodPut, http.MethodPost:
		set = put
	}
	if unescaped, err := url.PathUnescape(path); err == nil && unescaped != "" {
		path = unescaped
	} else {
		path = "/"
	}
	for i := range routes {
		row := &routes[i]
		if row.methods&set != 0 && matches(row.path, path) && (row.when == nil || row.when(query)) {
			return row
		}
	}
	return &otherWrite
}

func matches(pattern, path string) bool {
	prefix, suffix, hasWildcard := strings.Cut(pattern, "*")
	if !hasWildcard {
		return path == pattern
	}
	return len(path) >= len(pattern) && strings.HasPrefix(path, prefix) && strings.HasSuffix(path, suffix)
}

// isAgentEndpoint reports whether the route is one of those below /v1/agent/.
func (r *route) isAgentEndpoint() bool { return strings.HasPrefix(r.path, "/v1/agent/") }

// namesNoNode reports whether a query lacks the parameter that names a node.
var namesNoNode = not(hasValue("node_id"))

func has(name string) func(url.Values) bool {
	return func(query url.Values) bool { return query.Has(name) }
}

func hasValue(name string) func(url.Values) bool {
	return func(query url.Values) bool { return query.Get(name) != "" }
}

func is(name, value string) func(url.Values) bool {
	return func(query url.Values) bool { return query.Get(name) == value }
}

func not(condition func(url.Values) bool) func(url.Values) bool {
	return func(query url.Values) bool { return !condition(query) }
}
