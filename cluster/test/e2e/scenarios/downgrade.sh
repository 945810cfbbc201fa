# shellcheck shell=bash
# Upgrades every pod from 0.3.0, undoes that with `helm rollback`, then upgrades again and finalizes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_release 0.3.0
token=$(join_token)
start_writes
upgrade
assert_equal "join token after the upgrade" "$token" "$(join_token)"
kube get configmap llm-config-manager-cluster
assert_equal "format after the upgrade" 6 "$(active_format)"

helm rollback llm-config-manager -n "$NAMESPACE" --wait --timeout 10m
healthy
assert_equal "format that the previous release reports" null "$(active_format)"

# The new chart also runs the previous image.
change --wait --wait-for-jobs --timeout 10m
upgrade
wait_for 30 "finalization" lcm cluster finalize --yes
assert_equal "format after finalization" "$(supported_format)" "$(active_format)"
replace_volume
finish_writes
uninstall
delete_namespace
