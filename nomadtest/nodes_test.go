package nomadtest_test

import (
	"fmt"
	"maps"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// list returns the names in a list of objects, or an error, and the response.
func list(t *testing.T, client *nomad.Client, path string, query url.Values) (string, *nomad.Response) {
	var items []struct{ Name string }
	response, err := client.Do(t.Context(), &nomad.Request{Path: path, Query: query}, &items)
	if err != nil {
		return err.Error(), response
	}
	return strings.Trim(fmt.Sprint(items), "[]"), response
}

// TestFilters has the nodes that agents list for a filter, or a part of the error if they refuse it.
func TestFilters(t *testing.T) {
	client := start(t, nomadtest.Servers(1), nomadtest.ClientAgents(1, nomadtest.Names("plain")), nomadtest.ClientAgents(1, nomadtest.Names("big"),
		nomadtest.Config("Client.NodeClass", "gpu-1"), nomadtest.Config("Client.Meta", map[string]string{"rack": "r1"}))).Client("server-1")
	for filter, want := range map[string]string{
		`NodeClass is empty`:                       "{plain}",
		`NodeClass is not empty`:                   "{big}",
		`NodeClass matches "^gpu-[0-9]"`:           "{big}",
		"NodeClass not matches `^gpu`":             "{plain}",
		`NodeClass contains "pu"`:                  "{big}",
		`pu in NodeClass and "x" not in NodeClass`: "{big}",
		`Name==big`:                           "{big}",
		`Name != "big" and Status == "ready"`: "{plain}",
		`Meta.rack == r1`:                     "{big}",
		`Meta["rack"] != "r1"`:                "{plain}",
		`Meta.rack is empty or not (Meta contains "rack")`:         "{plain}",
		`Name == "x" or Name == "big" and TLSEnabled == true`:      "",
		`LastDrain is nil and Name == "big"`:                       "{big}",
		`Attributes["os.name"] == "debian" and Name == "plain"`:    "{plain}",
		`CreateIndex == 1 or NodeResources.Cpu.TotalCpuCores == 3`: "",
		`Name == "big" or Nope == 1 or Name == "plain"`:            `struct field with name "Nope"`,
		`Attributes.os.name == "debian"`:                           `couldn't find key "os"`,
		`Drain == false`:                                           `struct field with name "Drain"`,
		`Name matches "("`:                                         "missing closing ): `(`",
		`TLSEnabled == maybe`:                                      "invalid syntax",
		`CreateIndex is empty`:                                     "cannot perform is-empty operations",
		`Name`:                                                     "no match found",
		`Name == `:                                                 "no match found",
		`Name == "big`:                                             "no match found",
		`(Name == "big"`:                                           "no match found",
		`Name == "big" Name == "big"`:                              "no match found",
		`Name is full`:                                             "no match found",
	} {
		got, _ := list(t, client, "/v1/nodes", url.Values{"filter": {filter}})
		if strings.HasPrefix(want, "{") || want == "" {
			assert.Equal(t, want, got, filter)
		} else {
			assert.Contains(t, got, want, filter)
			assert.Contains(t, got, "400", filter)
		}
	}
}

// TestNodePools has what agents list of three pools.
func TestNodePools(t *testing.T) {
	client := start(t, nomadtest.Servers(1), nomadtest.ClientAgents(1),
		nomadtest.ClientAgents(1, nomadtest.Config("Client.NodePool", "special"))).Client("server-1")
	for _, c := range []struct{ path, query, want, next string }{
		{"/v1/node/pools", "", "{all} {default} {special}", ""},
		{"/v1/node/pools", "prefix=d", "{default}", ""},
		{"/v1/node/pools", "per_page=2", "{all} {default}", "special"},
		{"/v1/node/pools", "per_page=1&next_token=default", "{default}", "special"},
		{"/v1/node/pools", "per_page=1&next_token=default&reverse=true", "{default}", "all"},
		{"/v1/node/pools", "filter=Description+is+empty", "{special}", ""},
		{"/v1/node/pool/special/nodes", "", "{client-2}", ""},
		{"/v1/node/pool/all/nodes", "filter=Status==ready", "{client-1} {client-2}", ""},
		{"/v1/node/pool/nope/nodes", "", "", ""},
		{"/v1/node/pool/all/jobs", "", "", ""},
	} {
		query, err := url.ParseQuery(c.query)
		require.NoError(t, err)
		got, response := list(t, client, c.path, query)
		assert.Equal(t, c.want, got, c.path+"?"+c.query)
		assert.Equal(t, c.next, response.Header.Get("X-Nomad-Nexttoken"), c.path+"?"+c.query)
	}
	var nodes []map[string]any
	request := &nomad.Request{Path: "/v1/nodes", Query: url.Values{"os": {"true"}, "resources": {"true"}}}
	require.NoError(t, errOf(client.Do(t.Context(), request, &nodes)))
	assert.Equal(t, map[string]any{"os.name": "debian"}, nodes[0]["Attributes"])
	assert.Contains(t, nodes[0]["NodeResources"], "Cpu")
	var special map[string]any
	require.NoError(t, errOf(client.Do(t.Context(), &nomad.Request{Path: "/v1/node/pool/special"}, &special)))
	assert.Equal(t, map[string]any{"CreateIndex": special["ModifyIndex"], "Description": "", "Hash": nil, "Meta": nil,
		"ModifyIndex": special["CreateIndex"], "Name": "special", "NodeIdentityTTL": 86400e9, "SchedulerConfiguration": nil}, special)
}

// TestNodeOfAVersion has the fields of a node that came and went, as servers of these versions were seen to send them.
func TestNodeOfAVersion(t *testing.T) {
	for version, want := range map[string]string{
		"1.6.3":  "Reserved ReservedResources Resources",
		"1.7.7":  "Processors Reserved ReservedResources Resources",
		"1.9.7":  "Processors Reserved ReservedResources Resources",
		"1.11.3": "GCVolumesOnNodeGC IdentitySigningKeyID NodeMaxAllocs Processors ReservedResources",
	} {
		cluster := nomadtest.New(t, nomadtest.Servers(1, nomadtest.Version(version)), nomadtest.ClientAgents(1))
		var node map[string]any
		request := &nomad.Request{Path: "/v1/node/" + cluster.Agent("client-1").NodeID()}
		require.NoError(t, errOf(cluster.Client("server-1").Do(t.Context(), request, &node)))
		maps.Copy(node, node["NodeResources"].(map[string]any))
		var got []string
		for _, name := range []string{"GCVolumesOnNodeGC", "IdentitySigningKeyID", "NodeMaxAllocs", "Processors", "Reserved", "ReservedResources", "Resources"} {
			if _, ok := node[name]; ok {
				got = append(got, name)
			}
		}
		assert.Equal(t, want, strings.Join(got, " "), version)
		if version == "1.6.3" {
			assert.Equal(t, 24105., node["Resources"].(map[string]any)["MemoryMB"])
		}
	}
}
