# shellcheck shell=bash
# Grows the volumes without restarting a pod. The lab has no resize controller, so this checks only
# the requested sizes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

pod_uids() { kube get pods -l $server_pods -o 'jsonpath={.items[*].metadata.uid}'; }

ensure_cluster
uids=$(pod_uids)
start_writes
guide --cascade=orphan
assert_equal "size of the claims" 200Gi \
    "$(kube get pvc -l $server_pods -o json | jq -r '[.items[].spec.resources.requests.storage] | unique[]')"
assert_equal "size of new claims" 200Gi \
    "$(kube get statefulset llm-config-manager -o 'jsonpath={.spec.volumeClaimTemplates[0].spec.resources.requests.storage}')"
finish_writes
assert_equal "UIDs of the pods" "$uids" "$(pod_uids)"
