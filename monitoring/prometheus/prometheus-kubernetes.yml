# Kubernetes service discovery, for an in-cluster Prometheus without the Prometheus Operator. With
# the operator, use the chart's ServiceMonitor and PrometheusRule instead
# (cluster/kubernetes/monitoring).
#
# The Prometheus service account needs permission to get, list and watch pods in the nodes'
# namespaces, and the chart's NetworkPolicy must allow Prometheus to reach port 9090
# (networkPolicy.scrapers). See prometheus.yml for other discovery methods.
global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 15s
  # See prometheus.yml.
  external_labels:
    environment: production

rule_files:
  - rules/*.yml
  - local/*.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager.monitoring.svc:9093"]

scrape_configs:
  # Rules and dashboards depend on this job name.
  - job_name: llm-config-manager
    sample_limit: 20000
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      # Keep all node pods, including unready ones, and drop Job pods. If you set the chart's
      # `nameOverride`, put that name in the regex.
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_label_app_kubernetes_io_component, __meta_kubernetes_pod_container_port_name]
        regex: llm-config-manager;node;metrics
        action: keep
      # As in the chart's ServiceMonitor, `cluster` is the StatefulSet and `instance` is the pod
      # name.
      - source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_controller_name]
        separator: /
        target_label: cluster
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance

  # Drop metrics that the nodes also export, so that `process_resident_memory_bytes` only refers to
  # nodes.
  - job_name: prometheus
    metric_relabel_configs: &not_of_the_nodes [{source_labels: [__name__], regex: process_.*, action: drop}]
    static_configs:
      - targets: ["localhost:9090"]

  - job_name: alertmanager
    metric_relabel_configs: *not_of_the_nodes
    static_configs:
      - targets: ["alertmanager.monitoring.svc:9093"]
