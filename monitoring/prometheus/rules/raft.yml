# Alerts for Raft leadership, membership, and write, replication and apply latency.
groups:
  - name: llm_config_raft_leadership
    rules:
      # Only fires while another node has a leader. QuorumLost covers the case where none does.
      - alert: NodeHasNoLeader
        expr: |
          llm_config_raft_has_leader{job="llm-config-manager"} == 0
          and on (job, cluster)
          max by (job, cluster) (llm_config_raft_has_leader{job="llm-config-manager"}) == 1
          unless on (job, cluster, instance)
          llm_config_waiting{job="llm-config-manager"} == 1
        for: 1m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} has no leader."
          description: "{{ $labels.instance }} has lost contact with the leader of cluster {{ $labels.cluster }}. Impact: the node serves only cached reads, which become increasingly stale. Run `llm-config status` and read the node's log."
          runbook_url: docs/operations/runbooks/alerts.md#nodehasnoleader
      # Wait a minute, because a deposed leader may briefly still report itself as the leader.
      - alert: MultipleLeaders
        expr: |
          sum by (job, cluster) (llm_config_raft_is_leader{job="llm-config-manager"}) > 1
        for: 1m
        labels: {severity: critical, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} reports {{ $value | humanize }} leaders."
          description: "More than one node has reported itself as the leader for a minute. Impact: only one leader can commit, so requests to the others time out. Compare the cluster ID and term in each node's /health."
          runbook_url: docs/operations/runbooks/alerts.md#multipleleaders
      # Use max instead of sum, because every node counts every leader change.
      - alert: FrequentLeaderChanges
        expr: |
          max by (job, cluster) (increase(llm_config_raft_leader_changes_total{job="llm-config-manager"}[15m])) >= 4
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has frequent leader changes."
          description: "The leader changed {{ $value | humanize }} times in the last 15 minutes. Impact: each change delays writes by a second or two. Search the logs for `leader changed`, which includes the reason."
          runbook_url: docs/operations/runbooks/alerts.md#frequentleaderchanges

  - name: llm_config_raft_members
    rules:
      # A node that has not joined the cluster yet reports 0 voters.
      - alert: MembershipUnfinished
        expr: |
          max by (job, cluster) (llm_config_raft_voters{job="llm-config-manager"}) < 3
          or
          (max by (job, cluster) (llm_config_raft_voters{job="llm-config-manager"}) > 0) % 2 == 0
          or
          max by (job, cluster) (llm_config_raft_voters{job="llm-config-manager"})
            != max by (job, cluster) (llm_config_raft_target_voters{job="llm-config-manager"} > 0)
          or
          max by (job, cluster) (llm_config_raft_learners{job="llm-config-manager"}) > 0
            unless max by (job, cluster) (llm_config_raft_learners{job="llm-config-manager"})
            <= max by (job, cluster) (llm_config_raft_intended_learners{job="llm-config-manager"})
        for: 1h
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has an incomplete membership change."
          description: "The cluster has had fewer than three voters, an even number of voters, a size other than its target, or a learner that is neither a standby nor a read replica for an hour. Impact: none yet, but fault tolerance is lower than the node count suggests. Run `llm-config cluster list`."
          runbook_url: docs/operations/runbooks/alerts.md#membershipunfinished

  - name: llm_config_raft_writes
    rules:
      - alert: LogFsyncSlow
        expr: instance:llm_config_raft_log_fsync_duration_seconds:p99_5m{job="llm-config-manager"} > 0.5
        for: 10m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Raft log fsync latency is high on {{ $labels.instance }}."
          description: "99th percentile fsync latency is {{ $value | humanizeDuration }}. Impact: writes are slow whenever this node is needed for quorum. Rule out CPU starvation, then check disk latency."
          runbook_url: docs/operations/runbooks/alerts.md#logfsyncslow
      - alert: CommitSlow
        expr: instance:llm_config_raft_proposal_duration_seconds:p99_5m{job="llm-config-manager"} > 0.25
        for: 10m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Commit latency is high on {{ $labels.instance }}."
          description: "99th percentile commit latency is {{ $value | humanizeDuration }}. Impact: clients see slow writes. Rule out CPU starvation, then check the disks and the network."
          runbook_url: docs/operations/runbooks/alerts.md#commitslow

  - name: llm_config_raft_peers
    rules:
      - alert: PeerCommunicationSlow
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, instance, peer, rpc, le) (
            rate(llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", rpc=~"append|heartbeat"}[5m])
          )) > 0.15
        for: 10m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Communication from {{ $labels.instance }} to node {{ $labels.peer }} is slow."
          description: "99th percentile `{{ $labels.rpc }}` latency is {{ $value | humanizeDuration }}. Impact: writes are slow, and leader elections may occur. Rule out CPU starvation on both nodes, then check the network."
          runbook_url: docs/operations/runbooks/alerts.md#peercommunicationslow
      # StorageFailure covers a node that a full disk has paused, and NodeHasNoLeader covers one that is
      # cut off. A member that isn't scraped doesn't report how long it is behind, so its lag is counted
      # in entries. NodeDown covers unreachable peers.
      - alert: ReplicationLag
        expr: |
          llm_config_raft_behind_seconds{job="llm-config-manager"} > 0
          unless on (job, cluster, instance)
          (
            llm_config_storage_full{job="llm-config-manager", cause=~"disk|quota"} == 1
            or
            max_over_time(llm_config_raft_has_leader{job="llm-config-manager"}[1m]) == 0
          )
          or
          llm_config_raft_peer_lag_entries{job="llm-config-manager"} > 5000
          and
          llm_config_raft_peer_reachable{job="llm-config-manager"} == 1
          unless on (job, cluster)
          count by (job, cluster) (llm_config_raft_behind_seconds{job="llm-config-manager"})
          >= max by (job, cluster) (llm_config_raft_members{job="llm-config-manager"})
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "{{ if $labels.peer }}Node {{ $labels.peer }} is lagging behind leader {{ $labels.instance }}{{ else }}{{ $labels.instance }} is missing committed writes{{ end }}."
          description: "The node has been behind the cluster for at least 5 minutes. Impact: its cached reads are stale, its linearizable reads are delayed, and it cannot take over as leader. Run `llm-config status`."
          runbook_url: docs/operations/runbooks/alerts.md#replicationlag
      - alert: ClockWrong
        expr: abs(llm_config_clock_ahead_seconds{job="llm-config-manager"}) > 30
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Clock skew detected on {{ $labels.instance }}."
          description: "The node's clock differs from the cluster's clock by {{ $value | humanizeDuration }}. Impact: the node uses the wrong time for its logs, certificate validation and S3 uploads. Check time synchronization on the host."
          runbook_url: docs/operations/runbooks/alerts.md#clockwrong
      - alert: SnapshotFailing
        expr: |
          sum by (job, cluster, instance, op) (increase(llm_config_raft_snapshot_failures_total{job="llm-config-manager"}[30m])) > 0
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is failing to {{ $labels.op }} snapshots."
          description: "{{ $value | humanize }} snapshot {{ $labels.op }} operations failed in the last 30 minutes. Impact: build failures prevent the log from being purged; send and install failures prevent a lagging node from catching up. Check the logs and free disk space on both nodes."
          runbook_url: docs/operations/runbooks/alerts.md#snapshotfailing
