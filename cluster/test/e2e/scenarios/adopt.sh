# shellcheck shell=bash
# Enables the Role on a cluster that was created by hand. The Job must keep that cluster and record it.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

create_namespace
helm install llm-config-manager cluster/helm/llm-config-manager -n "$NAMESPACE" \
    --set image.repository=registry.example/llm-config-manager,rbac.create=false
wait_for 180 "the cluster to be created" kube exec llm-config-manager-0 -- llm-config-manager bootstrap
wait_for 120 "three healthy voters" has_voters 3
start_writes
change --set rbac.create=true --wait --wait-for-jobs --timeout 10m
healthy
assert_equal record '{"restored-from":""}' "$(kube get configmap llm-config-manager-cluster -o 'jsonpath={.data}')"
finish_writes
uninstall
delete_namespace
