# Recording rules shared by alerts and dashboards. Ratios range from 0 to 1. Every rule preserves
# `job` and `cluster`, so that one Prometheus can monitor several clusters and inhibition applies
# per cluster.
groups:
  - name: llm_config_recording_rules
    interval: 30s
    rules:
      # A node that has been unready while another one stayed ready. Clients retry its rejections on
      # that node, and it has its own alert, so the cluster's error rates leave those rejections out.
      - record: instance:llm_config_bypassed:5m
        expr: |
          (
            min_over_time(llm_config_ready{job="llm-config-manager"}[5m]) == 0
            or
            max_over_time(llm_config_waiting{job="llm-config-manager"}[5m]) == 1
          )
          and on (job, cluster)
          min_over_time(llm_config_ready{job="llm-config-manager"}[5m]) == 1

      # The second clause yields 0 when every response is a 5xx. The ratio is absent without
      # traffic. Health probes are excluded here and below, because an unready node intentionally
      # returns 503.
      - record: job:http_success_rate:5m
        expr: |
          (
            sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager", status!~"5.."}[5m]))
            or
            0 * sum by (job, cluster) (rate(http_requests_total{job="llm-config-manager"}[5m]))
          )
          /
          (
            sum by (job, cluster) (
              rate(http_requests_total{job="llm-config-manager"}[5m])
              unless (http_requests_total{job="llm-config-manager", status="503"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
            ) > 0
          )

      # Fraction of entry lookups and resolves served from memory.
      - record: job:cache_hit_rate:5m
        expr: |
          sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
          /
          (
            sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
            + sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m]))
            > 0
          )

      # Record numerators and denominators separately, because averaging ratios over hours or weeks
      # gives the wrong result.
      - record: job:cache_hits:rate5m
        expr: sum by (job, cluster) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
      - record: job:cache_lookups:rate5m
        expr: |
          job:cache_hits:rate5m{job="llm-config-manager"}
          + sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m]))
      - record: job:config_errors:rate5m
        expr: |
          sum by (job, cluster) (
            rate(config_errors_total{job="llm-config-manager"}[5m])
            unless (config_errors_total{job="llm-config-manager", code="NOT_READY"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
          )
      - record: job:config_operations:rate5m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager"}[5m]))
      # Error rate across all operations. Reads dominate it, so alerts use the per-group rates
      # below.
      - record: job:error_rate:5m
        expr: job:config_errors:rate5m{job="llm-config-manager"} / (job:config_operations:rate5m{job="llm-config-manager"} > 0)

      # gRPC success rate. Two codes treated as client errors can also indicate a server problem:
      # RESOURCE_EXHAUSTED (storage full or overloaded) and FAILED_PRECONDITION (secrets cannot be
      # decrypted). HighErrorRate catches both through the service's own error codes.
      - record: job:grpc_success_rate:5m
        expr: |
          1 - (
            sum by (job, cluster) (
              rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*", code!~"ABORTED|ALREADY_EXISTS|CANCELLED|FAILED_PRECONDITION|INVALID_ARGUMENT|NOT_FOUND|OK|OUT_OF_RANGE|PERMISSION_DENIED|RESOURCE_EXHAUSTED|UNAUTHENTICATED|UNIMPLEMENTED"}[5m])
              unless (grpc_requests_total{job="llm-config-manager", code="UNAVAILABLE"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
            )
            or
            0 * sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m]))
          )
          /
          (sum by (job, cluster) (rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*"}[5m])) > 0)
      # Short windows, used to check that errors are still occurring.
      - record: job:http_errors:rate2m
        expr: |
          sum by (job, cluster) (
            rate(http_requests_total{job="llm-config-manager", status=~"5.."}[2m])
            unless (http_requests_total{job="llm-config-manager", status="503"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
          )
      - record: job:grpc_errors:rate2m
        expr: |
          sum by (job, cluster) (
            rate(grpc_requests_total{job="llm-config-manager", method!~"/grpc.health.*", code!~"ABORTED|ALREADY_EXISTS|CANCELLED|FAILED_PRECONDITION|INVALID_ARGUMENT|NOT_FOUND|OK|OUT_OF_RANGE|PERMISSION_DENIED|RESOURCE_EXHAUSTED|UNAUTHENTICATED|UNIMPLEMENTED"}[2m])
            unless (grpc_requests_total{job="llm-config-manager", code="UNAVAILABLE"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
          )

  # Error rates per operation group, so that failing writes are not masked by the much larger volume
  # of reads. Operations on secrets belong to two groups.
  - name: llm_config_group_recording_rules
    interval: 15s
    rules:
      - record: job_operation:config_errors:rate2m
        expr: |
          sum by (job, cluster, operation) (
            rate(config_errors_total{job="llm-config-manager"}[2m])
            unless (config_errors_total{job="llm-config-manager", code="NOT_READY"} and on (job, cluster, instance) instance:llm_config_bypassed:5m{job="llm-config-manager"})
          )
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (job_operation:config_errors:rate2m{job="llm-config-manager", operation=~"decide|delete|plan_apply|propose|rollback|schema_delete|schema_put|set|txn"})
        labels: {group: writes}
      - record: job_group:config_operations:rate2m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager", operation=~"decide|delete|plan_apply|propose|rollback|schema_delete|schema_put|set|txn"}[2m]))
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
      # Every remaining operation, so that a new one is covered without a change to these rules.
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (job_operation:config_errors:rate2m{job="llm-config-manager", operation!~"changes|decide|delete|diff|export|get|history|list|namespaces|plan_apply|propose|resolve|rollback|schema_delete|schema_get|schema_put|schemas|set|txn|watch"})
        labels: {group: other}
      - record: job_group:config_operations:rate2m
        expr: sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager", operation!~"changes|decide|delete|diff|export|get|history|list|namespaces|plan_apply|propose|resolve|rollback|schema_delete|schema_get|schema_put|schemas|set|txn|watch"}[2m]))
        labels: {group: other}
      - record: job_group:config_errors:rate2m
        expr: sum by (job, cluster) (rate(config_errors_total{job="llm-config-manager", code="SECRETS_UNAVAILABLE"}[2m]))
        labels: {group: secrets}
      # Successful and failed secret reads and writes.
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
      # All requests except watches, which are long-lived. The +Inf bucket gives the request rate.
      - record: job_le:http_request_duration_seconds_bucket:rate5m
        expr: sum by (job, cluster, le) (rate(http_request_duration_seconds_bucket{job="llm-config-manager", route!="/api/v1/watch"}[5m]))
      # Resolves and single-entry reads and writes. The server selects these requests, and leaves out
      # lists, exports and transactions because their latency depends on size. Aggregated across
      # nodes so that one slow node does not determine the service's latency.
      - record: job_protocol_le:entry_duration_seconds_bucket:rate5m
        expr: sum by (job, cluster, protocol, le) (rate(llm_config_request_duration_seconds_bucket{job="llm-config-manager"}[5m]))
      - record: job_le:http_entry_duration_seconds_bucket:rate5m
        expr: sum without (protocol) (job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", protocol="http"})
      - record: job_le:grpc_entry_duration_seconds_bucket:rate5m
        expr: sum without (protocol) (job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", protocol="grpc"})
      # `>= 0` drops the NaN that histogram_quantile returns when there are no requests.
      - record: job:http_request_duration_seconds:p50_5m
        expr: histogram_quantile(0.50, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:http_request_duration_seconds:p95_5m
        expr: histogram_quantile(0.95, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:http_request_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, job_le:http_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job:grpc_request_duration_seconds:p95_5m
        expr: histogram_quantile(0.95, job_le:grpc_entry_duration_seconds_bucket:rate5m) >= 0
      - record: job_protocol:entry_duration_seconds:p95_5m
        expr: histogram_quantile(0.95, job_protocol_le:entry_duration_seconds_bucket:rate5m) >= 0

  - name: llm_config_saturation_recording_rules
    interval: 30s
    rules:
      - record: instance:cpu_usage:ratio_rate5m
        expr: |
          rate(process_cpu_seconds_total{job="llm-config-manager"}[5m])
          / process_cpu_limit_cores{job="llm-config-manager"}
      - record: instance:llm_config_scheduling_delay_seconds:mean2m
        expr: |
          rate(llm_config_scheduling_delay_seconds_sum{job="llm-config-manager"}[2m])
          / (rate(llm_config_scheduling_delay_seconds_count{job="llm-config-manager"}[2m]) > 0)
      - record: instance:memory_usage:ratio
        expr: |
          process_resident_memory_bytes{job="llm-config-manager"}
          / process_memory_limit_bytes{job="llm-config-manager"}
      # Usage of the whole file system, since backups and other files compete for the same space.
      - record: instance:storage_usage:ratio
        expr: |
          1 - llm_config_storage_free_bytes{job="llm-config-manager"}
          / storage_capacity_bytes{job="llm-config-manager"}
      # Usage of the storage quota. Absent when the quota is 0 (unlimited).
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
      # The current voter count, or the last one reported within a day.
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

  # Long-term trends. A value of 1 means no change. Absent if either period had no traffic.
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
      # Compares the last hour with the same hour yesterday.
      - record: job:http_requests:rate1h_day_over_day
        expr: |
          job:http_requests:rate1h{job="llm-config-manager"}
          / (job:http_requests:rate1h{job="llm-config-manager"} offset 1d > 0)
      # Per-node growth in bytes per second.
      - record: instance:storage_size_bytes:deriv6h
        expr: deriv(storage_size_bytes{job="llm-config-manager"}[6h])
      - record: instance:process_resident_memory_bytes:deriv6h
        expr: deriv(process_resident_memory_bytes{job="llm-config-manager"}[6h])
