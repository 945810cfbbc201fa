# Alerts for authentication, authorization, secrets and certificates.
groups:
  - name: llm_config_access
    rules:
      # Count only invalid tokens. A missing token indicates a misconfigured application, not a
      # brute-force attempt.
      - alert: AuthenticationFailures
        expr: |
          sum by (job, cluster) (increase(auth_failures_total{job="llm-config-manager", reason!="missing"}[5m])) > 10
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "More than 10 authentication failures in 5 minutes in cluster {{ $labels.cluster }}."
          description: "{{ $value | humanize }} requests had an invalid token. Impact: other clients are unaffected; addresses with repeated failures are banned. Check auth_failures_total by reason."
          runbook_url: docs/operations/runbooks/alerts.md#authenticationfailures
      - alert: TokensExpireSoon
        expr: max by (job, cluster) (llm_config_tokens_expiring{job="llm-config-manager"}) > 0
        for: 5m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "Tokens in cluster {{ $labels.cluster }} expire within 7 days."
          description: "{{ $value | humanize }} tokens expire in less than 7 days, excluding tokens with a lifetime under two weeks. Impact: none yet, but requests with these tokens will be rejected once they expire. Run `llm-config token list`."
          runbook_url: docs/operations/runbooks/alerts.md#tokensexpiresoon
      - alert: MasterKeyMissing
        expr: health_check_status{job="llm-config-manager", component="secrets"} < 2
        for: 2m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} in cluster {{ $labels.cluster }} is missing a master key."
          description: "Some secrets require a master key that this node does not have, or only has in memory. Impact: the node cannot read or write these secrets, now or after a restart. If no node has the key, they are unrecoverable. Read the `secrets` component of the node's /health, and don't stop any node yet."
          runbook_url: docs/operations/runbooks/alerts.md#masterkeymissing
      # Require a minimum count, so that a few denials after an idle hour do not count as a spike.
      - alert: PermissionDenialSpike
        expr: |
          sum by (job, cluster) (increase(rbac_permission_denials_total{job="llm-config-manager"}[5m])) > 20
          and
          sum by (job, cluster) (rate(rbac_permission_denials_total{job="llm-config-manager"}[5m]))
          > 3 * sum by (job, cluster) (rate(rbac_permission_denials_total{job="llm-config-manager"}[1h] offset 5m))
        for: 5m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "Spike in permission denials in cluster {{ $labels.cluster }}."
          description: "{{ $value | humanize }} requests were denied in the last 5 minutes, more than three times the previous hour's rate. Impact: the affected clients are failing. Run `llm-config audit list --type access.denied`."
          runbook_url: docs/operations/runbooks/alerts.md#permissiondenialspike
      # Skip a cluster's first hour, when there is no baseline to compare against.
      - alert: UnusualSecretAccess
        expr: |
          sum by (job, cluster) (increase(secret_access_total{job="llm-config-manager", operation="reveal"}[5m])) > 20
          and
          sum by (job, cluster) (rate(secret_access_total{job="llm-config-manager", operation="reveal"}[5m]))
          > 3 * sum by (job, cluster) (rate(secret_access_total{job="llm-config-manager", operation="reveal"}[1h] offset 5m))
          and
          sum by (job, cluster) (secret_access_total{job="llm-config-manager", operation="reveal"} offset 1h) >= 0
        for: 5m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "Unusually high rate of secret reads in cluster {{ $labels.cluster }}."
          description: "{{ $value | humanize }} secrets were revealed in the last 5 minutes, more than three times the previous hour's rate. Impact: unless a deployment is in progress, the secrets may be compromised. Run `llm-config audit list --type secret.reveal`."
          runbook_url: docs/operations/runbooks/alerts.md#unusualsecretaccess
      - alert: AuditRecordsDropped
        expr: increase(audit_dropped_total{job="llm-config-manager"}[15m]) > 0
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} failed to write audit records."
          description: "{{ $value | humanize }} records of denied requests were dropped from the audit log. Impact: these denials cannot be traced. Changes are unaffected, because their audit records are committed with them. Notify your security team."
          runbook_url: docs/operations/runbooks/alerts.md#auditrecordsdropped
      # A log at its size limit stays up to one record below that limit.
      - alert: AuditLogFull
        expr: |
          min by (job, cluster) (
            audit_oldest_record_age_seconds{job="llm-config-manager"} < 0.95 * audit_retention_seconds{job="llm-config-manager"}
            and
            audit_size_bytes{job="llm-config-manager"} > 0.95 * audit_capacity_bytes{job="llm-config-manager"}
          )
        for: 5m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "The audit log of cluster {{ $labels.cluster }} is above 95% of its size limit."
          description: "The oldest audit record is only {{ $value | humanizeDuration }} old. Impact: at the size limit, records are deleted before their retention period ends. Export the audit log."
          runbook_url: docs/operations/runbooks/alerts.md#auditlogfull
      # A failing issuer is retried at least 60 times in 15 minutes. The last condition detects it
      # while other issuers succeed.
      - alert: IssuerKeysNotRefreshed
        expr: |
          increase(jwt_keys_refresh_total{job="llm-config-manager", result="failed"}[15m]) > 0
          unless on (job, cluster, instance)
          increase(jwt_keys_refresh_total{job="llm-config-manager", result="ok"}[15m]) > 0
          or increase(jwt_keys_refresh_total{job="llm-config-manager", result="failed"}[15m]) > 45
        for: 15m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} cannot refresh the token issuer's keys."
          description: "All key refreshes for an issuer have failed for at least 15 minutes. Impact: the issuer's tokens will be rejected once it rotates its keys. Check that the node can reach the key URL."
          runbook_url: docs/operations/runbooks/alerts.md#issuerkeysnotrefreshed

  - name: llm_config_certificates
    rules:
      # A short-lived certificate is always close to expiry, so the thresholds are capped at a fraction
      # of its lifetime. cert-manager renews with a third left.
      - alert: CertificateExpiring
        expr: |
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time() < 21 * 86400
          unless
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time()
          >= tls_certificate_lifetime_seconds{job="llm-config-manager"} / 4
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.instance }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}."
          description: "{{ if lt $value 0.0 }}The certificate has expired.{{ else }}The certificate expires in {{ $value | humanizeDuration }}.{{ end }} Impact: once it expires, clients or peers cannot connect to this node. Check the renewal job."
          runbook_url: docs/operations/runbooks/alerts.md#certificateexpiring
      - alert: CertificateExpiring
        expr: |
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time() < 3 * 86400
          unless
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time()
          >= tls_certificate_lifetime_seconds{job="llm-config-manager"} / 10
        labels: {severity: critical, component: security, product: llm-config-manager}
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.instance }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}."
          description: "{{ if lt $value 0.0 }}The certificate has expired.{{ else }}The certificate expires in {{ $value | humanizeDuration }}.{{ end }} Impact: once it expires, clients (for the client certificate) or peers (for the node certificate) cannot connect to this node. If all node certificates expire together, the cluster becomes unavailable. Check the renewal job."
          runbook_url: docs/operations/runbooks/alerts.md#certificateexpiring
      # The delay allows for a rotation that replaces files one at a time. MasterKeyMissing and
      # CertificateExpiring already cover their causes. An expired node certificate also breaks the
      # other nodes' new connections.
      # The second part covers a low failure tolerance whose cause has no alert of its own, such as a
      # flapping voter.
      - alert: RestartUnsafe
        expr: |
          llm_config_restart_problems{job="llm-config-manager"} > 0
          unless on (job, cluster, instance)
          health_check_status{job="llm-config-manager", component="secrets"} < 2
          unless on (job, cluster, instance)
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} < time()
          unless on (job, cluster)
          tls_certificate_expiry_timestamp_seconds{job="llm-config-manager", certificate="node"} < time()
          or
          max by (job, cluster) (
            llm_config_raft_failure_tolerance{job="llm-config-manager"}
            < floor((llm_config_raft_voters{job="llm-config-manager"} - 1) / 2)
            and llm_config_raft_is_leader{job="llm-config-manager"} == 1
          )
          unless on (job, cluster)
          (
            ALERTS{alertname=~"DiskNotAnswering|NodeDown|NodeStatesDiffer|NodeWaiting|QuorumLost|ServiceDown|StorageFailure", alertstate="firing"}
            or ALERTS{alertname="ReplicationLag"}
            or llm_config_restart_problems{job="llm-config-manager"} > 0
            or llm_config_raft_behind_seconds{job="llm-config-manager"} > 60
            or max_over_time(llm_config_raft_has_leader{job="llm-config-manager"}[1m]) == 0
          )
        for: 5m
        labels: {severity: warning, component: availability, product: llm-config-manager}
        annotations:
          summary: "{{ if $labels.instance }}{{ $labels.instance }} in cluster {{ $labels.cluster }} would not survive a restart{{ else }}Cluster {{ $labels.cluster }} tolerates fewer failures than its voters should allow{{ end }}."
          description: "A file that the node needs at startup is missing or invalid, new connections to a peer fail, or a voter keeps failing. Impact: none yet, but a restart or leader change could cause an outage. Run `llm-config status` for the reasons, and don't restart any node."
          runbook_url: docs/operations/runbooks/alerts.md#restartunsafe
