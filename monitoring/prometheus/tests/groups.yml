# Tests for per-group error rates. An outage in one operation group must be detected regardless of
# traffic in the others, and a few failures at low traffic must not alert.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
evaluation_interval: 15s

tests:
  # The outage starts at minute 10. Until then, `busy` handles 4 writes and 4,000 reads per second.
  # Each failure then takes five seconds, so clients send a fifth as many writes. `small` handles
  # one write every 5 seconds.
  - name: write outage pages within three minutes despite 1000 times as many reads
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="busy", instance="1", operation="get"}', values: '0+60000x80'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="busy", instance="1", operation="set"}', values: '0+60x40 2412+12x39'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="busy", instance="1", operation="set", code="OUTCOME_UNKNOWN"}', values: '0x40 12+12x39'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="small", instance="1", operation="get"}', values: '0+3000x80'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="small", instance="1", operation="set"}', values: '0+3x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="small", instance="1", operation="set", code="OUTCOME_UNKNOWN"}', values: '0x40 3+3x39'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", severity=~"critical|warning", cluster!=""}
        eval_time: 10m
        exp_samples: []
      - expr: count by (cluster, alertname, group) (ALERTS{alertstate="firing", severity="critical", cluster!=""})
        eval_time: 12m45s
        exp_samples:
          - {labels: '{cluster="busy", alertname="HighErrorRate", group="writes"}', value: 1}
          - {labels: '{cluster="small", alertname="HighErrorRate", group="writes"}', value: 1}

  # Simulates failing over from a leader with a stalled disk.
  - name: writes fail for 20 seconds
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="set"}', values: '0+150x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="set", code="OUTCOME_UNKNOWN"}', values: '0x40 150 200x38'}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", severity="critical", cluster="c"}[20m])
        eval_time: 20m
        exp_samples: []

  # The outage has already paged, and must not page again minutes after it ends.
  - name: writes fail for two and a half minutes
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="set"}', values: '0+15x100'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="set", code="STORAGE_FULL"}', values: '0x40 15+15x9 150x50'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", instance="1", status="200"}', values: '0+150x100'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", instance="1", status="507"}', values: '0x40 15+15x9 150x50'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="c", instance="1", code="OK"}', values: '0+150x100'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="c", instance="1", code="UNAVAILABLE"}', values: '0x40 15+15x9 150x50'}
    promql_expr_test:
      - expr: count by (alertname, window) (count_over_time(ALERTS{alertstate="firing", cluster="c", component="requests"}[15m]))
        eval_time: 25m
        exp_samples: [{labels: '{alertname="HighErrorRate", window="2m"}', value: 1}]

  # An export, an import and a read each take 300ms and run every two minutes. Separately, one read
  # per minute has a 20% failure rate.
  - name: low traffic does not alert
    interval: 1m
    input_series:
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", route="/api/v1/configs/{ns}", le="0.1"}', values: '0x120'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", route="/api/v1/configs/{ns}", le="0.2"}', values: '0x120'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", route="/api/v1/configs/{ns}", le="0.5"}', values: '0+0.5x120'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", route="/api/v1/configs/{ns}", le="+Inf"}', values: '0+0.5x120'}
      - {series: 'http_request_duration_seconds_count{job="llm-config-manager", cluster="slow", route="/api/v1/configs/{ns}"}', values: '0+0.5x120'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", protocol="http", le="0.1"}', values: '0x120'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", protocol="http", le="0.2"}', values: '0x120'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", protocol="http", le="0.5"}', values: '0+0.5x120'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="slow", protocol="http", le="+Inf"}', values: '0+0.5x120'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="slow", protocol="http"}', values: '0+0.5x120'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="few", route="/api/v1/configs/{ns}/{key}", status="200"}', values: '0+0.8x120'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="few", route="/api/v1/configs/{ns}/{key}", status="503"}', values: '0+0.2x120'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="few", instance="1", operation="get"}', values: '0+1x120'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="few", instance="1", operation="get", code="NO_LEADER"}', values: '0+0.2x120'}
    promql_expr_test:
      - expr: count by (cluster, alertname) (count_over_time(ALERTS{alertstate="firing", cluster!=""}[2h]))
        eval_time: 2h
        exp_samples: []

  - name: bulk requests do not count toward latency
    interval: 15s
    input_series:
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", route="/api/v1/txn", le="0.1"}', values: '0x300'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", route="/api/v1/txn", le="0.2"}', values: '0x300'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", route="/api/v1/txn", le="0.5"}', values: '0+100x300'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", route="/api/v1/txn", le="+Inf"}', values: '0+100x300'}
      - {series: 'http_request_duration_seconds_count{job="llm-config-manager", cluster="c", route="/api/v1/txn"}', values: '0+100x300'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", method="/llmconfig.v1.ConfigService/Export", le="0.1"}', values: '0x300'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", method="/llmconfig.v1.ConfigService/Export", le="0.2"}', values: '0x300'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", method="/llmconfig.v1.ConfigService/Export", le="0.5"}', values: '0+100x300'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", method="/llmconfig.v1.ConfigService/Export", le="+Inf"}', values: '0+100x300'}
      - {series: 'grpc_request_duration_seconds_count{job="llm-config-manager", cluster="c", method="/llmconfig.v1.ConfigService/Export"}', values: '0+100x300'}
    promql_expr_test:
      - expr: ALERTS{cluster!=""}
        eval_time: 1h
        exp_samples: []

  # HTTP returns 503 and gRPC returns FAILED_PRECONDITION. The operation counters cover both.
  - name: secret decryption failures among many other reads
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="get"}', values: '0+10000x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="get", code="SECRETS_UNAVAILABLE"}', values: '0+10x80'}
      - {series: 'secret_access_total{job="llm-config-manager", cluster="c", instance="1", operation="reveal"}', values: '0+20x80'}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing", severity="critical", cluster="c"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="HighErrorRate", group="secrets"}', value: 1}]

  - name: unknown codes count as errors over gRPC too, and client errors do not
    interval: 15s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="new", operation="watch"}', values: '0+100x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="new", operation="watch", code="LATER"}', values: '0+20x80'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="new", code="OK"}', values: '0+100x80'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="new", code="LATER"}', values: '0+100x80'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="callers", operation="set"}', values: '0+100x80'}
      - {series: 'config_refusals_total{job="llm-config-manager", cluster="callers", operation="set", code="VERSION_CONFLICT"}', values: '0+50x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="callers", operation="set", code="INTERNAL"}', values: '0x80'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="callers", code="ABORTED"}', values: '0+50x80'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="callers", code="RESOURCE_EXHAUSTED"}', values: '0+50x80'}
    promql_expr_test:
      - expr: round(job_group:error_rate:5m, 0.001)
        eval_time: 15m
        exp_samples:
          - {labels: '{job="llm-config-manager", cluster="new", group="watches"}', value: 0.2}
          - {labels: '{job="llm-config-manager", cluster="callers", group="writes"}', value: 0}
      - expr: job:error_rate:5m
        eval_time: 15m
        exp_samples:
          - {labels: 'job:error_rate:5m{job="llm-config-manager", cluster="new"}', value: 0.2}
          - {labels: 'job:error_rate:5m{job="llm-config-manager", cluster="callers"}', value: 0}
      - expr: job:grpc_success_rate:5m
        eval_time: 15m
        exp_samples:
          - {labels: 'job:grpc_success_rate:5m{job="llm-config-manager", cluster="new"}', value: 0.5}
          - {labels: 'job:grpc_success_rate:5m{job="llm-config-manager", cluster="callers"}', value: 1}

  - name: an operation in no list warns but does not page
    interval: 30s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="new"}', values: '0+30x40'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="new", code="INTERNAL"}', values: '0+30x40'}
    promql_expr_test:
      - expr: group by (alertname, group) (ALERTS{alertstate="firing", severity=~"critical|warning", cluster="c"})
        eval_time: 13m
        exp_samples: [{labels: '{alertname="ElevatedErrorRate", group="other"}', value: 1}]
