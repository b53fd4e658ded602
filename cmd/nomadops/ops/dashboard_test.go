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

// statPanels returns the panels of the dashboard that show a present value.
func statPanels(t *testing.T) []panel {
	t.Helper()
	content, err := os.ReadFile("../dashboard.json")
	require.NoError(t, err)
	var dashboard struct{ Panels []panel }
	require.NoError(t, json.Unmarshal(content, &dashboard))
	panels := slices.DeleteFunc(dashboard.Panels, func(p panel) bool { return p.Type != "stat" })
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

// TestDashboardQueriesAreTested checks that the queries in dashboard_test.yml, which promtool runs,
// are exactly those of the stat panels.
func TestDashboardQueriesAreTested(t *testing.T) {
	shown := map[string]bool{}
	for _, p := range statPanels(t) {
		for _, target := range p.Targets {
			shown[target.Expr] = true
		}
	}
	content, err := os.ReadFile("../dashboard_test.yml")
	require.NoError(t, err)
	selectedRegions := regexp.MustCompile(`region=~"[^"]*"`)
	tested := map[string]bool{}
	for line := range strings.Lines(string(content)) {
		if query, ok := strings.CutPrefix(strings.TrimSpace(line), "- expr: "); ok {
			tested[selectedRegions.ReplaceAllLiteralString(query, `region=~"$region"`)] = true
		}
	}
	assert.Equal(t, shown, tested)
}
