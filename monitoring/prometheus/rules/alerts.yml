# Core alerts, with the names, durations and severities from the monitoring guide, plus their
# per-node and per-limit variants. Where the guide also lists a shorter duration for an alert, a
# second rule with the same name fires earlier at severity `info`. Alertmanager inhibits it while
# the higher severity is firing.
#
# ServiceDown covers the loss of the whole service, and NodeDown the loss of a single node.
# Cluster-level alerts have no `instance` label, so per-node inhibition never suppresses them.
#
# To avoid paging at low traffic, ratio-based rules also require at least 10 failures or a minimum
# request rate.
groups:
  # These rules share a group so that Alertmanager receives ServiceDown before the alerts it
  # inhibits.
  - name: llm_config_availability
    rules:
      # Like `up`, but 0 for a waiting node, which responds to scrapes and serves no requests.
      - record: instance:llm_config_serving:up
        expr: |
          0 * up{job="llm-config-manager"} and on (job, cluster, instance) llm_config_waiting{job="llm-config-manager"} == 1
          or
          up{job="llm-config-manager"}
      # The last clause compares against the voter count, because Kubernetes pods without an IP are
      # not scrape targets, and absent() misses a deleted cluster while another one exists. The
      # target list may be stale, so the alert is suppressed if any node reports quorum.
      - alert: ServiceDown
        expr: |
          (
            sum by (job, cluster) (instance:llm_config_serving:up{job="llm-config-manager"})
            < floor(count by (job, cluster) (up{job="llm-config-manager"}) / 2) + 1
            or
            absent(up{job="llm-config-manager"})
            or
            (
              sum by (job, cluster) (instance:llm_config_serving:up{job="llm-config-manager"})
              or 0 * job:llm_config_raft_voters:last1d{job="llm-config-manager"}
            )
            < floor(job:llm_config_raft_voters:last1d{job="llm-config-manager"} / 2) + 1
          )
          unless on (job, cluster)
          max by (job, cluster) (llm_config_raft_has_quorum{job="llm-config-manager"}) == 1
        for: 1m
        labels: {severity: critical, component: availability, product: llm-config-manager}
        annotations:
          summary: "Service is down: a majority of nodes is unreachable or waiting."
          description: "Fewer than a majority of nodes in cluster {{ $labels.cluster }} are serving, or no targets were discovered. Impact: writes and linearizable reads fail. Run `llm-config status` to find the missing nodes."
          runbook_url: docs/operations/runbooks/alerts.md#servicedown
      # Fires one minute later than ServiceDown, which inhibits it. If every node is waiting,
      # only ServiceDown fires.
      #
      # When writes are stalled, each new leader reports quorum for a few seconds. An active alert
      # therefore clears only after a node has had quorum for 30 seconds, or a minute once it is firing.
      # That delay doesn't apply after ServiceDown, or this alert would page when its inhibition ends.
      - alert: QuorumLost
        expr: |
          (
            max by (job, cluster) (llm_config_raft_has_quorum{job="llm-config-manager"}) == 0
            or
            max by (job, cluster) (llm_config_raft_has_leader{job="llm-config-manager"}) == 0
            or
            (
              max by (job, cluster) (min_over_time(llm_config_raft_has_quorum{job="llm-config-manager"}[30s])) == 0
              and on (job, cluster) ALERTS{alertname="QuorumLost"}
              or
              max by (job, cluster) (min_over_time(llm_config_raft_has_quorum{job="llm-config-manager"}[1m])) == 0
              and on (job, cluster) ALERTS{alertname="QuorumLost", alertstate="firing"}
            )
            unless on (job, cluster)
            max_over_time(ALERTS{alertname="ServiceDown", alertstate="firing"}[2m])
          )
          unless on (job, cluster)
          max by (job, cluster) (instance:llm_config_serving:up{job="llm-config-manager"}) == 0
        for: 2m
        labels: {severity: critical, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} cannot commit writes."
          description: "The nodes are running, but they have no leader or their writes are stalled. Impact: writes and linearizable reads fail; cached reads still work. Run `llm-config status`, and don't restart healthy nodes."
          runbook_url: docs/operations/runbooks/alerts.md#quorumlost
      # Fires if a target is down, if there are fewer targets than voters, or if some peers cannot
      # reach each other even though every node has a leader.
      - alert: NodeDown
        expr: |
          up{job="llm-config-manager"} == 0
          or
          count by (job, cluster) (up{job="llm-config-manager"}) < job:llm_config_raft_voters:last1d{job="llm-config-manager"}
          or on (job, cluster)
          (
            count by (job, cluster) (max_over_time(llm_config_raft_peer_reachable{job="llm-config-manager"}[1m]) == 0)
            unless on (job, cluster)
            llm_config_raft_has_leader{job="llm-config-manager"} == 0
          )
        for: 1m
        labels: {severity: warning, component: availability, product: llm-config-manager}
        annotations:
          summary: "{{ or $labels.instance \"A node\" }} in cluster {{ $labels.cluster }} is down or unreachable."
          description: "For the last minute, {{ or $labels.instance \"a node\" }} has been failing scrapes, missing from service discovery, or unreachable from its peers. Impact: reduced fault tolerance; the cluster stays available as long as a majority is up. Run `llm-config status`, and leave the other nodes running."
          runbook_url: docs/operations/runbooks/alerts.md#nodedown
      # Takes the place of NodeDown and NodeHasNoLeader for a waiting node. A learner that is catching
      # up has a leader, and MembershipUnfinished covers it.
      - alert: NodeWaiting
        expr: |
          llm_config_waiting{job="llm-config-manager"} == 1
          unless on (job, cluster, instance)
          llm_config_raft_has_leader{job="llm-config-manager"} == 1
        for: 1m
        labels: {severity: warning, component: availability, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} in cluster {{ $labels.cluster }} is running but waiting to join ({{ $labels.reason }})."
          description: "The node serves no requests until it is a member of the cluster. Impact: reduced fault tolerance, or an outage if a majority of nodes is waiting. Run `llm-config status` for the reason, and check that the node's volume is mounted."
          runbook_url: docs/operations/runbooks/alerts.md#nodewaiting

  - name: llm_config_critical
    rules:
      # Also require errors in the last 2 minutes, so that an incident that is already over does not
      # page. The `other` group never pages, because applications don't depend on its operations.
      # QuorumLost has already paged for the errors of its own outage.
      - alert: HighErrorRate
        expr: |
          job_group:error_rate:5m{job="llm-config-manager", group!="other"} > 0.10
          and
          job_group:config_errors:rate5m{job="llm-config-manager"} > 10 / 300
          and
          job_group:config_errors:rate2m{job="llm-config-manager"} > 10 / 300
          unless on (job, cluster)
          max_over_time(ALERTS{alertname="QuorumLost", alertstate="firing"}[3m])
        for: 5m
        labels: {severity: critical, component: requests, product: llm-config-manager}
        annotations: &high_error_rate
          summary: "High error rate for {{ $labels.group }} in cluster {{ $labels.cluster }}."
          description: "{{ $value | humanizePercentage }} of operations ({{ $labels.group }}) are failing. The threshold is 10% over 5 minutes or 40% over 2 minutes. Impact: clients receive errors or have to retry. Check config_errors_total by operation and code."
          runbook_url: docs/operations/runbooks/alerts.md#higherrorrate
      # Detects an outage within three minutes, even if the request rate drops because each failure
      # takes five seconds to time out. Suppressed if ServiceDown or QuorumLost fired recently,
      # or if QuorumLost is about to fire. An outage that keeps ending and returning never fires that
      # alert, and shows as a change of its start time.
      #
      # After QuorumLost, the rule above starts its five minutes again, so its threshold applies here.
      - alert: HighErrorRate
        expr: |
          (
            job_group:config_errors:rate2m{job="llm-config-manager", group!="other"}
            / (job_group:config_operations:rate2m{job="llm-config-manager"} > 0) > 0.40
            or
            job_group:config_errors:rate2m{job="llm-config-manager", group!="other"}
            / (job_group:config_operations:rate2m{job="llm-config-manager"} > 0) > 0.10
            and on (job, cluster)
            max_over_time(ALERTS{alertname="QuorumLost", alertstate="firing"}[10m])
          )
          and
          job_group:config_errors:rate2m{job="llm-config-manager"} > 10 / 120
          unless on (job, cluster)
          max_over_time(ALERTS{alertname=~"QuorumLost|ServiceDown", alertstate="firing"}[3m])
          unless on (job, cluster)
          (
            ALERTS{alertname="QuorumLost", alertstate="pending"}
            unless on (job, cluster)
            changes(ALERTS_FOR_STATE{alertname="QuorumLost"}[3m]) > 0
          )
        for: 30s
        labels: {severity: critical, component: requests, product: llm-config-manager, window: 2m}
        annotations: *high_error_rate
      # A node with a failed disk exits and triggers NodeDown. A node with a full disk or quota
      # keeps running and rejects writes. The `peer` cause is excluded because the full peer raises
      # this alert itself. A capacity of 0 means it was not measured.
      - alert: StorageFailure
        expr: |
          max by (job, cluster, instance) (health_check_status{job="llm-config-manager", component="storage"} == 0)
          or
          max by (job, cluster, instance) (llm_config_storage_full{job="llm-config-manager", cause=~"quota|disk"} == 1)
          or
          (
            llm_config_storage_free_bytes{job="llm-config-manager"} == 0
            and
            storage_capacity_bytes{job="llm-config-manager"} > 0
          )
        for: 1m
        labels: {severity: critical, component: storage, product: llm-config-manager}
        annotations:
          summary: "Storage on {{ $labels.instance }} is failing or full."
          description: "{{ $labels.instance }} in cluster {{ $labels.cluster }} cannot write to storage. Impact: a node with a full disk pauses, which reduces fault tolerance. At the quota, or if no majority has disk space, the cluster rejects writes; reads and deletes still work. Check the node's /health."
          runbook_url: docs/operations/runbooks/alerts.md#storagefailure
      - alert: OutOfMemory
        expr: instance:memory_usage:ratio{job="llm-config-manager"} > 0.95
        for: 2m
        labels: {severity: critical, component: resources, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is about to run out of memory."
          description: "Memory usage is at {{ $value | humanizePercentage }} of the limit. Impact: the node may be OOM-killed at any time; the cluster stays available as long as a majority is up. Transfer leadership away from this node, then restart it."
          runbook_url: docs/operations/runbooks/alerts.md#outofmemory

  - name: llm_config_warning
    rules:
      - alert: LowSuccessRate
        expr: |
          label_replace(
            job:http_success_rate:5m{job="llm-config-manager"} < 0.99
            and job:http_errors:rate2m{job="llm-config-manager"} > 10 / 300,
            "protocol", "http", "", ""
          )
          or
          label_replace(
            job:grpc_success_rate:5m{job="llm-config-manager"} < 0.99
            and job:grpc_errors:rate2m{job="llm-config-manager"} > 10 / 300,
            "protocol", "grpc", "", ""
          )
        for: 5m
        labels: {severity: warning, component: requests, product: llm-config-manager}
        annotations:
          summary: "Request success rate is below 99%."
          description: "Only {{ $value | humanizePercentage }} of {{ $labels.protocol }} requests to cluster {{ $labels.cluster }} are succeeding. Impact: clients receive errors or have to retry. Check http_requests_total by status, or grpc_requests_total by code."
          runbook_url: docs/operations/runbooks/alerts.md#lowsuccessrate
      - alert: ElevatedErrorRate
        expr: |
          job_group:error_rate:5m{job="llm-config-manager"} > 0.05
          and
          job_group:config_errors:rate5m{job="llm-config-manager"} > 10 / 300
          and
          job_group:config_errors:rate2m{job="llm-config-manager"} > 10 / 300
        for: 10m
        labels: {severity: warning, component: requests, product: llm-config-manager}
        annotations: &elevated_error_rate
          summary: "Error rate for {{ $labels.group }}{{ if eq $labels.group \"other\" }} operations{{ end }} is above 5%."
          description: "{{ $value | humanizePercentage }} of operations ({{ $labels.group }}) in cluster {{ $labels.cluster }} are failing. Impact: some clients receive errors or have to retry. Check config_errors_total by operation and code."
          runbook_url: docs/operations/runbooks/alerts.md#elevatederrorrate
      # Require at least one request every five seconds. Below that rate, a single slow request can
      # skew the 95th percentile.
      - alert: HighLatency
        expr: |
          job_protocol:entry_duration_seconds:p95_5m{job="llm-config-manager"} > 0.2
          and ignoring (le)
          job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", le="+Inf"} > 0.2
        for: 10m
        labels: {severity: warning, component: requests, product: llm-config-manager}
        annotations: &high_latency
          summary: "95th percentile read and write latency is above 200ms."
          description: "95th percentile {{ $labels.protocol }} latency in cluster {{ $labels.cluster }} is {{ $value | humanizeDuration }}. Impact: clients see slow responses. Find the slow route or method."
          runbook_url: docs/operations/runbooks/alerts.md#highlatency
      # Require a minimum miss rate, because the hit rate is meaningless with only a few lookups.
      - alert: LowCacheHitRate
        expr: |
          job:cache_hit_rate:5m{job="llm-config-manager"} < 0.70
          and
          sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m])) > 1
        for: 15m
        labels: {severity: warning, component: cache, product: llm-config-manager}
        annotations: &low_cache_hit_rate_text
          summary: "Cache hit rate is below 70%."
          description: "The cache hit rate in cluster {{ $labels.cluster }} is {{ $value | humanizePercentage }}. Impact: reads are slower and use more CPU. Check cache_evictions_total."
          runbook_url: docs/operations/runbooks/alerts.md#lowcachehitrate
      - alert: HighCPU
        expr: instance:cpu_usage:ratio_rate5m{job="llm-config-manager"} > 0.85
        for: 15m
        labels: {severity: warning, component: resources, product: llm-config-manager}
        annotations: &high_cpu
          summary: "CPU usage on {{ $labels.instance }} is above 85%."
          description: "CPU usage is at {{ $value | humanizePercentage }} of the limit. Impact: requests slow down and heartbeats may be delayed. Check the node's request rate."
          runbook_url: docs/operations/runbooks/alerts.md#highcpu
      - alert: HighMemory
        expr: instance:memory_usage:ratio{job="llm-config-manager"} > 0.80
        for: 10m
        labels: {severity: warning, component: resources, product: llm-config-manager}
        annotations:
          summary: "Memory usage on {{ $labels.instance }} is above 80%."
          description: "Memory usage is at {{ $value | humanizePercentage }} of the limit. Impact: none yet, but the node will be OOM-killed if it reaches the limit. Check the trend of process_resident_memory_bytes."
          runbook_url: docs/operations/runbooks/alerts.md#highmemory
      - alert: StorageNearCapacity
        expr: |
          instance:storage_usage:ratio{job="llm-config-manager"} > 0.85
          or
          instance:storage_quota_usage:ratio{job="llm-config-manager"} > 0.85
        for: 30m
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "Disk or quota usage on {{ $labels.instance }} is above 85%."
          description: "The data directory's file system or the --storage-quota is {{ $value | humanizePercentage }} full. Impact: none yet, but writes will be rejected once it fills up. Run `df` and `du` on the node."
          runbook_url: docs/operations/runbooks/alerts.md#storagenearcapacity
      - alert: StorageNearCapacity
        expr: |
          instance:storage_usage:ratio{job="llm-config-manager"} > 0.90
          or
          instance:storage_quota_usage:ratio{job="llm-config-manager"} > 0.90
        for: 1m
        labels: {severity: critical, component: storage, product: llm-config-manager}
        annotations:
          summary: "Disk or quota usage on {{ $labels.instance }} is above 90%."
          description: "The data directory's file system or the --storage-quota is {{ $value | humanizePercentage }} full. Impact: writes will be rejected once it fills up. Run `df` and `du` on the node."
          runbook_url: docs/operations/runbooks/alerts.md#storagenearcapacity

  - name: llm_config_info
    rules:
      - alert: DeploymentStarted
        expr: |
          min by (job, cluster) (time() - process_start_time_seconds{job="llm-config-manager"}) < 300
          or
          max by (job, cluster) (changes(process_start_time_seconds{job="llm-config-manager"}[10m])) > 0
          or
          count by (job, cluster) (count by (job, cluster, version) (llm_config_build_info{job="llm-config-manager"})) > 1
        labels: {severity: info, component: deployment, product: llm-config-manager}
        annotations:
          summary: "A deployment is in progress."
          description: "Nodes in cluster {{ $labels.cluster }} started within the last 10 minutes or are running different versions. Impact: none, provided that nodes restart one at a time. No action is needed if this was planned."
          runbook_url: docs/operations/runbooks/alerts.md#deploymentstarted
      # Use max instead of sum, because every node counts every change.
      - alert: ConfigurationChanged
        expr: |
          max by (job, cluster, environment) (increase(config_changes_total{job="llm-config-manager"}[5m])) > 0
        labels: {severity: info, component: configuration, product: llm-config-manager}
        annotations:
          summary: "Configuration changed in {{ $labels.environment }}."
          description: "About {{ $value | humanize }} changes were applied in cluster {{ $labels.cluster }} in the last 5 minutes. Impact: applications that read the changed entries receive the new values. If this is unexpected, run `llm-config audit list`."
          runbook_url: docs/operations/runbooks/alerts.md#configurationchanged
      # Require a minimum rate, so that a few operations after an idle hour do not trigger the
      # alert.
      # With less than 30 minutes of history, steady traffic would look like a spike.
      - alert: UnusualAccessPattern
        expr: |
          sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager"}[5m]))
          > 3 * sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager"}[1h] offset 5m))
          and
          sum by (job, cluster) (rate(config_operations_total{job="llm-config-manager"}[5m])) > 10
          and
          sum by (job, cluster) (config_operations_total{job="llm-config-manager"} offset 30m) >= 0
        for: 5m
        labels: {severity: info, component: requests, product: llm-config-manager}
        annotations:
          summary: "Operation rate is more than three times the previous hour's average."
          description: "Cluster {{ $labels.cluster }} is handling {{ $value | humanize }} operations per second. Impact: none yet. Check config_operations_total by operation."
          runbook_url: docs/operations/runbooks/alerts.md#unusualaccesspattern
      - alert: CacheEvictionHigh
        expr: |
          sum by (job, cluster, instance) (rate(cache_evictions_total{job="llm-config-manager", tier="l1"}[5m]))
          > 0.10 * (
            sum by (job, cluster, instance) (rate(cache_hits_total{job="llm-config-manager", tier="l1"}[5m]))
            + sum by (job, cluster, instance) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m]))
          )
        for: 20m
        labels: {severity: info, component: cache, product: llm-config-manager}
        annotations:
          summary: "Cache evictions on {{ $labels.instance }} exceed 10% of lookups."
          description: "The cache is evicting {{ $value | humanize }} entries per second. Impact: reads are slower than necessary. Compare cache_size_bytes with cache_capacity_bytes."
          runbook_url: docs/operations/runbooks/alerts.md#cacheevictionhigh

  # Early-warning variants of the alerts above.
  - name: llm_config_early_notice
    rules:
      - alert: ElevatedErrorRate
        expr: |
          job_group:error_rate:5m{job="llm-config-manager"} > 0.05
          and
          job_group:config_errors:rate5m{job="llm-config-manager"} > 10 / 300
          and
          job_group:config_errors:rate2m{job="llm-config-manager"} > 10 / 300
        for: 5m
        labels: {severity: info, component: requests, product: llm-config-manager}
        annotations: *elevated_error_rate
      - alert: HighLatency
        expr: |
          job_protocol:entry_duration_seconds:p95_5m{job="llm-config-manager"} > 0.2
          and ignoring (le)
          job_protocol_le:entry_duration_seconds_bucket:rate5m{job="llm-config-manager", le="+Inf"} > 0.2
        for: 5m
        labels: {severity: info, component: requests, product: llm-config-manager}
        annotations: *high_latency
      - alert: LowCacheHitRate
        # The expression is repeated because Prometheus would parse a YAML alias here as a metric
        # name.
        expr: |
          job:cache_hit_rate:5m{job="llm-config-manager"} < 0.70
          and
          sum by (job, cluster) (rate(cache_misses_total{job="llm-config-manager", tier="l1"}[5m])) > 1
        for: 10m
        labels: {severity: info, component: cache, product: llm-config-manager}
        annotations: *low_cache_hit_rate_text
      - alert: HighCPU
        expr: instance:cpu_usage:ratio_rate5m{job="llm-config-manager"} > 0.85
        for: 10m
        labels: {severity: info, component: resources, product: llm-config-manager}
        annotations: *high_cpu
      - alert: HighMemory
        expr: process_resident_memory_bytes{job="llm-config-manager"} > 3.5 * 1024 * 1024 * 1024
        for: 1m
        labels: {severity: info, component: resources, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is using more than 3.5 GiB of memory."
          description: "Memory usage is {{ $value | humanize1024 }}B. This threshold is independent of the memory limit. Impact: none yet. Check the trend of process_resident_memory_bytes."
          runbook_url: docs/operations/runbooks/alerts.md#highmemory
