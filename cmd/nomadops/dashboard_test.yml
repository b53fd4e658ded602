# Tests of the queries in dashboard.json. Run them with: promtool test rules dashboard_test.yml
# Values stand in place of $job, $instance, $region and $__rate_interval.
# TestDashboardQueriesAreTested checks that the queries are otherwise the same.
#
# Grafana shows "unknown" for a query without a result. A single region without a value would vanish from its panel and leave
# only the green ones, so the queries give it the value -1, which the panels also show as "unknown".
evaluation_interval: 1m
tests:
  - name: All is well until minute 4. In minute 5, us loses its quorum, and in 6 its leader is unknown. In 7 no agent responds, and in 8 the exporter is down.
    interval: 1m
    input_series:
      - {series: 'nomad_up{job="n",instance="a:9646"}', values: '1x6 0 stale'}
      - {series: 'nomad_cluster_disagreements{job="n",instance="a:9646"}', values: '0x4 2 2 stale'}
      - {series: 'nomad_region_builds{job="n",instance="a:9646",region="eu"}', values: '2x6 stale'}
      - {series: 'nomad_region_builds{job="n",instance="a:9646",region="us"}', values: '1x6 stale'}
      - {series: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="eu"}', values: '0x6 stale'}
      - {series: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="us"}', values: '1x4 stale'}
      - {series: 'nomad_region_leaders{job="n",instance="a:9646",region="eu"}', values: '1x6 stale'}
      - {series: 'nomad_region_leaders{job="n",instance="a:9646",region="us"}', values: '1x4 0 stale'}
      - {series: 'nomad_server_alive{job="n",instance="a:9646",region="eu",server="server-1.eu"}', values: '1x6 stale'}
      - {series: 'nomad_server_alive{job="n",instance="a:9646",region="us",server="server-1.us"}', values: '1x6 stale'}
      - {series: 'nomad_server_alive{job="n",instance="a:9646",region="us",server="server-2.us"}', values: '1x4 0 0 stale'}
      - {series: 'nomad_server_alive{job="n",instance="a:9646",region="us",server="server-3.us"}', values: '1x4 0 0 stale'}
    promql_expr_test:
      # Agent responds
      - expr: nomad_up{job="n",instance="a:9646"}
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_up{job="n",instance="a:9646"}', value: 1}
      - expr: nomad_up{job="n",instance="a:9646"}
        eval_time: 7m
        exp_samples:
          - {labels: 'nomad_up{job="n",instance="a:9646"}', value: 0}
      - expr: nomad_up{job="n",instance="a:9646"}
        eval_time: 8m
        exp_samples: []

      # How many more may fail
      - expr: nomad_region_failure_tolerance{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="eu"}', value: 0}
          - {labels: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="us"}', value: 1}
      - expr: nomad_region_failure_tolerance{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="eu"}', value: 0}
          - {labels: '{job="n",instance="a:9646",region="us"}', value: -1}
      - expr: nomad_region_failure_tolerance{job="n",instance="a:9646",region=~"eu"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~"eu"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",instance="a:9646",region="eu"}', value: 0}
      - expr: nomad_region_failure_tolerance{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 7m
        exp_samples: []

      # Servers not alive
      - expr: sum(nomad_server_alive{job="n",instance="a:9646",region=~".*"} == bool 0)
        eval_time: 4m
        exp_samples:
          - {labels: '{}', value: 0}
      - expr: sum(nomad_server_alive{job="n",instance="a:9646",region=~".*"} == bool 0)
        eval_time: 5m
        exp_samples:
          - {labels: '{}', value: 2}
      - expr: sum(nomad_server_alive{job="n",instance="a:9646",region=~"eu"} == bool 0)
        eval_time: 5m
        exp_samples:
          - {labels: '{}', value: 0}
      - expr: sum(nomad_server_alive{job="n",instance="a:9646",region=~".*"} == bool 0)
        eval_time: 7m
        exp_samples: []

      # Leaders
      - expr: nomad_region_leaders{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",instance="a:9646",region="eu"}', value: 1}
          - {labels: 'nomad_region_leaders{job="n",instance="a:9646",region="us"}', value: 0}
      - expr: nomad_region_leaders{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 6m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",instance="a:9646",region="eu"}', value: 1}
          - {labels: '{job="n",instance="a:9646",region="us"}', value: -1}
      - expr: nomad_region_leaders{job="n",instance="a:9646",region=~"eu"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~"eu"} - 1
        eval_time: 6m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",instance="a:9646",region="eu"}', value: 1}
      - expr: nomad_region_leaders{job="n",instance="a:9646",region=~".*"} or 0 * nomad_region_builds{job="n",instance="a:9646",region=~".*"} - 1
        eval_time: 7m
        exp_samples: []

      # Versions
      - expr: nomad_region_builds{job="n",instance="a:9646",region=~".*"}
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_region_builds{job="n",instance="a:9646",region="eu"}', value: 2}
          - {labels: 'nomad_region_builds{job="n",instance="a:9646",region="us"}', value: 1}
      - expr: nomad_region_builds{job="n",instance="a:9646",region=~".*"}
        eval_time: 7m
        exp_samples: []

      # Members seen differently
      - expr: nomad_cluster_disagreements{job="n",instance="a:9646"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_cluster_disagreements{job="n",instance="a:9646"}', value: 2}
      - expr: nomad_cluster_disagreements{job="n",instance="a:9646"}
        eval_time: 7m
        exp_samples: []

  # The clusters use the same names for their region and their servers. One exporter of prod has the
  # same instance label as the exporter of test, so a query needs both matchers to tell them apart.
  - name: Cluster prod has two exporters and a dead server, and cluster test is healthy. In minute 6, the first exporter of prod stops.
    interval: 1m
    input_series:
      - {series: 'nomad_up{job="prod",instance="10.0.0.1:9646"}', values: '1x5 stale'}
      - {series: 'nomad_cluster_disagreements{job="prod",instance="10.0.0.1:9646"}', values: '1x5 stale'}
      - {series: 'nomad_exporter_survey_duration_seconds{job="prod",instance="10.0.0.1:9646"}', values: '3x5 stale'}
      - {series: 'nomad_exporter_errors_total{job="prod",instance="10.0.0.1:9646",part="stats"}', values: '0+1x5 stale'}
      - {series: 'nomad_region_failure_tolerance{job="prod",instance="10.0.0.1:9646",region="global"}', values: '0x5 stale'}
      - {series: 'nomad_region_leaders{job="prod",instance="10.0.0.1:9646",region="global"}', values: '1x5 stale'}
      - {series: 'nomad_region_builds{job="prod",instance="10.0.0.1:9646",region="global"}', values: '1x5 stale'}
      - {series: 'nomad_cluster_members{job="prod",instance="10.0.0.1:9646",region="global",status="alive",build="2.0.0"}', values: '2x5 stale'}
      - {series: 'nomad_server_info{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x5 stale'}
      - {series: 'nomad_server_alive{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '0x5 stale'}
      - {series: 'nomad_server_up{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '0x5 stale'}
      - {series: 'nomad_server_healthy{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '0x5 stale'}
      - {series: 'nomad_server_leader{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '0x5 stale'}
      - {series: 'nomad_server_last_contact_seconds{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '9x5 stale'}
      - {series: 'nomad_server_response_duration_seconds{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '3x5 stale'}
      - {series: 'nomad_up{job="prod",instance="[::1]:9646"}', values: '1x10'}
      - {series: 'nomad_cluster_disagreements{job="prod",instance="[::1]:9646"}', values: '2x10'}
      - {series: 'nomad_exporter_survey_duration_seconds{job="prod",instance="[::1]:9646"}', values: '2x10'}
      - {series: 'nomad_exporter_errors_total{job="prod",instance="[::1]:9646",part="stats"}', values: '0x10'}
      - {series: 'nomad_region_failure_tolerance{job="prod",instance="[::1]:9646",region="global"}', values: '0x10'}
      - {series: 'nomad_region_leaders{job="prod",instance="[::1]:9646",region="global"}', values: '1x10'}
      - {series: 'nomad_region_builds{job="prod",instance="[::1]:9646",region="global"}', values: '1x10'}
      - {series: 'nomad_cluster_members{job="prod",instance="[::1]:9646",region="global",status="alive",build="2.0.0"}', values: '2x10'}
      - {series: 'nomad_server_info{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_alive{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '0x10'}
      - {series: 'nomad_server_up{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_healthy{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '0x10'}
      - {series: 'nomad_server_leader{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '0x10'}
      - {series: 'nomad_server_last_contact_seconds{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '8x10'}
      - {series: 'nomad_server_response_duration_seconds{job="prod",instance="[::1]:9646",region="global",server="s1.global"}', values: '2x10'}
      - {series: 'nomad_up{job="test",instance="10.0.0.1:9646"}', values: '1x10'}
      - {series: 'nomad_cluster_disagreements{job="test",instance="10.0.0.1:9646"}', values: '0x10'}
      - {series: 'nomad_exporter_survey_duration_seconds{job="test",instance="10.0.0.1:9646"}', values: '1x10'}
      - {series: 'nomad_exporter_errors_total{job="test",instance="10.0.0.1:9646",part="stats"}', values: '0x10'}
      - {series: 'nomad_region_failure_tolerance{job="test",instance="10.0.0.1:9646",region="global"}', values: '1x10'}
      - {series: 'nomad_region_leaders{job="test",instance="10.0.0.1:9646",region="global"}', values: '1x10'}
      - {series: 'nomad_region_builds{job="test",instance="10.0.0.1:9646",region="global"}', values: '2x10'}
      - {series: 'nomad_cluster_members{job="test",instance="10.0.0.1:9646",region="global",status="alive",build="2.0.0"}', values: '3x10'}
      - {series: 'nomad_server_info{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_alive{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_up{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_healthy{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_leader{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
      - {series: 'nomad_server_last_contact_seconds{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '0x10'}
      - {series: 'nomad_server_response_duration_seconds{job="test",instance="10.0.0.1:9646",region="global",server="s1.global"}', values: '1x10'}
    promql_expr_test:
      # Each panel shows only what the chosen exporter reports, and counts no server twice.
      - expr: nomad_up{job="prod",instance="10.0.0.1:9646"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_up{job="prod",instance="10.0.0.1:9646"}', value: 1}
      - expr: nomad_region_failure_tolerance{job="prod",instance="10.0.0.1:9646",region=~".*"} or 0 * nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="prod",instance="10.0.0.1:9646",region="global"}', value: 0}
      - expr: sum(nomad_server_alive{job="prod",instance="10.0.0.1:9646",region=~".*"} == bool 0)
        eval_time: 5m
        exp_samples:
          - {labels: '{}', value: 1}
      - expr: nomad_region_leaders{job="prod",instance="10.0.0.1:9646",region=~".*"} or 0 * nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="prod",instance="10.0.0.1:9646",region="global"}', value: 1}
      - expr: nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_builds{job="prod",instance="10.0.0.1:9646",region="global"}', value: 1}
      - expr: nomad_cluster_disagreements{job="prod",instance="10.0.0.1:9646"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_cluster_disagreements{job="prod",instance="10.0.0.1:9646"}', value: 1}
      - expr: nomad_server_info{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_info{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 1}
      - expr: nomad_server_up{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_up{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 0}
      - expr: nomad_server_alive{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_alive{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 0}
      - expr: nomad_server_healthy{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_healthy{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 0}
      - expr: nomad_server_leader{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_leader{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 0}
      - expr: nomad_server_last_contact_seconds{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_last_contact_seconds{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 9}
      - expr: nomad_server_response_duration_seconds{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_response_duration_seconds{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 3}
      - expr: nomad_exporter_survey_duration_seconds{job="prod",instance="10.0.0.1:9646"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_exporter_survey_duration_seconds{job="prod",instance="10.0.0.1:9646"}', value: 3}
      - expr: sum by (status, build) (nomad_cluster_members{job="prod",instance="10.0.0.1:9646",region=~".*"})
        eval_time: 5m
        exp_samples:
          - {labels: '{status="alive",build="2.0.0"}', value: 2}
      - expr: increase(nomad_exporter_errors_total{job="prod",instance="10.0.0.1:9646"}[4m])
        eval_time: 5m
        exp_samples:
          - {labels: '{job="prod",instance="10.0.0.1:9646",part="stats"}', value: 4}

      # The variable region takes its values from the series of the chosen exporter.
      - expr: nomad_server_alive{job="prod",instance="10.0.0.1:9646"}
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_server_alive{job="prod",instance="10.0.0.1:9646",region="global",server="s1.global"}', value: 0}

      # All six tiles of the stopped exporter show "unknown", although the other exporters are running.
      - expr: nomad_up{job="prod",instance="10.0.0.1:9646"}
        eval_time: 6m
        exp_samples: []
      - expr: nomad_region_failure_tolerance{job="prod",instance="10.0.0.1:9646",region=~".*"} or 0 * nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"} - 1
        eval_time: 6m
        exp_samples: []
      - expr: sum(nomad_server_alive{job="prod",instance="10.0.0.1:9646",region=~".*"} == bool 0)
        eval_time: 6m
        exp_samples: []
      - expr: nomad_region_leaders{job="prod",instance="10.0.0.1:9646",region=~".*"} or 0 * nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"} - 1
        eval_time: 6m
        exp_samples: []
      - expr: nomad_region_builds{job="prod",instance="10.0.0.1:9646",region=~".*"}
        eval_time: 6m
        exp_samples: []
      - expr: nomad_cluster_disagreements{job="prod",instance="10.0.0.1:9646"}
        eval_time: 6m
        exp_samples: []

      # The other exporters can still be chosen.
      - expr: sum(nomad_server_alive{job="prod",instance="[::1]:9646",region=~".*"} == bool 0)
        eval_time: 6m
        exp_samples:
          - {labels: '{}', value: 1}
      - expr: sum(nomad_server_alive{job="test",instance="10.0.0.1:9646",region=~".*"} == bool 0)
        eval_time: 6m
        exp_samples:
          - {labels: '{}', value: 0}

  # Grafana replaces a choice that is no longer offered with the first one in the list, whose tiles
  # may be green. label_values would offer only the exporters within the dashboard's time range, so
  # the variables look back two weeks instead, as NomadExporterDown does.
  #
  # The query of instance returns 2 for an exporter that responds, 1 for a stopped one that is still a
  # target, and 0 for a former target, and sorts by that value. An exporter that works is therefore
  # shown by default, and one that has moved is shown at its new address even while it is stopped.
  - name: After an hour, one exporter of prod stops, the exporter of test is deregistered, and the exporter of dev moves to another port.
    interval: 1h
    input_series:
      - {series: 'up{job="prod",instance="10.0.0.1:9646"}', values: '1 1 0x336'}
      - {series: 'nomad_up{job="prod",instance="10.0.0.1:9646"}', values: '1 1 stale'}
      - {series: 'up{job="prod",instance="[::1]:9646"}', values: '1x338'}
      - {series: 'nomad_up{job="prod",instance="[::1]:9646"}', values: '1x338'}
      - {series: 'up{job="test",instance="10.0.0.1:9646"}', values: '1 1 stale'}
      - {series: 'nomad_up{job="test",instance="10.0.0.1:9646"}', values: '1 1 stale'}
      - {series: 'up{job="dev",instance="dev:20000"}', values: '1 1 stale'}
      - {series: 'nomad_up{job="dev",instance="dev:20000"}', values: '1 1 stale'}
      - {series: 'up{job="dev",instance="dev:30000"}', values: '_ _ 1x336'}
      - {series: 'nomad_up{job="dev",instance="dev:30000"}', values: '_ _ 0x336'}
      # These targets are not Nomad exporters.
      - {series: 'up{job="prod",instance="10.0.0.1:9100"}', values: '1x338'}
      - {series: 'up{job="node",instance="10.0.0.2:9100"}', values: '1x338'}
    promql_expr_test:
      - expr: group by (job) (last_over_time(nomad_up[2w]))
        eval_time: 13d
        exp_samples:
          - {labels: '{job="dev"}', value: 1}
          - {labels: '{job="prod"}', value: 1}
          - {labels: '{job="test"}', value: 1}
      - expr: sort_desc(1 + max by (instance) (up{job="prod"} and on (instance) last_over_time(nomad_up{job="prod"}[2w])) or 0 * group by (instance) (last_over_time(nomad_up{job="prod"}[2w])))
        eval_time: 13d
        exp_samples:
          - {labels: '{instance="[::1]:9646"}', value: 2}
          - {labels: '{instance="10.0.0.1:9646"}', value: 1}
      - expr: sort_desc(1 + max by (instance) (up{job="test"} and on (instance) last_over_time(nomad_up{job="test"}[2w])) or 0 * group by (instance) (last_over_time(nomad_up{job="test"}[2w])))
        eval_time: 1h
        exp_samples:
          - {labels: '{instance="10.0.0.1:9646"}', value: 2}
      - expr: sort_desc(1 + max by (instance) (up{job="test"} and on (instance) last_over_time(nomad_up{job="test"}[2w])) or 0 * group by (instance) (last_over_time(nomad_up{job="test"}[2w])))
        eval_time: 13d
        exp_samples:
          - {labels: '{instance="10.0.0.1:9646"}', value: 0}
      - expr: sort_desc(1 + max by (instance) (up{job="dev"} and on (instance) last_over_time(nomad_up{job="dev"}[2w])) or 0 * group by (instance) (last_over_time(nomad_up{job="dev"}[2w])))
        eval_time: 2h
        exp_samples:
          - {labels: '{instance="dev:30000"}', value: 2}
          - {labels: '{instance="dev:20000"}', value: 0}

      # After two weeks, only the running exporters are offered.
      - expr: group by (job) (last_over_time(nomad_up[2w]))
        eval_time: 14d2h
        exp_samples:
          - {labels: '{job="dev"}', value: 1}
          - {labels: '{job="prod"}', value: 1}
      - expr: sort_desc(1 + max by (instance) (up{job="dev"} and on (instance) last_over_time(nomad_up{job="dev"}[2w])) or 0 * group by (instance) (last_over_time(nomad_up{job="dev"}[2w])))
        eval_time: 14d2h
        exp_samples:
          - {labels: '{instance="dev:30000"}', value: 2}
