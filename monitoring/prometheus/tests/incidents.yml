# Incidents that involve several nodes or alerts, where a rule must neither miss the problem nor invent one.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
  - ../rules/raft.yml
  - ../rules/storage.yml
evaluation_interval: 15s

tests:
  - name: the leader reports a lagging member that reports nothing itself
    interval: 1m
    input_series:
      # Node 2 is a read replica in another region, which this Prometheus doesn't scrape.
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="remote", instance="1"}', values: '0x7'}
      - {series: 'llm_config_raft_members{job="llm-config-manager", cluster="remote", instance="1"}', values: '2x7'}
      - {series: 'llm_config_raft_peer_lag_entries{job="llm-config-manager", cluster="remote", instance="1", peer="2"}', values: '6000x7'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="remote", instance="1", peer="2"}', values: '1x7'}
    promql_expr_test:
      - expr: group by (cluster, peer) (ALERTS{alertname="ReplicationLag", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="remote", peer="2"}', value: 1}

  - name: repeated outages page, although each is too short for QuorumLost
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x3 0x3 1x2 0x3 1x2 0x3 1x2 0x3 1x2 0x3 1x2'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="set"}', values: '0+100x38'}
      - series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="set", code="NO_LEADER"}'
        values: '0x3 100+100x3 400x2 500+100x3 800x2 900+100x3 1200x2 1300+100x3 1600x2 1700+100x3 2000x2'
    promql_expr_test:
      - expr: group by (cluster) (max_over_time(ALERTS{severity="critical", alertstate="firing"}[1h]))
        eval_time: 4m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]

  - name: errors that outlast a quorum loss page
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x100'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x3 0x19 1x76'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="set"}', values: '0+100x100'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="set", code="NO_LEADER"}', values: '0x3 100+100x19 2030+30x76'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{alertname="HighErrorRate"}', value: 1}]

  - name: an outdated follower raises no OffSiteBackupBehind during elections
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x9 0x3 1x9 0x3 1x30'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="c", instance="1"}', values: '0x58'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="c", instance="1"}', values: '1x58'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="c", instance="2"}', values: '0x58'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="c", instance="2"}', values: '3600+15x58'}
    promql_expr_test:
      - expr: max_over_time(ALERTS{alertname="OffSiteBackupBehind", alertstate="firing"}[1h])
        eval_time: 14m
        exp_samples: []
