# Alerts for the monitoring stack itself.
groups:
  - name: llm_config_monitoring
    rules:
      # Always fires, so that a dead man's switch can detect a Prometheus or Alertmanager outage.
      - alert: Watchdog
        expr: vector(1)
        labels: {severity: none, component: monitoring, product: llm-config-manager}
        annotations:
          summary: "An always-firing alert that verifies the alerting pipeline."
          description: "This alert always fires. Impact: none while it is being delivered. If it stops, Prometheus, Alertmanager or the notification path is broken and no other alerts are delivered either. In that case, check Prometheus first."
          runbook_url: docs/operations/runbooks/alerts.md#watchdog
      # The first clause counts failed requests, because Alertmanager retries for 5 minutes before
      # it counts a notification as failed, and the alert may be gone by then. Permanent errors are
      # not retried during that time, so the second clause covers them. A single failure does not
      # fire. This alert is routed to the pager, chat and email, in case only one of them still
      # works.
      - alert: NotificationsFailing
        expr: |
          sum by (job, integration) (increase(alertmanager_notification_requests_failed_total[2m])) > 0
          or
          sum by (job, integration) (changes(alertmanager_notifications_failed_total[12m])) > 1
        for: 2m
        labels: {severity: critical, component: monitoring, product: llm-config-manager}
        annotations:
          summary: "Alertmanager is failing to send notifications to {{ $labels.integration }}."
          description: "A receiver has been rejecting notifications or not responding for more than 2 minutes. Impact: alerts sent through {{ $labels.integration }} are not delivered. Read the Alertmanager log."
          runbook_url: docs/operations/runbooks/alerts.md#notificationsfailing
      # This alert can only be delivered through a second Alertmanager. Without one, rely on
      # Watchdog and `llm-config ops daily`.
      - alert: AlertsNotSent
        # The metric only exists if Prometheus scrapes itself.
        expr: |
          sum by (job, alertmanager) (increase(prometheus_notifications_errors_total[5m])) > 0
          or
          absent(prometheus_notifications_errors_total)
        for: 5m
        labels: {severity: warning, component: monitoring, product: llm-config-manager}
        annotations:
          summary: "Prometheus cannot {{ with $labels.alertmanager }}reach Alertmanager {{ . }}{{ else }}scrape itself to verify alert delivery{{ end }}."
          description: "Prometheus has failed to send alerts for 5 minutes, or its delivery metrics are missing. Impact: no alerts are delivered unless there is a second Alertmanager. Check that Alertmanager is running."
          runbook_url: docs/operations/runbooks/alerts.md#alertsnotsent
      - alert: RulesFailing
        expr: |
          sum by (job, rule_group) (increase(prometheus_rule_evaluation_failures_total{rule_group=~".*;llm_config_.*"}[5m])) > 0
        for: 5m
        labels: {severity: warning, component: monitoring, product: llm-config-manager}
        annotations:
          summary: "Prometheus is failing to evaluate rules in {{ $labels.rule_group }}."
          description: "Rule evaluations in this group have been failing for 5 minutes. Impact: the affected alerts cannot fire. Read the error on the Prometheus /rules page."
          runbook_url: docs/operations/runbooks/alerts.md#rulesfailing
