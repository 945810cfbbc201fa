# Alerts for restarts, overload, client status, rollouts, proposal notifications and version skew.
groups:
  - name: llm_config_service
    rules:
      # Also catches nodes that flap too quickly to trigger NodeDown.
      - alert: NodeRestarting
        expr: |
          changes(process_start_time_seconds{job="llm-config-manager"}[15m]) > 2
          or
          changes(up{job="llm-config-manager"}[15m]) > 5
        labels: {severity: warning, component: availability, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} is restarting or flapping."
          description: "The node has restarted or changed between up and down {{ $value | humanize }} times in the last 15 minutes. Impact: reduced fault tolerance and possible leader changes. Check the exit code and the last log lines before each restart."
          runbook_url: docs/operations/runbooks/alerts.md#noderestarting
      - alert: Overloaded
        expr: |
          sum by (job, cluster, instance, bound) (rate(llm_config_overloaded_total{job="llm-config-manager"}[5m])) > 1
          or
          llm_config_connections{job="llm-config-manager"} > 0.80 * (llm_config_connections_max{job="llm-config-manager"} > 0)
          or
          label_replace(
            llm_config_watchers{job="llm-config-manager"} > 0.80 * (llm_config_watchers_max{job="llm-config-manager"} > 0),
            "bound", "watches", "", ""
          )
        for: 5m
        labels: {severity: warning, component: requests, product: llm-config-manager}
        annotations:
          summary: "{{ $labels.instance }} has too many {{ or $labels.bound (printf \"%s connections\" $labels.listener) }}."
          description: "The node is rejecting {{ $value | humanize }} requests per second because a limit was reached, or is above 80% of its connection or watch limit. Impact: affected clients receive OVERLOADED and must retry, or have to wait for a connection. Check llm_config_overloaded_total by bound."
          runbook_url: docs/operations/runbooks/alerts.md#overloaded
      # Sum across nodes, because clients can move between them. Client names are not exported
      # because /metrics is unauthenticated. Subtract the clients in development and staging.
      - alert: ClientsRefuse
        expr: sum by (job, cluster) (llm_config_clients{job="llm-config-manager", state="refused"} or -llm_config_clients_preproduction{job="llm-config-manager", problem="refused"}) > 0
        for: 5m
        labels: {severity: warning, component: clients, product: llm-config-manager}
        annotations:
          summary: "Clients of cluster {{ $labels.cluster }} are rejecting their configuration."
          description: "{{ $value }} client(s) rejected the latest configuration. Impact: these clients keep using stale values, apply no further changes, and may fail on their next restart. Run `llm-config clients --state refused`, and don't restart the clients."
          runbook_url: docs/operations/runbooks/alerts.md#clientsrefuse
      # A client is normally behind for a few seconds after a write, and for a minute after a crash.
      - alert: ClientsBehind
        expr: sum by (job, cluster) (llm_config_clients{job="llm-config-manager", state="behind"} or -llm_config_clients_preproduction{job="llm-config-manager", problem="behind"}) > 0
        for: 10m
        labels: {severity: warning, component: clients, product: llm-config-manager}
        annotations:
          summary: "Clients of cluster {{ $labels.cluster }} are not applying changes."
          description: "For 10 minutes, clients have been missing a change or overdue with their reports; {{ $value }} client(s) are affected now. Impact: these clients use stale values. Run `llm-config clients --state behind`."
          runbook_url: docs/operations/runbooks/alerts.md#clientsbehind
      # A node lists a client for two minutes after its last request, so a single request doesn't fire.
      - alert: ClientsLockedOut
        expr: sum by (job, cluster, token, reason) (llm_config_clients_locked_out{job="llm-config-manager"}) > 0
        for: 5m
        labels: {severity: warning, component: clients, product: llm-config-manager}
        annotations:
          summary: "Applications of cluster {{ $labels.cluster }} still use the {{ $labels.reason }} token {{ $labels.token }}."
          description: "Impact: these applications keep their old values and provider keys, and may fail on their next restart. Run `llm-config clients` for their names, and don't revoke a provider key that they use."
          runbook_url: docs/operations/runbooks/alerts.md#clientslockedout
      # A failure is counted for five minutes, so the delay must be shorter to catch a nightly job.
      - alert: PromptRenderFailures
        expr: sum by (job, cluster) (llm_config_clients_failing_to_render{job="llm-config-manager"} or -llm_config_clients_preproduction{job="llm-config-manager", problem="failing_to_render"}) > 0
        for: 1m
        labels: {severity: warning, component: clients, product: llm-config-manager}
        annotations:
          summary: "Applications of cluster {{ $labels.cluster }} fail to render a prompt."
          description: "{{ $value }} client(s) failed to render a stable prompt in the last 5 minutes. Impact: the requests that use this prompt fail, or use its previous version until the application restarts. Run `llm-config clients` for the prompt and the missing variable."
          runbook_url: docs/operations/runbooks/alerts.md#promptrenderfailures
      # Informational, because a pause can be deliberate and ClientsRefuse covers a rejected candidate.
      # Only the leader reports rollouts, so look back across an election.
      - alert: RolloutPaused
        expr: max by (job, cluster) (max_over_time(llm_config_rollouts{job="llm-config-manager", state="paused"}[1m])) > 0
        for: 15m
        labels: {severity: info, component: configuration, product: llm-config-manager}
        annotations:
          summary: "A rollout in cluster {{ $labels.cluster }} is paused."
          description: "{{ $value }} rollout(s) are paused. Impact: users who have the candidate keep it, and the rollout does not advance. Run `llm-config rollout list` for the reason."
          runbook_url: docs/operations/runbooks/alerts.md#rolloutpaused
      # Fires if no attempt succeeds, or if a notification was dropped.
      - alert: ProposalNotificationsFailing
        expr: |
          sum by (job, cluster) (increase(webhook_notifications_total{job="llm-config-manager", result="failed"}[5m])) > 0
          unless
          sum by (job, cluster) (increase(webhook_notifications_total{job="llm-config-manager", result="delivered"}[5m])) > 0
          or
          sum by (job, cluster) (increase(webhook_notifications_total{job="llm-config-manager", result="dropped"}[30m])) > 0
        for: 10m
        labels: {severity: warning, component: configuration, product: llm-config-manager}
        annotations:
          summary: "Cluster {{ $labels.cluster }} is failing to send proposal notifications."
          description: "The webhook has been failing for 10 minutes, or a notification was dropped. Impact: reviewers are not notified of pending proposals. Notifications are dropped after an hour. Search the leader's log for `failed to send a webhook notification`."
          runbook_url: docs/operations/runbooks/alerts.md#proposalnotificationsfailing
      - alert: VersionSkew
        expr: count by (job, cluster) (count by (job, cluster, version) (llm_config_build_info{job="llm-config-manager"})) > 1
        for: 1h
        labels: {severity: warning, component: deployment, product: llm-config-manager}
        annotations:
          summary: "Nodes in cluster {{ $labels.cluster }} are running {{ $value }} different versions."
          description: "The nodes have been running different versions for an hour. Impact: features of the newer version are unavailable until every node is upgraded. Run `llm-config cluster list` to find the remaining nodes."
          runbook_url: docs/operations/runbooks/alerts.md#versionskew
