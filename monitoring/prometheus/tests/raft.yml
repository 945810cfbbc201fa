# Tests for rules/raft.yml. See alerts.yml for the `loud` and `quiet` naming convention.
rule_files:
  - ../rules/recording.yml
  - ../rules/raft.yml
evaluation_interval: 15s

tests:
  - name: NodeHasNoLeader
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x300'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="loud", instance="2"}', values: '1x300'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet", instance="2"}', values: '1x300'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet-quorum-lost", instance="1"}', values: '0x300'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet-quorum-lost", instance="2"}', values: '0x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="NodeHasNoLeader", severity="warning", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="NodeHasNoLeader", severity="warning", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: MultipleLeaders
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="loud", instance="2"}', values: '1x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="loud", instance="3"}', values: '0x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet", instance="2"}', values: '0x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet", instance="3"}', values: '0x300'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet", instance="4"}', values: '1 1 1 0x30'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MultipleLeaders", severity="critical", alertstate="firing"})
        eval_time: 45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MultipleLeaders", severity="critical", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: FrequentLeaderChanges
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x20 1x4 2x4 3x4 4x4 5x100'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="loud", instance="2"}', values: '0x20 1x4 2x4 3x4 4x4 5x100'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x20 1x4 2x4 3x100'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="quiet", instance="2"}', values: '0x20 1x4 2x4 3x100'}
      - {series: 'llm_config_raft_leader_changes_total{job="llm-config-manager", cluster="quiet", instance="3"}', values: '0x20 1x4 2x4 3x100'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="FrequentLeaderChanges", severity="warning", alertstate="firing"})
        eval_time: 13m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="FrequentLeaderChanges", severity="warning", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: MembershipUnfinished
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="loud", instance="1"}', values: '4x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="loud", instance="2"}', values: '4x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="loud-few", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="loud-learner", instance="1"}', values: '3x300'}
      - {series: 'llm_config_raft_learners{job="llm-config-manager", cluster="loud-learner", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="quiet", instance="1"}', values: '3x300'}
      - {series: 'llm_config_raft_learners{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x300'}
      - {series: 'llm_config_raft_target_voters{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="loud-target", instance="1"}', values: '3x300'}
      - {series: 'llm_config_raft_target_voters{job="llm-config-manager", cluster="loud-target", instance="1"}', values: '5x300'}
      - {series: 'llm_config_raft_learners{job="llm-config-manager", cluster="loud-unfit", instance="1"}', values: '2x300'}
      - {series: 'llm_config_raft_intended_learners{job="llm-config-manager", cluster="loud-unfit", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="quiet-standby", instance="1"}', values: '3x300'}
      - {series: 'llm_config_raft_target_voters{job="llm-config-manager", cluster="quiet-standby", instance="1"}', values: '3x300'}
      - {series: 'llm_config_raft_learners{job="llm-config-manager", cluster="quiet-standby", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_intended_learners{job="llm-config-manager", cluster="quiet-standby", instance="1"}', values: '1x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="quiet", instance="2"}', values: '3x300'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="quiet", instance="3"}', values: '0x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MembershipUnfinished", severity="warning", alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="MembershipUnfinished", severity="warning", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-few"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-learner"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-target"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-unfit"}', value: 1}]

  - name: LogFsyncSlow
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.2", instance="1"}', values: '0+98x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.5", instance="1"}', values: '0+98x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="1", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="2.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="+Inf", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.2", instance="1"}', values: '0+98x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="1", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="2.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_log_fsync_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="+Inf", instance="1"}', values: '0+100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LogFsyncSlow", severity="warning", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="LogFsyncSlow", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: CommitSlow
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.2", instance="1"}', values: '0+98x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="1", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="2.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="+Inf", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.1", instance="1"}', values: '0+98x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.2", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.5", instance="1"}', values: '0+100x300'}
      - {series: 'llm_config_raft_proposal_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="+Inf", instance="1"}', values: '0+100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CommitSlow", severity="warning", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CommitSlow", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: PeerCommunicationSlow
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.1", instance="1", peer="2", rpc="append"}', values: '0+97x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.2", instance="1", peer="2", rpc="append"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="+Inf", instance="1", peer="2", rpc="append"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.1", instance="2", peer="3", rpc="heartbeat"}', values: '0+97x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="0.2", instance="2", peer="3", rpc="heartbeat"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="loud", le="+Inf", instance="2", peer="3", rpc="heartbeat"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.1", instance="1", peer="2", rpc="append"}', values: '0+98.5x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.2", instance="1", peer="2", rpc="append"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="+Inf", instance="1", peer="2", rpc="append"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.1", instance="1", peer="2", rpc="vote"}', values: '0+50x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="0.2", instance="1", peer="2", rpc="vote"}', values: '0+100x300'}
      - {series: 'llm_config_raft_rpc_duration_seconds_bucket{job="llm-config-manager", cluster="quiet", le="+Inf", instance="1", peer="2", rpc="vote"}', values: '0+100x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="PeerCommunicationSlow", severity="warning", alertstate="firing"})
        eval_time: 9m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="PeerCommunicationSlow", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud", instance="2"}', value: 1}]

  - name: ReplicationLag
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_peer_lag_entries{job="llm-config-manager", cluster="loud", instance="1", peer="2"}', values: '6000x300'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="loud", instance="1", peer="2"}', values: '1x300'}
      - {series: 'llm_config_raft_peer_lag_entries{job="llm-config-manager", cluster="quiet", instance="1", peer="2"}', values: '4000x300'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="quiet", instance="1", peer="2"}', values: '1x300'}
      - {series: 'llm_config_raft_peer_lag_entries{job="llm-config-manager", cluster="quiet-down", instance="1", peer="2"}', values: '6000x300'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="quiet-down", instance="1", peer="2"}', values: '0x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ReplicationLag", severity="warning", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ReplicationLag", severity="warning", alertstate="firing"})
        eval_time: 5m30s
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: ClockWrong
    interval: 15s
    input_series:
      - {series: 'llm_config_clock_ahead_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '-60x300'}
      - {series: 'llm_config_clock_ahead_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '10x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ClockWrong", severity="warning", alertstate="firing"})
        eval_time: 4m45s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="ClockWrong", severity="warning", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: SnapshotFailing
    interval: 15s
    input_series:
      - {series: 'llm_config_raft_snapshot_failures_total{job="llm-config-manager", cluster="loud", instance="1", op="send"}', values: '0x39 1x100'}
      - {series: 'llm_config_raft_snapshot_failures_total{job="llm-config-manager", cluster="quiet", instance="1", op="send"}', values: '7x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="SnapshotFailing", severity="warning", alertstate="firing"})
        eval_time: 9m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="SnapshotFailing", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: ReplicationLag for nodes that report how long they are behind
    interval: 1m
    input_series:
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '5+60x6 0'}
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="quiet-caught-up", instance="1"}', values: '5 65 0x5'}
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="quiet-import", instance="1"}', values: '0x7'}
      - {series: 'llm_config_raft_committed_index{job="llm-config-manager", cluster="quiet-import", instance="1"}', values: '9000+9000x7'}
      - {series: 'llm_config_raft_applied_index{job="llm-config-manager", cluster="quiet-import", instance="1"}', values: '0+9000x7'}
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="quiet-import", instance="2"}', values: '0x7'}
      - {series: 'llm_config_raft_members{job="llm-config-manager", cluster="quiet-import", instance="1"}', values: '2x7'}
      - {series: 'llm_config_raft_peer_lag_entries{job="llm-config-manager", cluster="quiet-import", instance="1", peer="2"}', values: '9000x7'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="quiet-import", instance="1", peer="2"}', values: '1x7'}
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="quiet-full", instance="1"}', values: '5+60x7'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="quiet-full", instance="1", cause="disk"}', values: '1x7'}
      - {series: 'llm_config_raft_behind_seconds{job="llm-config-manager", cluster="quiet-cut-off", instance="1"}', values: '5+60x7'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="quiet-cut-off", instance="1"}', values: '0x7'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="ReplicationLag", severity="warning", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (cluster) (ALERTS{alertname="ReplicationLag", severity="warning", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="loud"}', value: 1}
      - expr: group by (cluster) (ALERTS{alertname="ReplicationLag", severity="warning", alertstate="firing"})
        eval_time: 7m
        exp_samples: []
