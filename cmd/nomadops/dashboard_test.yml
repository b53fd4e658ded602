# Tests of the queries of the stat panels in dashboard.json. Run them with: promtool test rules dashboard_test.yml
# A regular expression stands in place of $region. TestDashboardQueriesAreTested checks that the queries are otherwise the same.
#
# Grafana shows "unknown" for a query without a result. A single region without a value would vanish from its panel and leave
# only the green ones, so the queries give it the value -1, which the panels also show as "unknown".
evaluation_interval: 1m
tests:
  - name: All is well until minute 4. In minute 5, us loses its quorum, and in 6 its leader is unknown. In 7 no agent responds, and in 8 the exporter is down.
    interval: 1m
    input_series:
      - {series: 'nomad_up{job="n"}', values: '1x6 0 stale'}
      - {series: 'nomad_cluster_disagreements{job="n"}', values: '0x4 2 2 stale'}
      - {series: 'nomad_region_builds{job="n",region="eu"}', values: '2x6 stale'}
      - {series: 'nomad_region_builds{job="n",region="us"}', values: '1x6 stale'}
      - {series: 'nomad_region_failure_tolerance{job="n",region="eu"}', values: '0x6 stale'}
      - {series: 'nomad_region_failure_tolerance{job="n",region="us"}', values: '1x4 stale'}
      - {series: 'nomad_region_leaders{job="n",region="eu"}', values: '1x6 stale'}
      - {series: 'nomad_region_leaders{job="n",region="us"}', values: '1x4 0 stale'}
      - {series: 'nomad_server_alive{job="n",region="eu",server="server-1.eu"}', values: '1x6 stale'}
      - {series: 'nomad_server_alive{job="n",region="us",server="server-1.us"}', values: '1x6 stale'}
      - {series: 'nomad_server_alive{job="n",region="us",server="server-2.us"}', values: '1x4 0 0 stale'}
      - {series: 'nomad_server_alive{job="n",region="us",server="server-3.us"}', values: '1x4 0 0 stale'}
    promql_expr_test:
      # Agent responds
      - expr: nomad_up
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_up{job="n"}', value: 1}
      - expr: nomad_up
        eval_time: 7m
        exp_samples:
          - {labels: 'nomad_up{job="n"}', value: 0}
      - expr: nomad_up
        eval_time: 8m
        exp_samples: []

      # How many more may fail
      - expr: nomad_region_failure_tolerance{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",region="eu"}', value: 0}
          - {labels: 'nomad_region_failure_tolerance{job="n",region="us"}', value: 1}
      - expr: nomad_region_failure_tolerance{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",region="eu"}', value: 0}
          - {labels: '{job="n",region="us"}', value: -1}
      - expr: nomad_region_failure_tolerance{region=~"eu"} or 0 * nomad_region_builds{region=~"eu"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_failure_tolerance{job="n",region="eu"}', value: 0}
      - expr: nomad_region_failure_tolerance{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 7m
        exp_samples: []

      # Servers not alive
      - expr: sum(nomad_server_alive{region=~".*"} == bool 0)
        eval_time: 4m
        exp_samples:
          - {labels: '{}', value: 0}
      - expr: sum(nomad_server_alive{region=~".*"} == bool 0)
        eval_time: 5m
        exp_samples:
          - {labels: '{}', value: 2}
      - expr: sum(nomad_server_alive{region=~"eu"} == bool 0)
        eval_time: 5m
        exp_samples:
          - {labels: '{}', value: 0}
      - expr: sum(nomad_server_alive{region=~".*"} == bool 0)
        eval_time: 7m
        exp_samples: []

      # Leaders
      - expr: nomad_region_leaders{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",region="eu"}', value: 1}
          - {labels: 'nomad_region_leaders{job="n",region="us"}', value: 0}
      - expr: nomad_region_leaders{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 6m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",region="eu"}', value: 1}
          - {labels: '{job="n",region="us"}', value: -1}
      - expr: nomad_region_leaders{region=~"eu"} or 0 * nomad_region_builds{region=~"eu"} - 1
        eval_time: 6m
        exp_samples:
          - {labels: 'nomad_region_leaders{job="n",region="eu"}', value: 1}
      - expr: nomad_region_leaders{region=~".*"} or 0 * nomad_region_builds{region=~".*"} - 1
        eval_time: 7m
        exp_samples: []

      # Versions
      - expr: nomad_region_builds{region=~".*"}
        eval_time: 4m
        exp_samples:
          - {labels: 'nomad_region_builds{job="n",region="eu"}', value: 2}
          - {labels: 'nomad_region_builds{job="n",region="us"}', value: 1}
      - expr: nomad_region_builds{region=~".*"}
        eval_time: 7m
        exp_samples: []

      # Members seen differently
      - expr: nomad_cluster_disagreements
        eval_time: 5m
        exp_samples:
          - {labels: 'nomad_cluster_disagreements{job="n"}', value: 2}
      - expr: nomad_cluster_disagreements
        eval_time: 7m
        exp_samples: []
