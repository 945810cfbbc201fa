# shellcheck shell=bash
# Drains the leader's machine. The evicted pod must not move next to another voter, and a second
# drain must wait. `helm test` must not pass while a voter has no running pod.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

drain() { kubectl drain "$1" --delete-emptydir-data --pod-selector $server_pods --timeout "$2"; }
is_unschedulable() { [[ $(pod_field "$1" '.status.conditions[?(@.type=="PodScheduled")].reason') == Unschedulable ]]; }

ensure_cluster
leader=$(leader_ordinal)
machine=$(pod_field "$leader" .spec.nodeName)
other_machine=$(pod_field $(((leader + 1) % 3)) .spec.nodeName)
start_writes "$machine"
drain "$machine" 2m
wait_for 30 "the evicted pod to be unschedulable" is_unschedulable "$leader"

! drain "$other_machine" 3s &>second-drain.log || fail "the second drain evicted a voter"
grep "disruption budget" second-drain.log
kubectl uncordon "$other_machine"

! helm test llm-config-manager -n "$NAMESPACE" --timeout 15s || fail "helm test passed although a voter has no pod"
assert_equal "phase of the test pod" Running "$(kube get pod -l app.kubernetes.io/component=test -o 'jsonpath={.items[*].status.phase}')"

kubectl uncordon "$machine"
healthy
assert_equal "machine of the evicted pod" "$machine" "$(pod_field "$leader" .spec.nodeName)"
finish_writes 5
