# shellcheck shell=bash
# Installs with --wait, which must leave a cluster that passes `helm test` and accepts writes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

create_namespace
guide image.repository
result "installed and tested in $SECONDS s"
has_voters 3
guide 'lcm()'
start_writes
finish_writes
