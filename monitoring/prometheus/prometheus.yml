# File-based service discovery, used by compose.yaml. Targets are listed in targets/*.yml,
# which Prometheus reloads automatically. The alternatives are prometheus-static.yml (static
# targets) and prometheus-kubernetes.yml (Kubernetes service discovery). Load only one of the three;
# they differ only in how they discover nodes.
global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 15s
  # Added to every alert sent to Alertmanager. As a target label, it would override the
  # `environment` label that some metrics already have.
  external_labels:
    environment: production

rule_files:
  - rules/*.yml
  # Custom rules, such as the output of `llm-config baseline record --rules`. The directory is
  # optional.
  - local/*.yml

alerting:
  alertmanagers:
    # This hostname only resolves under Compose. Otherwise, set your Alertmanager's address here and
    # on the last line, or all alerts are lost and AlertsNotSent is only visible in the Prometheus
    # UI.
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  # Rules and dashboards depend on this job name.
  - job_name: llm-config-manager
    # A node exports a few hundred series. The limit keeps a misbehaving node from filling the disk.
    sample_limit: 20000
    file_sd_configs:
      - files: ["targets/*.yml"]

  # Drop metrics that the nodes also export, so that `process_resident_memory_bytes` only refers to
  # nodes. The address must match --web.listen-address. AlertsNotSent and RulesFailing depend on
  # this job.
  - job_name: prometheus
    metric_relabel_configs: &not_of_the_nodes [{source_labels: [__name__], regex: process_.*, action: drop}]
    static_configs:
      - targets: ["localhost:9090"]

  - job_name: alertmanager
    metric_relabel_configs: *not_of_the_nodes
    static_configs:
      - targets: ["alertmanager:9093"]
