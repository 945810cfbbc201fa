# shellcheck shell=bash
# Powers off the leader's machine until Kubernetes notices, then powers it on again.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

ensure_cluster
machine=$(pod_field "$(leader_ordinal)" .spec.nodeName)
ids=$(member_ids)
start_writes "$machine"
"$e2e/lab/power" off "${machine#node}"
kubectl wait "node/$machine" --for condition=Ready=Unknown --timeout 2m
wait_for_writes 20
"$e2e/lab/power" on "${machine#node}"
wait_for 180 "three healthy voters" has_voters 3
healthy
assert_equal "node IDs" "$ids" "$(member_ids)"
finish_writes 5
