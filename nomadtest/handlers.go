package nomadtest

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// memberJSON is the JSON form of a member. Its fields are in alphabetical order, because agents
// write the keys in that order.
type memberJSON struct {
	Addr                                  *string
	DelegateCur, DelegateMax, DelegateMin int
	Name                                  string
	Port                                  int
	ProtocolCur, ProtocolMax, ProtocolMin int
	Status                                string
	Tags                                  map[string]string
}

// A roleHealth is the health of an agent in one role, either server or client.
type roleHealth struct {
	OK      bool   `json:"ok"`
	Message string `json:"message"`
}

func (a *machine) serveMembers(r *http.Request) (any, error) {
	if _, err := a.parse(r); err != nil {
		return nil, err
	}
	if a.client && !a.server {
		a.heartbeat()
	}
	return callServer(a, func(server *machine) (any, error) {
		if err := a.authorize(r, denied403, nodeRead); err != nil {
			return nil, err
		}
		members := []memberJSON{}
		for _, name := range sortedKeys(server.pool.members) {
			members = append(members, server.pool.members[name].json(server))
		}
		return object{"Members": members, "ServerDC": server.dc, "ServerName": server.name, "ServerRegion": server.region}, nil
	})
}

// json returns the member as observer reports it. A running agent always reports itself as alive,
// even if the others see it as leaving.
func (m *member) json(observer *machine) memberJSON {
	addr := "127.0.0.1"
	status := m.status
	if m.agent == observer && m.isRunning() {
		status = alive
	}
	return memberJSON{
		Addr: &addr, Port: m.agent.serf, Name: m.agent.fullName(), Status: status, Tags: m.tags,
		DelegateCur: 4, DelegateMax: 5, DelegateMin: 2, ProtocolCur: 2, ProtocolMax: 5, ProtocolMin: 1,
	}
}

func (a *machine) serveServers(r *http.Request) (any, error) {
	if !isWrite(r) {
		if err := a.authorize(r, rpcError500, agentRead); err != nil {
			return nil, err
		}
		a.heartbeat()
		return append([]string{}, slices.Sorted(slices.Values(a.servers))...), nil
	}
	addresses := r.URL.Query()["address"]
	if len(addresses) == 0 {
		return nil, errorf(400, "missing server address")
	}
	if err := a.authorize(r, rpcError500, agentWrite); err != nil {
		return nil, err
	}
	if err := a.setServers(addresses); err != nil {
		return nil, errorf(400, "%s", err)
	}
	return nil, nil
}

func (a *machine) serveJoin(r *http.Request) (any, error) {
	if a.atLeast(2, 1) {
		if err := a.authorize(r, reason403, agentWrite); err != nil {
			return nil, err
		}
	}
	addresses := r.URL.Query()["address"]
	if len(addresses) == 0 {
		return nil, errorf(400, "missing address to join")
	}
	joined, problem := a.join(addresses)
	out := object{"error": problem, "num_joined": joined}
	if a.atLeast(2, 0, 4) {
		out["warning"] = ""
		if a.checkToken(r, agentWrite) != allowed {
			out["warning"] = "anonymous server join is deprecated and will be removed in a future version of Nomad"
		}
	}
	return out, nil
}

func (a *machine) serveForceLeave(r *http.Request) (any, error) {
	query := r.URL.Query()
	node := query.Get("node")
	if node == "" {
		return nil, errorf(400, "missing node to force leave")
	}
	prune := false
	if query.Get("prune") != "" {
		var err error
		if prune, err = strconv.ParseBool(query.Get("prune")); err != nil {
			return nil, errorf(400, "invalid prune value")
		}
	}
	a.pool.forceLeave(node, prune)
	return nil, nil
}

func (a *machine) serveReload(r *http.Request) (any, error) {
	a.emit("info", "agent", "reloading agent")
	return nil, nil
}

// leaderWait is how long a real server waits for a leader before it reports that there is none.
const leaderWait = 5 * time.Second

// streamHealth handles /v1/agent/health. It is called without mu held.
func (a *machine) streamHealth(w http.ResponseWriter, r *http.Request) error {
	roles, err := a.health(r)
	for until := time.Now().Add(leaderWait); a.realDelays && roles["server"].Message == noLeader && time.Now().Before(until); {
		pause(r, leaderWait/100)
		roles, err = a.health(r)
	}
	if err != nil {
		return err
	}
	// Agents order the keys differently in a healthy response, so that one is built from maps.
	healthy := map[string]map[string]any{}
	for role, h := range roles {
		if !h.OK {
			return errorf(500, "%s", must(json.Marshal(roles)))
		}
		healthy[role] = map[string]any{"message": h.Message, "ok": true}
	}
	writeJSON(w, r, healthy)
	return nil
}

