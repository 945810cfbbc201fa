# Alert routing for Alertmanager 0.25 and later. This file is valid as is, but sends no
# notifications; alerts only appear in the Alertmanager UI. Keys and addresses don't belong in the
# repository, so configure.sh adds notification channels to the receivers from a directory of files.
# compose.yaml runs it before starting Alertmanager.
#
#   pager        critical alerts, sent immediately and repeated every 30 minutes
#   team         critical alerts and warnings, for the team chat
#   mail         warnings, by email
#   log          all informational alerts, for later review
#   quiet-hours  informational alerts, during business hours only
#   watchdog     the always-firing alert, for a dead man's switch
#
# Alertmanager repeats a notification at the first group_interval after repeat_interval has elapsed,
# so repeat_interval is set slightly below the intended period.
route:
  receiver: team
  group_by: [alertname, environment, cluster]
  group_wait: 10s
  group_interval: 5m
  repeat_interval: 4h
  routes:
    - matchers: ['alertname = "Watchdog"']
      receiver: watchdog
      group_wait: 0s
      group_interval: 1m
      repeat_interval: 4m30s
    # Notify every channel, since one of them is broken.
    - matchers: ['alertname = "NotificationsFailing"']
      receiver: mail
      continue: true
    - matchers: ['severity = "critical"']
      receiver: pager
      repeat_interval: 29m
      continue: true
    - matchers: ['severity = "critical"']
      receiver: team
    - matchers: ['severity = "warning"']
      receiver: team
      repeat_interval: 12h
      continue: true
    - matchers: ['severity = "warning"']
      receiver: mail
      repeat_interval: 12h
    - matchers: ['severity = "info"']
      receiver: log
      repeat_interval: 12h
      continue: true
    - matchers: ['severity = "info"']
      receiver: quiet-hours
      repeat_interval: 12h
      active_time_intervals: [weekdays-business-hours]

# Times are in UTC. Muted alerts are sent at the start of business hours if they are still firing.
time_intervals:
  - name: weekdays-business-hours
    time_intervals:
      - weekdays: ['monday:friday']
        times: [{start_time: '09:00', end_time: '17:00'}]

# Only per-node alerts have an `instance` label, so a down node never inhibits another node's alerts
# or the cluster's. Alerts that may be the root cause of an outage or need immediate attention are
# exempt: StorageFailure, OutOfMemory, DiskNotAnswering, DatabaseErrors, NodeStatesDiffer,
# CertificateExpiring, MultipleLeaders, AuditRecordsDropped, NodeWaiting, CPUStarvation and Watchdog.
# Sources match on the `product` label, so another product's ServiceDown has no effect.
inhibit_rules:
  # When the service is down, page once instead of once per symptom.
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "ServiceDown"']
    target_matchers: ['alertname !~ "ServiceDown|StorageFailure|OutOfMemory|DiskNotAnswering|DatabaseErrors|NodeStatesDiffer|CertificateExpiring|MultipleLeaders|AuditRecordsDropped|NodeWaiting|CPUStarvation|Watchdog"']
    equal: [job, cluster]
  # The nodes are up but can't commit. NodeDown is not inhibited because it may be the cause.
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "QuorumLost"']
    target_matchers: ['alertname !~ "ServiceDown|QuorumLost|NodeDown|StorageFailure|OutOfMemory|DiskNotAnswering|DatabaseErrors|NodeStatesDiffer|CertificateExpiring|MultipleLeaders|AuditRecordsDropped|NodeWaiting|CPUStarvation|Watchdog"']
    equal: [job, cluster]
  # A down node inhibits its other alerts. `instance` must be set, because Alertmanager treats two
  # missing labels as equal.
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "NodeDown"', 'instance != ""']
    target_matchers: ['alertname !~ "NodeDown|StorageFailure|OutOfMemory|DiskNotAnswering|DatabaseErrors|NodeStatesDiffer|CertificateExpiring|MultipleLeaders|AuditRecordsDropped|NodeWaiting|CPUStarvation|Watchdog"']
    equal: [job, cluster, instance]
  # CPU starvation makes a node's disk look slow. It also delays the other nodes' RPCs and commits,
  # so the second rule applies to the whole cluster.
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "CPUStarvation"']
    target_matchers: ['alertname = "LogFsyncSlow"']
    equal: [job, cluster, instance]
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "CPUStarvation"']
    target_matchers: ['alertname =~ "PeerCommunicationSlow|CommitSlow"']
    equal: [job, cluster]
  # A higher severity inhibits the lower severities of the same alert, certificate and protocol.
  - source_matchers: ['product = "llm-config-manager"', 'severity = "critical"']
    target_matchers: ['severity =~ "warning|info"']
    equal: [alertname, job, cluster, instance, certificate, protocol, group]
  - source_matchers: ['product = "llm-config-manager"', 'severity = "warning"']
    target_matchers: ['severity = "info"']
    equal: [alertname, job, cluster, instance, certificate, protocol, group]
  # When two alerts describe the same problem, only send the more severe one.
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "HighErrorRate"']
    target_matchers: ['alertname =~ "ElevatedErrorRate|LowSuccessRate"']
    equal: [job, cluster]
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "ErrorBudgetBurnFast"']
    target_matchers: ['alertname = "ErrorBudgetBurnSlow"']
    equal: [job, cluster, slo]
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "OutOfMemory"']
    target_matchers: ['alertname = "HighMemory"']
    equal: [job, cluster, instance]
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "StorageFailure"']
    target_matchers: ['alertname =~ "StorageNearCapacity|DiskWillFill"']
    equal: [job, cluster, instance]
  - source_matchers: ['product = "llm-config-manager"', 'alertname = "StorageNearCapacity"', 'severity = "critical"']
    target_matchers: ['alertname = "DiskWillFill"']
    equal: [job, cluster, instance]
  - source_matchers: ['product = "llm-config-manager"', 'alertname =~ "NodeStatesDiffer|StorageFailure"']
    target_matchers: ['alertname = "StateComparisonOverdue"']
    equal: [job, cluster]
  # Report why uploads have stopped, instead of the lag that follows.
  - source_matchers: ['product = "llm-config-manager"', 'alertname =~ "OffSiteBackupFailing|OffSiteBackupNeedsConsent"']
    target_matchers: ['alertname = "OffSiteBackupBehind"']
    equal: [job, cluster]

receivers:
  - name: pager
  - name: team
  - name: mail
  - name: log
  - name: quiet-hours
  - name: watchdog
