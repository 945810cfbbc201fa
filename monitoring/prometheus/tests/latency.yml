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
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="http-0.3", instance="1", route="/api/v1/resolve/{ns}", le="0.1"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="http-0.3", instance="1", route="/api/v1/resolve/{ns}", le="0.2"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="http-0.3", instance="1", route="/api/v1/resolve/{ns}", le="2.5"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="http-0.3", instance="1", route="/api/v1/resolve/{ns}", le="5"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="http-0.3", instance="1", route="/api/v1/resolve/{ns}", le="+Inf"}', values: '0+300x60'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc-0.3", instance="1", method="/llmconfig.v1.ConfigService/Resolve", le="0.1"}', values: '0x60'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc-0.3", instance="1", method="/llmconfig.v1.ConfigService/Resolve", le="0.2"}', values: '0x60'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc-0.3", instance="1", method="/llmconfig.v1.ConfigService/Resolve", le="2.5"}', values: '0x60'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc-0.3", instance="1", method="/llmconfig.v1.ConfigService/Resolve", le="5"}', values: '0+300x60'}
      - {series: 'grpc_request_duration_seconds_bucket{job="llm-config-manager", cluster="grpc-0.3", instance="1", method="/llmconfig.v1.ConfigService/Resolve", le="+Inf"}', values: '0+300x60'}
    promql_expr_test:
      - expr: group by (cluster, protocol) (ALERTS{alertname="HighLatency", severity="info", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{cluster="http", protocol="http"}', value: 1}, {labels: '{cluster="http-0.3", protocol="http"}', value: 1}, {labels: '{cluster="grpc", protocol="grpc"}', value: 1}, {labels: '{cluster="grpc-0.3", protocol="grpc"}', value: 1}]
      - expr: group by (cluster, protocol) (ALERTS{alertname="HighLatency", severity="warning", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="http", protocol="http"}', value: 1}, {labels: '{cluster="http-0.3", protocol="http"}', value: 1}, {labels: '{cluster="grpc", protocol="grpc"}', value: 1}, {labels: '{cluster="grpc-0.3", protocol="grpc"}', value: 1}]
      - expr: max by (cluster) (slo:sli_error:ratio_rate5m{slo="requests-latency"})
        eval_time: 12m
        exp_samples: [{labels: '{cluster="http"}', value: 1}, {labels: '{cluster="http-0.3"}', value: 1}, {labels: '{cluster="grpc"}', value: 1}, {labels: '{cluster="grpc-0.3"}', value: 1}]

  - name: each request counts once during an upgrade from 0.3
    interval: 30s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.1"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.2"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="2.5"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="5"}', values: '0+300x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="+Inf"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", route="/api/v1/resolve/{ns}", le="0.1"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", route="/api/v1/resolve/{ns}", le="0.2"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", route="/api/v1/resolve/{ns}", le="2.5"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", route="/api/v1/resolve/{ns}", le="5"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", route="/api/v1/resolve/{ns}", le="+Inf"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", route="/api/v1/resolve/{ns}", le="0.1"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", route="/api/v1/resolve/{ns}", le="0.2"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", route="/api/v1/resolve/{ns}", le="2.5"}', values: '0x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", route="/api/v1/resolve/{ns}", le="5"}', values: '0+300x60'}
      - {series: 'http_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", route="/api/v1/resolve/{ns}", le="+Inf"}', values: '0+300x60'}
    promql_expr_test:
      - expr: group by (cluster) (round(slo:sli_total:rate5m{slo="requests-latency"}) == 20)
        eval_time: 10m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
      - expr: group by (cluster) (round(slo:sli_bad:rate5m{slo="requests-latency"}) == 10)
        eval_time: 10m
        exp_samples: [{labels: '{cluster="c"}', value: 1}]
