# shellcheck shell=bash
# `kubectl rollout restart` and `helm upgrade` keep the quorum while pod 0 is down, and finish once
# it is repaired.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

is_terminating() { [[ -n $(pod_field "$1" .metadata.deletionTimestamp) ]]; }

ensure_cluster
start_writes
break_pod 0
# The rest of the block waits for the rollout, which can't finish yet.
guide 'rollout restart' 1q
wait_for 30 "the rollout to reach pod 2" is_terminating 2
# This takes longer than a normal shutdown.
wait_for_writes 100
report_writes 5
change --set podAnnotations.upgraded=yes
wait_for_writes 40
is_terminating 2
pod_logged 2 "delaying shutdown"

repair_pod 0
healthy
assert_equal "upgraded pods" "yes yes yes" "$(kube get pods -l $server_pods -o 'jsonpath={.items[*].metadata.annotations.upgraded}')"
finish_writes 5
