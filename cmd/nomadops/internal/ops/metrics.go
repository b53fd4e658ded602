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
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// These are the values of the label "part" of nomad_exporter_errors_total.
const (
	partMembers   = "members"
	partServer    = "server"
	partStats     = "stats"
	partAutopilot = "autopilot"
	partNodes     = "nodes"
)

// A surveyPart identifies a part of a survey that can fail on its own. Its subject is the name of a
// server or a region, and is empty for the list of members.
type surveyPart struct{ kind, subject string }

func (p surveyPart) String() string { return strings.TrimSpace(p.kind + " " + p.subject) }

// metrics holds the results of one survey. A value that is unknown has no series.
type metrics struct {
	// samples maps the name of a metric to its lines in Prometheus's text format.
	samples  map[string][]string
	failures map[surveyPart]error

	// succeeded holds the parts that were seen to work. A part that could not be checked, such as a
	// server when no agent lists the members, is neither here nor in failures.
	succeeded map[surveyPart]bool
}

// add adds a sample to a metric. The labels are given as alternating names and values.
func (m *metrics) add(name string, value float64, labels ...string) {
	m.samples[name] = append(m.samples[name], fmt.Sprintf("%s %v\n", seriesName(name, labels), value))
}

// addBool is like add, with the value 1 for true and 0 for false.
func (m *metrics) addBool(name string, value bool, labels ...string) {
	if value {
		m.add(name, 1, labels...)
	} else {
		m.add(name, 0, labels...)
	}
}

// seriesName returns the name of a metric followed by its labels in braces.
func seriesName(name string, labels []string) string {
	if len(labels) == 0 {
		return name
	}
	var pairs []string
	for i := 0; i < len(labels); i += 2 {
		// show.Line removes the control characters, for which %q would write escapes that
		// Prometheus rejects.
		pairs = append(pairs, fmt.Sprintf("%s=%q", labels[i], show.Line(labels[i+1])))
	}
	return name + "{" + strings.Join(pairs, ",") + "}"
}

// render returns the metrics in Prometheus's text format.
func (m *metrics) render() []byte {
	var page bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(m.samples)) {
		metricType := "gauge"
		if strings.HasSuffix(name, "_total") {
			metricType = "counter"
		}
		fmt.Fprintf(&page, "# HELP %s %s\n", name, metricHelp(name))
		fmt.Fprintf(&page, "# TYPE %s %s\n", name, metricType)
		page.WriteString(strings.Join(m.samples[name], ""))
	}
	return page.Bytes()
}

// collectMetrics surveys the cluster within a timeout. Each stage of the survey gets only a share of
// that time, so that a hung server does not use up the time for everything else.
func collectMetrics(ctx context.Context, conn *connection, timeout time.Duration) *metrics {
	m := &metrics{samples: map[string][]string{}, failures: map[surveyPart]error{}, succeeded: map[surveyPart]bool{}}
	cluster, err := conn.look(ctx,
		survey.WithSelf(),
		survey.WithHealth(),
		survey.WithTimeout(timeout/3),
		survey.WithPatience(min(timeout*7/10, survey.DefaultPatience)),
		// All servers are asked at once, so that the timeouts of unreachable ones do not add up.
		survey.WithConcurrency(1000),
	)
	if cluster == nil {
		m.failures[surveyPart{kind: partMembers}] = err
		return m
	}
	m.succeeded[surveyPart{kind: partMembers}] = true
	report := cluster.Report
	m.addMembers(slices.DeleteFunc(slices.Clone(report.Members), func(member nomad.Member) bool {
		return !conn.covers(member.Region())
	}))
	if slices.ContainsFunc(report.Servers, func(server survey.Server) bool { return server.Sees > 0 }) {
		m.add("nomad_cluster_disagreements", float64(len(report.Disagreements)))
	}
	responses := responsesByName(report)
	for _, region := range cluster.Regions {
		m.addRegion(region, report)
		for _, server := range region.Servers {
			m.addServer(region, server)
			// A server that has left and does not respond has no entry in the report.
			if response, ok := responses[server.Member.Name]; ok {
				m.addResponses(region, server, response)
			}
			m.addServerInfo(region, server, responses[server.Member.Name].Build)
		}
	}
	m.addNodes(ctx, cluster)
	return m
}

// addMembers adds the metrics of the gossip pool.
func (m *metrics) addMembers(members []nomad.Member) {
	type group struct{ region, status, build string }
	groupSizes := map[group]float64{}
	aliveBuilds := map[string]float64{}
	for _, member := range members {
		groupSizes[group{member.Region(), string(member.Status), member.Version()}]++
		aliveBuilds[member.Region()] = 0
	}
	for g, size := range groupSizes {
		m.add("nomad_cluster_members", size, "region", g.region, "status", g.status, "build", g.build)
		if g.status == string(nomad.StatusAlive) {
			aliveBuilds[g.region]++
		}
	}
	for region, count := range aliveBuilds {
		m.add("nomad_region_builds", count, "region", region)
	}
}

