# One cause raises one alert.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
  - ../rules/security.yml
evaluation_interval: 30s

tests:
  - name: rejections count as errors only if no node is ready
    interval: 1m
    input_series:
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="one", instance="1"}', values: '1x15'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="one", instance="2"}', values: '0x15'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="one", instance="1", operation="get"}', values: '0+600x15'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="one", instance="2", operation="get"}', values: '0+600x15'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="one", instance="2", operation="get", code="NOT_READY"}', values: '0+600x15'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="one", instance="1", status="200"}', values: '0+600x15'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="one", instance="2", status="503"}', values: '0+600x15'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="one", instance="1", code="OK"}', values: '0+600x15'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="one", instance="2", code="UNAVAILABLE"}', values: '0+600x15'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="all", instance="1"}', values: '0x15'}
      - {series: 'llm_config_ready{job="llm-config-manager", cluster="all", instance="2"}', values: '0x15'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="all", instance="1", operation="get"}', values: '0+600x15'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="all", instance="2", operation="get"}', values: '0+600x15'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="all", instance="2", operation="get", code="NOT_READY"}', values: '0+600x15'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="all", instance="1", status="200"}', values: '0+600x15'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="all", instance="2", status="503"}', values: '0+600x15'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="all", instance="1", code="OK"}', values: '0+600x15'}
      - {series: 'grpc_requests_total{job="llm-config-manager", cluster="all", instance="2", code="UNAVAILABLE"}', values: '0+600x15'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertstate="firing", alertname!="ServiceDown"})
        eval_time: 14m
        exp_samples: [{labels: '{cluster="all"}', value: 1}]
      - expr: sum by (cluster) (slo:sli_bad:rate5m{slo="requests-availability"})
        eval_time: 14m
        exp_samples: [{labels: '{cluster="one"}', value: 0}, {labels: '{cluster="all"}', value: 20}]

  - name: a low failure tolerance raises RestartUnsafe unless another alert explains it
    interval: 1m
    input_series:
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="healthy", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="healthy", instance="1"}', values: '3x8'}
      - {series: 'llm_config_raft_failure_tolerance{job="llm-config-manager", cluster="healthy", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="single", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="single", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_failure_tolerance{job="llm-config-manager", cluster="single", instance="1"}', values: '0x8'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="flapping", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="flapping", instance="1"}', values: '3x8'}
      - {series: 'llm_config_raft_failure_tolerance{job="llm-config-manager", cluster="flapping", instance="1"}', values: '0x8'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="five", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="five", instance="1"}', values: '5x8'}
      - {series: 'llm_config_raft_failure_tolerance{job="llm-config-manager", cluster="five", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="stopped", instance="1"}', values: '1x8'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="stopped", instance="1"}', values: '3x8'}
      - {series: 'llm_config_raft_failure_tolerance{job="llm-config-manager", cluster="stopped", instance="1"}', values: '0x8'}
      - {series: 'up{job="llm-config-manager", cluster="healthy", instance="1"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="healthy", instance="2"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="healthy", instance="3"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="single", instance="1"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="flapping", instance="1"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="flapping", instance="2"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="flapping", instance="3"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="five", instance="1"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="five", instance="2"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="five", instance="3"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="five", instance="4"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="five", instance="5"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="stopped", instance="1"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="stopped", instance="3"}', values: '1x8'}
      - {series: 'up{job="llm-config-manager", cluster="stopped", instance="2"}', values: '0x8'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="RestartUnsafe", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{cluster="flapping"}', value: 1}, {labels: '{cluster="five"}', value: 1}]
