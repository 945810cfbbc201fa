# shellcheck shell=bash disable=SC2016
# Each rotation also checks that the old credential is no longer in use.

rotate_admin_token() {
    as_operator 'cp production/admin/token old-token'
    follow access.md 'token revoke "$old"'
    fails_with UNAUTHENTICATED as_operator 'llm-config --token-file old-token set shop/assistant denied 1'
}

rotate_data_keys() {
    local before
    before=$(as_operator 'llm-config keys list')
    follow access.md 'keys rotate data --wait'
    [[ $(as_operator 'llm-config keys list') != "$before" ]] || fail "the data keys are unchanged"
}

rotate_master_key() {
    as_operator 'cp -R production/node1 outdated'
    run_documented 1 access.md 'mv new-master-key master-key'
    follow access.md 'cf - secrets/master-key'
    restart_nodes
    follow access.md 'keys rotate master'

    on 1 'sed -i 2d /etc/llm-config/secrets/master-key'
    follow access.md 'cf - secrets/master-key'
    restart_nodes
    fails_with 'current master key' as_operator 'tar -C outdated -cf - . | ssh node2 sudo llm-config-install-files'
}

# Usage: reload_tls TEXT
# Runs a block from tls.md, and waits for every node to load the files without a restart.
reload_tls() {
    local node before=()
    for node in 1 2 3; do before[node]=$(tls_reloads "$node"); done
    follow tls.md "$1"
    for node in 1 2 3; do
        wait_for "node $node to reload its TLS files" has_reloaded "$node" "${before[node]}"
        wait_for "node $node to serve its certificate" as_operator \
            "openssl s_client -connect node$node:8080 </dev/null | openssl x509 | cmp - production/node$node/tls/server.pem"
    done
}
tls_reloads() { on "$1" 'curl -fsS http://localhost:9090/metrics' | sed -n 's/^tls_reloads_total{result="ok"} //p'; }
has_reloaded() { (($(tls_reloads "$1") > $2)); }

renew_certificates() { reload_tls 'prepare certificate production --node'; }

rotate_cas() {
    as_operator 'cp production/admin/ca.pem old-ca.pem'
    reload_tls 'prepare cluster production/next'
    reload_tls 'prepare certificate production/next'
    reload_tls 'rm -r production/next'
    fails_with certificate as_operator 'curl -sS --cacert old-ca.pem https://node1:8080/health'
}

rotate_join_token() {
    on 3 'cp /etc/llm-config/secrets/join-token /root/old-join-token'
    follow membership.md 'cf - secrets/join-token'
    restart_nodes

    on 3 'cp /root/old-join-token /etc/llm-config/secrets/join-token'
    follow membership.md '-mindepth 1 -delete'
    wait_for "the old token to be rejected" on 3 \
        'curl -sS --cacert /etc/llm-config/tls/ca.pem https://node3:8080/health | grep "invalid join token"'
    follow production.md llm-config-install-files
    on 3 'systemctl restart llm-config-manager'
}

rotate_s3_credentials() {
    replace_s3_key second
    fails_with s3://backups/production as_operator 'llm-config backup upload'
    as_operator 'sed -i s/first/second/ s3.env production/node*/llm-config-manager.env'
    follow administration.md 'cf - llm-config-manager.env'
    restart_nodes
    follow production.md 'backup upload'
    wait_for_upload
}
