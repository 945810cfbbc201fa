# Alerts for disks, quotas, the storage engine, state consistency and backups. StorageFailure and
# StorageNearCapacity are in alerts.yml.
groups:
  - name: llm_config_storage
    rules:
      # No `for` is needed because the metric is already a duration. A stalled node exits after 60s
      # and its series disappears, so the first clause looks back across restarts and the second
      # keeps the alert firing until the node is back up.
      - alert: DiskNotAnswering
        expr: |
          max_over_time(llm_config_disk_wait_seconds{job="llm-config-manager"}[5m]) > 10
          or
          last_over_time(llm_config_disk_wait_seconds{job="llm-config-manager"}[1d]) > 10
          and
          up{job="llm-config-manager"} == 0
        labels: {severity: critical, component: storage, product: llm-config-manager}
        annotations:
          summary: "Disk on {{ $labels.instance }} is not responding."
          description: "Writes on {{ $labels.instance }} have been blocked on the disk for {{ $value | humanizeDuration }} with no progress. Impact: if the node was the leader, writes pause for a few seconds. The node serves stale reads and exits after 60s. If a majority of nodes is affected, all writes fail. Check the kernel log."
          runbook_url: docs/operations/runbooks/alerts.md#disknotanswering
      # Fires if any node reports a mismatch. With a large state, digests can complete minutes
      # apart, and a healthy node may be flagged until the last digest is available.
      - alert: NodeStatesDiffer
        expr: max by (job, cluster, node) (llm_config_state_differs{job="llm-config-manager"}) == 1
        for: 5m
        labels: {severity: critical, component: storage, product: llm-config-manager}
        annotations:
          summary: "State of node {{ $labels.node }} in cluster {{ $labels.cluster }} has diverged from the majority."
          description: "Node {{ $labels.node }} has different data from the majority at the same log index. Impact: reads and backups from this node may be incorrect, and the node will not recover on its own. Read the `storage` component of /health before you replace any node."
          runbook_url: docs/operations/runbooks/alerts.md#nodestatesdiffer
      # Nodes compare their state every 10 minutes. The timestamp is 0 until a node's first
      # comparison, so the node must also have been running for 30 minutes.
      - alert: StateComparisonOverdue
        expr: |
          time() - llm_config_state_agreed_timestamp_seconds{job="llm-config-manager"} > 1800
          and
          time() - process_start_time_seconds{job="llm-config-manager"} > 1800
          and
          llm_config_ready{job="llm-config-manager"} == 1
        for: 30m
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "The state of {{ $labels.instance }} has not been verified for an hour."
          description: "The node's state has not matched a majority of voters in the last hour. Impact: none yet, but diverged data would not be detected. Run `llm-config status`."
          runbook_url: docs/operations/runbooks/alerts.md#statecomparisonoverdue
      # Covers growth from any source. Ignored while there is plenty of free space, so that a short
      # burst does not trigger the alert.
      - alert: DiskWillFill
        expr: |
          predict_linear(llm_config_storage_free_bytes{job="llm-config-manager"}[6h], 24 * 3600) < 0
          and
          llm_config_storage_free_bytes{job="llm-config-manager"} < 0.4 * storage_capacity_bytes{job="llm-config-manager"}
          or
          predict_linear(storage_size_bytes{job="llm-config-manager"}[4h], 4 * 3600)
          > (storage_quota_bytes{job="llm-config-manager"} > 0)
          and
          storage_size_bytes{job="llm-config-manager"} > 0.5 * storage_quota_bytes{job="llm-config-manager"}
        for: 30m
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "Disk or quota on {{ $labels.instance }} is filling up."
          description: "At the current growth rate, the disk will be full within a day or the quota within 4 hours. Impact: the cluster will reject writes. Check config_changes_total for a client that is writing in a loop."
          runbook_url: docs/operations/runbooks/alerts.md#diskwillfill
      - alert: WriteStall
        expr: |
          rocksdb_write_stopped{job="llm-config-manager"} == 1
          or
          rocksdb_write_delayed{job="llm-config-manager"} == 1
        for: 1m
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "Storage engine on {{ $labels.instance }} is stalling writes."
          description: "Compaction of the `{{ $labels.database }}` database is falling behind. Impact: writes are slow whenever this node is needed for quorum. Pause any bulk import."
          runbook_url: docs/operations/runbooks/alerts.md#writestall
      - alert: DatabaseErrors
        expr: increase(rocksdb_background_errors{job="llm-config-manager"}[15m]) > 0
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "Storage engine on {{ $labels.instance }} is reporting background errors."
          description: "Flushes or compactions of the `{{ $labels.database }}` database have failed. Impact: the node may stop accepting writes or exit. Check the kernel log and free disk space."
          runbook_url: docs/operations/runbooks/alerts.md#databaseerrors

  - name: llm_config_backups
    rules:
      # Every node takes a daily backup, and a recent backup on any node is sufficient. A cluster
      # with no backup yet gets the same 26 hours. On-node backups are lost with the disks, so the
      # rule also checks the off-node jobs: the chart's CronJob through kube-state-metrics, and the
      # nightly systemd job through node_exporter (--collector.systemd). Those clauses never fire
      # without the exporters. Remove this rule if you set --backup-interval to 0 and take backups
      # another way. The CronJob is found by its default name, or by the `cluster` label, which is
      # NAMESPACE/STATEFULSET on Kubernetes.
      - alert: BackupTooOld
        expr: |
          time() - max by (job, cluster) (backup_last_success_timestamp_seconds{job="llm-config-manager"} > 0) > 26 * 3600
          or
          max by (job, cluster) (time() - process_start_time_seconds{job="llm-config-manager"}) > 26 * 3600
          and
          max by (job, cluster) (backup_last_success_timestamp_seconds{job="llm-config-manager"}) == 0
          or
          time() - max by (namespace, cronjob) (
            kube_cronjob_status_last_successful_time{cronjob=~".+-backup"}
            or on (namespace, cronjob) kube_cronjob_created{cronjob=~".+-backup"}
          ) > 26 * 3600
          and on (namespace, cronjob) (
            kube_cronjob_created{cronjob=~".*llm-config-manager-backup"}
            or label_replace(
              label_replace(up{job="llm-config-manager"}, "namespace", "$1", "cluster", "(.+)/.+"),
              "cronjob", "$1-backup", "cluster", ".+/(.+)"
            )
          )
          or
          node_systemd_unit_state{name="llm-config-manager-backup.service", state="failed"} == 1
          or
          time() - max by (job, cluster) (max_over_time(backup_last_taken_timestamp_seconds{job="llm-config-manager"}[2w])) > 26 * 3600
          and
          changes(max by (job, cluster) (backup_last_taken_timestamp_seconds{job="llm-config-manager"})[2w:1d]) > 5
        labels: {severity: warning, component: backup, product: llm-config-manager}
        annotations:
          summary: "{{ if $labels.name }}The last run of {{ $labels.name }} failed on {{ $labels.instance }}{{ else if $labels.cronjob }}CronJob {{ $labels.cronjob }} has not succeeded in the last 26 hours{{ else }}No backup in the last 26 hours for cluster {{ $labels.cluster }}{{ end }}."
          description: "The latest on-node backup is missing or more than 26 hours old, or the nightly off-node backup has failed or stopped running. Impact: if all nodes are lost, changes since the last backup cannot be recovered. Read the log of the node or backup job."
          runbook_url: docs/operations/runbooks/alerts.md#backuptooold
      # The limit is five minutes if the leader or a job made frequent checks in the last week, and
      # 26 hours otherwise.
      - record: job:backup_off_site_lag_limit:seconds
        expr: |
          300 * group by (job, cluster) (
            time() - (max_over_time(backup_off_site_attempt_timestamp_seconds{job="llm-config-manager"}[1w]) > 0) < 7 * 86400
          )
          or
          26 * 3600 * group by (job, cluster) (last_over_time(backup_off_site_lag_seconds{job="llm-config-manager"}[5m]))
      # Prefer the leader, because a follower can be out of date. During an election or a restart, use
      # the nodes' last reports, so that the alert doesn't resolve. A negative lag means that it is unknown.
      - record: job:backup_off_site_lag:seconds
        expr: |
          (
            max by (job, cluster) (backup_off_site_lag_seconds{job="llm-config-manager"} and llm_config_raft_is_leader{job="llm-config-manager"} == 1)
            or
            max by (job, cluster) (last_over_time(backup_off_site_lag_seconds{job="llm-config-manager"}[5m]))
          ) >= 0
      - alert: OffSiteBackupBehind
        expr: job:backup_off_site_lag:seconds{job="llm-config-manager"} > job:backup_off_site_lag_limit:seconds{job="llm-config-manager"}
        for: 5m
        labels: {severity: warning, component: backup, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has changes without an off-site backup."
          description: "A change has had no verified off-site backup for five minutes, or for 26 hours if backups aren't scheduled every two minutes. Impact: if all nodes are lost, that change and all later ones cannot be recovered. Run `llm-config status`, or read the backup job's log."
          runbook_url: docs/operations/runbooks/alerts.md#offsitebackupbehind
      # The next two alerts fire before OffSiteBackupBehind, so that Alertmanager can inhibit it. A new
      # leader or a restarted node reports 0 until its first attempt ends, which takes minutes if an
      # upload hangs. The second clause keeps a firing alert from resolving in that gap.
      - alert: OffSiteBackupFailing
        expr: |
          max by (job, cluster) (backup_off_site_failing{job="llm-config-manager"}) == 1
          or
          max by (job, cluster) (max_over_time(backup_off_site_failing{job="llm-config-manager"}[10m])) == 1
          and on (job, cluster) ALERTS{alertname="OffSiteBackupFailing", alertstate="firing"}
        for: 3m
        labels: {severity: warning, component: backup, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has off-site backup failures."
          description: "The leader can't upload backups, or another node can't list them. Impact: new changes have no off-site backup, either now or once that node becomes the leader. Requests are not affected. Run `llm-config status` to see the node and the cause."
          runbook_url: docs/operations/runbooks/alerts.md#offsitebackupfailing
      - alert: OffSiteBackupNeedsConsent
        expr: |
          max by (job, cluster) (backup_off_site_needs_consent{job="llm-config-manager"}) == 1
          or
          max by (job, cluster) (max_over_time(backup_off_site_needs_consent{job="llm-config-manager"}[5m])) == 1
          and on (job, cluster) ALERTS{alertname="OffSiteBackupNeedsConsent", alertstate="firing"}
        for: 3m
        labels: {severity: warning, component: backup, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} needs consent to upload off-site backups."
          description: "The off-site location has only other clusters' backups, which is expected after a restore. Impact: this cluster uploads no backups. If it replaces the old cluster and has the right data, run `llm-config backup upload --allow-other-clusters`. Don't do that in a rehearsal."
          runbook_url: docs/operations/runbooks/alerts.md#offsitebackupneedsconsent
