package nomadtest

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad/nomadtest/internal/filter"
)

// clientSetting returns the value that the Config option has set for "Client." + name, or nil if
// there is none.
func (a *machine) clientSetting(name string) any {
	for _, s := range slices.Backward(a.settings) {
		if len(s.path) == 2 && s.path[0] == "Client" && s.path[1] == name {
			return s.value
		}
	}
	return nil
}

// nodeDefaults returns the recorded node that serves as the template for all nodes.
var nodeDefaults = sync.OnceValue(func() (doc object) {
	err := json.Unmarshal(constant("node"), &doc)
	return must(doc, err)
})

// document returns the JSON object that server reports for the node.
func (n node) document(server *machine) object {
	driver := func(healthy bool, description string, attributes map[string]string) object {
		return object{"Attributes": attributes, "Detected": healthy, "HealthDescription": description, "Healthy": healthy,
			"UpdateTime": n.started.UTC().Format(time.RFC3339Nano)}
	}
	attributes := maps.Clone(nodeDefaults()["Attributes"].(object))
	attributes["nomad.version"] = n.version
	doc := maps.Clone(nodeDefaults())
	maps.Copy(doc, object{
		"ID": n.machine.node, "Name": n.name, "Datacenter": n.dc, "HTTPAddr": n.httpAddr(), "TLSEnabled": n.tls, "Attributes": attributes,
		"NodePool": n.nodePool(), "Status": n.status, "StatusUpdatedAt": n.started.Unix(), "CreateIndex": n.create, "ModifyIndex": n.modify,
		"Drivers": object{
			"mock_driver": driver(true, "Healthy", map[string]string{"driver.mock_driver": "true"}),
			"raw_exec":    driver(false, "disabled", map[string]string{}),
		},
	})
	for _, name := range []string{"NodeClass", "Meta"} {
		if value := n.clientSetting(name); value != nil {
			doc[name] = value
		}
	}
	server.dropNewerFields(doc)
	return doc
}

// dropNewerFields adjusts a node's JSON object to the server's version of Nomad.
//
// The field Resources has real values before 1.7, and the nomad command of those versions needs
// them. From 1.7 on its values are all zero, and 1.11 removes the field.
func (a *machine) dropNewerFields(doc object) {
	if !a.atLeast(1, 11) {
		delete(doc, "IdentitySigningKeyID")
		doc["Reserved"] = oldResources(0, 0, 0)
		doc["Resources"] = oldResources(0, 0, 0)
	}
	if !a.atLeast(1, 10, 2) {
		delete(doc, "GCVolumesOnNodeGC")
		delete(doc, "NodeMaxAllocs")
	}
	if !a.atLeast(1, 7) {
		resources := maps.Clone(doc["NodeResources"].(object))
		delete(resources, "Processors")
		doc["NodeResources"] = resources
		doc["Resources"] = oldResources(resources["Cpu"].(object)["CpuShares"], resources["Memory"].(object)["MemoryMB"],
			resources["Disk"].(object)["DiskMB"])
	}
}

func oldResources(cpu, memory, disk any) object {
	return object{"CPU": cpu, "Cores": 0, "Devices": nil, "DiskMB": disk, "IOPS": 0, "MemoryMB": memory, "MemoryMaxMB": 0, "Networks": nil}
}

// nodeListFields are the fields that a list copies from each node. The query parameters "resources"
// and "os" add more.
var nodeListFields = []string{"CreateIndex", "Datacenter", "Drivers", "HostVolumes", "ID", "LastDrain", "ModifyIndex", "Name", "NodeClass",
	"NodePool", "SchedulingEligibility", "Status", "StatusDescription"}

// listNodes responds with a list of the region's nodes, filtered by choose.
func (a *machine) listNodes(r *http.Request, need permission, choose func(nodes []node) ([]node, error)) (any, error) {
	fields := nodeListFields
	resources, err := boolFrom(r.URL.Query(), "resources", "Failed to parse node list fields")
	system, err2 := boolFrom(r.URL.Query(), "os", "Failed to parse node list fields")
	if err := cmp.Or(err, err2); err != nil {
		return nil, err
	}
	if resources {
		fields = append(slices.Clone(nodeListFields), "NodeResources", "ReservedResources")
	}
	return a.readState(r, need, func(server *machine, q query) (any, error) {
		nodes := server.pool.nodes(server.region)
		chosen, err := choose(nodes)
		if err != nil {
			return nil, err
		}
		var docs []object
		for _, n := range chosen {
			docs = append(docs, n.document(server))
		}
		docs, next, err := page(q, docs, "ID")
		if err != nil {
			return nil, err
		}
		for i, doc := range docs {
			attributes := doc["Attributes"].(object)
			docs[i] = object{"Address": "127.0.0.1", "Drain": false, "Version": attributes["nomad.version"]}
			if system {
				docs[i]["Attributes"] = object{"os.name": attributes["os.name"]}
			}
			for _, name := range fields {
				docs[i][name] = doc[name]
			}
		}
		return withMeta{body: docs, index: maxModifyIndex(nodes), next: next, server: server}, nil
	})
}

func (a *machine) serveNodes(r *http.Request) (any, error) {
	return a.listNodes(r, nodeRead, func(nodes []node) ([]node, error) {
		prefix, err := uuidKey(r.URL.Query().Get("prefix"), false)
		if err != nil {
			return nil, errorf(500, "node lookup failed: index error: %v", err)
		}
		return slices.DeleteFunc(slices.Clone(nodes), func(n node) bool {
			key, _ := uuidKey(n.machine.node, true)
			return !strings.HasPrefix(key, prefix)
		}), nil
	})
}

