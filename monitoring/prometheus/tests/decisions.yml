# On-call scenarios that load all rules together and check which situations should and should not
# alert.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
  - ../rules/raft.yml
  - ../rules/service.yml
evaluation_interval: 30s

tests:
  # Each node transfers leadership and is then down for 45 seconds.
  - name: rolling upgrade does not alert
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40 0x2 1x160'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x50 0x2 1x150'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x60 0x2 1x140'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="c", instance="1"}', values: '0x40 _x2 645x160'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="c", instance="2"}', values: '0x50 _x2 795x150'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="c", instance="3"}', values: '0x60 _x2 945x140'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="1", version="1"}', values: '1x40'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="1", version="2"}', values: '_x43 1x160'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="2", version="1"}', values: '1x50'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="2", version="2"}', values: '_x53 1x150'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="3", version="1"}', values: '1x60'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="3", version="2"}', values: '_x63 1x140'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40 _x2 1x7 2x10 3x140'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40 _x2 1x160'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '1x50 _x2 1x150'}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", severity!="info"}[50m]))
        eval_time: 50m
        exp_samples: []

  # Entries in a newer release's format are rejected until every node is upgraded.
  - name: incomplete upgrade
    interval: 1m
    input_series:
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="1", version="1"}', values: '1x90'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="c", instance="2", version="2"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="warning", cluster="c"})
        eval_time: 59m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="warning", cluster="c"})
        eval_time: 61m
        exp_samples: [{labels: '{alertname="VersionSkew"}', value: 1}]

  # The node is never down for a full minute.
  - name: flapping node
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="NodeRestarting", instance="1", severity="warning"}', value: 1}]

  # Watches are long-lived, so the next application to start would be rejected.
  - name: watches near the limit
    interval: 30s
    input_series:
      - {series: 'llm_config_watchers{job="llm-config-manager", cluster="c", instance="1"}', values: '8500x30'}
      - {series: 'llm_config_watchers_max{job="llm-config-manager", cluster="c", instance="1"}', values: '10000x30'}
      - {series: 'llm_config_watchers{job="llm-config-manager", cluster="c", instance="2"}', values: '7500x30'}
      - {series: 'llm_config_watchers_max{job="llm-config-manager", cluster="c", instance="2"}', values: '10000x30'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", cluster="c"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="Overloaded", instance="1"}', value: 1}]

  - name: slow follower disk with no user impact
    interval: 30s
    input_series:
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="3", le="1"}', values: '0x80'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="3", le="2.5"}', values: '0+10x80'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="3", le="+Inf"}', values: '0+10x80'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing", cluster="c"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="LogFsyncSlow", severity="warning"}', value: 1}]

  # The reads keep overall latency low.
  - name: slow writes with 1000 times as many reads
    interval: 30s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.1"}', values: '0+30000x80'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.2"}', values: '0+30000x80'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="+Inf"}', values: '0+30030x80'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="c", instance="1", protocol="http"}', values: '0+30030x80'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", le="0.5"}', values: '0x80'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", le="1"}', values: '0+30x80'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", le="+Inf"}', values: '0+30x80'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing", cluster="c"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="CommitSlow", severity="warning"}', value: 1}]

  - name: two of five nodes down
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="4"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="5"}', values: '0x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="c", instance="1"}', values: '5x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="NodeDown", severity="warning"}', value: 2}]

  # Node 3 is lost at minute 5. At minute 20, node 4 replaces it as a voter and the targets are
  # updated.
  - name: node replacement does not page
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x100'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x100'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x9 0x29'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="4"}', values: '_x40 1x60'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="c", instance="1"}', values: '3x100'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x100'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x100'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="c", instance="1", peer="3"}', values: '1x9 0x29'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="c", instance="1", peer="4"}', values: '_x38 1x60'}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", severity="critical"}[45m]))
        eval_time: 45m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="NodeDown", instance="3"}', value: 1}]
      - expr: ALERTS
        eval_time: 30m
        exp_samples: []

  - name: 45-second election
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x9 0x3 1x30'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x9 0x3 1x30'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12 2x30'}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples: []

  # The outage lasts from minute 60 to 68. A later page would have the on-call engineer chasing a
  # resolved incident.
  - name: no page ten minutes after a full outage
    interval: 15s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", route="/api/v1/configs/{ns}/{key}", status="200"}', values: '0+150x240 36000x32 36150+150x120'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", route="/api/v1/configs/{ns}/{key}", status="503"}', values: '0x240 150+150x31 4800x121'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", operation="get"}', values: '0+150x393'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", operation="get", code="NO_LEADER"}', values: '0x240 150+150x31 4800x121'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical", cluster="c"})
        eval_time: 67m30s
        exp_samples: [{labels: '{alertname="HighErrorRate"}', value: 2}]
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical", cluster="c"})
        eval_time: 78m
        exp_samples: []
