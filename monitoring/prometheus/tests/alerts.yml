# Tests for rules/alerts.yml. Clusters named `loud*` cross the threshold and must fire once the
# `for` duration has elapsed, but not earlier. Clusters named `quiet*` are near misses and must not
# fire.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
evaluation_interval: 15s

tests:
  - name: ServiceDown
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="3"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="3"}', values: '1x20'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ServiceDown", severity="critical", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ServiceDown", severity="critical", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: QuorumLost
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="loud", instance="2"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="loud-voting", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="loud-voting", instance="2"}', values: '0x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1x20'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="QuorumLost", severity="critical", alertstate="firing"})
        eval_time: 1m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="QuorumLost", severity="critical", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-voting"}', value: 1}]

  - name: HighErrorRate
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="loud", instance="1", operation="set"}', values: '0+100x300'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="loud", instance="1", operation="set", code="NO_LEADER"}', values: '0+15x300'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet", instance="1", operation="set"}', values: '0+100x300'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="quiet", instance="1", operation="set", code="NO_LEADER"}', values: '0+8x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighErrorRate", severity="critical", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighErrorRate", severity="critical", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: ElevatedErrorRate and its early warning
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="loud", instance="1", operation="set"}', values: '0+100x300'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="loud", instance="1", operation="set", code="NO_LEADER"}', values: '0+7x300'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet", instance="1", operation="set"}', values: '0+100x300'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="quiet", instance="1", operation="set", code="NO_LEADER"}', values: '0+4x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ElevatedErrorRate", severity="info", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ElevatedErrorRate", severity="info", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ElevatedErrorRate", severity="warning", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ElevatedErrorRate", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: StorageFailure
    interval: 15s
    input_series:
      - {series: 'health_check_status{job="llm-config-manager", cluster="loud", instance="1", component="storage"}', values: '0x20'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="loud", instance="2", cause="quota"}', values: '1x20'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="loud", instance="3", cause="disk"}', values: '1x20'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="loud", instance="4"}', values: '0x20'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="loud", instance="4"}', values: '1x20'}
      - {series: 'health_check_status{job="llm-config-manager", cluster="quiet", instance="1", component="storage"}', values: '1x20'}
      - {series: 'health_check_status{job="llm-config-manager", cluster="quiet", instance="1", component="cache"}', values: '0x20'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="quiet", instance="2", cause="peer"}', values: '1x20'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="quiet", instance="3", cause="disk"}', values: '0x20'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet", instance="4"}', values: '1x20'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet", instance="4"}', values: '100x20'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet-unmeasured", instance="4"}', values: '0x20'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet-unmeasured", instance="4"}', values: '0x20'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageFailure", severity="critical", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageFailure", severity="critical", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="3"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="4"}', value: 1}]

  - name: OutOfMemory
    interval: 15s
    input_series:
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '97x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '100x300'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '93x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="OutOfMemory", severity="critical", alertstate="firing"})
        eval_time: 1m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="OutOfMemory", severity="critical", alertstate="firing"})
        eval_time: 2m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: HighMemory
    interval: 15s
    input_series:
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '85x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '100x300'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '75x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighMemory", severity="warning", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighMemory", severity="warning", alertstate="firing"})
        eval_time: 10m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: HighMemory early warning
    interval: 15s
    input_series:
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '3865470566x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '17179869184x300'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '3650722201x300'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '17179869184x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighMemory", severity="info", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighMemory", severity="info", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: NodeDown
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="loud", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0 0 0 0 1x20'}
      - {series: 'up{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1x20'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="NodeDown", severity="warning", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="NodeDown", severity="warning", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: LowSuccessRate over HTTP
    interval: 15s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="200"}', values: '0+980x300'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="503"}', values: '0+20x300'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="200"}', values: '0+995x300'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="503"}', values: '0+5x300'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="404"}', values: '0+500x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowSuccessRate", severity="warning", protocol="http", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowSuccessRate", severity="warning", protocol="http", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: LowSuccessRate over gRPC
    interval: 15s
    input_series:
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud", code="OK"}', values: '0+980x300'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud", code="UNAVAILABLE"}', values: '0+20x300'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="quiet", code="OK"}', values: '0+995x300'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="quiet", code="UNAVAILABLE"}', values: '0+5x300'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="quiet", code="NOT_FOUND"}', values: '0+500x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowSuccessRate", severity="warning", protocol="grpc", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowSuccessRate", severity="warning", protocol="grpc", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: HighLatency over HTTP and its early warning
    interval: 15s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="http", le="0.1"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="http", le="0.2"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="http", le="0.5"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="http", le="+Inf"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="http", le="0.1"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="http", le="0.2"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="http", le="0.5"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="http", le="+Inf"}', values: '0+100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="info", protocol="http", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="info", protocol="http", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="warning", protocol="http", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="warning", protocol="http", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: HighLatency over gRPC
    interval: 15s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="grpc", le="0.1"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="grpc", le="0.2"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="grpc", le="0.5"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud", protocol="grpc", le="+Inf"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="grpc", le="0.1"}', values: '0+90x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="grpc", le="0.2"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="grpc", le="0.5"}', values: '0+100x300'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", protocol="grpc", le="+Inf"}', values: '0+100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="warning", protocol="grpc", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighLatency", severity="warning", protocol="grpc", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: LowCacheHitRate and its early warning
    interval: 15s
    input_series:
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="loud", instance="1", tier="l1"}', values: '0+33.75x300'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="loud", instance="1", tier="l1"}', values: '0+22.5x300'}
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="quiet", instance="1", tier="l1"}', values: '0+67.5x300'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="quiet", instance="1", tier="l1"}', values: '0+22.5x300'}
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="quiet-idle", instance="1", tier="l1"}', values: '0+18x300'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="quiet-idle", instance="1", tier="l1"}', values: '0+12x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowCacheHitRate", severity="info", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowCacheHitRate", severity="info", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowCacheHitRate", severity="warning", alertstate="firing"})
        eval_time: 17m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LowCacheHitRate", severity="warning", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: HighCPU and its early warning
    interval: 15s
    input_series:
      - {series: 'process_cpu_seconds_total{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+28.5x300'}
      - {series: 'process_cpu_limit_cores{job="llm-config-manager", cluster="loud", instance="1"}', values: '2x300'}
      - {series: 'process_cpu_seconds_total{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0+24x300'}
      - {series: 'process_cpu_limit_cores{job="llm-config-manager", cluster="quiet", instance="1"}', values: '2x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighCPU", severity="info", alertstate="firing"})
        eval_time: 13m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighCPU", severity="info", alertstate="firing"})
        eval_time: 16m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighCPU", severity="warning", alertstate="firing"})
        eval_time: 18m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="HighCPU", severity="warning", alertstate="firing"})
        eval_time: 22m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: StorageNearCapacity
    interval: 15s
    input_series:
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '13x300'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '87x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '100x300'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '17x300'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '83x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '83x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '0x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageNearCapacity", severity="warning", alertstate="firing"})
        eval_time: 29m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageNearCapacity", severity="warning", alertstate="firing"})
        eval_time: 30m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}]

  - name: StorageNearCapacity, critical
    interval: 15s
    input_series:
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '8x300'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '92x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="loud", instance="2"}', values: '100x300'}
      - {series: 'llm_config_storage_free_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '12x300'}
      - {series: 'storage_capacity_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '88x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet", instance="2"}', values: '100x300'}
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '92x300'}
      - {series: 'storage_quota_bytes{job="llm-config-manager", cluster="quiet-unbounded", instance="2"}', values: '0x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageNearCapacity", severity="critical", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="StorageNearCapacity", severity="critical", alertstate="firing"})
        eval_time: 1m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}]

  - name: DeploymentStarted on a new node, a restart, or mixed versions
    interval: 15s
    input_series:
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-new", instance="1"}', values: '0x300'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-new", instance="2"}', values: '_x79 1200x80'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-restarted", instance="1"}', values: '0x300'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-restarted", instance="2"}', values: '0x79 1200x80'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-versions", instance="1"}', values: '0x300'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="loud-versions", instance="1.0", version="1.0"}', values: '1x300'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="loud-versions", instance="1.1", version="1.1"}', values: '_x79 1x80'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x300'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet", instance="2"}', values: '0x300'}
      - {series: 'llm_config_build_info{job="llm-config-manager", cluster="quiet", instance="1.0", version="1.0"}', values: '1x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DeploymentStarted", severity="info", alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DeploymentStarted", severity="info", alertstate="firing"})
        eval_time: 24m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud-new"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-restarted"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-versions"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DeploymentStarted", severity="info", alertstate="firing"})
        eval_time: 27m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud-restarted"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-versions"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="DeploymentStarted", severity="info", alertstate="firing"})
        eval_time: 35m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud-versions"}', value: 1}]

  - name: ConfigurationChanged
    interval: 15s
    input_series:
      - {series: 'config_changes_total{job="llm-config-manager", cluster="loud", instance="1", environment="production"}', values: '5x79 6x80'}
      - {series: 'config_changes_total{job="llm-config-manager", cluster="loud", instance="2", environment="production"}', values: '5x79 6x80'}
      - {series: 'config_changes_total{job="llm-config-manager", cluster="loud", instance="1", environment="base"}', values: '5x300'}
      - {series: 'config_changes_total{job="llm-config-manager", cluster="quiet", instance="1", environment="production"}', values: '5x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ConfigurationChanged", severity="info", alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ConfigurationChanged", severity="info", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ConfigurationChanged", severity="info", alertstate="firing"})
        eval_time: 26m
        exp_samples: []
      # Fires once per environment, not once per node.
      - expr: count by (environment) (ALERTS{alertname="ConfigurationChanged", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{labels: '{environment="production"}', value: 1}]

  - name: UnusualAccessPattern
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="loud", operation="get"}', values: '0+60x280 17085+285x79'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet", operation="get"}', values: '0+120x280 33840+240x79'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet-idle", operation="get"}', values: '0+30x280 8520+120x79'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet-new", operation="get"}', values: '_x250 0+300x110'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="UnusualAccessPattern", severity="info", alertstate="firing"})
        eval_time: 77m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="UnusualAccessPattern", severity="info", alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: CacheEvictionHigh
    interval: 15s
    input_series:
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="loud", instance="1", tier="l1"}', values: '0+50x300'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="loud", instance="1", tier="l1"}', values: '0+50x300'}
      - {series: 'cache_evictions_total{job="llm-config-manager", cluster="loud", instance="1", tier="l1"}', values: '0+13x300'}
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="quiet", instance="1", tier="l1"}', values: '0+50x300'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="quiet", instance="1", tier="l1"}', values: '0+50x300'}
      - {series: 'cache_evictions_total{job="llm-config-manager", cluster="quiet", instance="1", tier="l1"}', values: '0+8x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CacheEvictionHigh", severity="info", alertstate="firing"})
        eval_time: 19m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CacheEvictionHigh", severity="info", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]
