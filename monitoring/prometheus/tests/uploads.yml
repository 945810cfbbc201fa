# Tests for the alerts on the leader's uploads. Uses the same conventions as storage.yml.
rule_files:
  - ../rules/storage.yml
evaluation_interval: 1m

tests:
  - name: OffSiteBackupFailing fires once across an election or a restart
    interval: 1m
    input_series:
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="loud-election", instance="1"}', values: '1x9 0x30'}
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="loud-election", instance="2"}', values: '0x15 1x7 0x16'}
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="loud-restart", instance="1"}', values: '1x9 stale _ 0 1x10 0x16'}
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="quiet-brief", instance="1"}', values: '1 1 0 0 1 1 0x34'}
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x40'}
    promql_expr_test:
      # One alert per cluster fires at every evaluation from minute 3 to minute 23.
      - expr: sum by (cluster, instance) (count_over_time(ALERTS{alertname="OffSiteBackupFailing", severity="warning", alertstate="firing"}[1h]))
        eval_time: 23m
        exp_samples:
          - {labels: '{cluster="loud-election"}', value: 21}
          - {labels: '{cluster="loud-restart"}', value: 21}
      - expr: ALERTS{alertname="OffSiteBackupFailing", severity="warning", alertstate="firing"}
        eval_time: 35m
        exp_samples: []

  - name: OffSiteBackupNeedsConsent fires once across an election or a restart
    interval: 1m
    input_series:
      - {series: 'backup_off_site_needs_consent{job="llm-config-manager", cluster="loud-election", instance="1"}', values: '1x9 0x30'}
      - {series: 'backup_off_site_needs_consent{job="llm-config-manager", cluster="loud-election", instance="2"}', values: '0x12 1x10 0x16'}
      - {series: 'backup_off_site_needs_consent{job="llm-config-manager", cluster="loud-restart", instance="1"}', values: '1x9 stale _ 0 1x10 0x16'}
      - {series: 'backup_off_site_needs_consent{job="llm-config-manager", cluster="quiet-brief", instance="1"}', values: '1 1 0 0 1 1 0x34'}
      - {series: 'backup_off_site_needs_consent{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0x40'}
    promql_expr_test:
      # One alert per cluster fires at every evaluation from minute 3 to minute 23.
      - expr: sum by (cluster, instance) (count_over_time(ALERTS{alertname="OffSiteBackupNeedsConsent", severity="warning", alertstate="firing"}[1h]))
        eval_time: 23m
        exp_samples:
          - {labels: '{cluster="loud-election"}', value: 21}
          - {labels: '{cluster="loud-restart"}', value: 21}
      - expr: ALERTS{alertname="OffSiteBackupNeedsConsent", severity="warning", alertstate="firing"}
        eval_time: 30m
        exp_samples: []

  # The upload starts two minutes after the change, and takes five more to time out.
  - name: OffSiteBackupFailing fires in time to inhibit OffSiteBackupBehind
    interval: 1m
    input_series:
      - {series: 'backup_off_site_lag_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+60x12'}
      - {series: 'backup_off_site_attempt_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '1x12'}
      - {series: 'backup_off_site_failing{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x6 1x5'}
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="OffSiteBackupFailing"}', value: 1}
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="OffSiteBackupFailing"}', value: 1}
          - {labels: '{alertname="OffSiteBackupBehind"}', value: 1}
