# Tests for rules/storage.yml. See alerts.yml for the `loud` and `quiet` naming convention.
rule_files:
  - ../rules/storage.yml
evaluation_interval: 30s

tests:
  # `loud` exits after a minute and stays down, `loud-back` recovers, and `quiet` has a single slow
  # sync.
  - name: DiskNotAnswering
    interval: 15s
    input_series:
      - {series: 'llm_config_disk_wait_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0 0 7 22 37 52 stale'}
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x5 0x100'}
      - {series: 'llm_config_disk_wait_seconds{job="llm-config-manager", cluster="loud-back", instance="1"}', values: '0 0 7 22 37 0x100'}
      - {series: 'up{job="llm-config-manager", cluster="loud-back", instance="1"}', values: '1x106'}
      - {series: 'llm_config_disk_wait_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0 0 9 0x100'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1x106'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskNotAnswering", severity="critical", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskNotAnswering", severity="critical", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-back", instance="1"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskNotAnswering", severity="critical", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-back", instance="1"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskNotAnswering", severity="critical", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  # In `loud`, one node has not detected the mismatch yet. In `quiet`, node 1 is only flagged until
  # node 2 finishes its digest.
  - name: NodeStatesDiffer
    interval: 30s
    input_series:
      - {series: 'llm_config_state_differs{job="llm-config-manager", cluster="loud", instance="1", node="1"}', values: '0x20'}
      - {series: 'llm_config_state_differs{job="llm-config-manager", cluster="loud", instance="1", node="3"}', values: '1x20'}
      - {series: 'llm_config_state_differs{job="llm-config-manager", cluster="loud", instance="2", node="3"}', values: '0x20'}
      - {series: 'llm_config_state_differs{job="llm-config-manager", cluster="quiet", instance="3", node="1"}', values: '1x8 0x12'}
      - {series: 'llm_config_state_differs{job="llm-config-manager", cluster="quiet", instance="3", node="2"}', values: '0x20'}
    promql_expr_test:
      - expr: group by (job, cluster, node) (ALERTS{alertname="NodeStatesDiffer", severity="critical", alertstate="firing"})
        eval_time: 4m30s
        exp_samples: []
      - expr: group by (job, cluster, node) (ALERTS{alertname="NodeStatesDiffer", severity="critical", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", node="3"}', value: 1}]

  - name: DiskWillFill
    interval: 1m
    input_series:
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '380-0.4x90'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '1000x90'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '380-0.2x90'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1000x90'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet-roomy", instance="1"}', values: '700-1x90'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet-roomy", instance="1"}', values: '1000x90'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '600+2x60'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '1000x60'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '600+1x60'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1000x60'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet-small", instance="2"}', values: '300+4x60'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet-small", instance="2"}', values: '1000x60'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '600+2x60'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '0x60'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskWillFill", severity="warning", alertstate="firing"})
        eval_time: 29m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DiskWillFill", severity="warning", alertstate="firing"})
        eval_time: 33m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}]

  - name: WriteStall
    interval: 30s
    input_series:
      - {series: 'rocksdb_write_stopped{job="llm-config-manager", cluster="loud", instance="1", database="state"}', values: '1x20'}
      - {series: 'rocksdb_write_delayed{job="llm-config-manager", cluster="loud", instance="2", database="log"}', values: '1x20'}
      - {series: 'rocksdb_write_stopped{job="llm-config-manager", cluster="quiet", instance="1", database="state"}', values: '0x20'}
      - {series: 'rocksdb_write_delayed{job="llm-config-manager", cluster="quiet", instance="1", database="log"}', values: '0x20'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="WriteStall", severity="warning", alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="WriteStall", severity="warning", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}]

  - name: DatabaseErrors
    interval: 1m
    input_series:
      - {series: 'rocksdb_background_errors{job="llm-config-manager", cluster="loud", instance="1", database="state"}', values: '0x9 1x40'}
      - {series: 'rocksdb_background_errors{job="llm-config-manager", cluster="quiet", instance="1", database="state"}', values: '3x40'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DatabaseErrors", severity="warning", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DatabaseErrors", severity="warning", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: StateComparisonOverdue
    interval: 1m
    input_series:
      - {series: 'llm_config_state_agreed_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '60x70'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x70'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x70'}
      - {series: 'llm_config_state_agreed_timestamp_seconds{job="llm-config-manager", cluster="loud-never", instance="1"}', values: '0x70'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-never", instance="1"}', values: '0x70'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="loud-never", instance="1"}', values: '1x70'}
      - {series: 'llm_config_state_agreed_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0+60x70'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x70'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1x70'}
      - {series: 'llm_config_state_agreed_timestamp_seconds{job="llm-config-manager", cluster="quiet-restarted", instance="1"}', values: '0x70'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet-restarted", instance="1"}', values: '0x40 2400x30'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="quiet-restarted", instance="1"}', values: '1x70'}
      - {series: 'llm_config_state_agreed_timestamp_seconds{job="llm-config-manager", cluster="quiet-unready", instance="1"}', values: '0x70'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet-unready", instance="1"}', values: '0x70'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="quiet-unready", instance="1"}', values: '0x70'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="StateComparisonOverdue", alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: group by (cluster) (ALERTS{alertname="StateComparisonOverdue", alertstate="firing"})
        eval_time: 68m
        exp_samples: [{labels: '{cluster="loud"}', value: 1}, {labels: '{cluster="loud-never"}', value: 1}]
