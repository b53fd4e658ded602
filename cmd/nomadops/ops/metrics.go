package ops

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// metrics are the results of a survey. What is unknown has no series.
type metrics struct {
	lines   map[string][]string // by the name of the metric
	failing map[string]error    // by part, and by the name of the server or region
}

// set sets the value of a metric with its labels.
func (m *metrics) set(name string, value float64, labels ...string) {
	m.lines[name] = append(m.lines[name], fmt.Sprintf("%s %v\n", series(name, labels), value))
}

// page returns the metrics in the text format of Prometheus.
func (m *metrics) page() []byte {
	var page bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(m.lines)) {
		kind := "gauge"
		if strings.HasSuffix(name, "_total") {
			kind = "counter"
		}
		fmt.Fprintf(&page, "# HELP %s %s\n# TYPE %s %s\n%s", name, helpText(name), name, kind, strings.Join(m.lines[name], ""))
	}
	return page.Bytes()
}

// measure surveys the cluster within a time limit. Each step has a part of it, so that a server which hangs leaves time for the rest.
func (c *call) measure(ctx context.Context, limit time.Duration) *metrics {
	m := &metrics{lines: map[string][]string{}, failing: map[string]error{}}
	cluster, err := c.look(ctx, survey.WithSelf(), survey.WithHealth(), survey.WithTimeout(limit/3),
		survey.WithPatience(min(limit*7/10, survey.DefaultPatience)), survey.WithConcurrency(1000)) // Many servers can be silent.
	if cluster == nil {
		m.failing["members"] = err
		return m
	}
	m.members(slices.DeleteFunc(slices.Clone(cluster.Report.Members), c.elsewhere))
	if slices.ContainsFunc(cluster.Report.Servers, func(s survey.Server) bool { return s.Sees > 0 }) {
		m.set("nomad_cluster_disagreements", float64(len(cluster.Report.Disagreements)))
	}
	said := responsesOf(cluster.Report)
	for _, r := range cluster.Regions {
		m.region(r, cluster.Report)
		for _, s := range r.Servers {
			m.server(r, s, said[s.Member.Name])
		}
	}
	down, errs := make([]int, len(cluster.Regions)), make([]error, len(cluster.Regions))
	each(len(down), func(i int) { down[i], errs[i] = nodesDown(ctx, cluster, cluster.Regions[i].Name) })
	for i, r := range cluster.Regions {
		if errs[i] == nil {
			m.set("nomad_region_nodes_down", float64(down[i]), "region", r.Name)
		} else if r.HasLeader == survey.Yes { // Otherwise other metrics say what is wrong.
			m.failing["nodes "+r.Name] = errs[i]
		}
	}
	return m
}

// members sets the metrics of the gossip pool.
func (m *metrics) members(members []nomad.Member) {
	type kind struct{ region, status, build string }
	kinds, builds := map[kind]float64{}, map[string]float64{}
	for _, member := range members {
		kinds[kind{member.Region(), string(member.Status), member.Version()}]++
		builds[member.Region()] = 0
	}
	for k, n := range kinds {
		m.set("nomad_cluster_members", n, "region", k.region, "status", k.status, "build", k.build)
		if k.status == string(nomad.StatusAlive) {
			builds[k.region]++
		}
	}
	for region, n := range builds {
		m.set("nomad_region_builds", n, "region", region)
	}
}

// region sets the metrics of a region. One that all servers have left has none.
func (m *metrics) region(r *survey.Region, report *survey.Report) {
	isPresent, expected := false, 0
	for _, s := range r.Servers {
		if s.Member.Status != nomad.StatusLeft {
			n, _ := strconv.Atoi(s.Member.Tags["expect"])
			isPresent, expected = true, max(expected, n)
		}
	}
	if !isPresent {
		return
	}
	m.set("nomad_region_expected_servers", float64(expected), "region", r.Name)
	switch {
	case r.HasLeader == survey.Yes && slices.Contains(report.LeaderDisagreements(), r.Name):
		m.set("nomad_region_leaders", 2, "region", r.Name)
	case r.HasLeader != survey.Unknown:
		m.set("nomad_region_leaders", number(r.HasLeader == survey.Yes), "region", r.Name)
	}
	switch {
	case r.FailureTolerance != nil:
		m.set("nomad_region_failure_tolerance", float64(*r.FailureTolerance), "region", r.Name)
	case r.HasLeader != survey.No:
		m.failing["autopilot "+r.Name] = cmp.Or(errors.Join(r.Problems...), errors.New("the scrape has too little time to see whether all servers respond"))
	}
}

