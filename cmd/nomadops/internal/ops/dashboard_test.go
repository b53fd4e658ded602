package ops

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A panel holds the parts of a panel in dashboard.json that decide which value it shows.
type panel struct {
	Type, Title string
	Targets     []struct {
		Expr           string
		Instant, Range bool
	}
	FieldConfig struct {
		Defaults struct{ Mappings []json.RawMessage }
	}
}

// A dashboardVariable holds the parts of a variable in dashboard.json that decide what it offers.
type dashboardVariable struct {
	Name, Type, Regex string
	Query             json.RawMessage
	Multi, IncludeAll bool
	Refresh, Sort     int
}

// promQL returns the PromQL expression inside the variable's call of query_result or label_values.
func (v dashboardVariable) promQL(t *testing.T) string {
	t.Helper()
	var query struct{ Query string }
	require.NoError(t, json.Unmarshal(v.Query, &query))
	call := regexp.MustCompile(`^(?:query_result\((.+)\)|label_values\((.+), \w+\))$`)
	match := call.FindStringSubmatch(query.Query)
	require.NotNil(t, match, query.Query)
	return match[1] + match[2]
}

// readDashboard returns the panels of the dashboard, and its variables that query Prometheus.
func readDashboard(t *testing.T) ([]panel, []dashboardVariable) {
	t.Helper()
	content, err := os.ReadFile("../../dashboard.json")
	require.NoError(t, err)
	var dashboard struct {
		Panels     []panel
		Templating struct{ List []dashboardVariable }
	}
	require.NoError(t, json.Unmarshal(content, &dashboard))
	variables := slices.DeleteFunc(dashboard.Templating.List, func(v dashboardVariable) bool { return v.Type != "query" })
	return dashboard.Panels, variables
}

// statPanels returns the panels of the dashboard that show a present value.
func statPanels(t *testing.T) []panel {
	t.Helper()
	panels, _ := readDashboard(t)
	panels = slices.DeleteFunc(panels, func(p panel) bool { return p.Type != "stat" })
	require.NotEmpty(t, panels)
	return panels
}

// TestDashboardShowsUnknown checks that a stat panel shows neither an old value nor the color of a
// threshold when its series has vanished.
func TestDashboardShowsUnknown(t *testing.T) {
	const unknown = `{"text":"unknown","color":"#808080"}`
	for _, p := range statPanels(t) {
		var mappings []string
		for _, mapping := range p.FieldConfig.Defaults.Mappings {
			mappings = append(mappings, strings.Join(strings.Fields(string(mapping)), ""))
		}
		assert.Contains(t, mappings, `{"type":"special","options":{"match":"null","result":`+unknown+`}}`, p.Title)
		for _, target := range p.Targets {
			assert.True(t, target.Instant && !target.Range, "%s needs an instant query", p.Title)
			if strings.HasSuffix(target.Expr, " - 1") {
				assert.Contains(t, mappings, `{"type":"value","options":{"-1":`+unknown+`}}`, p.Title)
			}
		}
	}
}

// TestDashboardShowsOneExporter checks that no query mixes the series of several exporters. The
// matchers must use =, because Grafana does not escape a single choice such as [::1]:9646 for use
// in a regular expression.
func TestDashboardShowsOneExporter(t *testing.T) {
	selectors := regexp.MustCompile(`\b(?:nomad_\w+|up)\b(?:\{[^}]*\})?|\{[^}]*\}`)
	assertLimited := func(query, matchers string) {
		found := selectors.FindAllString(query, -1)
		assert.NotEmpty(t, found, query)
		for _, selector := range found {
			assert.Contains(t, selector, "{"+matchers, query)
		}
	}
	const oneExporter = `job="$job",instance="$instance"`
	panels, variables := readDashboard(t)
	for _, p := range panels {
		assert.NotEmpty(t, p.Targets, p.Title)
		for _, target := range p.Targets {
			assertLimited(target.Expr, oneExporter)
		}
	}
	for _, v := range variables {
		switch v.Name {
		case "job":
			// The first variable has no earlier choice to depend on.
		case "instance":
			assertLimited(v.promQL(t), `job="$job"`)
		default:
			assertLimited(v.promQL(t), oneExporter)
		}
	}
}

// TestDashboardVariables checks the settings with which Grafana turns the results of the queries
// for job and instance into a single choice.
func TestDashboardVariables(t *testing.T) {
	const (
		refreshOnLoad    = 1
		sortDisabled     = 0
		sortAlphabetical = 1
	)
	_, variables := readDashboard(t)
	var names []string
	for _, v := range variables {
		names = append(names, v.Name)
	}
	require.Equal(t, []string{"job", "instance", "region"}, names)

	for _, v := range variables[:2] {
		assert.False(t, v.Multi, v.Name)
		assert.False(t, v.IncludeAll, v.Name)
		// If the list followed the time range, zooming to a time before the chosen exporter existed
		// would make Grafana switch to another one.
		assert.Equal(t, refreshOnLoad, v.Refresh, v.Name)

		// Grafana applies the regular expression to a line with the labels, the value and the time.
		pattern := regexp.MustCompile(strings.Trim(v.Regex, "/"))
		for _, value := range []string{"nomad/prod", "10.0.0.1:9646", "[::1]:9646"} {
			match := pattern.FindStringSubmatch(`{` + v.Name + `="` + value + `"} 1 1700000000000`)
			require.Len(t, match, 2, v.Name)
			assert.Equal(t, value, match[1], v.Name)
		}
	}

	// Grafana chooses the first entry by default. The default job must not change when its exporter
	// stops, and the default instance must not be an address that the exporter has left.
	job := variables[0]
	assert.Equal(t, sortAlphabetical, job.Sort)
	instance := variables[1]
	assert.Equal(t, sortDisabled, instance.Sort)
	assert.Regexp(t, `^sort_desc\(`, instance.promQL(t))
}

// TestDashboardQueriesAreTested checks that the queries in dashboard_test.yml, which promtool runs,
// are exactly those of the panels and the variables.
func TestDashboardQueriesAreTested(t *testing.T) {
	panels, variables := readDashboard(t)
	shown := map[string]bool{}
	for _, p := range panels {
		for _, target := range p.Targets {
			shown[strings.ReplaceAll(target.Expr, "$__rate_interval", "4m")] = true
		}
	}
	for _, v := range variables {
		shown[v.promQL(t)] = true
	}
	content, err := os.ReadFile("../../dashboard_test.yml")
	require.NoError(t, err)
	choices := regexp.MustCompile(`\b(job|instance|region)(=~?)"[^"]*"`)
	tested := map[string]bool{}
	for line := range strings.Lines(string(content)) {
		if query, ok := strings.CutPrefix(strings.TrimSpace(line), "- expr: "); ok {
			tested[choices.ReplaceAllString(query, `${1}${2}"$$${1}"`)] = true
		}
	}
	assert.Equal(t, shown, tested)
}