// serveNode handles /v1/node/ID and the node's list of allocations. Requests that change a node are
// not simulated.
func (a *machine) serveNode(r *http.Request) (any, error) {
	id := strings.TrimPrefix(r.URL.Path, "/v1/node/")
	changes := slices.Contains([]string{"evaluate", "drain", "eligibility", "purge"}, id[strings.LastIndexByte(id, '/')+1:])
	switch {
	case changes && isWrite(r):
		return nil, notImitated(r)
	case changes || r.Method != http.MethodGet:
		return nil, invalidMethod(405)
	}
	id, allocations := strings.CutSuffix(id, "/allocations")
	return a.readState(r, nodeRead, func(server *machine, _ query) (any, error) {
		if id == "" {
			return nil, errorf(500, "missing node ID")
		}
		if allocations {
			return withMeta{body: []int{}, index: firstIndex, server: server}, nil
		}
		key, err := uuidKey(id, true)
		if err != nil {
			return nil, errorf(500, "node lookup failed: index error: %v", err)
		}
		nodes := server.pool.nodes(server.region)
		for _, n := range nodes {
			if own, _ := uuidKey(n.machine.node, true); own == key {
				doc := n.document(server)
				doc["Drain"] = false
				return withMeta{body: doc, index: n.modify, server: server}, nil
			}
		}
		return withMeta{status: 404, message: "node not found", index: maxModifyIndex(nodes), server: server}, nil
	})
}

func (a *machine) nodePool() string {
	name, _ := a.clientSetting("NodePool").(string)
	return cmp.Or(name, "default")
}

// nodePools returns the node pools of the server's region, sorted by name. The pools "all" and
// "default" always exist. Any other pool exists because a node is configured to be in it.
func (a *machine) nodePools() []object {
	add := func(pools []object, name, description string, index int) []object {
		if slices.ContainsFunc(pools, func(p object) bool { return p["Name"] == name }) {
			return pools
		}
		p := object{"Name": name, "Description": description, "CreateIndex": index, "ModifyIndex": index,
			"Hash": nil, "Meta": nil, "SchedulerConfiguration": nil}
		if a.atLeast(1, 11) {
			p["NodeIdentityTTL"] = 24 * time.Hour
		}
		return append(pools, p)
	}
	pools := add(nil, "all", "Node pool with all nodes in the cluster.", firstIndex)
	pools = add(pools, "default", "Default node pool.", firstIndex)
	for _, n := range a.pool.nodes(a.region) {
		pools = add(pools, n.nodePool(), "", n.create)
	}
	slices.SortFunc(pools, func(a, b object) int { return cmp.Compare(a["Name"].(string), b["Name"].(string)) })
	return pools
}

func (a *machine) serveNodePools(r *http.Request) (any, error) {
	return a.readState(r, anyToken, func(server *machine, q query) (any, error) {
		pools := slices.DeleteFunc(server.nodePools(), func(p object) bool {
			return !strings.HasPrefix(p["Name"].(string), q.prefix) || a.tokenChecker(server).checkToken(r, management) != allowed
		})
		if q.reverse {
			slices.Reverse(pools)
		}
		pools, next, err := page(q, pools, "Name")
		return withMeta{body: pools, index: firstIndex, next: next, server: server}, err
	})
}

// serveNodePool handles /v1/node/pool/NAME and the lists of nodes and jobs below it.
func (a *machine) serveNodePool(r *http.Request) (any, error) {
	name := strings.TrimPrefix(r.URL.Path, "/v1/node/pool/")
	name, nodes := strings.CutSuffix(name, "/nodes")
	name, jobs := strings.CutSuffix(name, "/jobs")
	switch {
	case (nodes || jobs) && r.URL.Query().Get("prefix") != "":
		return nil, errorf(400, "prefix argument not allowed")
	case nodes:
		return a.listNodes(r, management, func(nodes []node) ([]node, error) {
			return slices.DeleteFunc(slices.Clone(nodes), func(n node) bool { return name != "all" && n.nodePool() != name }), nil
		})
	case jobs:
		return list(management, 0)(a, r)
	}
	return a.readState(r, management, func(server *machine, _ query) (any, error) {
		for _, p := range server.nodePools() {
			if p["Name"] == name {
				return withMeta{body: p, index: p["ModifyIndex"].(int), server: server}, nil
			}
		}
		return withMeta{status: 404, message: "node pool not found", index: firstIndex, server: server}, nil
	})
}

// page applies the filter and the pagination parameters of q to objects, which must be sorted by
// field. It returns one page and the token for the next page. The token is the value of field in
// the first object of that page.
func page(q query, objects []object, field string) (out []object, next string, err error) {
	passes, err := filter.Parse(q.filter)
	if err != nil {
		return nil, "", codedErrorf(400, "failed to create result paginator: failed to read filter expression: %v", err)
	}
	out = []object{}
	for _, o := range objects {
		token, _ := o[field].(string)
		if order := cmp.Compare(token, q.nextToken); q.nextToken != "" && (order < 0 && !q.reverse || order > 0 && q.reverse) {
			continue
		}
		switch ok, err := passes(o); {
		case err != nil:
			return nil, "", codedErrorf(400, "failed to read result page: %v", err)
		case ok && q.perPage != 0 && len(out) >= q.perPage:
			return out, token, nil
		case ok:
			out = append(out, o)
		}
	}
	return out, "", nil
}
