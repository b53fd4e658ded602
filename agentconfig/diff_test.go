package agentconfig

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/secret"
)

func TestDiff(t *testing.T) {
	a := &Config{
		Region: "eu", LogRotateDuration: time.Hour, Files: []string{"a.hcl"},
		ACL:                    ACL{ReplicationToken: secret.New("one")},
		Consuls:                []Consul{{Name: "default", Addr: NewEndpoint("http://u:one@consul:1")}},
		Client:                 Client{Meta: map[string]string{"rack": "1", "only-a": "x"}},
		Telemetry:              Telemetry{PrefixFilter: []string{}},
		Server:                 Server{RaftMultiplier: new(1), NumSchedulers: new(2)},
		HTTPAPIResponseHeaders: map[string]secret.Secret{"X-Same": secret.New("s"), "X-Key": secret.New("one")},
	}
	b := &Config{
		Region: "us", LogRotateDuration: time.Minute, Files: []string{"a.hcl", "b.hcl"},
		ACL: ACL{ReplicationToken: secret.New("two")},
		Consuls: []Consul{
			{Name: "default", Addr: NewEndpoint("http://u:two@consul:1")},
			{Name: "second", Token: secret.New("three")},
		},
		Client:                 Client{Meta: map[string]string{"rack": "2", "only-b": "y"}, Drain: &Drain{Force: new(true)}},
		Server:                 Server{RaftMultiplier: new(5)},
		TLSConfig:              TLS{KeyLoader: &struct{}{}},
		Telemetry:              Telemetry{DataDogTags: []string{}},
		HTTPAPIResponseHeaders: map[string]secret.Secret{"X-Same": secret.New("s"), "X-Key": secret.New("two")},
	}
	assert.Equal(t, []Difference{
		{"ACL.ReplicationToken", "<redacted>", "<redacted>"},
		{"Client.Drain.Force", "", "true"},
		{"Client.Meta[only-a]", "x", ""},
		{"Client.Meta[only-b]", "", "y"},
		{"Client.Meta[rack]", "1", "2"},
		{"Consuls[0].Addr", "http://<redacted>@consul:1", "http://<redacted>@consul:1"},
		{"Consuls[1].Name", "", "second"},
		{"Consuls[1].Token", "", "<redacted>"},
		{"Files", `["a.hcl"]`, `["a.hcl","b.hcl"]`},
		{"HTTPAPIResponseHeaders[X-Key]", "<redacted>", "<redacted>"},
		{"LogRotateDuration", "1h0m0s", "1m0s"},
		{"Region", "eu", "us"},
		{"Server.NumSchedulers", "2", ""},
		{"Server.RaftMultiplier", "1", "5"},
		{"TLSConfig.KeyLoader", "", "{}"},
	}, Diff(a, b))
	back := Diff(b, a)
	for i, d := range Diff(a, b) {
		assert.Equal(t, Difference{d.Path, d.B, d.A}, back[i])
	}
	assert.Empty(t, Diff(a, a))
	assert.Empty(t, Diff(new(Config), nil))
	assert.Equal(t, []Difference{{"Region", "", "eu"}}, Diff(nil, &Config{Region: "eu"}))
}

func TestDiffOfRecordedConfigs(t *testing.T) {
	configs := recordedConfigs(t)
	server, client := decoded(t, string(configs["2.0.5 self on srv1"])), decoded(t, string(configs["2.0.5 self on cli1"]))
	var paths []string
	for _, d := range Diff(server, client) {
		paths = append(paths, d.Path)
		assert.NotEqual(t, d.A, d.B, d.Path)
	}
	assert.Subset(t, paths, []string{"Client.Enabled", "NodeName", "Server.Enabled"})
	assert.Less(t, len(paths), 40)
}

// TestDiffOfVersions compares the same server with Nomad 2.0.5 and earlier versions. What only one of them knows, or has by default, is no
// difference.
func TestDiffOfVersions(t *testing.T) {
	configs := recordedConfigs(t)
	latest := decoded(t, string(configs["2.0.5 self on srv1"]))
	for _, version := range []string{"1.7.7", "1.9.7", "1.10.5"} {
		old := decoded(t, string(configs[version+" self on srv1"]))
		assert.Equal(t, []Difference{{"Version.Version", version, "2.0.5"}}, Diff(old, latest))
		old.Server.RaftMultiplier = new(7)
		assert.Len(t, Diff(latest, old), 2)
	}
}

