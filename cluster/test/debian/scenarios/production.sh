# shellcheck shell=bash
# Builds a cluster with the production guide's code blocks, and runs the other procedures on it.
# Arguments select the steps to repeat on containers from a KEEP=1 run.
# shellcheck source=cluster/test/debian/lib/scenario.sh
source cluster/test/debian/lib/scenario.sh
for file in cluster/test/debian/{lib/workstation.sh,scenarios/production/*.sh}; do
    # shellcheck source=/dev/null
    source "$file"
done

# Usage: status_matches JQ_CONDITION
status_matches() { as_operator 'llm-config status --output json' | jq --exit-status "., ($1)" --compact-output; }

# Checks that the cluster has three healthy voters, and that every node can decrypt the test secret.
check_cluster() {
    local address
    wait_for "three healthy voters" status_matches \
        '.cluster.voters == 3 and .cluster.failure_tolerance == 1 and all(.nodes[]; .health.status == "healthy")'
    as_operator 'llm-config status --output json' | jq --raw-output '.nodes[].grpc' >"$WORK/addresses"
    for address in $(<"$WORK/addresses"); do
        [[ $address == node* ]] || fail "a node advertises $address"
        expect_value '"sk-1"' "openai-key --reveal --endpoints $address"
    done
}

# Usage: expect_value VALUE ARGUMENTS
expect_value() {
    local value
    value=$(as_operator "llm-config get shop/assistant $2 --consistency linearizable")
    [[ $value == "$1" ]] || fail "expected $1 for $2, found $value"
}

restart_nodes() { follow administration.md 'systemctl restart' 's/break/exit 1/'; }

wait_for_upload() {
    wait_for "an off-site backup of every change" status_matches \
        '.off_site_backups | .state == "ok" and .lag_seconds == 0 and .problems == []'
}

# The restores come after the rotations, to show that the stored files are still enough.
(($# > 0)) || set -- follow_guide check_file_installation run_routine_commands run_backup_timer \
    rotate_admin_token recover_admin_access rotate_data_keys rotate_master_key renew_certificates rotate_cas \
    rotate_join_token rotate_s3_credentials replace_disk recover_from_quorum_loss restore_from_s3 \
    rehearse_restore replace_machine
for step in "$@"; do
    started=$SECONDS
    "$step"
    check_cluster
    log "$step passed in $((SECONDS - started))s"
done
