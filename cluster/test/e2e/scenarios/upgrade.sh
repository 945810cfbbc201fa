# shellcheck shell=bash
# Upgrades from the released chart and image, undoes that with `helm rollback`, and upgrades again. The
# upgraded cluster must replace a lost volume automatically.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

# Usage: keep_identity COMMAND...
# Runs a command that replaces the pods, which must keep their node IDs and the join token.
keep_identity() {
    local ids token
    ids=$(member_ids)
    token=$(join_token)
    "$@" --wait --wait-for-jobs --timeout 10m
    healthy
    assert_equal "node IDs" "$ids" "$(member_ids)"
    assert_equal "join token" "$token" "$(join_token)"
}

create_namespace
helm install llm-config-manager "$LAB/released/cluster/helm/llm-config-manager" -n "$NAMESPACE" --wait --wait-for-jobs \
    --set image.repository=registry.example/llm-config-manager,image.tag=released
wait_for 180 "the release to start" has_voters 3
start_writes

keep_identity change --set image.tag=0.6.0
keep_identity helm rollback llm-config-manager -n "$NAMESPACE"
# The new chart also runs the released image.
keep_identity change
keep_identity change --set image.tag=0.6.0
replace_volume
finish_writes
uninstall
delete_namespace
