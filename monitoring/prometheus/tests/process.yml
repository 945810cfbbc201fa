# Tests for rules/process.yml. See alerts.yml for the `loud` and `quiet` naming convention.
rule_files:
  - ../rules/recording.yml
  - ../rules/process.yml
evaluation_interval: 1m

tests:
  - name: FileDescriptorsNearLimit
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="llm-config-manager", cluster="loud", instance="1"}', values: '600+2x60'}
      - {series: 'process_max_fds{job="llm-config-manager", cluster="loud", instance="1"}', values: '1000x60'}
      - {series: 'process_open_fds{job="llm-config-manager", cluster="loud-steady", instance="1"}', values: '850x60'}
      - {series: 'process_max_fds{job="llm-config-manager", cluster="loud-steady", instance="1"}', values: '1000x60'}
      - {series: 'process_open_fds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '600+1x60'}
      - {series: 'process_max_fds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1000x60'}
      - {series: 'process_open_fds{job="llm-config-manager", cluster="quiet-few", instance="1"}', values: '300+4x60'}
      - {series: 'process_max_fds{job="llm-config-manager", cluster="quiet-few", instance="1"}', values: '1000x60'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="FileDescriptorsNearLimit", severity="warning", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="FileDescriptorsNearLimit", severity="warning", alertstate="firing"})
        eval_time: 13m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-steady", instance="1"}', value: 1}]

  - name: MemoryLeakSuspected
    interval: 1m
    input_series:
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '600+0.25x90'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '1000x90'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '600+0.12x90'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1000x90'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="quiet-small", instance="1"}', values: '300+0.25x90'}
      - {series: 'process_memory_limit_bytes{job="llm-config-manager", cluster="quiet-small", instance="1"}', values: '1000x90'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MemoryLeakSuspected", severity="warning", alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MemoryLeakSuspected", severity="warning", alertstate="firing"})
        eval_time: 1h4m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  # `loud` is starved for six minutes. `quiet-paused` is suspended once, for 28 seconds.
  - name: CPUStarvation
    interval: 30s
    input_series:
      - {series: 'llm_config_scheduling_delay_seconds_sum{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+10x12 120x30'}
      - {series: 'llm_config_scheduling_delay_seconds_count{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+200x42'}
      - {series: 'llm_config_scheduling_delay_seconds_sum{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0+5x42'}
      - {series: 'llm_config_scheduling_delay_seconds_count{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0+250x42'}
      - {series: 'llm_config_scheduling_delay_seconds_sum{job="llm-config-manager", cluster="quiet-paused", instance="1"}', values: '0x4 28x38'}
      - {series: 'llm_config_scheduling_delay_seconds_count{job="llm-config-manager", cluster="quiet-paused", instance="1"}', values: '0+300x42'}
    promql_expr_test:
      - expr: group by (cluster, instance) (ALERTS{alertname="CPUStarvation", alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: group by (cluster, instance) (ALERTS{alertname="CPUStarvation", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{cluster="loud", instance="1"}', value: 1}]
      - expr: group by (cluster, instance) (ALERTS{alertname="CPUStarvation", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{cluster="loud", instance="1"}', value: 1}]
      - expr: group by (cluster, instance) (ALERTS{alertname="CPUStarvation", alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="CPUStarvation", alertstate="firing", cluster!="loud"}[20m])
        eval_time: 20m
        exp_samples: []
