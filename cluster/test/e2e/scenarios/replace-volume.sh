# shellcheck shell=bash
# A pod whose volume is deleted rejoins as a new voter without any further command.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

ensure_cluster
start_writes
replace_volume
finish_writes