// health returns the agent's health for each role that the request names in the parameter "type".
// By default it covers all roles that the agent has.
func (a *machine) health(r *http.Request) (map[string]roleHealth, error) {
	mu.Lock()
	defer mu.Unlock()
	q, err := a.parse(r)
	if err != nil {
		return nil, err
	}
	roles := map[string]roleHealth{}
	types, chosen := r.URL.Query()["type"]
	for role, enabled := range map[string]bool{"client": a.client, "server": a.server} {
		switch asked := slices.Contains(types, role); {
		case chosen && !asked, !chosen && !enabled:
		case !enabled:
			roles[role] = roleHealth{false, role + " not enabled"}
		case role == "client" && len(a.servers) == 0:
			roles[role] = roleHealth{false, "no known servers"}
		case role == "client":
			roles[role] = roleHealth{true, "ok"}
		default:
			leader, err := callServer(a, func(server *machine) (string, error) { return callLeader(server, q, leaderAddress) })
			if err != nil {
				roles[role] = roleHealth{false, err.Error()}
			} else if leader == "" {
				roles[role] = roleHealth{false, "no leader"}
			} else {
				roles[role] = roleHealth{true, "ok"}
			}
		}
	}
	return roles, nil
}

// leaderAddress returns the RPC address of the leader of the server's region, or the empty string
// if there is no leader.
func leaderAddress(server *machine) (string, error) {
	if leader := server.pool.leader(server.region); leader != nil {
		return leader.rpcAddr(), nil
	}
	return "", nil
}

func (a *machine) serveLeader(r *http.Request) (any, error) {
	return a.readState(r, noPermission, func(server *machine, _ query) (any, error) { return leaderAddress(server) })
}

func (a *machine) servePeers(r *http.Request) (any, error) {
	return a.readState(r, noPermission, func(server *machine, _ query) (any, error) {
		peers := []string{}
		for _, m := range server.pool.voters(server.region) {
			peers = append(peers, m.agent.rpcAddr())
		}
		return peers, nil
	})
}

func (a *machine) serveRegions(r *http.Request) (any, error) {
	if _, err := a.parse(r); err != nil {
		return nil, err
	}
	return callServer(a, func(server *machine) (any, error) { return regions(slices.Values(server.pool.runningMembers())), nil })
}

// streamHost handles /v1/agent/host. It is called without mu held.
func (a *machine) streamHost(w http.ResponseWriter, r *http.Request) error {
	var queryErr error
	result, err := a.callLocked(func(a *machine, r *http.Request) (any, error) { return a.host(r, &queryErr) }, r)
	writeResponseError(w, queryErr)
	if err == nil {
		writeJSON(w, r, result)
	}
	return err
}

func (a *machine) host(r *http.Request, queryErr *error) (any, error) {
	if err := a.checkDebugAllowed(); err != nil {
		return nil, err
	}
	values := r.URL.Query()
	to := destination{node: values.Get("node_id"), server: values.Get("server_id"), check: (*machine).checkDebugAllowed}
	switch {
	case to.server != "" && to.node != "":
		return nil, errorf(400, "Can only forward to either client node or server")
	case to.server == "" && to.node == "":
		return constant("host"), nil
	}
	q, err := a.parse(r)
	to.region = q.region
	*queryErr = err
	answer := func(id string) any { return object{"AgentID": id, "HostData": constant("host")} }
	if a.isLocalNode(to.node) || a.isLocalNode(to.server) {
		return answer(a.node), nil
	}
	found, err := callServer(a, func(server *machine) (*machine, error) { return server.findTarget(to) })
	if err != nil {
		return nil, err
	}
	if to.node != "" {
		return answer(found.node), nil
	}
	return answer(found.fullName()), nil
}

// cpuCount is the number of processors that agents report.
const cpuCount = 2

func newWorkers() workers {
	return workers{count: cpuCount, enabled: []string{"service", "batch", "system", "sysbatch", "_core"}}
}

type schedulersConfigJSON struct {
	EnabledSchedulers []string `json:"enabled_schedulers"`
	NumSchedulers     int      `json:"num_schedulers"`
	ServerID          string   `json:"server_id"`
}

