# shellcheck shell=bash
# Upgrades an installation of 0.2.0 in which a disk was replaced with the `disks` value.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

# In a subshell, because the previous guide defines its own functions.
replace_disk_manually() (
    GUIDE=$LAB/release-0.2.0/docs/operations/kubernetes.md
    guide 'lcm()' "s| cluster/helm| $LAB/release-0.2.0/cluster/helm|"
    # On a busy host, a late heartbeat makes the quorum check reject the removal.
    wait_for 60 "node 2 to be removed" lcm cluster remove 2
    # That guide's `add` hangs unless the new node is already reachable.
    guide disks.1=1 '/^add/d; /cluster remove/d'
    host=llm-config-manager-1.llm-config-manager-headless.$NAMESPACE.svc.cluster.local
    wait_for 180 "node 102 to be added" lcm cluster add --id 102 --raft "$host:50061" --http "$host:8080" --grpc "$host:50051"
    wait_for 60 "node 102 to be promoted" lcm cluster promote 102
)

install_release 0.2.0
start_writes
replace_disk_manually
wait_for 60 "three healthy voters" has_voters 3
assert_equal "node IDs" "1 102 3" "$(member_ids)"
upgrade
replace_volume
finish_writes
uninstall
delete_namespace
