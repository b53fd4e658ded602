package nomadtest

import (
	"encoding/json"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"strings"
	"time"
)

// This file implements the endpoints that only the nomad command and other tools call. They respond
// as they would in a cluster without jobs, mostly with empty lists and constant values. That is
// enough for nomad status, nomad node status and nomad operator debug. Writes are not supported.

// list returns a handler that responds with a fixed list. Only management tokens see the items.
// Other tokens that have the required permission get an empty list.
func list(need permission, index int, items ...any) handler {
	return func(a *machine, r *http.Request) (any, error) {
		return a.readState(r, need, func(server *machine, _ query) (any, error) {
			seen := items
			if a.tokenChecker(server).checkToken(r, management) != allowed {
				seen = nil
			}
			return withMeta{body: append([]any{}, seen...), index: index, server: server}, nil
		})
	}
}

// namedObject returns a handler that responds with body if the last element of the path is name.
// Otherwise, or if name is empty, the handler responds with status 404 and the given error message.
func namedObject(name string, body any, index int, missing string) handler {
	return func(a *machine, r *http.Request) (any, error) {
		return a.readState(r, management, func(server *machine, _ query) (any, error) {
			if name != "" && path.Base(r.URL.Path) == name {
				return withMeta{body: body, index: index, server: server}, nil
			}
			return withMeta{status: 404, message: missing, index: index, server: server}, nil
		})
	}
}

// jobLists matches the paths that list a job's allocations, evaluations or deployments. A job ID
// may contain slashes.
var jobLists = regexp.MustCompile(`^/v1/job/.+/(allocations|evaluations|deployments)$`)

// serveJob handles the paths below /v1/job/. No jobs exist, so most requests get status 404.
// Requests for a job's lists or its latest deployment get an empty result instead, because Nomad
// does not check whether the job exists.
func (a *machine) serveJob(r *http.Request) (any, error) {
	if jobLists.MatchString(r.URL.Path) {
		return list(management, 0)(a, r)
	}
	if strings.HasSuffix(strings.TrimPrefix(r.URL.Path, "/v1/job/"), "/deployment") {
		return namedObject("deployment", json.RawMessage("null"), 0, "")(a, r)
	}
	return namedObject("", nil, 0, "job not found")(a, r)
}

// serveTyped handles /v1/plugins and /v1/volumes, which both return an empty list. If the request
// has no parameter "type", agents respond without asking a server.
func (a *machine) serveTyped(r *http.Request) (any, error) {
	kind := r.URL.Query().Get("type")
	if kind == "" {
		return []any{}, nil
	}
	if kind == "host" {
		return list(anyToken, firstIndex)(a, r)
	}
	return list(management, 0)(a, r)
}

func (a *machine) serveNoACL(r *http.Request) (any, error) {
	if a.acls {
		return nil, notImitated(r)
	}
	return nil, errNoACLs
}

// serveMetrics handles /v1/metrics. The only metric is the agent's uptime.
func (a *machine) serveMetrics(r *http.Request) (any, error) {
	if r.URL.Query().Get("format") == "prometheus" {
		return nil, errorf(415, "Prometheus is not enabled")
	}
	uptime := object{"Labels": object{"host": "nomad-host"}, "Name": "nomad.runtime.uptime", "Value": time.Since(a.started).Seconds()}
	return object{"Counters": []any{}, "Gauges": []any{uptime}, "Points": []any{}, "Samples": []any{},
		"Timestamp": time.Now().UTC().Format("2006-01-02 15:04:05 -0700 MST")}, nil
}

// serveClientStats handles /v1/client/stats for the node that the request names, or by default for
// the agent's own node.
func (a *machine) serveClientStats(r *http.Request) (any, error) {
	id := r.URL.Query().Get("node_id")
	switch {
	case id == "" && !a.client:
		return nil, errorf(400, "No local Node and node_id not provided")
	case id != "" && !a.isLocalNode(id):
		q, _ := a.parse(r)
		_, err := callServer(a, func(server *machine) (*machine, error) {
			return server.findTarget(destination{node: id, region: q.region})
		})
		if err != nil {
			return nil, err
		}
	}
	if a.checkToken(r, nodeRead) != allowed {
		return nil, errPermission
	}
	return constant("client/stats"), nil
}

