# shellcheck shell=bash
# Upgrades from 0.2.0. The upgraded cluster must replace a lost volume automatically.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_release 0.2.0
start_writes
upgrade
replace_volume
finish_writes
uninstall
delete_namespace