func (a *machine) serveSchedulers(*http.Request) (any, error) {
	schedulers := []object{}
	leader := a.pool.leader(a.region)
	// A leader pauses three quarters of its workers.
	paused := 0
	if leader == a && a.workers.count > 1 {
		paused = 3 * a.workers.count / 4
	}
	for i := range a.workers.count {
		status := "Started"
		workload := "WaitingToDequeue"
		switch {
		case i < paused:
			status = "Paused"
			workload = "Paused"
		case leader == nil:
			workload = "Backoff"
		}
		schedulers = append(schedulers, object{
			"enabled_schedulers": a.workers.enabled, "id": idOf("worker", a.id, strconv.Itoa(i)),
			"started": a.started.UTC().Format(time.RFC3339Nano), "status": status, "workload_status": workload,
		})
	}
	return object{"schedulers": schedulers, "server_id": a.fullName()}, nil
}

func (a *machine) serveSchedulersConfig(r *http.Request) (any, error) {
	if isWrite(r) {
		var change schedulersConfigJSON
		if err := decodeBody(r, &change, "api.AgentSchedulerWorkerConfigRequest"); err != nil {
			return nil, errorf(400, "Invalid request: %v", err)
		}
		unknown := slices.ContainsFunc(change.EnabledSchedulers, func(name string) bool {
			return !slices.Contains(newWorkers().enabled, name)
		})
		tooMany := change.NumSchedulers > cpuCount && a.atLeast(1, 10)
		if change.NumSchedulers < 0 || tooMany || unknown || !slices.Contains(change.EnabledSchedulers, "_core") {
			return nil, errorf(400, "Invalid request")
		}
		a.setWorkers(workers{change.NumSchedulers, change.EnabledSchedulers})
	}
	return schedulersConfigJSON{a.workers.enabled, a.workers.count, a.fullName()}, nil
}

// setWorkers changes the scheduler workers, and reproduces a quirk of real agents. If the number of
// workers stays the same, they compare the sorted lists of schedulers. A new list that is a prefix
// of the old one is ignored, and a new list that extends the old one breaks the connection.
func (a *machine) setWorkers(change workers) {
	if change.count == a.workers.count {
		before := slices.Sorted(slices.Values(a.workers.enabled))
		after := slices.Sorted(slices.Values(change.enabled))
		same := min(len(before), len(after))
		switch {
		case !slices.Equal(before[:same], after[:same]):
		case len(after) > len(before):
			panic(http.ErrAbortHandler)
		default:
			return
		}
	}
	a.workers = change
}

const (
	gossipLimit    = 1024 // maximum size of a gossip message, in bytes
	gossipOverhead = 160  // approximate size of a keyring message without its key
)

// keyringOperations lists the endpoints below /v1/agent/keyring/.
var keyringOperations = []string{"list", "install", "use", "remove"}

func (a *machine) serveKeyring(r *http.Request) (any, error) {
	op := strings.TrimPrefix(r.URL.Path, endpointPrefix+keyringPrefix)
	if !slices.Contains(keyringOperations, op) {
		return nil, errorf(404, "resource not found")
	}
	var body struct{ Key string }
	if op != "list" {
		if err := decodeBody(r, &body, "structs.KeyringRequest"); err != nil {
			return nil, errorf(400, "%v", err)
		}
		raw, err := base64.StdEncoding.DecodeString(body.Key)
		if err != nil {
			return nil, err
		}
		if len(raw)+gossipOverhead > gossipLimit {
			return nil, errorf(500, "query exceeds limit of %d bytes", gossipLimit)
		}
		// Encode the key again to remove any line breaks, which the decoder accepts.
		body.Key = base64.StdEncoding.EncodeToString(raw)
	}
	nodes := len(a.pool.runningMembers())
	keys := map[string]int{}
	a.pool.queries++
	ring := &a.pool.keyring
	known := slices.Index(ring.keys, body.Key)
	failed := 0
	switch {
	case ring.primary == "":
		failed = nodes
	case op == "list":
		for _, key := range ring.keys {
			if n := nodes - a.pool.countWithout(key); n > 0 {
				keys[key] = n
			}
		}
	case op == "install" && !isGossipKey(body.Key), op == "use" && known < 0, op == "remove" && body.Key == ring.primary:
		failed = nodes
	case op == "install":
		if known < 0 {
			ring.keys = append(ring.keys, body.Key)
		}
		a.pool.installKey(body.Key)
	case op == "use":
		if failed = a.pool.countWithout(body.Key); failed == 0 {
			ring.primary = body.Key
			ring.uses++
		}
	case op == "remove" && known >= 0:
		ring.keys = slices.Delete(slices.Clone(ring.keys), known, known+1)
	}
	if failed > 0 {
		return nil, errorf(500, "%d/%d nodes reported failure", failed, nodes)
	}
	return object{"Keys": keys, "Messages": object{}, "NumNodes": nodes}, nil
}
