# For `promtool test rules`.
rule_files: [../monitoring/rules.yaml]
tests:
  - name: a healthy cluster is quiet, and a change of the leader does not delay an alert
    interval: 1m
    input_series:
      - {series: 'headwater_build_info{job="h",instance="a"}', values: 1x30}
      - {series: 'headwater_raft_is_leader{job="h",instance="a"}', values: 1x30}
      - {series: 'headwater_deployment_state{job="h",instance="a",deployment="shop",state="protected"}', values: 1x9 0x20}
      - {series: 'headwater_deployment_state{job="h",instance="a",deployment="shop",state="no_agent"}', values: 0x9 1 1 1 stale}
      - {series: 'headwater_deployment_state{job="h",instance="b",deployment="shop",state="behind"}', values: _x13 1x10}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
      - expr: count by (alertname, deployment) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{alertname="HeadwaterNotProtected",deployment="shop"}', value: 1}]
  - name: silence is an alert
    interval: 1m
    input_series:
      - {series: 'headwater_build_info{job="h",instance="a"}', values: 1 1 stale}
      - {series: 'up{job="h",instance="a"}', values: 1 1 0x20}
      - {series: 'up{job="other",instance="z"}', values: 0x22}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="HeadwaterAbsent"}', value: 1}
          - {labels: '{alertname="HeadwaterDaemonDown"}', value: 1}
  - name: every other rule fires
    interval: 1m
    input_series:
      - {series: 'headwater_build_info{job="h"}', values: 1x40}
      - {series: 'headwater_raft_is_leader{job="h"}', values: 0x40}
      - {series: 'headwater_alerts{job="h",kind="loss"}', values: 1x40}
      - {series: 'headwater_alerts{job="h",kind="snapshot_late"}', values: 1x40}
      - {series: 'headwater_last_drill_passed{job="h",deployment="shop"}', values: 0x40}
      - {series: 'headwater_last_drill_timestamp_seconds{job="h",deployment="shop"}', values: -800000x40}
      - {series: 'headwater_directory_free_bytes{job="h"}', values: 1000-10x40}
      - {series: 'headwater_directory_bytes{job="h"}', values: 9000x40}
      - {series: 'headwater_store_request_failures_total{job="h"}', values: 0+5x40}
      - {series: 'headwater_task_failures_total{job="h"}', values: 0+5x40}
      - {series: 'headwater_store_request_duration_seconds_bucket{job="h",le="5"}', values: 0x40}
      - {series: 'headwater_store_request_duration_seconds_bucket{job="h",le="15"}', values: 0+9x40}
      - {series: 'headwater_store_request_duration_seconds_bucket{job="h",le="+Inf"}', values: 0+9x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 39m, exp_samples: [{labels: '{}', value: 9}]}
