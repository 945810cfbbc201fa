# Tests for rules/slo.yml. `loud` fails requests and `loud-slow` responds slowly, both at 1.2 to 1.6
# times the alert's burn rate threshold. The `quiet` clusters burn at two thirds of the threshold.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
evaluation_interval: 30s

tests:
  - name: ErrorBudgetBurnFast over 6h
    interval: 30s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="200"}', values: '0+99100x50'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="500"}', values: '0+900x50'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud-grpc", code="OK"}', values: '0+99100x50'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="loud-grpc", code="INTERNAL"}', values: '0+900x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow", protocol="http", le="0.1"}', values: '0+550x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow", protocol="http", le="+Inf"}', values: '0+1000x50'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="loud-slow", protocol="http"}', values: '0+1000x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc", le="0.1"}', values: '0+550x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc", le="+Inf"}', values: '0+1000x50'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="loud-slow-grpc", protocol="grpc"}', values: '0+1000x50'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="200"}', values: '0+99600x50'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet", status="500"}', values: '0+400x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet-slow", protocol="http", le="0.1"}', values: '0+800x50'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="quiet-slow", protocol="http", le="+Inf"}', values: '0+1000x50'}
      - {series: 'llm_config_request_duration_seconds_count{job="llm-config-manager", cluster="quiet-slow", protocol="http"}', values: '0+1000x50'}
      # Seven failures in an hour at low traffic.
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-few", status="200"}', values: '0+1x50'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-few", status="500"}', values: '0+0.06x50'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ErrorBudgetBurnFast", severity="critical", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ErrorBudgetBurnFast", severity="critical", alertstate="firing"})
        eval_time: 3m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-grpc"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-slow"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-slow-grpc"}', value: 1}]

  # The 6-hour burn rate stays below its threshold. The quiet clusters exceed only one of the two
  # windows.
  - name: ErrorBudgetBurnFast over 1h
    interval: 30s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="200"}', values: '0+100000x390'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="500"}', values: '0x360 9000+9000x29'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-fading", status="200"}', values: '0+100000x390'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-fading", status="500"}', values: '0x270 4000+4000x53 216300+300x65'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-rising", status="200"}', values: '0+100000x390'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="quiet-rising", status="500"}', values: '0x380 2000+2000x9'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="ErrorBudgetBurnFast", alertstate="firing"})
        eval_time: 3h15m
        exp_samples: [{labels: '{cluster="loud"}', value: 1}]
      - expr: group by (cluster) (slo:sli_error:ratio_rate1h{slo="requests-availability"} > 0.0144)
        eval_time: 3h15m
        exp_samples: [{labels: '{cluster="loud"}', value: 1}, {labels: '{cluster="quiet-fading"}', value: 1}]
      - expr: group by (cluster) (slo:sli_error:ratio_rate5m{slo="requests-availability"} > 0.0144)
        eval_time: 3h15m
        exp_samples: [{labels: '{cluster="loud"}', value: 1}, {labels: '{cluster="quiet-rising"}', value: 1}]

  - name: ErrorBudgetBurnFast over 6h needs both windows
    interval: 30s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="fading", status="200"}', values: '0+99100x90 9.01858e+06+99580x89'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="fading", status="500"}', values: '0+900x90 81420+420x89'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="rising", status="200"}', values: '0+99760x90 9.07768e+06+99280x89'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="rising", status="500"}', values: '0+240x90 22320+720x89'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="ErrorBudgetBurnFast", alertstate="firing"})
        eval_time: 1h30m
        exp_samples: []
      # One cluster exceeds only the long window, and the other only the short window.
      - expr: group by (cluster) (slo:sli_error:ratio_rate6h{slo="requests-availability"} > 0.006)
        eval_time: 1h30m
        exp_samples: [{labels: '{cluster="fading"}', value: 1}]
      - expr: group by (cluster) (slo:sli_error:ratio_rate30m{slo="requests-availability"} > 0.006)
        eval_time: 1h30m
        exp_samples: [{labels: '{cluster="rising"}', value: 1}]

  - name: remaining error budget, absent without traffic
    interval: 30s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="200"}', values: '0+9995x20'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="loud", status="500"}', values: '0+5x20'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="idle", status="200"}', values: '7x20'}
    promql_expr_test:
      - expr: round(slo:error_budget_remaining:ratio, 0.001)
        eval_time: 10m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", slo="requests-availability"}', value: 0.5}]
      - expr: slo:sli_error:ratio_rate5m{cluster="idle"}
        eval_time: 10m
        exp_samples: []
