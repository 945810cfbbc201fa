# shellcheck shell=bash
# `helm rollback` to the first revision recreates the bootstrap Job, which must not create a new
# cluster on empty volumes.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

ensure_cluster
token=$(join_token)
change --set backup.keep=15
lose_all_volumes
helm rollback llm-config-manager 1 -n "$NAMESPACE"
assert_no_new_cluster
assert_equal "join token" "$token" "$(join_token)"

# A new installation starts over.
uninstall
guide image.repository
uninstall
delete_namespace
