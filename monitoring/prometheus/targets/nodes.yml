# Targets for compose.yaml. For other deployments, list one HOST:9090 per node and set the
# `cluster` label, which rules use to distinguish clusters. The Alertmanager address is configured
# in prometheus.yml.
- labels:
    cluster: compose
  targets:
    - llm-config-manager:9090
    - llm-config-manager-2:9090
    - llm-config-manager-3:9090
