# shellcheck shell=bash
# Deletes two volumes while the third pod is down. No pod may become ready with empty data. The
# guide's recovery procedure must then restore the third pod's data.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

ensure_cluster
start_writes
# Pod 0 can't have the writes that are acknowledged after it goes down.
record_writes
wait_for 30 "pod 0 to catch up" pod_has_all_writes 0
break_pod 0
kube delete pvc --wait=false data-llm-config-manager-{1,2}
kube delete pod --timeout 2m llm-config-manager-{1,2}
for ordinal in 1 2; do wait_for 90 "pod $ordinal to say why it waits" pod_logged $ordinal "If the cluster exists, start its nodes"; done
writes=$(acknowledged_writes | wc -l)
# This is longer than the DNS cache, which can hide the empty pods from each other.
throughout 40 "no ready pod" no_pod_is_ready
repair_pod 0
throughout 20 "no ready pod without a quorum" no_pod_is_ready
assert_equal "acknowledged writes" "$writes" "$(acknowledged_writes | wc -l)"
result "no pod became ready and no write was acknowledged for 60 s"
stop_writes

guide maintenance=true
guide recovered.backup
uninstall
guide /dev/stdin
verify_writes
uninstall
delete_namespace
