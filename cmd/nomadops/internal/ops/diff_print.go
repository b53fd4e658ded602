package ops

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// printDiffJSON prints one object for the whole report, and then one for each problem, for each
// setting that differs, and for each server whose configuration could not be compared.
func printDiffJSON(out *printer, result diffResult, opts diffOptions) {
	report := result.cluster.Report
	if opts.comparesViews() {
		// The report has its own JSON encoding, so the time has to be spliced in as its first field.
		// Its field ok covers neither the settings nor all problems, and is replaced.
		object, _ := json.Marshal(report)
		_, rest, _ := bytes.Cut(object, []byte(","))
		start := fmt.Sprintf(`{"time":%q,"ok":%t,`, time.Now().Format(time.RFC3339), result.outcome(opts) == nil)
		out.printJSON(json.RawMessage(append([]byte(start), rest...)))
		for _, problem := range result.problems {
			out.printJSON(map[string]string{"problem": problem})
		}
	}
	for _, drift := range result.drifts {
		object, _ := show.JSON(drift)
		if opts.baselinePath != "" {
			// The first value of each drift comes from the baseline, and is marked as such.
			object = bytes.Replace(object, []byte(`{"value"`), []byte(`{"baseline":true,"value"`), 1)
		}
		out.printJSON(json.RawMessage(object))
	}
	for _, server := range report.Servers {
		if server.Err != nil && opts.comparesConfigs() {
			out.printJSON(map[string]string{"server": server.Member.Name, "error": explain(server.Err)})
		}
	}
	if !opts.comparesViews() {
		noteLeftServers(out, result.cluster)
	}
}

// noteLeftServers names the servers that the report omits, because they have left and could not be
// queried. Nomad also marks a server that has crashed as left.
func noteLeftServers(out *printer, cluster *survey.Cluster) {
	responses := responsesByName(cluster.Report)
	for _, server := range allServers(cluster) {
		if _, isReported := responses[server.Member.Name]; !isReported {
			out.note("%s has left, and its configuration was not compared", server.Member.Name)
		}
	}
}

// printDiffText prints the problems and a summary, followed by a table of the settings that differ and
// a table of what each server sees.
func printDiffText(out *printer, result diffResult, opts diffOptions) {
	report := result.cluster.Report
	for _, problem := range result.problems {
		out.printText(problem)
	}
	if len(result.problems) == 0 && opts.comparesViews() {
		out.printText("the same view of the cluster from " + plural(len(report.Servers), "server"))
	}
	if opts.comparesConfigs() {
		// The total is not taken from the report, which omits unreachable servers that have left.
		total := plural(len(allServers(result.cluster)), "server")
		differences := fmt.Sprintf("%d settings differ", len(result.drifts))
		if len(result.drifts) == 1 {
			differences = "1 setting differs"
		}
		if result.secrets > 0 {
			differences += "; " + plural(result.secrets, "secret setting") + " could not be compared"
		}
		out.printText(fmt.Sprintf("%d of %s compared, %s", len(report.Servers)-result.uncompared, total, differences))
	}
	if len(result.drifts) > 0 {
		// Values often differ only at their ends, and -ignore needs the whole path.
		printWholeTable(out, driftColumns(opts.baselinePath != ""), driftRows(result.drifts))
	}
	if opts.comparesViews() {
		printTable(out, viewColumns, report.Servers)
	}
}

var viewColumns = []column[survey.Server]{
	{heading: "SERVER", cell: func(s survey.Server) string { return s.Member.Name }},
	{heading: "GOSSIP", cell: func(s survey.Server) string { return string(s.Member.Status) }},
	{heading: "HEALTH", cell: healthCell},
	{heading: "SEES", cell: seesCell},
	{heading: "TOOK", cell: func(s survey.Server) string { return show.Duration(s.Duration) }},
	{heading: "LEADER", cell: func(s survey.Server) string { return cmp.Or(s.Leader, "-") }},
	{heading: "ADDRESS", cell: func(s survey.Server) string { return s.Address }},
}

func healthCell(server survey.Server) string {
	switch {
	case server.Healthy():
		return "ok"
	case server.Health != nil:
		return "unhealthy"
	}
	return "unknown"
}

func seesCell(server survey.Server) string {
	if server.Sees == 0 {
		return "-"
	}
	return strconv.Itoa(server.Sees)
}

// A driftRow shows the servers that have an unusual value for a setting. The expected value is the
// value in the baseline, or else the most common value.
type driftRow struct {
	servers                  []string
	setting, value, expected string
}

func (r driftRow) serverList() string { return strings.Join(r.servers, ", ") }

func driftColumns(hasBaseline bool) []column[driftRow] {
	expected := "OTHERS"
	if hasBaseline {
		expected = "BEFORE"
	}
	return []column[driftRow]{
		{heading: "SERVER", cell: driftRow.serverList},
		{heading: "SETTING", cell: func(r driftRow) string { return r.setting }},
		{heading: "VALUE", cell: func(r driftRow) string { return r.value }},
		{heading: expected, cell: func(r driftRow) string { return r.expected }},
	}
}

// driftRows returns a row for each value that differs from the expected one. The values that the
// fewest servers share come first, because they are the most likely to be mistakes.
func driftRows(drifts []agentconfig.Drift) []driftRow {
	var rows []driftRow
	for _, drift := range drifts {
		expected := cmp.Or(drift.Values[0].Value, "(not set)")
		unusual := drift.Values[1:]
		if len(unusual) > 1 && len(drift.Values[0].Servers) == 1 {
			expected = "(no two are alike)"
			unusual = drift.Values
		}
		for _, v := range unusual {
			value := cmp.Or(v.Value, "(not set)")
			// Two different values can only look the same if both are redacted secrets.
			if value == expected && v.Value != "" {
				value = "(another secret)"
			}
			rows = append(rows, driftRow{v.Servers, drift.Path, value, expected})
		}
	}
	slices.SortStableFunc(rows, func(a, b driftRow) int {
		return cmp.Or(len(a.servers)-len(b.servers), strings.Compare(a.serverList(), b.serverList()))
	})
	return rows
}
