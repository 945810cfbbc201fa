# shellcheck shell=bash disable=SC2016
# Recovery from the loss of a token, a disk, a machine, the quorum and the whole cluster.

recover_admin_access() {
    as_operator 'llm-config token revoke --force "$(llm-config whoami --output json | jq -r .principal)"'
    # While authentication is off, the API must stay on loopback even if a variable sets its address.
    on 2 'echo LLM_CONFIG_HTTP_ADDR=0.0.0.0:8080 >/etc/default/llm-config-manager'
    run_documented 2 access.md '--auth off' '/token create/a if curl -sk https://node2:8080/health; then exit 1; fi'
    as_operator 'ssh node2 sudo cat /root/ada-token >production/admin/token'
    fails_with 401 as_operator 'curl -fsS --cacert "$LLM_CONFIG_TLS_CA" https://node2:8080/api/v1/namespaces'
}

member_id() {
    as_operator 'llm-config status --output json' | jq --exit-status ".nodes[] | select(.grpc == \"node$1:50051\") | .id"
}

replace_disk() {
    local old
    old=$(member_id 3)
    follow membership.md '-mindepth 1 -delete'
    wait_for "node $old to be replaced" status_matches "all(.nodes[]; .id != $old)"
}

# Uses one spare machine, which the next step adds to the cluster.
rehearse_restore() {
    create_node 4
    trust_s3 4
    as_operator 'cp production/node1/secrets/master-key production/admin/token .'
    follow backup.md 'prepare cluster rehearsal' 's/spare1.spare2.spare3/node4/'
    follow production.md llm-config-install-files 's/node1 node2 node3/node4/; s/production/rehearsal/'
    follow backup.md '. rehearsal/admin/env' 's/--voters 3/--voters 1/'
    as_operator '. rehearsal/admin/env; llm-config get shop/assistant openai-key --reveal | grep sk-1'
    erase 4
}

replace_machine() {
    local new
    follow membership.md 'prepare certificate'
    wait_for "a standby" status_matches 'any(.members[]; .learner_state == "standby")'
    follow membership.md NEW:8080 's/NEW/node4/'
    new=$(member_id 4)
    as_operator "llm-config cluster replace $(member_id 3) --with $new"
    on 3 'systemctl disable --now llm-config-manager'
    as_operator "llm-config cluster transfer-leader --to $new; llm-config set shop/assistant leader $new"
    wait_for_upload
}

# Leaves only the installed package on a node.
erase() {
    on "$1" 'systemctl disable --now llm-config-manager
        rm -r /var/lib/llm-config /var/backups/llm-config /etc/llm-config
        systemd-tmpfiles --create llm-config-manager.conf'
}

bootstrap_from_backup() {
    follow production.md llm-config-install-files
    follow backup.md 'bootstrap --voters 3 --from'
    wait_for "uploads to need consent" status_matches '.off_site_backups.state == "needs_consent"'
    fails_with UNAUTHENTICATED as_operator 'llm-config --token-file production/admin/bootstrap-token token list'
}

recover_from_quorum_loss() {
    as_operator 'rm -f store.backup; llm-config set shop/assistant temperature 0.3; llm-config backup upload'
    # The survivor gets a write that no backup has.
    replace_s3_key unknown
    as_operator 'llm-config set shop/assistant temperature 0.4'
    expect_value 0.4 'temperature --endpoints node1:50051'
    erase 2
    erase 3
    follow incident-response.md 'llm-config debug' 's/$/ --interval 1s/'
    on 1 'systemctl stop llm-config-manager'
    replace_s3_key second

    follow backup.md 'recover --data-dir'
    follow backup.md 'recover --data-dir /var/lib/llm-config --output'
    follow backup.md 'off-site.backup'
    on 1 'mkdir -p -m 700 /var/lib/llm-config/lost+found'
    follow backup.md 'systemctl stop' 's/node1 node2 node3/node1/'
    bootstrap_from_backup
    expect_value 0.4 temperature
}

restore_from_s3() {
    local node
    for node in 1 2 3; do erase "$node"; done
    follow backup.md 'production latest store.backup'
    bootstrap_from_backup
    # The previous step's cluster had no consent, so it must not have uploaded its newer value.
    expect_value 0.3 temperature
    follow backup.md --allow-other-clusters
    as_operator 'llm-config set shop/assistant temperature 0.5'
    wait_for_upload
}
