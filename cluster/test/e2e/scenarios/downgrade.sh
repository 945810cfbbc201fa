# shellcheck shell=bash
# Upgrades every pod from 0.3.0, undoes that with `helm rollback`, then upgrades again and finalizes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

active_format() { lcm status --output json | jq .upgrade.active_format; }

create_namespace
helm install llm-config-manager "${PREVIOUS_TREE:?}/cluster/helm/llm-config-manager" -n "$NAMESPACE" \
    --set image.repository=registry.example/llm-config-manager,image.tag=previous
wait_for 180 "the previous release to start" has_voters 3
start_writes
upgrade
assert_equal "format after the upgrade" 6 "$(active_format)"

helm rollback llm-config-manager -n "$NAMESPACE" --wait --timeout 10m
healthy
assert_equal "format that the previous release reports" null "$(active_format)"

upgrade
wait_for 30 "finalization" lcm cluster finalize --yes
assert_equal "format after finalization" 7 "$(active_format)"
finish_writes
uninstall
delete_namespace
