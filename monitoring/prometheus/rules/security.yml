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
          description: "{{ $value | humanize }} requests had an invalid token. Impact: other clients are unaffected; addresses with repeated failures are banned. Causes: an expired or revoked token, a misconfigured deployment, or a brute-force attempt. Check: auth_failures_total by reason, ban_expiry_timestamp_seconds, and the audit log. Fix: issue the application a new token with `llm-config token create`. Attacking addresses are banned automatically, but should also be blocked at the firewall. Escalate: to the security team if the addresses are unfamiliar or many tokens are being tried."
          runbook_url: docs/operations/runbooks/alerts.md#authenticationfailures
      - alert: TokensExpireSoon
        expr: max by (job, cluster) (llm_config_tokens_expiring{job="llm-config-manager"}) > 0
        for: 5m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "Tokens in cluster {{ $labels.cluster }} expire within 7 days."
          description: "{{ $value | humanize }} tokens expire in less than 7 days, excluding tokens with a lifetime under two weeks. Impact: none yet, but requests with these tokens will be rejected once they expire. Causes: the tokens have not been rotated. Check: the EXPIRES column of `llm-config token list`. Fix: create a token with the same roles using `llm-config token create`, deploy it to the application, then revoke the old token. Escalate: to the application's owners one day before expiry."
          runbook_url: docs/operations/runbooks/alerts.md#tokensexpiresoon
      - alert: MasterKeyMissing
        expr: health_check_status{job="llm-config-manager", component="secrets"} < 2
        for: 2m
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} in cluster {{ $labels.cluster }} is missing a master key."
          description: "Some secrets require a master key that this node does not have. Impact: the node cannot read or write these secrets. If no node has the key, they are unrecoverable. Causes: the node's --master-key-file differs from that of its peers, or a key was removed too early. Check: the `secrets` component of the node's /health, and `llm-config keys list`. Fix: copy the key file from another node and restart this node before changing any other node. Escalate: immediately if no node has the key. Do not stop any node that can still serve secrets."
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
          description: "{{ $value | humanize }} requests were denied in the last 5 minutes, more than three times the previous hour's rate. Impact: the affected clients are failing. Causes: a modified role, a new client with the wrong role, or an attacker probing for access. Check: audit records of type access.denied. Fix: correct the role with `llm-config role put`, or issue the application the correct token. Revoke a compromised token with `llm-config token revoke ID`. Escalate: to the security team if the client's owner cannot explain the requests."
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
          description: "{{ $value | humanize }} secrets were revealed in the last 5 minutes, more than three times the previous hour's rate. Impact: unless a deployment is in progress, the secrets may be compromised. Causes: many clients starting at the same time, or a stolen token. Check: the audit records for secrets, by principal. Fix: if the access is unexpected, revoke the token, run `llm-config keys rotate data`, and rotate the affected secrets with their providers. Escalate: to the security team immediately, unless a deployment explains the reads."
          runbook_url: docs/operations/runbooks/alerts.md#unusualsecretaccess
      - alert: AuditRecordsDropped
        expr: increase(audit_dropped_total{job="llm-config-manager"}[15m]) > 0
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} failed to write audit records."
          description: "{{ $value | humanize }} records of denied requests were dropped from the audit log. Impact: these denials cannot be traced. Changes are unaffected, because their audit records are committed with them. Causes: no leader, full storage, or a flood of denied requests. Check: auth_failures_total, rbac_permission_denials_total, and the node's logs. Fix: see QuorumLost, StorageFailure or AuthenticationFailures. Save the values of both metrics, as they are the only remaining evidence of the dropped records. Escalate: always notify the security team about the gap in the audit log."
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
          description: "The oldest audit record is only {{ $value | humanizeDuration }} old. Impact: at the size limit, records are deleted before their retention period ends. Causes: a client writing in a loop, or a limit that the leader lowered because the storage quota was reached. Check: `llm-config audit retention` and audit_events_total. Fix: export the audit log, then raise --max-bytes or lower --max-age. Escalate: to the security team if the deleted records were never exported."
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
          description: "All key refreshes for an issuer have failed for at least 15 minutes. Impact: the issuer's tokens will be rejected once it rotates its keys. Causes: the issuer is down or unreachable, or --jwt-keys is incorrect. Check: the node's logs, and whether the key URL is reachable from the node. Fix: restore access to the issuer or correct --jwt-keys. As a workaround, point the flag at a local copy of the key set. Escalate: to the issuer's owners, immediately if tokens are being rejected."
          runbook_url: docs/operations/runbooks/alerts.md#issuerkeysnotrefreshed

  - name: llm_config_certificates
    rules:
      - alert: CertificateExpiring
        expr: tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time() < 21 * 86400
        labels: {severity: warning, component: security, product: llm-config-manager}
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.instance }} {{ if lt $value 0.0 }}has expired{{ else }}expires within 21 days{{ end }}."
          description: "{{ if lt $value 0.0 }}The certificate has expired.{{ else }}The certificate expires in {{ $value | humanizeDuration }}.{{ end }} Impact: once it expires, clients or peers cannot connect to this node. Causes: renewal did not run, or the node cannot load the renewed files. Check: the renewal job, tls_reloads_total by result, and the node's logs. Fix: overwrite the certificate files with renewed ones. The node reloads them within seconds. Escalate: three days before expiry, or if certificates on several nodes expire at the same time."
          runbook_url: docs/operations/runbooks/alerts.md#certificateexpiring
      - alert: CertificateExpiring
        expr: tls_certificate_expiry_timestamp_seconds{job="llm-config-manager"} - time() < 3 * 86400
        labels: {severity: critical, component: security, product: llm-config-manager}
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.instance }} {{ if lt $value 0.0 }}has expired{{ else }}expires within 3 days{{ end }}."
          description: "{{ if lt $value 0.0 }}The certificate has expired.{{ else }}The certificate expires in {{ $value | humanizeDuration }}.{{ end }} Impact: once it expires, clients (for the client certificate) or peers (for the node certificate) cannot connect to this node. If all node certificates expire together, the cluster becomes unavailable. Causes: renewal did not run, or the node cannot load the renewed files. Check: the renewal job, tls_reloads_total by result, and the node's logs. Fix: overwrite the certificate files with renewed ones now. The node reloads them within seconds. Escalate: immediately."
          runbook_url: docs/operations/runbooks/alerts.md#certificateexpiring
