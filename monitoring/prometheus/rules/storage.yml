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
          description: "Writes on {{ $labels.instance }} have been blocked on the disk for {{ $value | humanizeDuration }} with no progress. Impact: if the node was the leader, writes pause for a few seconds. The node serves stale reads and exits after 60s. If a majority of nodes is affected, all writes fail. Causes: a failing disk or controller, a disconnected network volume, or a file system frozen for a snapshot. Check: whether other nodes have this alert, the kernel log, and the volume's status at the storage provider. Fix: restore the volume and confirm that the node becomes ready. If the disk reports errors, stop the node and replace it. Leadership fails over automatically. Escalate: to the storage team immediately. If a second node is affected, declare a severity 1 incident."
          runbook_url: docs/operations/runbooks/alerts.md#disknotanswering
      # Fires if any node reports a mismatch. With a large state, digests can complete minutes
      # apart, and a healthy node may be flagged until the last digest is available.
      - alert: NodeStatesDiffer
        expr: max by (job, cluster, node) (llm_config_state_differs{job="llm-config-manager"}) == 1
        for: 5m
        labels: {severity: critical, component: storage, product: llm-config-manager}
        annotations:
          summary: "State of node {{ $labels.node }} in cluster {{ $labels.cluster }} has diverged from the majority."
          description: "Node {{ $labels.node }} has different data from the majority at the same log index. Impact: reads and backups from this node may be incorrect, and the node will not recover on its own. Causes: corruption undetected by checksums, a manually modified or restored data directory, or a bug, including an incompatibility between releases. Check: the `storage` component of /health, which identifies the diverged node or reports that there is no majority. Fix: if a single node has diverged, stop it, preserve its data directory, and replace it. If there is no majority, follow the runbook to find the correct state before replacing any node. Escalate: to the developers, immediately if there is no majority."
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
          description: "The node's state has not matched a majority of voters in the last hour. Impact: none yet, but diverged data would not be detected. Causes: full storage, replication lag, unreachable voters, or a disk too slow to read the state within 10 minutes. Check: `llm-config status` and the `storage` component of /health. Fix: see StorageFailure, ReplicationLag or NodeDown. Escalate: to the developers if the cluster is otherwise healthy."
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
          description: "At the current growth rate, the disk will be full within a day or the quota within 4 hours. Impact: the cluster will reject writes. Causes: a client writing in a loop, an import, or logs or backups on the same disk. Check: config_changes_total by environment, `du` on the node, and the audit log. Fix: stop the writer with `llm-config token revoke ID` or a lower --rate-limit, then delete the data it wrote. Move backups and logs off the disk, or put the data directory on a dedicated file system. Escalate: if the writer cannot be identified or no space can be freed."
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
          description: "Compaction of the `{{ $labels.database }}` database is falling behind. Impact: writes are slow whenever this node is needed for quorum. Causes: a slow disk, a burst of writes, or CPU starvation. Check: rocksdb_level0_files, rocksdb_pending_compaction_bytes, and disk latency. Fix: reduce the write load, for example by splitting a bulk import into batches with pauses. Run `llm-config cluster transfer-leader` to move leadership to a node with a faster disk. Escalate: if the stall persists for 30 minutes after the load has dropped."
          runbook_url: docs/operations/runbooks/alerts.md#writestall
      - alert: DatabaseErrors
        expr: increase(rocksdb_background_errors{job="llm-config-manager"}[15m]) > 0
        labels: {severity: warning, component: storage, product: llm-config-manager}
        annotations:
          summary: "Storage engine on {{ $labels.instance }} is reporting background errors."
          description: "Flushes or compactions of the `{{ $labels.database }}` database have failed. Impact: the node may stop accepting writes or exit. Causes: a failing or full disk. Check: the kernel log, free disk space, and the node's logs. Fix: if the disk is full, see StorageFailure. If it reports errors, confirm with `llm-config status` that the other nodes are healthy, then stop this node and replace it. Do not try to repair the files. Escalate: immediately. If two nodes are affected at the same time, declare a severity 1 incident."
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
          description: "The latest on-node backup is missing or more than 26 hours old, or the nightly off-node backup has failed or stopped running. Impact: if all nodes are lost, changes since the last backup cannot be recovered. Causes: insufficient disk space, a revoked token, an unmounted volume, invalid S3 credentials, or disabled backups. Check: backup_failures_total, backup_last_success_timestamp_seconds and backup_last_taken_timestamp_seconds by instance, and the job or node logs. Fix: free up space or lower --backup-keep. Take an on-node backup with `llm-config backup keep` or download one with `llm-config backup create store.backup`, then verify it with `llm-config backup verify FILE`. Escalate: if no backup succeeds by the end of the day."
          runbook_url: docs/operations/runbooks/alerts.md#backuptooold
      # The limit is 26 hours, or five minutes if a frequent job ran in the last week. Only the leader
      # counts, because a follower can be out of date. While an upgrade from 0.3.0 is pending, the lag
      # is unknown and every run uploads, so the age of the last backup applies instead.
      - alert: OffSiteBackupBehind
        expr: |
          max by (job, cluster) (backup_off_site_lag_seconds{job="llm-config-manager"} and llm_config_raft_is_leader{job="llm-config-manager"} == 1) > 26 * 3600
          or
          (
            max by (job, cluster) (backup_off_site_lag_seconds{job="llm-config-manager"} >= 0 and llm_config_raft_is_leader{job="llm-config-manager"} == 1)
            or
            time() - max by (job, cluster) (backup_last_taken_timestamp_seconds{job="llm-config-manager"})
            and
            max by (job, cluster) (backup_off_site_lag_seconds{job="llm-config-manager"}) < 0
          ) > 300
          and
          time() - max by (job, cluster) (max_over_time(backup_off_site_attempt_timestamp_seconds{job="llm-config-manager"}[1w]) > 0) < 7 * 86400
        for: 5m
        labels: {severity: warning, component: backup, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has changes without an off-site backup."
          description: "A change has had no verified off-site backup for five minutes, or for 26 hours if no frequent backup job is running. Impact: if all nodes are lost, that change and all later ones cannot be recovered. Causes: no off-site location, a stopped job, a revoked token, or invalid S3 credentials or permissions. Check: backup_off_site_lag_seconds and the backup job's log. Fix: correct the error in the log, or set up off-site backups. Escalate: if no upload succeeds within an hour."
          runbook_url: docs/operations/runbooks/alerts.md#offsitebackupbehind
