# shellcheck shell=bash
# Scales from 3 to 5 to 3 to 5 pods, then rolls back to 3. The voters must follow the pods, and the
# first three pods must not restart.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

pod_uids() { kube get pod llm-config-manager-{0,1,2} -o 'jsonpath={.items[*].metadata.uid}'; }

# Usage: step DESCRIPTION VOTERS COMMAND...
step() {
    local started=$SECONDS
    "${@:3}"
    wait_for 120 "$2 healthy voters" has_voters "$2"
    result "$1 in $((SECONDS - started)) s: nodes $(member_ids)"
}

roll_back() {
    helm rollback llm-config-manager -n "$NAMESPACE"
    healthy
}

ensure_cluster
uids=$(pod_uids)
start_writes
step "3 to 5" 5 guide replicas=5
step "5 to 3" 3 guide replicas=5 s/replicas=5/replicas=3/
step "3 to 5" 5 guide replicas=5
step "rollback to 3" 3 roll_back
finish_writes
assert_equal "UIDs of the first three pods" "$uids" "$(pod_uids)"
