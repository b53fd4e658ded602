package ops

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// has checks the values of series in a page. A negative value means that there is no such series.
func has(t *testing.T, page string, want map[string]float64) {
	t.Helper()
	for name, value := range want {
		line := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)$`).FindStringSubmatch(page)
		if value < 0 {
			assert.Nil(t, line, name)
		} else if assert.NotNil(t, line, "%s in\n%s", name, page) {
			got, err := strconv.ParseFloat(line[1], 64)
			assert.NoError(t, err)
			assert.Equal(t, value, got, name)
		}
	}
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	got := runAs(t, "nomadops", "exporter", "-demo", "-once")
	assert.Zero(t, got.code, got.log)
	has(t, got.out, map[string]float64{
		`nomad_up`: 1,
		`nomad_cluster_members{region="global",status="alive",build="2.0.5"}`:                4,
		`nomad_cluster_members{region="global",status="failed",build="2.0.5"}`:               1,
		`nomad_cluster_disagreements`:                                                        0,
		`nomad_region_leaders{region="global"}`:                                              1,
		`nomad_region_builds{region="global"}`:                                               1,
		`nomad_server_up{region="global",server="server-3.global"}`:                          0,
		`nomad_server_alive{region="global",server="server-3.global"}`:                       0,
		`nomad_server_healthy{region="global",server="server-1.global"}`:                     1,
		`nomad_server_healthy{region="global",server="server-3.global"}`:                     -1,
		`nomad_server_leader{region="global",server="server-1.global"}`:                      1,
		`nomad_server_info{build="2.0.5",datacenter="dc1",region="eu",server="server-6.eu"}`: 1,
		`nomad_server_last_contact_seconds{region="global",server="server-1.global"}`:        0,
		`nomad_server_leader{region="global",server="server-3.global"}`:                      0,
		`nomad_region_expected_servers{region="global"}`:                                     5,
		`nomad_region_nodes_down{region="global"}`:                                           0,
		`nomad_exporter_surveys_total`:                                                       1,
		`nomad_exporter_errors_total{part="server"}`:                                         1,
		`nomad_exporter_errors_total{part="stats"}`:                                          0,
	})
	for line := range strings.Lines(got.out) {
		matches(t, line, `^(# HELP nomad_\w+ \S.*\.|# TYPE nomad_\w+ (gauge|counter)|nomad_\w+(\{(\w+="[^"]*",?)+\})? [\d.e+-]+)$`)
	}
}

// TestOtherRegions has certificates as Nomad makes them, and a node that is down.
func TestOtherRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ClientAgents(2, nomadtest.Region("eu")),
			nomadtest.MutualTLS(), nomadtest.ACLs())
		files := cluster.TLSFiles()
		args := []string{"exporter", "-once", "-address", addresses(cluster), "-token", nomadtest.ManagementToken, "-ca-cert", files.CAFile,
			"-client-cert", files.CertFile, "-client-key", files.KeyFile, "-tls-server-name", "server.global.nomad"}
		has(t, runAs(t, "nomadops", args...).out, map[string]float64{`nomad_region_nodes_down{region="eu"}`: 0})
		cluster.Agent("client-2").Stop()
		got := runAs(t, "nomadops", args...)
		assert.Zero(t, got.code, got.log)
		has(t, got.out, map[string]float64{
			`nomad_server_last_contact_seconds{region="eu",server="server-2.eu"}`: 0, `nomad_region_nodes_down{region="eu"}`: 1,
			`nomad_exporter_errors_total{part="server"}`: 0, `nomad_exporter_errors_total{part="stats"}`: 0, `nomad_exporter_errors_total{part="nodes"}`: 0,
		})
		matches(t, got.out, `^nomad_server_certificate_end_timestamp_seconds\{region="eu",server="server-2.eu"\} \d`, `^nomad_server_commit_index\{region="eu",server="server-2.eu"\} \d`)
	})
}

// TestServersThatCannotBeAsked names one of three servers that share an IP address. The others are not reported as down.
func TestServersThatCannotBeAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := run(t, nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1"), "exporter", "-once")
		has(t, got.out, map[string]float64{
			`nomad_server_up{region="global",server="server-1.global"}`: 1, `nomad_server_up{region="global",server="server-2.global"}`: -1,
			`nomad_exporter_errors_total{part="server"}`: 2,
		})
	})
}

