package acceptance_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/agentstats"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestJSON checks the documented JSON of the exported types, and their strings. Packages watch and survey check theirs.
func TestJSON(t *testing.T) {
	at := time.Date(2026, 11, 23, 18, 0, 1, 500e6, time.UTC)
	hidden, join := nomad.NewSecret(planted), agentconfig.NewEndpoint("provider=aws secret_access_key="+planted)
	leaderless := nomad.Health{Server: &nomad.RoleHealth{Message: "No cluster leader"}}
	member := nomad.Member{
		Name: "server-1.global", Addr: netip.MustParseAddr("10.0.0.1"), Port: 4648, Status: nomad.StatusAlive,
		Tags: map[string]string{"region": "global"}, ProtocolMin: 1, ProtocolMax: 5, ProtocolCur: 2,
	}
	const memberJSON = `{"Name":"server-1.global","Addr":"10.0.0.1","Port":4648,"Status":"alive",
		"Tags":{"region":"global"},
		"ProtocolMin":1,"ProtocolMax":5,"ProtocolCur":2,"DelegateMin":0,"DelegateMax":0,"DelegateCur":0}`
	failed := testkit.NewClient(t, nomad.WithRetries(0), testkit.WithResponse(403, "Permission denied"))
	_, denied := failed.Agent.Members(t.Context())
	require.Error(t, denied)
	var failure *nomad.APIError
	require.ErrorAs(t, denied, &failure)

	for _, row := range []struct {
		value      any
		text, want string
	}{
		// Types that agents send.
		{member, "server-1.global (alive)", memberJSON},
		{nomad.Member{Status: nomad.StatusNone}, " (none)", `{"Name":"","Addr":"","Port":0,"Status":"none","Tags":null,
			"ProtocolMin":0,"ProtocolMax":0,"ProtocolCur":0,"DelegateMin":0,"DelegateMax":0,"DelegateCur":0}`},
		{nomad.Members{ServerName: "server-1", ServerRegion: "global", ServerDC: "dc1", Members: []nomad.Member{member}},
			"1 members, reported by server-1.global",
			`{"ServerName":"server-1","ServerRegion":"global","ServerDC":"dc1","Members":[` + memberJSON + `]}`},
		{nomad.Members{}, "0 members, reported by .", `{"ServerName":"","ServerRegion":"","ServerDC":"","Members":null}`},
		{leaderless, "unhealthy: server: No cluster leader", `{"server":{"ok":false,"message":"No cluster leader"}}`},
		{nomad.RoleHealth{OK: true, Message: "ok"}, "healthy", `{"ok":true,"message":"ok"}`},
		{nomad.JoinResult{Joined: 2}, "joined 2", `{"num_joined":2}`},
		{nomad.JoinResult{Joined: 1, Warning: "a"}, "joined 1 (a)", `{"num_joined":1,"warning":"a"}`},
		{nomad.Host{
			AgentID: "server-1.global", OS: "linux", Network: []nomad.HostAddress{{"address": "10.0.0.1", "mask_bits": "8"}},
			Environment: map[string]nomad.Secret{"KEY": hidden, "NONE": {}},
			Disk:        map[string]nomad.HostDisk{"/": {DiskMB: 2, UsedMB: 1}},
		}, "server-1.global: linux", `{"AgentID":"server-1.global","OS":"linux",
			"Network":[{"address":"10.0.0.1","mask_bits":"8"}],"ResolvConf":"","Hosts":"",
			"Environment":{"KEY":"<redacted>","NONE":""},"Disk":{"/":{"DiskMB":2,"UsedMB":1}}}`},
		{nomad.HostAddress{"address": "10.0.0.1", "mask_bits": "8"}, "10.0.0.1/8", `{"address":"10.0.0.1","mask_bits":"8"}`},
		{nomad.HostDisk{DiskMB: 2, UsedMB: 1}, "1 of 2 MiB in use", `{"DiskMB":2,"UsedMB":1}`},
		{nomad.Schedulers{ServerID: "server-1.global", Schedulers: []nomad.Scheduler{
			{ID: "a", Started: at, Status: "Started", WorkloadStatus: "Backoff"},
		}}, "server-1.global: 1 schedulers", `{"server_id":"server-1.global","schedulers":[{"id":"a","enabled_schedulers":null,
			"started":"2026-11-23T18:00:01.5Z","status":"Started","workload_status":"Backoff"}]}`},
		{nomad.Scheduler{ID: "a", EnabledSchedulers: []string{"_core"}, Status: "Started", WorkloadStatus: "Backoff"},
			"a: Started, Backoff",
			`{"id":"a","enabled_schedulers":["_core"],"started":"0001-01-01T00:00:00Z","status":"Started",
				"workload_status":"Backoff"}`},
		{nomad.SchedulerConfig{ServerID: "a", NumSchedulers: 2, EnabledSchedulers: []string{"batch", "_core"}},
			"a: 2 schedulers of [batch _core]",
			`{"server_id":"a","num_schedulers":2,"enabled_schedulers":["batch","_core"]}`},
		{nomad.Keyring{
			Keys:     map[nomad.Secret]int{hidden: 2, nomad.NewSecret("other"): 3},
			Messages: map[string]string{"server-1.global": "no such key"}, NumNodes: 3,
		}, "2 keys on 3 servers; server-1.global: no such key",
			`{"Keys":[{"key":"<redacted>","nodes":3},{"key":"<redacted>","nodes":2}],
			"Messages":{"server-1.global":"no such key"},"NumNodes":3}`},
		{agentstats.Stats{"raft": {"state": "Leader", "term": "2", "applied_index": "7"}}, "Leader in term 2 at index 7",
			`{"raft":{"state":"Leader","term":"2","applied_index":"7"}}`},
		{agentstats.Stats{"client": {"node_id": "a", "num_allocations": "3"}}, "node a with 3 allocations",
			`{"client":{"node_id":"a","num_allocations":"3"}}`},
		{agentconfig.Ports{HTTP: 4646, RPC: 4647, Serf: 4648}, "", `{"HTTP":4646,"RPC":4647,"Serf":4648}`},
		{agentconfig.Limits{HTTPSHandshakeTimeout: 5 * time.Second, HTTPMaxConnsPerClient: 100}, "",
			`{"HTTPSHandshakeTimeout":"5s","HTTPMaxConnsPerClient":100,"RPCHandshakeTimeout":"","RPCMaxConnsPerClient":0}`},
		{agentconfig.ServerJoin{RetryJoin: []agentconfig.Endpoint{join}, RetryInterval: 30 * time.Second}, "",
			`{"StartJoin":null,"RetryJoin":["provider=aws <redacted>"],"RetryMaxAttempts":0,"RetryInterval":30000000000}`},
		{agentconfig.Plugin{Name: "a", Args: []nomad.Secret{hidden}}, "", `{"Name":"a","Args":["<redacted>"],"Config":null}`},

		// Types of this library.
		{nomad.LogEntry{
			Time: at, Level: nomad.LevelInfo, Module: "nomad.raft", Message: "a b",
			Fields: map[string]any{"n": json.Number("1.50"), "list": json.RawMessage(`[1]`), "s": "x y", "none": nil,
				"yes": true},
		}, `2026-11-23T18:00:01.500Z [INFO]  nomad.raft: a b: list=[1] n=1.50 none=null s="x y" yes=true`,
			`{"time":"2026-11-23T18:00:01.5Z","level":"info","module":"nomad.raft","message":"a b","fields":{"n":1.50,
				"list":[1],"s":"x y","none":null,"yes":true}}`},
		{nomad.LogEntry{Message: "a"}, "a", `{"message":"a"}`},
		{failure, "nomad: GET http://127.0.0.1:4646/v1/agent/members: 403 Permission denied: " +
			"it requires a valid ACL token with node:read",
			`{"method":"GET","address":"http://127.0.0.1:4646","path":"/v1/agent/members","status_code":403,
			"message":"Permission denied","meanings":["permission denied"]}`},
		{&nomad.APIError{Method: "GET", Address: "a", Path: "/", StatusCode: 418}, "nomad: GET a/: 418 I'm a teapot",
			`{"method":"GET","address":"a","path":"/","status_code":418,"meanings":[]}`},
		{nomad.Response{StatusCode: 200, Header: http.Header{"X-Nomad-Index": {"7"}, "Set-Cookie": {planted}}}, "200 OK",
			`{"status_code":200,"index":7}`},
		{nomad.Response{StatusCode: 299}, "299", `{"status_code":299}`},
		{nomad.Request{Path: "/v1/jobs", Body: planted}, "GET /v1/jobs", `{"method":"GET","path":"/v1/jobs"}`},
		{nomad.OnServer("leader"), "server leader", `"server leader"`},
		{nomad.Target{}, "this agent", `"this agent"`},
		{nomad.TLS{CAFile: "/ca.pem", CertPEM: []byte(planted), KeyPEM: hidden, SkipVerify: true},
			`{"ca_file":"/ca.pem","key_pem":"<redacted>","skip_verify":true,"cert_pem":"<redacted>"}`,
			`{"ca_file":"/ca.pem","cert_pem":"<redacted>","key_pem":"<redacted>","skip_verify":true}`},
		{nomad.TLS{}, "{}", `{}`},
		{hidden, "<redacted>", `"<redacted>"`},
		{agentconfig.Difference{Path: "Region", B: "eu"}, `Region: "" -> "eu"`, `{"path":"Region","b":"eu"}`},
		{nomadtest.Request{Time: at, Method: "PUT", Path: "/v1/agent/join", Token: hidden, Status: 200},
			"PUT /v1/agent/join: 200", `{"time":"2026-11-23T18:00:01.5Z","method":"PUT","path":"/v1/agent/join","status":200}`},
	} {
		encoded, err := json.Marshal(row.value)
		require.NoError(t, err)
		assert.JSONEq(t, row.want, string(encoded))
		if row.text != "" {
			assert.Equal(t, row.text+"\n"+row.text, fmt.Sprintf("%v\n%+v", row.value, row.value))
		}
	}
	config := new(agentconfig.Config)
	require.NotNil(t, agentconfig.Diff(config, config), "an empty list is not nil")
}

