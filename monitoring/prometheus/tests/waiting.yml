# Tests for nodes that respond to scrapes while they wait to join a cluster.
rule_files:
  - ../rules/recording.yml
  - ../rules/alerts.yml
  - ../rules/raft.yml
evaluation_interval: 15s

tests:
  - name: one lost volume raises only NodeWaiting
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="1", reason="empty_data_dir"}', values: '0x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="2", reason="empty_data_dir"}', values: '0x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="2"}', values: '1x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '1x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="3", reason="empty_data_dir"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="3"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="3"}', values: '0x12'}
    promql_expr_test:
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 1m
        exp_samples: [{labels: '{alertname="NodeWaiting", instance="3", reason="empty_data_dir"}', value: 1}]
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="NodeWaiting", instance="3", reason="empty_data_dir"}', value: 1}]

  - name: two lost volumes page after one minute
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="1", reason="empty_data_dir"}', values: '0x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '0x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="2", reason="empty_data_dir"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="2"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '0x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="3", reason="empty_data_dir"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="3"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="3"}', values: '0x12'}
    promql_expr_test:
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 1m
        exp_samples: [{labels: '{alertname="ServiceDown"}', value: 1}, {labels: '{alertname="NodeWaiting", instance="2", reason="empty_data_dir"}', value: 1}, {labels: '{alertname="NodeWaiting", instance="3", reason="empty_data_dir"}', value: 1}]

  - name: a stalled installation does not raise QuorumLost
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="1", reason="discovery"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '0x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="2", reason="discovery"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="2"}', values: '0x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '0x12'}
    promql_expr_test:
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="ServiceDown"}', value: 1}, {labels: '{alertname="NodeWaiting", instance="1", reason="discovery"}', value: 1}, {labels: '{alertname="NodeWaiting", instance="2", reason="discovery"}', value: 1}]

  - name: a learner that is catching up does not alert
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="4"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="4", reason="joining"}', values: '1x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="4"}', values: '1x12'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_waiting{job="llm-config-manager", cluster="c", instance="1", reason="empty_data_dir"}', values: '0x12'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x12'}
    promql_expr_test:
      - expr: group by (alertname, instance, reason) (ALERTS{alertstate="firing", severity=~"critical|warning"})
        eval_time: 3m
        exp_samples: []