// TestLimitedToken has a token that may not read all, in a file. Only the metrics of one region are wanted.
func TestLimitedToken(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.Servers(1, nomadtest.Region("eu")), nomadtest.ACLs())
	file := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(file, []byte(nomadtest.NodeReadToken), 0o600))
	got := runAs(t, "nomadops", "exporter", "-once", "-region", "eu", "-token-file", file, "-address", cluster.URL("server-2"))
	assert.Zero(t, got.code, got.log)
	assert.NotContains(t, got.out, "global")
	has(t, got.out, map[string]float64{`nomad_server_up{region="eu",server="server-2.eu"}`: 1, `nomad_region_failure_tolerance{region="eu"}`: -1,
		`nomad_exporter_errors_total{part="stats"}`: 1, `nomad_exporter_errors_total{part="autopilot"}`: 1})
	got = run(t, cluster.Agent("server-1"), "status", "-token", nomadtest.NodeReadToken)
	assert.Equal(t, 1, got.code)
	matches(t, got.out, `^eu: server-2 leads, it is unknown how many more can fail safely; 1 of 1 server alive according to gossip, which can lag by 40 s\n  the ACL token lacks operator:read: `)
}

// TestSilentMajority has most servers hang, among them the first one that is asked: the metrics of the others stay.
func TestSilentMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(50))
		for _, agent := range cluster.Agents()[:40] {
			agent.Inject(nomadtest.Stall())
		}
		started := time.Now()
		got := runAs(t, "nomadops", "exporter", "-once", "-address", addresses(cluster))
		assert.Zero(t, got.code, got.log)
		assert.Less(t, time.Since(started), 9*time.Second, "in simulated time")
		has(t, got.out, map[string]float64{
			`nomad_up`: 1, `nomad_server_up{region="global",server="server-1.global"}`: 0,
			`nomad_server_healthy{region="global",server="server-50.global"}`: 1, `nomad_server_last_contact_seconds{region="global",server="server-50.global"}`: 0.02,
		})
		for _, agent := range cluster.Agents()[40:] {
			agent.Inject(nomadtest.Stall())
		}
		started = time.Now()
		got = runAs(t, "nomadops", "exporter", "-once", "-address", addresses(cluster))
		assert.Equal(t, 1, got.code)
		assert.Equal(t, 9*time.Second, time.Since(started), "exact in simulated time")
		has(t, got.out, map[string]float64{`nomad_up`: 0, `nomad_cluster_disagreements`: -1, `nomad_exporter_errors_total{part="members"}`: 1})
	})
}

// TestScrapes serves the metrics through outages. Scrapes share a survey, and a failure is logged once.
func TestScrapes(t *testing.T) {
	t.Parallel()
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	ctx, interrupt := context.WithCancel(t.Context())
	var log buffer
	var serving sync.WaitGroup
	serving.Go(func() {
		assert.Zero(t, Run(ctx, []string{"exporter", "-listen", "127.0.0.1:0", "-timeout", "10h", "-address", addresses(cluster)}, io.Discard, &log))
	})
	url := regexp.MustCompile(`url=(\S+)/metrics\n`)
	require.Eventually(t, func() bool { return url.MatchString(log.String()) }, time.Minute, time.Millisecond)
	address := url.FindStringSubmatch(log.String())[1]
	patience := "3600"
	get := func(path string) string {
		request, err := http.NewRequest("GET", address+path, nil)
		require.NoError(t, err)
		request.Header.Set("X-Prometheus-Scrape-Timeout-Seconds", patience)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return string(page)
	}
	assert.Contains(t, get("/"), `href="metrics"`)
	slow := cluster.Agent("server-2").Inject(nomadtest.Delay(200*time.Millisecond), nomadtest.On("members"))
	var scrapes sync.WaitGroup
	for range 20 {
		scrapes.Go(func() { has(t, get("/metrics"), map[string]float64{`nomad_up`: 1}) })
	}
	scrapes.Wait()
	assert.Less(t, slow.Hits(), 10)
	slow.Remove()
	cluster.Agent("server-3").Stop()
	get("/metrics")
	get("/metrics")
	cluster.Agent("server-3").Start()
	require.Eventually(t, func() bool {
		return strings.Contains(get("/metrics"), `nomad_server_up{region="global",server="server-3.global"} 1`)
	}, time.Minute, time.Millisecond)
	for _, agent := range cluster.Agents() {
		agent.Inject(nomadtest.Stall())
	}
	patience = "0.1"
	has(t, get("/metrics"), map[string]float64{`nomad_up`: 0}) // long before the exporter's own limit
	interrupt()
	serving.Wait()
	http.DefaultClient.CloseIdleConnections()
	assert.Equal(t, 1, strings.Count(log.String(), `msg=failed part="server server-3.global"`), log.String())
	assert.Equal(t, 1, strings.Count(log.String(), `msg=recovered part="server server-3.global"`))
}

func TestSeries(t *testing.T) {
	assert.Equal(t, "x", seriesName("x", nil))
	assert.Equal(t, `x{a="\\\"",b="\\n\\xff",c=""}`, seriesName("x", []string{"a", `\"`, "b", "\n\xff", "c", ""}))
}

