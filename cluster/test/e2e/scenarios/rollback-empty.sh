# shellcheck shell=bash
# `helm rollback` to the first revision recreates the bootstrap Job, which must not create a new
# cluster on empty volumes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

bootstrap_job=app.kubernetes.io/component=bootstrap

ensure_cluster
change
assert_equal "bootstrap Jobs after an upgrade" "" "$(kube get jobs -l $bootstrap_job -o name)"
# Stop all pods first, so that no new pod starts to join the old cluster. The rollback starts them again.
kube scale statefulset llm-config-manager --replicas 0
kube delete pvc -l $server_pods --timeout 2m
helm rollback llm-config-manager 1 -n "$NAMESPACE"
for ordinal in 0 1 2; do wait_for 90 "pod $ordinal to wait" pod_logged $ordinal "waiting to join"; done
kube wait jobs -l $bootstrap_job --for condition=Complete --timeout 2m
kube logs -l $bootstrap_job | grep "skipping bootstrap"
throughout 15 "no ready pod" no_pod_is_ready
uninstall
delete_namespace
