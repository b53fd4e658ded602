package agentconfig

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func configFrom(t *testing.T, text string) *Config {
	config := new(Config)
	require.NoError(t, config.UnmarshalJSON([]byte(text)))
	return config
}

// Each pair differs, also if one of the two is stored, and each equals its stored form.
func TestDifferencesThatABaselineKeeps(t *testing.T) {
	for _, test := range []struct{ format, a, b, want string }{
		{`{"Server":{"JobGCThreshold":%s}}`, `"0s"`, `""`, `Server.JobGCThreshold: "0s" -> ""`},
		{`{"Server":{"CSIPluginGCThreshold":%s}}`, `"0"`, `""`, `Server.CSIPluginGCThreshold: "0s" -> ""`},
		{`{"LogRotateDuration":%s}`, `"0h"`, `"24h"`, `LogRotateDuration: "0s" -> "24h0m0s"`},
		{`{"Plugins":[{"Name":"p","Config":{"enabled":%s}}]}`, `true`, `false`, `Plugins[0].Config[enabled]: "true" -> "false"`},
		{`{"Plugins":[{"Name":"p","Config":{"v":[{"on":%s,"label":"hunter2"}]}}]}`, `true`, `false`, `Plugins[0].Config[v]: `},
		{`{"Plugins":[{"Name":"p","Config":{"v":[{%s"label":"hunter2"}]}}]}`, ``, `"enabled":true,`, `Plugins[0].Config[v]: `},
		{`{"Plugins":[{"Name":"p","Config":{"volumes":[{"enabled":%s}]}}]}`, `"true"`, `"False"`, `Plugins[0].Config[volumes]: `},
		{`{"Server":{"RaftTrailingLogs":%s}}`, `9007199254740993`, `9007199254740992`, `Server.RaftTrailingLogs: "9007199254740993" -> "9007199254740992"`},
		{`{"HTTPDisableHTTP2":%s}`, `true`, `false`, `HTTPDisableHTTP2: "true" -> "false"`},
		{`{"HTTPDisableWebSocketOriginCheck":%s}`, `true`, `false`, `HTTPDisableWebSocketOriginCheck: "true" -> "false"`},
		{`{"Telemetry":{"DataDogTags":["api_key:hunter2",%s]}}`, `"env:prod"`, `"env:test"`, `Telemetry.DataDogTags: `},
	} {
		if strconv.IntSize < 64 && strings.Contains(test.format, "RaftTrailingLogs") {
			continue // The field is an int, which cannot hold these numbers.
		}
		a, b := configFrom(t, fmt.Sprintf(test.format, test.a)), configFrom(t, fmt.Sprintf(test.format, test.b))
		storedA, storedB := configFrom(t, string(a.Redacted())), configFrom(t, string(b.Redacted()))
		for _, differences := range [][]Difference{Diff(a, b), Diff(storedA, b), Diff(a, storedB)} {
			require.Len(t, differences, 1, test.format)
			assert.Contains(t, differences[0].String(), test.want)
			assert.NotContains(t, differences[0].String()+string(a.Redacted()), "hunter2")
		}
		assert.Empty(t, append(Diff(storedA, a), Diff(b, storedB)...), test.format)
	}
}

func TestSecretsInFreeText(t *testing.T) {
	for _, text := range []string{
		`{"Client":{"Meta":{"db_password":"XX1"}}}`,
		`{"Client":{"Meta":{"dbPass":"XX1"}}}`,
		`{"Client":{"Meta":{"registryAuth":"XX1"}}}`,
		`{"Client":{"Meta":{"header":"Bearer XX1"}}}`,
		`{"Client":{"Meta":{"flags":"-v --password XX1"}}}`,
		`{"Client":{"Meta":{"flags":"-dbPass=XX1"}}}`,
		`{"Client":{"Meta":{"dsn":"ops:XX1 b@db"}}}`,
		`{"Client":{"Meta":{"mirror":"http://ops:XX1@host"}}}`,
		`{"Client":{"Meta":{"hook":"https://host/?key=XX1"}}}`,
		`{"Client":{"Meta":{"options":"{\"token\": \"XX1\"}"}}}`,
		`{"Client":{"Servers":["10.0.0.1:4647","provider=aws tag_key=nomad secret_access_key=XX1"]}}`,
		`{"Client":{"Servers":["exec=list XX1"]}}`,
		`{"Telemetry":{"DataDogTags":["api_key:XX1"]}}`,
		`{"Telemetry":{"CirconusCheckTags":"env:prod,token:XX1"}}`,
		`{"Consuls":[{"Tags":["traefik.http.middlewares.a.basicauth.users=ops:XX1"]}]}`,
	} {
		config, changed := configFrom(t, text), configFrom(t, strings.Replace(text, "XX1", "XX2", 1))
		differences := Diff(config, changed)
		assert.Len(t, differences, 1, "running servers are compared by it: %s", text)
		assert.NotContains(t, fmt.Sprint(differences, string(config.Redacted()), config.Client, config.Telemetry, config.Consuls), "XX")
		assert.Empty(t, Diff(configFrom(t, string(config.Redacted())), config), text)
	}
	for _, harmless := range []freeText{
		{"env", "prod"}, {"", "env:prod"}, {"owner", "ops@example.org"}, {"docs", "https://example.org/nomad"}, {"", "[::1]:4647"},
		{"", "secrets.internal:4647"}, {"", "provider=aws tag_key=nomad"}, {"encrypted", "true"}, {"", "encrypted:true"}, {"bypass", "a"},
	} {
		assert.Equal(t, harmless.text, harmless.String())
	}
}
