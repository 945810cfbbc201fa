# Alerts for process resource usage. OutOfMemory, HighMemory and HighCPU are in alerts.yml.
groups:
  - name: llm_config_process
    rules:
      # The threshold matches the server's log warning. A single pause leaves the 2-minute mean before
      # the alert fires. The second clause keeps the alert firing until the starvation has also left
      # the 5-minute windows of the alerts that it inhibits.
      - alert: CPUStarvation
        expr: |
          instance:llm_config_scheduling_delay_seconds:mean2m{job="llm-config-manager"} > 0.025
          or
          max_over_time(instance:llm_config_scheduling_delay_seconds:mean2m{job="llm-config-manager"}[5m]) > 0.025
          and on (job, cluster, instance)
          ALERTS{alertname="CPUStarvation", alertstate="firing"}
        for: 2m
        labels: {severity: warning, component: resources, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is starved of CPU."
          description: "Tasks on the node start {{ $value | humanizeDuration }} late on average, even if its own CPU usage is low. Impact: slow or failed requests and leader changes. The node's disk and network also appear slow. Run `top` on the host."
          runbook_url: docs/operations/runbooks/alerts.md#cpustarvation
      # Only extrapolate above 50% of the limit, so that clients reconnecting after a restart do not
      # trigger the alert.
      - alert: FileDescriptorsNearLimit
        expr: |
          instance:fd_usage:ratio{job="llm-config-manager"} > 0.80
          or
          instance:fd_usage:ratio{job="llm-config-manager"} > 0.5
          and
          predict_linear(process_open_fds{job="llm-config-manager"}[1h], 4 * 3600) > process_max_fds{job="llm-config-manager"}
        for: 10m
        labels: {severity: warning, component: resources, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors."
          description: "File descriptor usage is at {{ $value | humanizePercentage }} of the limit, and is either above 80% or projected to reach the limit within 4 hours. Impact: at the limit, the node cannot open connections or files and may exit. Check llm_config_connections by listener."
          runbook_url: docs/operations/runbooks/alerts.md#filedescriptorsnearlimit
      - alert: MemoryLeakSuspected
        expr: |
          instance:process_resident_memory_bytes:deriv6h{job="llm-config-manager"} * 86400
          > 0.25 * process_memory_limit_bytes{job="llm-config-manager"}
          and
          instance:memory_usage:ratio{job="llm-config-manager"} > 0.5
        for: 1h
        labels: {severity: warning, component: resources, product: llm-config-manager}
        annotations:
          summary: "Memory usage on {{ $labels.instance }} is growing steadily."
          description: "Memory usage is above half of the limit and growing by {{ $value | humanize1024 }}B per day, which is more than a quarter of the limit. Impact: none yet, but the node will be OOM-killed if it reaches the limit. Compare the growth with cache_size_bytes and llm_config_watchers."
          runbook_url: docs/operations/runbooks/alerts.md#memoryleaksuspected
