# Tests that the latency alerts and the latency SLO cover resolves over both protocols. Slow
# requests take 2.5 to 5 seconds, ten times a second.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
evaluation_interval: 30s

tests:
  - name: slow resolves raise HighLatency
    interval: 30s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="http", instance="1", protocol="http", le="0.1"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="http", instance="1", protocol="http", le="0.2"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="http", instance="1", protocol="http", le="2.5"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="http", instance="1", protocol="http", le="5"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="http", instance="1", protocol="http", le="+Inf"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc", instance="1", protocol="grpc", le="0.1"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc", instance="1", protocol="grpc", le="0.2"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc", instance="1", protocol="grpc", le="2.5"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc", instance="1", protocol="grpc", le="5"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc", instance="1", protocol="grpc", le="+Inf"}', values: '0+300x60'}
    promql_expr_test:
      - expr: group by (cluster, protocol) (ALERTS{alertname="HighLatency", severity="info", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{cluster="http", protocol="http"}', value: 1}, {labels: '{cluster="grpc", protocol="grpc"}', value: 1}]
      - expr: group by (cluster, protocol) (ALERTS{alertname="HighLatency", severity="warning", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="http", protocol="http"}', value: 1}, {labels: '{cluster="grpc", protocol="grpc"}', value: 1}]
      - expr: max by (cluster) (slo:sli_error:ratio_rate5m{slo="requests-latency"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="http"}', value: 1}, {labels: '{cluster="grpc"}', value: 1}]
