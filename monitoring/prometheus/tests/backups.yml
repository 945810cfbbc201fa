# Uses the same conventions as storage.yml. These tests span more than a day, so they use longer
# steps. Steps must stay below the 5-minute lookback window.
rule_files:
  - ../rules/storage.yml
evaluation_interval: 4m

tests:
  - name: BackupTooOld
    interval: 4m
    input_series:
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '3600x450'}
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="2"}', values: '0x450'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x450'}
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="loud-never", instance="1"}', values: '0x450'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="loud-never", instance="1"}', values: '0x450'}
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '3600x450'}
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="2"}', values: '72000x450'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x450'}
      - {series: 'backup_last_success_timestamp_seconds{job="llm-config-manager", cluster="quiet-new", instance="1"}', values: '0x450'}
      - {series: 'process_start_time_seconds{job="llm-config-manager", cluster="quiet-new", instance="1"}', values: '72000x450'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="BackupTooOld", severity="warning", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="BackupTooOld", severity="warning", alertstate="firing"})
        eval_time: 28h
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}, {labels: '{job="llm-config-manager", cluster="loud-never"}', value: 1}]

  # Off-node backup jobs, as reported by kube-state-metrics and node_exporter.
  - name: BackupTooOld for backup jobs
    interval: 4m
    input_series:
      - {series: 'kube_cronjob_created{namespace="loud", cronjob="llm-config-manager-backup"}', values: '0x450'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="loud", cronjob="llm-config-manager-backup"}', values: '3600x450'}
      - {series: 'kube_cronjob_created{namespace="loud-never", cronjob="llm-config-manager-backup"}', values: '0x450'}
      - {series: 'kube_cronjob_created{namespace="quiet", cronjob="llm-config-manager-backup"}', values: '0x450'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="quiet", cronjob="llm-config-manager-backup"}', values: '72000x450'}
      - {series: 'kube_cronjob_created{namespace="quiet", cronjob="another"}', values: '0x450'}
      - {series: 'node_systemd_unit_state{instance="loud", name="llm-config-manager-backup.service", state="failed"}', values: '0x390 1x60'}
      - {series: 'node_systemd_unit_state{instance="quiet", name="llm-config-manager-backup.service", state="failed"}', values: '0x450'}
    promql_expr_test:
      - expr: group by (namespace, instance) (ALERTS{alertname="BackupTooOld", alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: group by (namespace, instance) (ALERTS{alertname="BackupTooOld", alertstate="firing"})
        eval_time: 28h
        exp_samples: [{labels: '{namespace="loud"}', value: 1}, {labels: '{namespace="loud-never"}', value: 1}, {labels: '{instance="loud"}', value: 1}]

  # One client downloads a daily backup and stops on day 8. The others download occasionally or
  # after a node restart.
  - name: BackupTooOld for client downloads
    interval: 4m
    input_series:
      - {series: 'backup_last_taken_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x60 3600x359 90000x359 176400x359 262800x359 349200x359 435600x359 522000x1000'}
      - {series: 'backup_last_taken_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x60 3600x1799 435600x1800'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="BackupTooOld", alertstate="firing"})
        eval_time: 170h
        exp_samples: []
      - expr: group by (cluster) (ALERTS{alertname="BackupTooOld", alertstate="firing"})
        eval_time: 173h
        exp_samples: [{labels: '{cluster="loud"}', value: 1}]

  - name: OffSiteBackupBehind
    interval: 4m
    input_series:
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x9'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+240x9'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x9'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="loud-none", instance="1"}', values: '1x9'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="loud-none", instance="1"}', values: '93000+240x9'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet-idle", instance="1"}', values: '1x9'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="quiet-idle", instance="1"}', values: '0x9'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="quiet-idle", instance="1"}', values: '1x9'}
      - {series: 'backup_last_taken_timestamp_seconds{job="llm-config-manager", cluster="quiet-idle", instance="1"}', values: '1x9'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="quiet-nightly", instance="1"}', values: '1x9'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="quiet-nightly", instance="1"}', values: '0+240x9'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="quiet-nightly", instance="1"}', values: '0x9'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="quiet-idle", instance="2"}', values: '0+240x9'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="OffSiteBackupBehind", severity="warning", alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: group by (cluster) (ALERTS{alertname="OffSiteBackupBehind", severity="warning", alertstate="firing"})
        eval_time: 24m
        exp_samples: [{labels: '{cluster="loud"}', value: 1}, {labels: '{cluster="loud-none"}', value: 1}]

  - name: BackupTooOld for a CronJob with a custom or truncated name
    interval: 4m
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="shop/config", instance="config-0"}', values: '1x3'}
      - {series: 'kube_cronjob_created{namespace="shop", cronjob="config-backup"}', values: '-100000x3'}
      - {series: 'kube_cronjob_created{namespace="shop", cronjob="postgres-backup"}', values: '-100000x3'}
      - {series: 'kube_cronjob_created{namespace="other", cronjob="config-backup"}', values: '-100000x3'}
    promql_expr_test:
      - expr: group by (namespace, cronjob) (ALERTS{alertname="BackupTooOld", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{labels: '{namespace="shop", cronjob="config-backup"}', value: 1}]

  - name: OffSiteBackupBehind keeps firing until an upload succeeds
    interval: 4m
    input_series:
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="election", instance="1"}', values: '1 1 1 0 0 0'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="election", instance="2"}', values: '0 0 0 0 1 1'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="election", instance="1"}', values: '600+240x5'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="election", instance="2"}', values: '600+240x4 0'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="election", instance="1"}', values: '1x5'}
      - {series: 'llm_config_raft_is_leader{job="llm-config-manager", cluster="restart", instance="1"}', values: '1 1 1 stale 1 1'}
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="restart", instance="1"}', values: '600 840 1080 stale 1560 0'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="restart", instance="1"}', values: '1 1 1 stale 0 0'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="OffSiteBackupBehind", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{cluster="election"}', value: 1}
          - {labels: '{cluster="restart"}', value: 1}
      - expr: group by (cluster) (ALERTS{alertname="OffSiteBackupBehind", alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{cluster="election"}', value: 1}
          - {labels: '{cluster="restart"}', value: 1}
      - expr: group by (cluster) (ALERTS{alertname="OffSiteBackupBehind", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
