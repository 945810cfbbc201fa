# Tests for multi-node edge cases.
rule_files:
  - ../rules/recording.yml
  - ../rules/slo.yml
  - ../rules/alerts.yml
  - ../rules/raft.yml
evaluation_interval: 30s

tests:
  - name: service stays up with one of three nodes down
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="NodeDown", instance="1"}', value: 1}]

  - name: a majority is down
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '1x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="ServiceDown"}
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertname="ServiceDown", alertstate="firing", severity="critical", component="availability", product="llm-config-manager", job="llm-config-manager", cluster="c"}', value: 1}

  # Nodes 3 and 5 were removed but are still targets, and node 6 is not a target yet. Node 4 then
  # fails, leaving three of four voters.
  - name: stale targets are down but the cluster has quorum
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="4"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="5"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="c", instance="1"}', values: '4x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="c", instance="2"}', values: '4x20'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="NodeDown", instance="3"}', value: 1}
          - {labels: '{alertname="NodeDown", instance="4"}', value: 1}
          - {labels: '{alertname="NodeDown", instance="5"}', value: 1}

  - name: all targets disappear
    interval: 30s
    input_series:
      - {series: 'up{job="prometheus", instance="p"}', values: '1x20'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="ServiceDown", job="llm-config-manager"}', value: 1}]

  # On Kubernetes, a pod without an IP is not a scrape target, so its series disappear.
  - name: one of three pods has no IP
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '1x4 _x16'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '3x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '3x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '3x4 _x16'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="NodeDown", cluster="llm-config/llm-config-manager"}', value: 1}]

  - name: two of three pods have no IP
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '1x4 _x16'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '1x4 _x16'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '3x20'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '3x4 _x16'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '3x4 _x16'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="ServiceDown", cluster="llm-config/llm-config-manager"}', value: 1}]

  - name: all pods disappear while another cluster is healthy
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '1x10'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '1x10'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '1x10'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '3x10'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '3x10'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '3x10'}
      - {series: 'up{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '1x160'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '3x160'}
      - {series: 'up{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '1x160'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '3x160'}
      - {series: 'up{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '1x160'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="other/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '3x160'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="ServiceDown", cluster="llm-config/llm-config-manager"}', value: 1}]

  - name: cluster shrinks from five nodes to three
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '1x40'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '1x40'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '1x40'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-3", instance="llm-config-manager-3"}', values: '1x10'}
      - {series: 'up{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-4", instance="llm-config-manager-4"}', values: '1x10'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-0", instance="llm-config-manager-0"}', values: '5x8 3x32'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-1", instance="llm-config-manager-1"}', values: '5x8 3x32'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-2", instance="llm-config-manager-2"}', values: '5x8 3x32'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-3", instance="llm-config-manager-3"}', values: '5x10'}
      - {series: 'llm_config_raft_voters{job="llm-config-manager", cluster="llm-config/llm-config-manager", namespace="llm-config", service="llm-config-manager-headless", endpoint="metrics", container="llm-config-manager", pod="llm-config-manager-4", instance="llm-config-manager-4"}', values: '5x10'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 18m
        exp_samples: []

  - name: running nodes cannot reach each other
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="2"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="QuorumLost"}', value: 1}]

  - name: one alert each for a dead node, a partitioned node, and a broken link
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="dead", instance="1"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="dead", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="dead", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="dead", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="dead", instance="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="dead", instance="1", peer="2"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="dead", instance="1", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="dead", instance="2", peer="1"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="dead", instance="2", peer="3"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="cut", instance="1"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="cut", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="cut", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="cut", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="cut", instance="3"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="cut", instance="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="1", peer="2"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="1", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="2", peer="1"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="2", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="3", peer="1"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="cut", instance="3", peer="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="link", instance="1"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="link", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="link", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="link", instance="2"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="link", instance="3"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="link", instance="3"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="1", peer="2"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="1", peer="3"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="2", peer="1"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="2", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="3", peer="1"}', values: '1x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="link", instance="3", peer="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="apart", instance="1"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="apart", instance="1"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="apart", instance="2"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="apart", instance="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="apart", instance="3"}', values: '1x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="apart", instance="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="1", peer="2"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="1", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="2", peer="1"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="2", peer="3"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="3", peer="1"}', values: '0x20'}
      - {series: 'llm_config_raft_peer_reachable{job="llm-config-manager", cluster="apart", instance="3", peer="2"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (cluster, alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{cluster="dead", alertname="NodeDown", instance="3"}', value: 1}
          - {labels: '{cluster="cut", alertname="NodeHasNoLeader", instance="3"}', value: 1}
          - {labels: '{cluster="link", alertname="NodeDown"}', value: 1}
          - {labels: '{cluster="apart", alertname="QuorumLost"}', value: 1}

  - name: ServiceDown fires first and inhibits QuorumLost
    interval: 30s
    input_series:
      - {series: 'up{job="llm-config-manager", cluster="c", instance="1"}', values: '1x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="2"}', values: '0x20'}
      - {series: 'up{job="llm-config-manager", cluster="c", instance="3"}', values: '0x20'}
      - {series: 'llm_config_raft_has_quorum{job="llm-config-manager", cluster="c", instance="1"}', values: '0x20'}
      - {series: 'llm_config_raft_has_leader{job="llm-config-manager", cluster="c", instance="1"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 1m30s
        exp_samples: [{labels: '{alertname="ServiceDown"}', value: 1}]

  - name: a few failures at low traffic
    interval: 30s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="few", operation="get"}', values: '0+0.5x60'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="few", operation="get", code="NO_LEADER"}', values: '0x20 1x1 2x40'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="few", route="/api/v1/configs/{ns}/{key}", status="200"}', values: '0+0.5x60'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="few", route="/api/v1/configs/{ns}/{key}", status="503"}', values: '0x20 1x1 2x40'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", severity!="info", cluster!=""})
        eval_time: 13m
        exp_samples: []

  - name: client errors do not count as failures
    interval: 30s
    input_series:
      - {series: 'config_operations_total{job="llm-config-manager", cluster="quiet", operation="get"}', values: '0+100x40'}
      - {series: 'config_refusals_total{job="llm-config-manager", cluster="quiet", operation="get", code="NOT_FOUND"}', values: '0+50x40'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="quiet", operation="get", code="INTERNAL"}', values: '0x40'}
      - {series: 'config_operations_total{job="llm-config-manager", cluster="loud", operation="get"}', values: '0+100x40'}
      - {series: 'config_errors_total{job="llm-config-manager", cluster="loud", operation="get", code="NO_LEADER"}', values: '0+20x40'}
    promql_expr_test:
      - expr: job:error_rate:5m
        eval_time: 15m
        exp_samples:
          - {labels: 'job:error_rate:5m{job="llm-config-manager", cluster="quiet"}', value: 0}
          - {labels: 'job:error_rate:5m{job="llm-config-manager", cluster="loud"}', value: 0.2}
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing", alertname="HighErrorRate"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="HighErrorRate", cluster="loud"}', value: 1}]

  - name: success rate is 0 when every response is a 5xx, and absent without traffic
    interval: 30s
    input_series:
      - {series: 'http_requests_total{job="llm-config-manager", cluster="broken", status="503"}', values: '0+10x40'}
      - {series: 'http_requests_total{job="llm-config-manager", cluster="idle", status="200"}', values: '7x40'}
    promql_expr_test:
      - expr: job:http_success_rate:5m
        eval_time: 15m
        exp_samples: [{labels: 'job:http_success_rate:5m{job="llm-config-manager", cluster="broken"}', value: 0}]

  - name: one slow node does not determine service latency
    interval: 30s
    input_series:
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.1"}', values: '0+97x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="0.2"}', values: '0+97x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="1", protocol="http", le="+Inf"}', values: '0+97x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", protocol="http", le="0.1"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", protocol="http", le="0.2"}', values: '0x60'}
      - {series: 'llm_config_request_duration_seconds_bucket{job="llm-config-manager", cluster="c", instance="2", protocol="http", le="+Inf"}', values: '0+3x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname="HighLatency"})
        eval_time: 25m
        exp_samples: []

  - name: node does not alert when it rejects writes because a peer is full
    interval: 30s
    input_series:
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="c", instance="1", cause="disk"}', values: '0x4 1x20'}
      - {series: 'llm_config_storage_full{job="llm-config-manager", cluster="c", instance="2", cause="peer"}', values: '0x4 1x20'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", severity="critical", alertname!="ServiceDown"})
        eval_time: 8m
        exp_samples: [{labels: '{alertname="StorageFailure", instance="1"}', value: 1}]