// TestAlerts has Prometheus's own tool test the alert rules and the dashboard's queries, where it is
// installed: as in Debian's package prometheus.
func TestAlerts(t *testing.T) {
	if _, err := exec.LookPath("promtool"); err != nil || testing.Short() {
		t.Skip("promtool is not installed, or the test is to be short")
	}
	t.Parallel()
	args := []string{"test", "rules", "../../dashboard_test.yml"}
	if sample.All() {
		args = append(args, "../../alerts_test.yml", "../../alerts_slow_test.yml")
	}
	out, err := exec.CommandContext(t.Context(), "promtool", args...).CombinedOutput()
	assert.NoError(t, err, string(out))
}

// TestDashboardAndAlerts checks that they use metrics that exist.
func TestDashboardAndAlerts(t *testing.T) {
	for _, name := range []string{"dashboard.json", "alerts.yml"} {
		content, err := os.ReadFile("../../" + name)
		require.NoError(t, err)
		if strings.HasSuffix(name, ".json") {
			assert.True(t, json.Valid(content))
		}
		used := regexp.MustCompile(`\bnomad_\w+`).FindAllString(string(content), -1)
		assert.NotEmpty(t, used)
		for _, metric := range used {
			assert.NotEmpty(t, metricHelp(metric), "%s in %s", metric, name)
		}
	}
}

// TestMetricsOfFailures has the failures that metrics are for. None of them vanishes, and what is unknown has no value.
func TestMetricsOfFailures(t *testing.T) {
	const third = `{region="global",server="server-3.global"}`
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		scrape := func(args ...string) string {
			return runAs(t, "nomadops", append([]string{"exporter", "-once", "-address", addresses(cluster)}, args...)...).out
		}
		hangs := cluster.Agent("server-3").Inject(nomadtest.Stall())
		for _, limit := range []string{"9s", "500ms"} {
			has(t, scrape("-timeout", limit), map[string]float64{`nomad_server_up` + third: 0, `nomad_region_leaders{region="global"}`: 1,
				`nomad_region_nodes_down{region="global"}`: 0, `nomad_exporter_errors_total{part="autopilot"}`: 0})
		}
		// Three reports of the leader would show that server-3 still works in Raft. This timeout allows
		// one, or two if a request that starts at the deadline is still answered.
		has(t, scrape("-timeout", "300ms"), map[string]float64{`nomad_region_failure_tolerance{region="global"}`: 0})
		hangs.Remove()

		cluster.Agent("server-3").Leave()
		has(t, scrape(), map[string]float64{`nomad_server_alive` + third: 0, `nomad_server_up` + third: 0, `nomad_exporter_errors_total{part="server"}`: 0})

		for _, agent := range cluster.Agents()[:2] {
			agent.Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On("/v1/status/leader", "/v1/operator/"))
		}
		has(t, scrape(), map[string]float64{`nomad_up`: 1, `nomad_region_expected_servers{region="global"}`: 3,
			`nomad_region_leaders{region="global"}`: -1, `nomad_server_leader{region="global",server="server-1.global"}`: -1})
	})
}

// TestScrapersWithOtherLimits has a scraper with little time come while a server hangs for one that has more.
func TestScrapersWithOtherLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		conn := &connection{timeout: time.Minute}
		for _, agent := range cluster.Agents() {
			conn.clients = append(conn.clients, agent.Client())
		}
		e := newExporter(t.Context(), conn, 0, slog.New(slog.DiscardHandler))
		var patient sync.WaitGroup
		patient.Go(func() { e.scrape(time.Minute) })
		synctest.Wait()
		started := time.Now()
		_, up := e.scrape(time.Second)
		assert.True(t, up)
		assert.LessOrEqual(t, time.Since(started), time.Second, "in simulated time")
		patient.Wait()
	})
}

// TestMetricsThatWereNotSeen has a server that knows its leader and does not report its health, and then no server that can be asked.
func TestMetricsThatWereNotSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		cluster.Agent("server-2").Inject(nomadtest.Stall(), nomadtest.On("/v1/agent/health"))
		has(t, runAs(t, "nomadops", "exporter", "-once", "-address", addresses(cluster)).out, map[string]float64{
			`nomad_server_up{region="global",server="server-2.global"}`: 1, `nomad_server_healthy{region="global",server="server-2.global"}`: -1,
		})
		has(t, run(t, cluster.Agent("client-1"), "exporter", "-once").out, map[string]float64{`nomad_up`: 1, `nomad_cluster_disagreements`: -1})
	})
}

// TestMetricsOfASlowAgent has one agent at -address, which does not report about itself. That leaves time for the rest.
func TestMetricsOfASlowAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1")
		agent.Inject(nomadtest.Stall(), nomadtest.On("/v1/agent/self"))
		has(t, run(t, agent, "exporter", "-once").out, map[string]float64{
			`nomad_region_failure_tolerance{region="global"}`: 1, `nomad_region_nodes_down{region="global"}`: 0,
		})
	})
}