// TestDriftsOfVersions has servers of 2.0.5 that differ in what an older one does not know, wherever that is in the list.
func TestDriftsOfVersions(t *testing.T) {
	configs := recordedConfigs(t)
	latest, other := decoded(t, string(configs["2.0.5 self on srv1"])), decoded(t, string(configs["2.0.5 self on srv1"]))
	other.UI.ShowCLIHints = !latest.UI.ShowCLIHints
	for _, name := range []string{"a", "z"} {
		drifts := Drifts(map[string]*Config{name: decoded(t, string(configs["1.6.5 self on srv1"])), "m": latest, "n": other})
		i := slices.IndexFunc(drifts, func(d Drift) bool { return d.Path == "UI.ShowCLIHints" })
		require.GreaterOrEqual(t, i, 0)
		assert.Equal(t, []DriftValue{{"true", []string{"m"}}, {"false", []string{"n"}}}, drifts[i].Values)
	}
}

// TestDriftsOfSecrets has a secret of its own on each of three servers, and none on the fourth.
func TestDriftsOfSecrets(t *testing.T) {
	configs := map[string]*Config{"d": {}}
	for _, name := range []string{"a", "b", "c"} {
		configs[name] = &Config{ACL: ACL{ReplicationToken: secret.New(name)}}
	}
	drifts := Drifts(configs)
	require.Len(t, drifts, 1)
	assert.Equal(t, "ACL.ReplicationToken: <redacted> on [a]; <redacted> on [b]; <redacted> on [c]; not set on [d]", drifts[0].String())
	assert.Empty(t, Drifts(nil))
	assert.Empty(t, Drifts(map[string]*Config{"a": nil, "b": {}}))
}

// TestDiffOfNames has differences between versions in what is named by an operator: keys with dots, and plugins.
func TestDiffOfNames(t *testing.T) {
	config := func(version, value string) *Config {
		return decoded(t, fmt.Sprintf(`{"Version":{"Version":%q},"Client":{"Enabled":true,"Meta":{"example.com/rack":%q},"Options":{"driver.raw_exec.enable":%[2]q}},
			"Plugins":[{"Name":%[2]q}]}`, version, value))
	}
	var paths []string
	for _, d := range Diff(config("1.9.7", "1"), config("1.11.3", "2")) {
		paths = append(paths, d.Path)
	}
	assert.Equal(t, []string{"Client.Meta[example.com/rack]", "Client.Options[driver.raw_exec.enable]", "Plugins[0].Name", "Plugins[1].Name", "Version.Version"}, paths)
}

// TestDiffOfOrder has plugins in another order, as each start of an agent gives them.
func TestDiffOfOrder(t *testing.T) {
	a := decoded(t, `{"Plugins":[{"Name":"a","Config":{"x":1}},{"Name":"b","Config":{"x":2}}]}`)
	b := decoded(t, `{"Plugins":[{"Name":"b","Config":{"x":2}},{"Name":"a","Config":{"x":3}}]}`)
	assert.Equal(t, []Difference{{"Plugins[0].Config[x]", "<redacted>", "<redacted>"}}, Diff(a, b))
	assert.Equal(t, []Difference{{"Plugins[0].Name", "a", ""}}, Diff(decoded(t, `{"Plugins":[{"Name":"a"},{"Name":"b"}]}`), decoded(t, `{"Plugins":[{"Name":"b"}]}`)))
}

// TestRedacted stores the configurations of all versions. They differ from others as the originals do, apart from secrets.
func TestRedacted(t *testing.T) {
	configs := recordedConfigs(t)
	latest := decoded(t, string(configs["2.0.5 self on srv1"]))
	for name, text := range configs {
		original := decoded(t, string(text))
		stored := decoded(t, string(original.Redacted()))
		assert.Empty(t, Diff(stored, original), name)
		assert.Equal(t, Diff(original, latest), Diff(stored, latest), name)
	}
	config := decoded(t, `{"Plugins":[{"Name":"a","Config":{"x":"secret"}}]}`)
	assert.NotContains(t, string(config.Redacted()), "secret")
	assert.Empty(t, Diff(decoded(t, string(config.Redacted())), config))
	assert.Contains(t, string(new(Config).Redacted()), `"LogLevel":""`)
}

