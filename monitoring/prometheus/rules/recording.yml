# Ratios from 0 to 1 that alerts and dashboards share. Each keeps `job` and `cluster`, so that two clusters in one
# Prometheus do not mix and an alert on one of them can be inhibited by another of the same cluster.
groups:
  - name: llm_config_recording_rules
    interval: 30s
    rules:
      # The second arm keeps the value at 0 when every single answer is a 5xx; without traffic there is no value. Health
      # probes are no traffic, here and below: a node that is not ready answers them with 503 on purpose.
      - record: job:http_success_rate:5m
        expr: |
          (
            sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager", status!~"5.."}[5m]))
            or
            0 * sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager"}[5m]))
          )
          /
          (sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager"}[5m])) > 0)

      # Lookups of entries that memory answered.
      - record: job:cache_hit_rate:5m
        expr: |
          sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
          /
          (
            sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
            + sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m]))
            > 0
          )

      # Parts and wholes, for shares over hours and weeks, which no mean of shares gives.
      - record: job:cache_hits:rate5m
        expr: sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
      - record: job:cache_lookups:rate5m
        expr: |
          job:cache_hits:rate5m{job="llm-config-manager"}
          + sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m]))
      - record: job:config_errors:rate5m
        expr: sum by (job, cluster) (rate(config_errors_total{job="llm-config-manager"}[5m]))
      - record: job:config_operations:rate5m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager"}[5m]))
      # Over all operations, which are mostly reads: alerts look at each group (below).
      - record: job:error_rate:5m
        expr: job:config_errors:rate5m{job="llm-config-manager"} / (job:config_operations:rate5m{job="llm-config-manager"} > 0)

      # The success rate of calls over gRPC. Two of the callers' codes may also mean a fault, which HighErrorRate sees by its own
      # code: RESOURCE_EXHAUSTED a store that is full or overloaded, FAILED_PRECONDITION secrets that cannot be opened.
      - record: job:grpc_success_rate:5m
        expr: |
          1 - (
            sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*", code!~"ABORTED|ALREADY_EXISTS|CANCELLED|FAILED_PRECONDITION|INVALID_ARGUMENT|NOT_FOUND|OK|OUT_OF_RANGE|PERMISSION_DENIED|RESOURCE_EXHAUSTED|UNAUTHENTICATED|UNIMPLEMENTED"}[5m]))
            or
            0 * sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m]))
          )
          /
          (sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m])) > 0)
      # Whether it still fails.
      - record: job:http_errors:rate2m
        expr: sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager", status=~"5.."}[2m]))
      - record: job:grpc_errors:rate2m
        expr: sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*", code!~"ABORTED|ALREADY_EXISTS|CANCELLED|FAILED_PRECONDITION|INVALID_ARGUMENT|NOT_FOUND|OK|OUT_OF_RANGE|PERMISSION_DENIED|RESOURCE_EXHAUSTED|UNAUTHENTICATED|UNIMPLEMENTED"}[2m]))

  # The groups of operations that users know, each with the share that the service fails: so that writes, of which there are
  # few, can be seen to fail among all the reads. An operation on secrets is in two groups.
  - name: llm_config_group_recording_rules
    interval: 15s
    rules:
      - record: job_operation:config_errors:rate2m
        expr: sum by (job, cluster, operation) (rate(config_errors_total{job="llm-config-manager"}[2m]))
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (job_operation:config_errors:rate2m{job="llm-config-manager", operation=~"decide|delete|propose|rollback|schema_delete|schema_put|set|txn"})
        labels: {group: writes}
      - record: job_group:config_operations:rate2m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager", operation=~"decide|delete|propose|rollback|schema_delete|schema_put|set|txn"}[2m]))
        labels: {group: writes}
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (job_operation:config_errors:rate2m{job="llm-config-manager", operation=~"changes|diff|export|get|history|list|namespaces|resolve|schema_get|schemas"})
        labels: {group: reads}
      - record: job_group:config_operations:rate2m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager", operation=~"changes|diff|export|get|history|list|namespaces|resolve|schema_get|schemas"}[2m]))
        labels: {group: reads}
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (job_operation:config_errors:rate2m{job="llm-config-manager", operation="watch"})
        labels: {group: watches}
      - record: job_group:config_operations:rate2m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager", operation="watch"}[2m]))
        labels: {group: watches}
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (rate(config_errors_total{job="llm-config-manager", code="SECRETS_UNAVAILABLE"}[2m]))
        labels: {group: secrets}
      # Secrets that were read or written, and those that could not be.
      - record: job_group:config_operations:rate2m
        expr: |
          sum by (job, cluster) (
            rate(secret_access_total{job="llm-config-manager"}[2m])
            or rate(config_errors_total{job="llm-config-manager", code="SECRETS_UNAVAILABLE"}[2m])
          )
        labels: {group: secrets}
      - record: job_group:config_errors:rate5m
        expr: avg_over_time(job_group:config_errors:rate2m{job="llm-config-manager"}[5m])
      - record: job_group:config_operations:rate5m
        expr: avg_over_time(job_group:config_operations:rate2m{job="llm-config-manager"}[5m])
      - record: job_group:error_rate:5m
        expr: job_group:config_errors:rate5m{job="llm-config-manager"} / (job_group:config_operations:rate5m{job="llm-config-manager"} > 0)

  - name: llm_config_latency_recording_rules
    interval: 30s
    rules:
      # Every request, the last bucket counts them. Watches are left out, they stay open on purpose.
      - record: job_le:http_request_duration_seconds_bucket:rate5m
        expr: sum by (job, cluster, le) (rate(http_request_duration_seconds_bucket{job="llm-config-manager", route!="/api/v1/watch"}[5m]))
      # Of reads and writes of one entry: what a list, an export or a transaction takes depends on its size. Over all nodes: a
      # quantile of each series would let one of them speak for the service.
      - record: job_le:http_entry_duration_seconds_bucket:rate5m
        expr: sum by (job, cluster, le) (rate(http_request_duration_seconds_bucket{job="llm-config-manager", route=~"/api/v1/configs/{ns}/{key}(/rollback/.*)?|/api/v1/openfeature/.*/flags/.*"}[5m]))
      - record: job_le:grpc_entry_duration_seconds_bucket:rate5m
        expr: sum by (job, cluster, le) (rate(grpc_request_duration_seconds_bucket{job="llm-config-manager", method=~"/llmconfig.v1.ConfigService/(Delete|Get|Rollback|Set)"}[5m]))
      # `>= 0` leaves out NaN, the quantile of no requests.
      - record: job:http_request_duration_seconds:p50_5m
        expr: histogram_quantile(0.50, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:http_request_duration_seconds:p95_5m
        expr: histogram_quantile(0.95, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:http_request_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:grpc_request_duration_seconds:p95_5m
        expr: histogram_quantile(0.95, job_le:grpc_entry_duration_seconds_bucket:rate5m) >= 0

  - name: llm_config_saturation_recording_rules
    interval: 30s
    rules:
      - record: instance:cpu_usage:ratio_rate5m
        expr: |
          rate(process_cpu_seconds_total{job="llm-config-manager"}[5m])
          / process_cpu_limit_cores{job="llm-config-manager"}
      - record: instance:memory_usage:ratio
        expr: |
          process_resident_memory_bytes{job="llm-config-manager"}
          / process_memory_limit_bytes{job="llm-config-manager"}
      # Of the whole file system: what else lies on it, backups among it, takes the same room.
      - record: instance:storage_usage:ratio
        expr: |
          1 - llm_config_storage_free_bytes{job="llm-config-manager"}
          / storage_capacity_bytes{job="llm-config-manager"}
      # Of what the node may store. 0 is no quota, and then there is no value.
      - record: instance:storage_quota_usage:ratio
        expr: |
          storage_size_bytes{job="llm-config-manager"}
          / (storage_quota_bytes{job="llm-config-manager"} > 0)
      - record: instance:fd_usage:ratio
        expr: |
          process_open_fds{job="llm-config-manager"}
          / process_max_fds{job="llm-config-manager"}

  - name: llm_config_raft_recording_rules
    interval: 30s
    rules:
      # What the nodes say now, or said last within a day.
      - record: job:llm_config_raft_voters:last1d
        expr: |
          max by (job, cluster) (llm_config_raft_voters{job="llm-config-manager"})
          or
          max by (job, cluster) (last_over_time(llm_config_raft_voters{job="llm-config-manager"}[1d]))
      - record: instance:llm_config_raft_apply_lag:entries
        expr: |
          llm_config_raft_committed_index{job="llm-config-manager"}
          - llm_config_raft_applied_index{job="llm-config-manager"}
      - record: instance:llm_config_raft_log_fsync_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager"}[5m])))
      - record: instance:llm_config_raft_proposal_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager"}[5m])))

  # What changes slowly. 1 is no change; without traffic, now or then, there is no value.
  - name: llm_config_trend_recording_rules
    interval: 1m
    rules:
      - record: job:http_request_duration_seconds:p95_week_over_week
        expr: |
          job:http_request_duration_seconds:p95_5m{job="llm-config-manager"}
          / (job:http_request_duration_seconds:p95_5m{job="llm-config-manager"} offset 7d > 0)
      - record: job:cache_hit_rate:week_over_week
        expr: |
          job:cache_hit_rate:5m{job="llm-config-manager"}
          / (job:cache_hit_rate:5m{job="llm-config-manager"} offset 7d > 0)
      - record: job:http_requests:rate1h
        expr: sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager"}[1h]))
      # This hour against the same hour yesterday.
      - record: job:http_requests:rate1h_day_over_day
        expr: |
          job:http_requests:rate1h{job="llm-config-manager"}
          / (job:http_requests:rate1h{job="llm-config-manager"} offset 1d > 0)
      # Bytes a second, of each node.
      - record: instance:storage_size_bytes:deriv6h
        expr: deriv(storage_size_bytes{job="llm-config-manager"}[6h])
      - record: instance:process_resident_memory_bytes:deriv6h
        expr: deriv(process_resident_memory_bytes{job="llm-config-manager"}[6h])
