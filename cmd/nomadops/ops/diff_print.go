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

// printDiff prints the report with its time on one line, each problem, each setting that differs, and each server that is not compared.
func (c *call) printDiff(report *survey.Report, problems []string, drifts []agentconfig.Drift) {
	if c.String("only") != "configuration" {
		text, _ := json.Marshal(report)
		c.json(json.RawMessage(slices.Concat([]byte(`{"time":"`+time.Now().Format(time.RFC3339)+`",`), bytes.TrimPrefix(text, []byte("{")))))
		for _, problem := range problems {
			c.json(map[string]string{"problem": problem})
		}
	}
	for _, d := range drifts {
		text, _ := show.JSON(d)
		if c.String("baseline") != "" { // The first value is the previous one.
			text = bytes.Replace(text, []byte(`{"value"`), []byte(`{"baseline":true,"value"`), 1)
		}
		c.json(json.RawMessage(text))
	}
	for _, s := range report.Servers {
		if s.Err != nil && c.String("only") != "views" {
			c.json(map[string]string{"server": s.Member.Name, "error": reason(s.Err)})
		}
	}
}

// showDiff prints what is wrong, and then the tables.
func (c *call) showDiff(cluster *survey.Cluster, problems []string, missing int, drifts []agentconfig.Drift) {
	report := cluster.Report
	for _, problem := range problems {
		c.say(problem)
	}
	if len(problems) == 0 && c.String("only") != "configuration" {
		c.say("the same view of the cluster from " + plural(len(report.Servers), "server"))
	}
	differ := plural(len(drifts), "setting") + " differ"
	if len(drifts) == 1 {
		differ += "s"
	}
	if c.String("only") != "views" { // The report lacks the servers that have left and do not respond.
		fmt.Fprintf(c.out, "%d of %s compared, %s\n", len(report.Servers)-missing, plural(len(serversOf(cluster)), "server"), differ)
	}
	if len(drifts) > 0 {
		fmt.Fprintln(c.out)
		c.table(rowsOf(drifts, c.String("baseline") != ""))
	}
	if c.String("only") == "configuration" {
		return
	}
	rows := [][]string{{"SERVER", "GOSSIP", "HEALTH", "SEES", "TOOK", "LEADER", "ADDRESS"}}
	for _, s := range report.Servers {
		health, sees := "unknown", "-"
		if s.Healthy() {
			health = "ok"
		} else if s.Health != nil {
			health = "unhealthy"
		}
		if s.Sees > 0 {
			sees = strconv.Itoa(s.Sees)
		}
		rows = append(rows, []string{s.Member.Name, string(s.Member.Status), health, sees, s.Duration.Round(time.Millisecond).String(),
			cmp.Or(s.Leader, "-"), s.Address})
	}
	fmt.Fprintln(c.out)
	c.table(rows)
}

// rowsOf returns a table of the values that are not the first one: the server with the fewest companions comes first.
func rowsOf(drifts []agentconfig.Drift, since bool) [][]string {
	var rows [][]string
	for _, d := range drifts {
		others, odd := cmp.Or(d.Values[0].Value, "(not set)"), d.Values[1:]
		if len(odd) > 1 && len(d.Values[0].Servers) == 1 {
			others, odd = "(no two are alike)", d.Values
		}
		for _, v := range odd {
			own := cmp.Or(v.Value, "(not set)")
			if own == others && v.Value != "" {
				own = "(another secret)"
			}
			rows = append(rows, []string{strings.Join(v.Servers, ", "), d.Path, own, others})
		}
	}
	slices.SortStableFunc(rows, func(a, b []string) int {
		return cmp.Or(strings.Count(a[0], ", ")-strings.Count(b[0], ", "), strings.Compare(a[0], b[0]))
	})
	other := "OTHERS"
	if since {
		other = "BEFORE"
	}
	return slices.Insert(rows, 0, []string{"SERVER", "SETTING", "VALUE", other})
}