// TestEmbeddedResults checks that a struct keeps its own fields if it embeds a result without secrets.
func TestEmbeddedResults(t *testing.T) {
	type withMember struct {
		nomad.Member
		Note string
	}
	type withMembers struct {
		nomad.Members
		Note string
	}
	type withScheduler struct {
		nomad.Scheduler
		Note string
	}
	type withSchedulers struct {
		nomad.Schedulers
		Note string
	}
	type withConfig struct {
		nomad.SchedulerConfig
		Note string
	}
	for field, value := range map[string]any{
		"Name":           withMember{nomad.Member{Name: "a"}, "kept"},
		"ServerName":     withMembers{nomad.Members{ServerName: "a"}, "kept"},
		"id":             withScheduler{nomad.Scheduler{ID: "a"}, "kept"},
		"schedulers":     withSchedulers{nomad.Schedulers{ServerID: "a"}, "kept"},
		"num_schedulers": withConfig{nomad.SchedulerConfig{ServerID: "a"}, "kept"},
	} {
		encoded, err := json.Marshal(value)
		require.NoError(t, err)
		var fields map[string]any
		require.NoError(t, json.Unmarshal(encoded, &fields))
		assert.Equal(t, "kept", fields["Note"], "%T", value)
		assert.Contains(t, fields, field, "%T", value)

		decoded := reflect.New(reflect.TypeOf(value))
		require.NoError(t, json.Unmarshal(encoded, decoded.Interface()))
		assert.Equal(t, value, decoded.Elem().Interface())
	}
}

// TestMemberInSelf checks that Self, which bundles contain, encodes its member as agents do. That
// includes the order of the fields, and null for what a client agent lacks.
func TestMemberInSelf(t *testing.T) {
	const versions = `"ProtocolMin":1,"ProtocolMax":5,"ProtocolCur":2,"DelegateMin":2,"DelegateMax":5,"DelegateCur":4`
	for _, member := range []string{
		`{"Name":"a.eu","Addr":"10.0.0.1","Port":4648,"Tags":{"dc":"dc1","region":"eu"},"Status":"alive",` + versions + `}`,
		`{"Name":"","Addr":null,"Port":0,"Tags":null,"Status":"none",` + versions + `}`,
	} {
		var self nomad.Self
		require.NoError(t, json.Unmarshal([]byte(`{"config":{},"member":`+member+`,"stats":{}}`), &self))
		encoded, err := json.Marshal(self)
		require.NoError(t, err)
		assert.Contains(t, string(encoded), `,"member":`+member+`,"stats":`)
	}
}