func (a *machine) streamLicense(w http.ResponseWriter, _ *http.Request) error {
	// Only Nomad Enterprise has a license.
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *machine) serveSchedulerConfiguration(r *http.Request) (any, error) {
	if isWrite(r) && r.Body != http.NoBody {
		return nil, notImitated(r)
	}
	if isWrite(r) {
		return nil, errorf(400, "Error parsing scheduler config: Request body is empty")
	}
	return a.readState(r, operatorRead, func(server *machine, _ query) (any, error) {
		if server.pool.leader(server.region) == nil {
			return nil, errorf(500, "scheduler config not initialized yet")
		}
		return withMeta{body: constant("scheduler/configuration"), index: schedulerIndex, server: server}, nil
	})
}

func (a *machine) serveRaftConfiguration(r *http.Request) (any, error) {
	if r.Method != http.MethodGet {
		return nil, errorf(405, "")
	}
	return a.readState(r, management, func(s *machine, _ query) (any, error) {
		servers := []object{}
		for _, m := range s.pool.voters(s.region) {
			servers = append(servers, object{"Address": m.agent.rpcAddr(), "ID": m.agent.id, "Leader": m.agent.isLeader(),
				"Node": m.agent.fullName(), "RaftProtocol": "3", "Voter": true})
		}
		return object{"Index": 0, "Servers": servers}, nil
	})
}

func (a *machine) serveAutopilotHealth(r *http.Request) (any, error) {
	if r.Method != http.MethodGet {
		return nil, invalidMethod(404)
	}
	values := r.URL.Query()
	// Only the leader knows the health of the servers, so a stale query goes to the leader too.
	values.Del("stale")
	r = r.Clone(r.Context())
	r.URL.RawQuery = values.Encode()
	type server struct {
		LastContact, ID, Name, Address, SerfStatus, Version string
		Leader                                              bool
		LastTerm, LastIndex                                 int
		Healthy, Voter                                      bool
		StableSince                                         string
	}
	return a.readState(r, operatorRead, func(s *machine, _ query) (any, error) {
		raft := s.pool.raft(s.region)
		servers := []server{}
		voters := []string{}
		up := 0
		raft.healthChecks++
		for _, m := range s.pool.voters(s.region) {
			if m.isRunning() {
				up++
			}
			// A real leader checks its followers every 2 s, and LastContact changes with each
			// check. Here every request counts as a new check.
			var contact time.Duration
			if m.isRunning() && !m.agent.isLeader() {
				contact = 10*time.Millisecond + time.Duration(raft.healthChecks%10000)*time.Microsecond
			}
			servers = append(servers, server{
				LastContact: contact.String(), ID: m.agent.id, Name: m.agent.fullName(), Address: m.agent.rpcAddr(), SerfStatus: m.status,
				Version: m.agent.version, Leader: m.agent.isLeader(), LastTerm: raft.term, LastIndex: raft.index,
				Healthy: m.isRunning(), Voter: true, StableSince: m.agent.started.UTC().Format(time.RFC3339)})
			voters = append(voters, m.agent.id)
		}
		out := object{"FailureTolerance": max(0, up-(len(raft.voters)/2+1)), "Healthy": up == len(servers),
			"Leader": s.pool.leader(s.region).id, "Servers": servers, "Voters": voters}
		if up < len(servers) {
			return nil, codedErrorf(429, "%s\n", must(json.Marshal(out)))
		}
		return out, nil
	})
}

func (a *machine) serveAutopilotConfiguration(r *http.Request) (any, error) {
	switch {
	case isWrite(r) && r.Body == http.NoBody:
		return nil, errorf(400, "Error parsing autopilot config: Request body is empty")
	case isWrite(r):
		return nil, notImitated(r)
	case r.Method != http.MethodGet:
		return nil, invalidMethod(404)
	}
	return a.readState(r, operatorRead, func(server *machine, _ query) (any, error) {
		return constant("autopilot/configuration"), nil
	})
}

// streamRoot redirects / to the web UI.
func (a *machine) streamRoot(w http.ResponseWriter, r *http.Request) error {
	http.Redirect(w, r, (&url.URL{Path: "/ui/", RawQuery: r.URL.RawQuery}).String(), http.StatusTemporaryRedirect)
	return nil
}

// streamUI serves a placeholder page, because the web UI is not simulated.
func (a *machine) streamUI(w http.ResponseWriter, _ *http.Request) error {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, err := w.Write([]byte("<!DOCTYPE html>\n<p>nomadtest has no web UI.</p>\n"))
	return err
}
