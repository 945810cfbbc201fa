# Tests for rules/security.yml. See alerts.yml for the `loud` and `quiet` naming convention.
rule_files:
  - ../rules/security.yml
evaluation_interval: 30s

tests:
  - name: AuthenticationFailures
    interval: 30s
    input_series:
      - {series: 'auth_failures_total{job="llm-config-manager", cluster="loud", instance="1", reason="unknown"}', values: '0x19 7x40'}
      - {series: 'auth_failures_total{job="llm-config-manager", cluster="loud", instance="2", reason="unknown"}', values: '0x19 7x40'}
      - {series: 'auth_failures_total{job="llm-config-manager", cluster="quiet", instance="1", reason="unknown"}', values: '0x19 4x40'}
      - {series: 'auth_failures_total{job="llm-config-manager", cluster="quiet", instance="2", reason="unknown"}', values: '0x19 4x40'}
      # A missing token does not count as an invalid token.
      - {series: 'auth_failures_total{job="llm-config-manager", cluster="quiet-missing", instance="1", reason="missing"}', values: '0x19 99x40'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="AuthenticationFailures", severity="warning", alertstate="firing"})
        eval_time: 9m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="AuthenticationFailures", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  # Every node reports the same count. The `quiet` cluster rotated its token in time.
  - name: TokensExpireSoon
    interval: 30s
    input_series:
      - {series: 'llm_config_tokens_expiring{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x9 2x40'}
      - {series: 'llm_config_tokens_expiring{job="llm-config-manager", cluster="loud", instance="2"}', values: '0x9 2x40'}
      - {series: 'llm_config_tokens_expiring{job="llm-config-manager", cluster="quiet", instance="1"}', values: '1x9 0x40'}
    promql_expr_test:
      - expr: count by (job, cluster) (ALERTS{alertname="TokensExpireSoon", severity="warning", alertstate="firing", cluster="loud"})
        eval_time: 4m30s
        exp_samples: []
      - expr: count by (job, cluster) (ALERTS{alertname="TokensExpireSoon", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: PermissionDenialSpike
    interval: 30s
    input_series:
      - {series: 'rbac_permission_denials_total{job="llm-config-manager", cluster="loud", instance="1"}', values: '0+0.6x140 87.3+3.3x59'}
      - {series: 'rbac_permission_denials_total{job="llm-config-manager", cluster="quiet", instance="1"}', values: '0+1.8x140 255.6+3.6x59'}
      - {series: 'rbac_permission_denials_total{job="llm-config-manager", cluster="quiet-idle", instance="1"}', values: '0+0.3x140 43.5+1.5x59'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="PermissionDenialSpike", severity="warning", alertstate="firing"})
        eval_time: 77m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="PermissionDenialSpike", severity="warning", alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: UnusualSecretAccess
    interval: 30s
    input_series:
      - {series: 'secret_access_total{job="llm-config-manager", cluster="loud", instance="1", operation="reveal"}', values: '0+0.6x140 87.3+3.3x59'}
      - {series: 'secret_access_total{job="llm-config-manager", cluster="quiet", instance="1", operation="reveal"}', values: '0+1.8x140 255.6+3.6x59'}
      - {series: 'secret_access_total{job="llm-config-manager", cluster="quiet-idle", instance="1", operation="reveal"}', values: '0+0.3x140 43.5+1.5x59'}
      - {series: 'secret_access_total{job="llm-config-manager", cluster="quiet-writes", instance="1", operation="write"}', values: '0+0.6x140 87.3+3.3x59'}
      # A new cluster has no baseline yet when its first applications start.
      - {series: 'secret_access_total{job="llm-config-manager", cluster="quiet-new", instance="1", operation="reveal"}', values: '_x124 0+13x76'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="UnusualSecretAccess", severity="warning", alertstate="firing"})
        eval_time: 77m
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="UnusualSecretAccess", severity="warning", alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: AuditRecordsDropped
    interval: 30s
    input_series:
      - {series: 'audit_dropped_total{job="llm-config-manager", cluster="loud", instance="1"}', values: '0x19 1x40'}
      - {series: 'audit_dropped_total{job="llm-config-manager", cluster="quiet", instance="1"}', values: '5x60'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="AuditRecordsDropped", severity="warning", alertstate="firing"})
        eval_time: 9m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="AuditRecordsDropped", severity="warning", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: AuditLogFull
    interval: 30s
    input_series:
      - {series: 'audit_oldest_record_age_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '30x20'}
      - {series: 'audit_retention_seconds{job="llm-config-manager", cluster="loud", instance="1"}', values: '400x20'}
      - {series: 'audit_size_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '99x20'}
      - {series: 'audit_capacity_bytes{job="llm-config-manager", cluster="loud", instance="1"}', values: '100x20'}
      - {series: 'audit_oldest_record_age_seconds{job="llm-config-manager", cluster="quiet-young", instance="1"}', values: '30x20'}
      - {series: 'audit_retention_seconds{job="llm-config-manager", cluster="quiet-young", instance="1"}', values: '400x20'}
      - {series: 'audit_size_bytes{job="llm-config-manager", cluster="quiet-young", instance="1"}', values: '50x20'}
      - {series: 'audit_capacity_bytes{job="llm-config-manager", cluster="quiet-young", instance="1"}', values: '100x20'}
      - {series: 'audit_oldest_record_age_seconds{job="llm-config-manager", cluster="quiet-expiring", instance="1"}', values: '399x20'}
      - {series: 'audit_retention_seconds{job="llm-config-manager", cluster="quiet-expiring", instance="1"}', values: '400x20'}
      - {series: 'audit_size_bytes{job="llm-config-manager", cluster="quiet-expiring", instance="1"}', values: '99x20'}
      - {series: 'audit_capacity_bytes{job="llm-config-manager", cluster="quiet-expiring", instance="1"}', values: '100x20'}
    promql_expr_test:
      - expr: group by (job, cluster) (ALERTS{alertname="AuditLogFull", severity="warning", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (job, cluster) (ALERTS{alertname="AuditLogFull", severity="warning", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud"}', value: 1}]

  - name: IssuerKeysNotRefreshed
    interval: 30s
    input_series:
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="loud", instance="1", result="failed"}', values: '0x9 1x19 2x19 3x19 4x19 5x19'}
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="loud", instance="1", result="ok"}', values: '3x80'}
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="quiet", instance="1", result="failed"}', values: '0+1x80'}
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="quiet", instance="1", result="ok"}', values: '0+0.05x80'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="IssuerKeysNotRefreshed", severity="warning", alertstate="firing"})
        eval_time: 19m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="IssuerKeysNotRefreshed", severity="warning", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: IssuerKeysNotRefreshed while another issuer is healthy
    interval: 30s
    input_series:
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="loud", instance="1", result="failed"}', values: '0+2x80'}
      - {series: 'jwt_keys_refresh_total{job="llm-config-manager", cluster="loud", instance="1", result="ok"}', values: '0+0.1x80'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="IssuerKeysNotRefreshed", severity="warning", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: CertificateExpiring
    interval: 30s
    input_series:
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1", certificate="node"}', values: '1818000x300'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="1", certificate="node"}', values: '1900800x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CertificateExpiring", severity="warning", alertstate="firing"})
        eval_time: 59m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CertificateExpiring", severity="warning", alertstate="firing"})
        eval_time: 1h1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: CertificateExpiring, critical
    interval: 30s
    input_series:
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="loud", instance="1", certificate="node"}', values: '262800x300'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="quiet", instance="1", certificate="node"}', values: '345600x300'}
    promql_expr_test:
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CertificateExpiring", severity="critical", alertstate="firing"})
        eval_time: 59m30s
        exp_samples: []
      - expr: group by (job, cluster, instance) (ALERTS{alertname="CertificateExpiring", severity="critical", alertstate="firing"})
        eval_time: 1h1m
        exp_samples: [{labels: '{job="llm-config-manager", cluster="loud", instance="1"}', value: 1}]

  - name: MasterKeyMissing
    interval: 30s
    input_series:
      - {series: 'health_check_status{job="llm-config-manager", cluster="c", instance="loud", component="secrets"}', values: '1x20'}
      - {series: 'health_check_status{job="llm-config-manager", cluster="c", instance="quiet", component="secrets"}', values: '2x10 1x2 2x10'}
    promql_expr_test:
      - expr: group by (instance) (ALERTS{alertname="MasterKeyMissing", alertstate="firing"})
        eval_time: 7m
        exp_samples: [{labels: '{instance="loud"}', value: 1}]

  - name: CertificateExpiring scales with the lifetime
    interval: 1m
    input_series:
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="fresh", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="fresh", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="renewal-due", instance="1", certificate="node"}', values: '28800x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="renewal-due", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="missed", instance="1", certificate="node"}', values: '18000x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="missed", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="urgent", instance="1", certificate="node"}', values: '7200x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="urgent", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="expired", instance="1", certificate="node"}', values: '-3600x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="expired", instance="1", certificate="node"}', values: '86400x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="year", instance="1", certificate="node"}', values: '2592000x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="year", instance="1", certificate="node"}', values: '31536000x1'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="year-missed", instance="1", certificate="node"}', values: '1728000x1'}
      - {series: 'tls_certificate_lifetime_seconds{job="llm-config-manager", cluster="year-missed", instance="1", certificate="node"}', values: '31536000x1'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="CertificateExpiring", severity="warning", alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{cluster="missed"}', value: 1}
          - {labels: '{cluster="urgent"}', value: 1}
          - {labels: '{cluster="expired"}', value: 1}
          - {labels: '{cluster="year-missed"}', value: 1}
      - expr: group by (cluster) (ALERTS{alertname="CertificateExpiring", severity="critical", alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{cluster="urgent"}', value: 1}
          - {labels: '{cluster="expired"}', value: 1}

  - name: RestartUnsafe
    interval: 1m
    input_series:
      - {series: 'llm_config_restart_problems{job="llm-config-manager", cluster="loud", instance="1"}', values: '1 1 2x4'}
      - {series: 'health_check_status{job="llm-config-manager", cluster="loud", instance="2", component="secrets"}', values: '1x6'}
      - {series: 'llm_config_restart_problems{job="llm-config-manager", cluster="quiet-rotation", instance="1"}', values: '1 1 0x4'}
      - {series: 'llm_config_restart_problems{job="llm-config-manager", cluster="quiet-key", instance="1"}', values: '1x6'}
      - {series: 'health_check_status{job="llm-config-manager", cluster="quiet-key", instance="1", component="secrets"}', values: '1x6'}
      - {series: 'llm_config_restart_problems{job="llm-config-manager", cluster="quiet-expired", instance="1"}', values: '1x6'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="quiet-expired", instance="1", certificate="client"}', values: '1x6'}
      - {series: 'llm_config_restart_problems{job="llm-config-manager", cluster="quiet-peer", instance="1"}', values: '1x6'}
      - {series: 'tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", cluster="quiet-peer", instance="2", certificate="node"}', values: '1x6'}
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertname="RestartUnsafe", severity="warning", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (cluster) (ALERTS{alertname="RestartUnsafe", severity="warning", alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{cluster="loud"}', value: 1}
