# Writes stall while the nodes are up and have a leader.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
evaluation_interval: 15s

tests:
  - name: a stall pages once, although each new leader briefly reports quorum
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x80'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '1x80'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x3 0x3 1 0x6 1 1 0x21 1x40'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="c", instance="1", operation="set"}', values: '0+100x80'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="c", instance="1", operation="set", code="OUTCOME_UNKNOWN"}', values: '0x3 100+100x35 3600x40'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", instance="1", status="503"}', values: '0x3 100+100x35 3600x40'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="QuorumLost"}', value: 1}
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 4m15s
        exp_samples:
          - {labels: '{alertname="QuorumLost"}', value: 1}
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QuorumLost"}', value: 1}
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 11m
        exp_samples: []
      - expr: group by (alertname) (max_over_time(ALERTS{severity="critical", alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QuorumLost"}', value: 1}

  - name: short stalls do not page
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x40'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1 0x4 1x3 0 1x3 0 1x24'}
    promql_expr_test:
      - expr: group by (alertname) (max_over_time(ALERTS{severity="critical", alertstate="firing"}[1h]))
        eval_time: 10m
        exp_samples: []

  - name: QuorumLost does not outlast the ServiceDown alert that inhibits it
    interval: 15s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x30'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '0x19 1x10'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '0x19 1x10'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '0x19 1x10'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{severity="critical", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