// addRegion adds the metrics of a region, unless all of its servers have left.
func (m *metrics) addRegion(region *survey.Region, report *survey.Report) {
	hasServers := false
	expected := 0
	for _, server := range region.Servers {
		if server.Member.Status != nomad.StatusLeft {
			hasServers = true
			expected = max(expected, reach.BootstrapExpect(server.Member))
		}
	}
	if !hasServers {
		return
	}
	m.add("nomad_region_expected_servers", float64(expected), "region", region.Name)
	switch {
	case region.HasLeader == survey.Yes && slices.Contains(report.LeaderDisagreements(), region.Name):
		m.add("nomad_region_leaders", 2, "region", region.Name)
	case region.HasLeader != survey.Unknown:
		m.addBool("nomad_region_leaders", region.HasLeader == survey.Yes, "region", region.Name)
	}
	switch {
	case region.FailureTolerance != nil:
		m.add("nomad_region_failure_tolerance", float64(*region.FailureTolerance), "region", region.Name)
		m.succeeded[surveyPart{partAutopilot, region.Name}] = true
	case region.HasLeader != survey.No:
		err := errors.Join(region.Problems...)
		if err == nil {
			err = errors.New("the scrape timed out before all servers had responded to the leader; " +
				"raise scrape_timeout or -timeout")
		}
		m.failures[surveyPart{partAutopilot, region.Name}] = err
	}
}

func serverLabels(region *survey.Region, server survey.RegionServer) []string {
	return []string{"region", region.Name, "server", server.Member.Name}
}

// addServerInfo adds nomad_server_info. The version that the server reports itself takes precedence
// over the version in the gossip pool.
func (m *metrics) addServerInfo(region *survey.Region, server survey.RegionServer, reportedBuild string) {
	build := cmp.Or(reportedBuild, server.Member.Version())
	labels := []string{"build", build, "datacenter", server.Member.Datacenter()}
	m.add("nomad_server_info", 1, append(labels, serverLabels(region, server)...)...)
}

// addServer adds the metrics of a server that are available even if it does not respond.
func (m *metrics) addServer(region *survey.Region, server survey.RegionServer) {
	labels := serverLabels(region, server)
	m.addBool("nomad_server_alive", server.Member.Status == nomad.StatusAlive, labels...)
	if region.HasLeader != survey.Unknown {
		m.addBool("nomad_server_leader", server.Member.Name == region.Leader, labels...)
	}
	if server.Responds != survey.Unknown {
		m.addBool("nomad_server_up", server.Responds == survey.Yes, labels...)
	}
	if !server.CertificateEnd.IsZero() {
		m.add("nomad_server_certificate_start_timestamp_seconds", float64(server.CertificateStart.Unix()), labels...)
		m.add("nomad_server_certificate_end_timestamp_seconds", float64(server.CertificateEnd.Unix()), labels...)
	}
}

// addResponses adds the metrics that come from a server's own responses, and records a failure if one
// of the requests to that server failed.
func (m *metrics) addResponses(region *survey.Region, server survey.RegionServer, response survey.Server) {
	labels := serverLabels(region, server)
	m.add("nomad_server_response_duration_seconds", response.Duration.Seconds(), labels...)

	// A server without a leader takes 5 s to report that it is unhealthy, which may be longer than
	// the scrape allows. If it has listed the members and knows no leader, that already proves it.
	listedMembers := response.Sees > 0
	if response.Health != nil || listedMembers && response.Leader == "" {
		m.addBool("nomad_server_healthy", response.Healthy(), labels...)
	}

	name := server.Member.Name
	switch {
	case server.Err != nil && server.Guessed && server.Responds == survey.Unknown:
		m.failures[surveyPart{partServer, name}] = errors.New(whyUnreachable(server))
	case response.Err != nil && response.Health != nil && listedMembers:
		m.failures[surveyPart{partStats, name}] = response.Err
		m.succeeded[surveyPart{partServer, name}] = true
	case response.Err != nil:
		m.failures[surveyPart{partServer, name}] = response.Err
	default:
		m.succeeded[surveyPart{partServer, name}] = true
		m.succeeded[surveyPart{partStats, name}] = true
	}

	if response.Self == nil {
		return
	}
	stats := response.Self.Stats
	m.add("nomad_server_last_log_index", float64(stats.LastLogIndex()), labels...)
	m.add("nomad_server_commit_index", float64(stats.CommitIndex()), labels...)
	if contact, known := stats.LastContact(); known {
		m.add("nomad_server_last_contact_seconds", contact.Seconds(), labels...)
	}
}

// addNodes adds the number of nodes that are down in each region.
func (m *metrics) addNodes(ctx context.Context, cluster *survey.Cluster) {
	counts := make([]int, len(cluster.Regions))
	errs := make([]error, len(cluster.Regions))
	inParallel(len(counts), func(i int) {
		counts[i], errs[i] = countUnreadyNodes(ctx, cluster, cluster.Regions[i].Name)
	})
	for i, region := range cluster.Regions {
		switch {
		case errs[i] == nil:
			m.add("nomad_region_nodes_down", float64(counts[i]), "region", region.Name)
			m.succeeded[surveyPart{partNodes, region.Name}] = true
		case region.HasLeader == survey.Yes:
			// Without a leader the error is to be expected, and nomad_region_leaders shows its cause.
			m.failures[surveyPart{partNodes, region.Name}] = errs[i]
		}
	}
}

// countUnreadyNodes returns how many nodes of a region are eligible for scheduling but not ready.
func countUnreadyNodes(ctx context.Context, cluster *survey.Cluster, region string) (int, error) {
	client, err := cluster.Agent(region).With(nomad.WithRegion(region))
	if err != nil {
		return 0, err
	}
	var nodes []json.RawMessage
	query := url.Values{"stale": {""}, "filter": {`Status != "ready" and SchedulingEligibility == "eligible"`}}
	_, err = client.Do(ctx, &nomad.Request{Path: "/v1/nodes", Query: query}, &nodes)
	return len(nodes), err
}