// TestStatisticsWithoutQuorum has a surviving server whose health check takes longer than the exporter
// waits.
func TestStatisticsWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.RealDelays())
		cluster.Agent("server-1").Stop()
		cluster.Agent("server-2").Stop()
		time.Sleep(time.Minute)
		got := run(t, cluster.Agent("server-3"), "exporter", "-once")
		for _, metric := range []string{"commit_index", "last_log_index", "last_contact_seconds"} {
			assert.Contains(t, got.out, "nomad_server_"+metric+`{region="global",server="server-3.global"}`)
		}
	})
}

// TestRecoveredOnlyWhenSeen has a dead server that the exporter can no longer check. Only its return
// is logged as a recovery.
func TestRecoveredOnlyWhenSeen(t *testing.T) {
	for name, hide := range map[string]func(*testing.T, *nomadtest.Cluster){
		"the other agents stop": func(_ *testing.T, c *nomadtest.Cluster) {
			c.Agent("server-1").Stop()
			c.Agent("server-2").Stop()
		},
		"it is marked as left": func(t *testing.T, c *nomadtest.Cluster) {
			require.NoError(t, c.Client("server-1").Agent.ForceLeave(t.Context(), "server-3.global"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const failed, recovered = `msg=failed part="server server-3.global"`, `msg=recovered part="server server-3.global"`
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				conn := &connection{timeout: 9 * time.Second}
				for _, agent := range cluster.Agents() {
					conn.clients = append(conn.clients, agent.Client(nomad.WithRetries(0)))
				}
				var log buffer
				e := newExporter(t.Context(), conn, 0, slog.New(slog.NewTextHandler(&log, nil)))
				cluster.Agent("server-3").Stop()
				e.scrape(conn.timeout)
				require.Contains(t, log.String(), failed)

				hide(t, cluster)
				e.scrape(conn.timeout)
				cluster.Agent("server-1").Start()
				cluster.Agent("server-2").Start()
				e.scrape(conn.timeout)
				assert.NotContains(t, log.String(), recovered)
				assert.Equal(t, 1, strings.Count(log.String(), failed), log.String())

				cluster.Agent("server-3").Start()
				e.scrape(conn.timeout)
				e.scrape(conn.timeout)
				assert.Equal(t, 1, strings.Count(log.String(), recovered), log.String())
				assert.Equal(t, strings.Count(log.String(), "msg=failed"), strings.Count(log.String(), "msg=recovered"), log.String())
			})
		})
	}
}

// TestEachPartRecovers lets each part of a survey fail once.
func TestEachPartRecovers(t *testing.T) {
	for endpoint, part := range map[string]string{
		"members":                       "members",
		"health":                        `"server server-1.global"`,
		"self":                          `"stats server-1.global"`,
		"/v1/operator/autopilot/health": `"autopilot global"`,
		"/v1/nodes":                     `"nodes global"`,
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			conn := &connection{timeout: 9 * time.Second, clients: []*nomad.Client{agent.Client(nomad.WithRetries(0))}}
			var log buffer
			e := newExporter(t.Context(), conn, 0, slog.New(slog.NewTextHandler(&log, nil)))
			fault := agent.Inject(nomadtest.Status(400, "broken"), nomadtest.On(endpoint))
			e.scrape(conn.timeout)
			require.Contains(t, log.String(), "msg=failed part="+part)
			require.NotContains(t, log.String(), "recovered")
			fault.Remove()
			e.scrape(conn.timeout)
			assert.Contains(t, log.String(), "msg=recovered part="+part)
		})
	}
}

// TestFailureAfterLeaving has a dead server that is marked as left, and later returns with another fault.
func TestFailureAfterLeaving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		conn := &connection{timeout: 9 * time.Second}
		for _, agent := range cluster.Agents() {
			conn.clients = append(conn.clients, agent.Client(nomad.WithRetries(0)))
		}
		var log buffer
		e := newExporter(t.Context(), conn, 0, slog.New(slog.NewTextHandler(&log, nil)))
		server := cluster.Agent("server-3")
		server.Stop()
		e.scrape(conn.timeout)
		require.Contains(t, log.String(), `msg=failed part="server server-3.global"`)
		require.NoError(t, conn.clients[0].Agent.ForceLeave(t.Context(), server.MemberName()))
		e.scrape(conn.timeout)

		server.Inject(nomadtest.Status(400, "another fault"), nomadtest.On("health"))
		server.Start()
		e.scrape(conn.timeout)
		matches(t, log.String(), `msg=failed part="server server-3.global" .*another fault`)
	})
}
