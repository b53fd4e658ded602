package agentconfig

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// with returns a configuration that has one setting.
func with(t *testing.T, setting, value string) *Config {
	for _, name := range slices.Backward(strings.Split(setting, ".")) {
		value = fmt.Sprintf("{%q:%s}", name, value)
	}
	config := decoded(t, value)
	require.Empty(t, config.Unknown())
	return config
}

func TestDiffOfMeanings(t *testing.T) {
	for _, test := range []struct{ setting, one, same, other string }{
		{"LogLevel", `"INFO"`, `"info"`, `"debug"`},
		{"LogLevel", `"WARN"`, `"warning"`, `""`},
		{"Client.Artifact.HTTPMaxSize", `"100GB"`, `"100gb"`, `"100GiB"`},
		{"Server.JobMaxSourceSize", `"1M"`, `"1000 kB"`, `"1"`},
		{"Client.CNIConfigDir", `"/opt/cni/config"`, `"/opt/cni/config/"`, `"/opt/CNI/config"`},
		{"Client.AllocDir", `""`, `""`, `"."`},
		{"LogFile", `"/var/log/nomad"`, `"/var/log/nomad"`, `"/var/log/nomad/"`},
		{"Server.EnabledSchedulers", `["batch","service"]`, `["service","batch"]`, `["service"]`},
		{"Files", `["a","b"]`, `["a","b"]`, `["b","a"]`},
		{"Client.Reserved.ReservedPorts", `"22,80"`, `"80, 22"`, `"22"`},
		{"Server.ServerJoin.RetryJoin", `["a","b"]`, `["B:4648","a"]`, `["a","b:5648"]`},
		{"Server.ServerJoin.RetryJoin", `["a","provider=aws tag_value=prod"]`, `["provider=aws  tag_value=prod","a"]`, `["a","provider=aws tag_value=test"]`},
		{"Server.ServerJoin.RetryJoin", `["a","provider=aws tag_value=prod"]`, `["provider=aws <redacted>","a"]`, `["a","provider=gce <redacted>"]`},
		{"Plugins", `[{"Args":["-a","1"]}]`, `[{"Args":["<redacted>","<redacted>"]}]`, `[{"Args":["-a","2"]}]`},
		{"Server.RaftMultiplier", `null`, `1`, `0`},
		{"Server.JobGCThreshold", `""`, `"240m"`, `"1h"`},
		{"Server.MaxHeartbeatsPerSecond", `0`, `50.0`, `5`},
		{"Autopilot.CleanupDeadServers", `null`, `true`, `false`},
		{"Version.BuildDate", `"2026-03-11T12:31:11Z"`, `"2026-03-11T18:01:11+05:30"`, `"2026-03-11T18:01:11Z"`},
		{"Datacenter", `"dc1"`, `"dc1"`, `"DC1"`},
	} {
		one := with(t, test.setting, test.one)
		assert.Empty(t, Diff(one, with(t, test.setting, test.same)), test.setting)
		assert.Len(t, Diff(one, with(t, test.setting, test.other)), 1, test.setting)
	}
}

func TestMeaningsAreOfSettings(t *testing.T) {
	for _, setting := range slices.AppendSeq(slices.Collect(maps.Keys(spellings)), maps.Keys(defaults)) {
		block := reflect.TypeFor[Config]()
		for name := range strings.SplitSeq(setting, ".") {
			require.Equal(t, reflect.Struct, block.Kind(), "%s: isUnset cannot tell about what is behind a pointer", setting)
			field, exists := block.FieldByName(name)
			require.True(t, exists, setting)
			block = field.Type
		}
	}
}

// TestDriftsOfJoins has servers that advertise 10.0.0.1, 10.0.0.2 and so on.
func TestDriftsOfJoins(t *testing.T) {
	for lists, differ := range map[string]bool{
		"10.0.0.2 10.0.0.3, 10.0.0.1 10.0.0.3, 10.0.0.1:4648 10.0.0.2":              false,
		"10.0.0.1 10.0.0.2 10.0.0.3, 10.0.0.1 10.0.0.2 10.0.0.3, 10.0.0.1 10.0.0.2": false,
		", 10.0.0.1, 10.0.0.1":                   false,
		"b c, a c, a b":                          false,
		"b c, a c, a x":                          true,
		"b c, a c, a c":                          true,
		"nomad.example.com, nomad.example.com, ": true,
		"10.0.0.1, 10.0.0.1, ":                   true,
		"10.0.0.1 10.0.0.3, 10.0.0.2 10.0.0.3, 10.0.0.1 10.0.0.2":    true,
		"provider=aws;tag=a, provider=aws;tag=a, provider=aws;tag=b": true,
		"provider=aws, provider=gce":                                 true,
	} {
		configs := map[string]*Config{}
		for i, list := range strings.Split(lists, ",") {
			addresses, _ := json.Marshal(strings.Fields(list))
			configs[fmt.Sprint(i)] = decoded(t, fmt.Sprintf(`{"AdvertiseAddrs":{"Serf":"10.0.0.%d:4648"},"Server":{"ServerJoin":{"RetryJoin":%s}}}`, i+1, addresses))
		}
		assert.Equal(t, differ, slices.ContainsFunc(Drifts(configs), func(d Drift) bool { return d.Path == "Server.ServerJoin.RetryJoin" }), lists)
	}
	const setting = "Server.ServerJoin.RetryJoin"
	assert.Len(t, Diff(with(t, setting, `["b","c"]`), with(t, setting, `["b","d"]`)), 1, "a change of one server")
}
