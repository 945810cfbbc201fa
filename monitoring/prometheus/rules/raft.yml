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
          description: "{{ $labels.instance }} has lost contact with the leader of cluster {{ $labels.cluster }}. Impact: the node serves only cached reads, which become increasingly stale. Causes: a network failure between nodes, an unresponsive disk (DiskNotAnswering), or a node that is being removed or was never added. Check: llm_config_raft_peer_reachable on this node, and its logs. Fix: open port 50061 in both directions, replace the node's certificate if peers reject it, or follow the instructions for joining in its logs. In the meantime, /health/ready keeps the node out of the load balancer. Escalate: after 30 minutes, or immediately if a second node is affected."
          runbook_url: docs/operations/runbooks/alerts.md#nodehasnoleader
      # Wait a minute, because a deposed leader may briefly still report itself as the leader.
      - alert: MultipleLeaders
        expr: |
          sum by (job, cluster) (llm_config_raft_is_leader{job="llm-config-manager"}) > 1
        for: 1m
        labels: {severity: critical, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} reports {{ $value | humanize }} leaders."
          description: "More than one node has reported itself as the leader for a minute. Impact: only one leader can commit, so requests to the others time out. Causes: two clusters with the same name, or a network partition. Check: llm_config_raft_term and llm_config_raft_members by instance. Fix: restore connectivity to the node with the lower term, or restart only that node. If these are separate clusters, give each a unique `cluster` label. Escalate: to the developers immediately if two leaders in the same cluster report the same term. Preserve the logs and data directories of all nodes."
          runbook_url: docs/operations/runbooks/alerts.md#multipleleaders
      # Use max instead of sum, because every node counts every leader change.
      - alert: FrequentLeaderChanges
        expr: |
          max by (job, cluster) (increase(llm_config_raft_leader_changes_total{job="llm-config-manager"}[15m])) >= 4
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has frequent leader changes."
          description: "The leader changed {{ $value | humanize }} times in the last 15 minutes. Impact: each change delays writes by a second or two. Causes: disk stalls, a slow or lossy network, CPU starvation, or restarts. Check: llm_config_disk_wait_seconds, PeerCommunicationSlow, CPUStarvation, and NodeRestarting. Fix: see DiskNotAnswering, CPUStarvation or PeerCommunicationSlow. Move leadership to the healthiest node with `llm-config cluster transfer-leader --to ID`. No action is needed during an upgrade. Escalate: if writes fail with OUTCOME_UNKNOWN or NO_LEADER for more than 30 minutes."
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
          description: "The cluster has had fewer than three voters, an even number of voters, a size other than its target, or a learner that is neither a standby nor a read replica for an hour. Impact: none yet, but fault tolerance is lower than the node count suggests. Causes: members removed without a replacement, an incomplete replacement, or a learner that is not fit to vote. Check: `llm-config cluster list` and ReplicationLag. Fix: complete the change with `llm-config cluster promote ID`, `llm-config cluster demote ID` or `llm-config cluster remove ID`, or add a node. Mark an intended learner with `llm-config cluster demote ID --read-replica`. Escalate: if the change is rejected (the error explains why), or no replacement host is available within a day."
          runbook_url: docs/operations/runbooks/alerts.md#membershipunfinished

  - name: llm_config_raft_writes
    rules:
      - alert: LogFsyncSlow
        expr: instance:llm_config_raft_log_fsync_duration_seconds:p99_5m{job="llm-config-manager"} > 0.5
        for: 10m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Raft log fsync latency is high on {{ $labels.instance }}."
          description: "99th percentile fsync latency is {{ $value | humanizeDuration }}. Impact: writes are slow whenever this node is needed for quorum. Causes: a shared disk, a disk without a power-loss-protected write cache, or CPU starvation. Check: CPUStarvation first, then fsync latency on the other nodes, disk latency, process_io_written_bytes_total, and rocksdb_running_compactions. Fix: if the node is the leader and another voter has a faster disk, run `llm-config cluster transfer-leader --to ID`. Move other workloads off the disk, or switch to a disk with higher synchronous write IOPS. Escalate: if a majority of nodes is severely affected or a disk reports errors."
          runbook_url: docs/operations/runbooks/alerts.md#logfsyncslow
      - alert: CommitSlow
        expr: instance:llm_config_raft_proposal_duration_seconds:p99_5m{job="llm-config-manager"} > 0.25
        for: 10m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Commit latency is high on {{ $labels.instance }}."
          description: "99th percentile commit latency is {{ $value | humanizeDuration }}. Impact: clients see slow writes. Causes: a slow disk on this node or on a majority of nodes, a slow network, or CPU starvation. Check: CPUStarvation, LogFsyncSlow, PeerCommunicationSlow, and ReplicationLag. Fix: see LogFsyncSlow, PeerCommunicationSlow or ReplicationLag. Move leadership to a node with a fast disk using `llm-config cluster transfer-leader --to ID`. Escalate: after 30 minutes if HighLatency is also firing."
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
          description: "99th percentile `{{ $labels.rpc }}` latency is {{ $value | humanizeDuration }}. Impact: writes are slow, and leader elections may occur. Causes: a slow network, a slow disk on the peer, CPU starvation on either node, or geographically distant nodes. Check: CPUStarvation on both nodes, LogFsyncSlow on node {{ $labels.peer }}, and the network between the two nodes. Fix: resolve any network problems. If heartbeats are fast, the peer's disk is the bottleneck; see LogFsyncSlow. If the nodes are far apart, move leadership to the most central node. Escalate: to the network team if `ping` shows packet loss or latency above 10ms."
          runbook_url: docs/operations/runbooks/alerts.md#peercommunicationslow
      # Covers both local apply lag and lag behind the leader's log. NodeDown covers unreachable
      # peers.
      - alert: ReplicationLag
        expr: |
          instance:llm_config_raft_apply_lag:entries{job="llm-config-manager"} > 5000
          or
          llm_config_raft_peer_lag_entries{job="llm-config-manager"} > 5000
          and
          llm_config_raft_peer_reachable{job="llm-config-manager"} == 1
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "{{ if $labels.peer }}Node {{ $labels.peer }} is lagging behind leader {{ $labels.instance }}{{ else }}{{ $labels.instance }} is slow to apply committed entries{{ end }}."
          description: "The node is {{ $value | humanize }} log entries behind. Impact: its cached reads are stale, its linearizable reads are delayed, and it cannot take over as leader. Causes: a recent restart, a slow disk or network, or a write stall. Check: WriteStall, PeerCommunicationSlow, SnapshotFailing, and llm_config_raft_apply_duration_seconds. Fix: if the lag is shrinking, wait for the node to catch up. Otherwise see WriteStall, LogFsyncSlow or HighCPU for that node, or SnapshotFailing. Escalate: if the lag keeps growing for 30 minutes or a majority of nodes is lagging."
          runbook_url: docs/operations/runbooks/alerts.md#replicationlag
      - alert: ClockWrong
        expr: abs(llm_config_clock_ahead_seconds{job="llm-config-manager"}) > 30
        for: 5m
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "Clock skew detected on {{ $labels.instance }}."
          description: "The node's clock differs from the majority by {{ $value | humanizeDuration }}. Impact: the node will not act as leader, and it uses the wrong time for log timestamps and token validation. Causes: NTP is stopped or unreachable, or the host was restored or migrated. Check: llm_config_clock_ahead_seconds. Fix: start time synchronization on the host. Escalate: if a majority of nodes is affected."
          runbook_url: docs/operations/runbooks/alerts.md#clockwrong
      - alert: SnapshotFailing
        expr: |
          sum by (job, cluster, instance, op) (increase(llm_config_raft_snapshot_failures_total{job="llm-config-manager"}[30m])) > 0
        labels: {severity: warning, component: raft, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is failing to {{ $labels.op }} snapshots."
          description: "{{ $value | humanize }} snapshot {{ $labels.op }} operations failed in the last 30 minutes. Impact: build failures prevent the log from being purged; send and install failures prevent a lagging node from catching up. Causes: a full disk, an unavailable peer, or an unstable connection. Check: the logs on both nodes, and free disk space. Fix: free up disk space or restore the peer. If the disk reports errors, see DatabaseErrors. Snapshots are retried automatically. Escalate: if a member's MATCHED index in `llm-config cluster list` has not advanced for an hour."
          runbook_url: docs/operations/runbooks/alerts.md#snapshotfailing