// TestDiffOfRemovedSetting has a block that lost a setting, whose name other blocks still have.
func TestDiffOfRemovedSetting(t *testing.T) {
	old := decoded(t, `{"Version":{"Version":"1.9.7"},"Vaults":[{"Name":"default","Token":"secret"}],"Consuls":[{"Token":""}]}`)
	newer := decoded(t, `{"Version":{"Version":"1.11.3"},"Vaults":[{"Name":"default"}],"Consuls":[{"Token":""}]}`)
	assert.Equal(t, []Difference{{"Version.Version", "1.9.7", "1.11.3"}}, Diff(old, newer))
}

// TestDiffOfStoredConfig stores a configuration as JSON. Its secrets cannot be compared.
func TestDiffOfStoredConfig(t *testing.T) {
	config := &Config{ACL: ACL{ReplicationToken: secret.New("one")}, Consuls: []Consul{{Addr: NewEndpoint("http://u:one@consul:1")}}}
	text, err := json.Marshal(config)
	require.NoError(t, err)
	stored := decoded(t, string(text))
	assert.Empty(t, Diff(stored, config))
	config.ACL.ReplicationToken, config.Consuls[0].Addr = secret.Secret{}, NewEndpoint("http://u:one@other:1")
	assert.Len(t, Diff(stored, config), 2)
}

func TestSettingsAreComparedAsJSON(t *testing.T) {
	configWith := func(t *testing.T, version, setting string) *Config {
		const format = `{"Version":{"Version":%q},"Plugins":[{"Name":"docker","Config":{"gc":%s}}]}`
		config := new(Config)
		require.NoError(t, config.UnmarshalJSON(fmt.Appendf(nil, format, version, setting)))
		return config
	}
	for name, test := range map[string]struct {
		a, b    string
		differs bool
	}{
		"order of keys":        {`[{"container":true,"image":false}]`, `[{"image":false,"container":true}]`, false},
		"order of nested keys": {`{"a":[{"b":{"c":1,"d":2}}],"e":3}`, `{"e":3,"a":[{"b":{"d":2,"c":1}}]}`, false},
		"spaces and escapes":   {`{"a": "\u003c"}`, `{"a":"<"}`, false},
		"spelling of a number": {`[1.0]`, `[1]`, false},
		"same large integer":   {`{"a":9007199254740993,"b":1}`, `{"b":1,"a":9007199254740993}`, false},
		"redacted in a file":   {`"<redacted>"`, `[{"image":false}]`, false},
		"changed value":        {`[{"container":true,"image":false}]`, `[{"image":true,"container":true}]`, true},
		"changed type":         {`{"a":1}`, `{"a":"1"}`, true},
		"additional key":       {`{"a":1}`, `{"a":1,"b":null}`, true},
		"order of an array":    {`{"a":["x","y"]}`, `{"a":["y","x"]}`, true},
		"large integers":       {`{"a":9007199254740992}`, `{"a":9007199254740993}`, true},
		"duplicate keys":       {`{"a":1,"a":2}`, `{"a":3,"a":2}`, true},
	} {
		for _, version := range []string{"1.11.3", "1.9.7"} {
			t.Run(name+"/"+version, func(t *testing.T) {
				const path = "Plugins[0].Config[gc]"
				a := configWith(t, "1.11.3", test.a)
				b := configWith(t, version, test.b)
				assert.Equal(t, test.differs, slices.ContainsFunc(Diff(a, b), func(d Difference) bool { return d.Path == path }))
				assert.NotRegexp(t, `"[xy]\\?"|900`, fmt.Sprint(Diff(a, b)), "only names and booleans are shown")
				drifts := Drifts(map[string]*Config{"a": a, "b": b})
				assert.Equal(t, test.differs, slices.ContainsFunc(drifts, func(d Drift) bool { return d.Path == path }))
				assert.Equal(t, test.b, string(b.Plugins[0].Config["gc"].Reveal()))
			})
		}
	}
}
