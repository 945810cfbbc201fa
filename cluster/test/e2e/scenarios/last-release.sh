# shellcheck shell=bash
# Upgrades from 0.5.0, rolls back, upgrades again and finalizes. Then bootstraps a new cluster with the
# chart of 0.4.0 and the current image.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_release 0.5.0
start_writes
upgrade
assert_equal "format after the upgrade" 8 "$(active_format)"
helm rollback llm-config-manager -n "$NAMESPACE" --wait --timeout 10m
healthy
upgrade
wait_for 30 "finalization" lcm cluster finalize --yes
assert_equal "format after finalization" "$(supported_format)" "$(active_format)"
finish_writes
uninstall
delete_namespace

install_release 0.4.0 0.6.0
healthy
uninstall
delete_namespace
