# Tests for the slow burn alert in rules/slo.yml. `loud` fails requests and `loud-slow` responds
# slowly, both at 1.4 to 1.6 times the alert's burn rate threshold. The `quiet` clusters burn at two
# thirds of the threshold. Steps are longer than in slo.yml, but must stay below the 5-minute
# lookback window.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
evaluation_interval: 4m

tests:
  - name: ErrorBudgetBurnSlow
    interval: 4m
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="200"}', values: '0+99850x60'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="500"}', values: '0+150x60'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud-grpc", code="OK"}', values: '0+99850x60'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud-grpc", code="INTERNAL"}', values: '0+150x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow", protocol="http", le="0.1"}', values: '0+920x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow", protocol="http", le="+Inf"}', values: '0+1000x60'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="loud-slow", protocol="http"}', values: '0+1000x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc", le="0.1"}', values: '0+920x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc", le="+Inf"}', values: '0+1000x60'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc"}', values: '0+1000x60'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="200"}', values: '0+99930x60'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="500"}', values: '0+70x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet-slow", protocol="http", le="0.1"}', values: '0+967x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet-slow", protocol="http", le="+Inf"}', values: '0+1000x60'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="quiet-slow", protocol="http"}', values: '0+1000x60'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ErrorBudgetBurnSlow", severity="warning", alertstate="firing"})
        eval_time: 56m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ErrorBudgetBurnSlow", severity="warning", alertstate="firing"})
        eval_time: 1h20m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-grpc"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-slow"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-slow-grpc"}', value: 1}]

  - name: ErrorBudgetBurnSlow needs both windows
    interval: 4m
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="fading", status="200"}', values: '0+99850x135 1.35797e+07+99930x134'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="fading", status="500"}', values: '0+150x135 20320+70x134'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="rising", status="200"}', values: '0+99960x135 1.35945e+07+99880x134'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="rising", status="500"}', values: '0+40x135 5520+120x134'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="ErrorBudgetBurnSlow", alertstate="firing"})
        eval_time: 18h
        exp_samples: []
      # One cluster exceeds only the long window, and the other only the short window.
      - expr: group by (cluster) (slo:sli_error:ratio_rate3d{slo="requests-availability"} > 0.001)
        eval_time: 18h
        exp_samples: [{labels: '{cluster="fading"}', value: 1}]
      - expr: group by (cluster) (slo:sli_error:ratio_rate6h{slo="requests-availability"} > 0.001)
        eval_time: 18h
        exp_samples: [{labels: '{cluster="rising"}', value: 1}]