// server sets the metrics of a server. said has its own responses, and is the zero value for one that has left and does not respond.
func (m *metrics) server(r *survey.Region, s survey.RegionServer, said survey.Server) {
	name := s.Member.Name
	labels := []string{"region", r.Name, "server", name}
	m.set("nomad_server_info", 1, append([]string{"build", cmp.Or(said.Build, s.Member.Version()), "datacenter", s.Member.Datacenter()}, labels...)...)
	m.set("nomad_server_alive", number(s.Member.Status == nomad.StatusAlive), labels...)
	if r.HasLeader != survey.Unknown {
		m.set("nomad_server_leader", number(name == r.Leader), labels...)
	}
	if s.Responds != survey.Unknown {
		m.set("nomad_server_up", number(s.Responds == survey.Yes), labels...)
	}
	if !s.CertificateEnd.IsZero() {
		m.set("nomad_server_certificate_start_timestamp_seconds", float64(s.CertificateStart.Unix()), labels...)
		m.set("nomad_server_certificate_end_timestamp_seconds", float64(s.CertificateEnd.Unix()), labels...)
	}
	if said.Member.Name == "" {
		return
	}
	m.set("nomad_server_response_duration_seconds", said.Duration.Seconds(), labels...)
	if said.Health != nil || said.Sees > 0 && said.Leader == "" { // One without a leader needs its time to say so.
		m.set("nomad_server_healthy", number(said.Healthy()), labels...)
	}
	switch {
	case s.Err != nil && s.Guessed && s.Responds == survey.Unknown:
		m.failing["server "+name] = errors.New(whyNotAsked(s))
	case said.Err != nil && said.Health != nil && said.Sees > 0:
		m.failing["stats "+name] = said.Err
	case said.Err != nil:
		m.failing["server "+name] = said.Err
	}
	if said.Self == nil {
		return
	}
	stats := said.Self.Stats
	m.set("nomad_server_last_log_index", float64(stats.LastLogIndex()), labels...)
	m.set("nomad_server_commit_index", float64(stats.CommitIndex()), labels...)
	if contact, known := stats.LastContact(); known {
		m.set("nomad_server_last_contact_seconds", contact.Seconds(), labels...)
	}
}

// nodesDown returns how many client nodes of a region should run allocations, and are not ready.
func nodesDown(ctx context.Context, cluster *survey.Cluster, region string) (int, error) {
	client, err := cluster.Agent(region).With(nomad.WithRegion(region))
	if err != nil {
		return 0, err
	}
	var down []json.RawMessage
	query := url.Values{"stale": {""}, "filter": {`Status != "ready" and SchedulingEligibility == "eligible"`}}
	_, err = client.Do(ctx, &nomad.Request{Path: "/v1/nodes", Query: query}, &down)
	return len(down), err
}

// helpText returns what the manual says about a metric.
func helpText(name string) string {
	_, rest, _ := strings.Cut(manual, "| "+name+" | ")
	text, _, _ := strings.Cut(rest, " |")
	return text
}

// series returns the name of a series with its labels.
func series(name string, labels []string) string {
	var pairs []string
	for i := 0; i < len(labels); i += 2 {
		pairs = append(pairs, fmt.Sprintf("%s=%q", labels[i], show.Line(labels[i+1]))) // without escapes that Prometheus refuses
	}
	if pairs == nil {
		return name
	}
	return name + "{" + strings.Join(pairs, ",") + "}"
}

func number(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
