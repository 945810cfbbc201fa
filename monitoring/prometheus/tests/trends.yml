# Tests for the day-over-day and week-over-week recording rules. Steps are long, but must stay below
# the 5-minute lookback window.
rule_files:
  - ../rules/recording.yml
evaluation_interval: 4m

tests:
  - name: latency doubles, hit rate halves, and traffic triples
    interval: 4m
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", protocol="http", le="0.1"}', values: '0x2550'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", protocol="http", le="0.2"}', values: '0+100x2520 252000+0x29'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", protocol="http", le="0.3"}', values: '0+100x2520 252100+100x29'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", protocol="http", le="+Inf"}', values: '0+100x2520 252100+100x29'}
      - {series: 'cache_hits_total{job="llm-config-manager", cluster="c", tier="l1"}', values: '0+90x2520 226845+45x29'}
      - {series: 'cache_misses_total{job="llm-config-manager", cluster="c", tier="l1"}', values: '0+10x2520 25255+55x29'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="c", status="200"}', values: '0+240x2520 605520+720x29'}
      # Health probes do not count as traffic.
      - {series: 'storage_size_bytes{job="llm-config-manager", cluster="c", instance="1"}', values: '0+240x2550'}
      - {series: 'process_resident_memory_bytes{job="llm-config-manager", cluster="c", instance="1"}', values: '0+480x2550'}
    promql_expr_test:
      # 0.295s now, compared to 0.195s before.
      - expr: round(job:http_request_duration_seconds:p95_week_over_week, 0.01)
        eval_time: 10136m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c"}', value: 1.51}]
      - expr: round(job:cache_hit_rate:week_over_week, 0.01)
        eval_time: 10136m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c"}', value: 0.5}]
      - expr: round(job:http_requests:rate1h, 0.01)
        eval_time: 10160m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c"}', value: 3}]
      - expr: round(job:http_requests:rate1h_day_over_day, 0.01)
        eval_time: 10160m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c"}', value: 3}]
      - expr: round(instance:storage_size_bytes:deriv6h, 0.01)
        eval_time: 10160m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c", instance="1"}', value: 1}]
      - expr: round(instance:process_resident_memory_bytes:deriv6h, 0.01)
        eval_time: 10160m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="c", instance="1"}', value: 2}]
      # There is no baseline until a week (or a day) has passed.
      - expr: job:http_request_duration_seconds:p95_week_over_week or job:cache_hit_rate:week_over_week
        eval_time: 10000m
        exp_samples: []
      - expr: job:http_requests:rate1h_day_over_day
        eval_time: 1400m
        exp_samples: []
