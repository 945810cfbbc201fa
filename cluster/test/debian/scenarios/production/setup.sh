# shellcheck shell=bash disable=SC2016
# The production guide, and the commands for every day.

follow_guide() {
    create_machines
    { s3_variables first && echo LLM_CONFIG_OFF_SITE_INTERVAL=3s; } | as_operator 'cat >s3.env'
    # Run every block without a pause, so that the guide can't depend on an unlisted step or wait.
    as_operator "$(sed -n '/^```sh$/,/^```$/{/^```/!p}' docs/operations/production.md)" </dev/null | tee "$WORK/guide"
    grep 'off-site backups: .* verified' "$WORK/guide"

    as_operator 'cp production/admin/token first-token'
    fails_with bootstrap follow production.md 'token revoke bootstrap'
    as_operator 'cmp production/admin/token first-token'
    fails_with UNAUTHENTICATED as_operator 'llm-config --token-file production/admin/bootstrap-token token list'
    fails_with 401 as_operator 'curl -fsS --cacert "$LLM_CONFIG_TLS_CA" https://node1:8080/api/v1/namespaces'

    as_operator 'llm-config set shop/assistant openai-key \"sk-1\" --secret'
    wait_for_upload
}

check_file_installation() {
    local before install='ssh node1 sudo llm-config-install-files'
    local checksums='find /etc/llm-config -type f -exec sha256sum {} + | sort'
    on 1 'cd /etc/llm-config
        [[ $(stat -c %U "/proc/$(systemctl show --value -p MainPID llm-config-manager)") == llm-config ]]
        [[ -z $(find . ! -user root -o -perm /027; find secrets ./*.env -perm /077) ]]'

    before=$(on 1 "$checksums")
    as_operator 'llm-config-manager prepare cluster other --nodes node1'
    fails_with 'current master key' as_operator "tar -C other/node1 -cf - . | $install"
    fails_with "one node's directory" as_operator "tar -C production -cf - . | $install"
    fails_with 'no files' as_operator "tar -C production/node1 -cf - typo | $install"
    fails_with 'not a complete tar' as_operator "tar -C other/node1 -cf - tls | head -c 2600 | $install"
    fails_with 'is empty' as_operator ": >other/node1/node.yaml; tar -C other/node1 -cf - tls node.yaml | $install"
    follow production.md llm-config-install-files
    follow administration.md 'cf - node.yaml'
    [[ $(on 1 "$checksums") == "$before" ]] || fail "the node's files changed"
}

run_routine_commands() {
    local archive
    follow administration.md debug-logs
    as_operator 'llm-config cluster debug-logs --off'
    follow administration.md clear-cache
    follow access.md 'token create grace'
    follow access.md 'audit verify'
    follow backup.md 'backup create store.backup'
    run_documented 1 ../MONITORING.md /health '/grep/d'
    wait_for "the daily check to pass" passes_daily_check as_operator

    archive=$(follow incident-response.md 'llm-config debug' 's/$/ --interval 1s/')
    [[ $(as_operator "tar -tzf $archive" | grep -c /log.txt) == 3 ]] || fail "$archive is missing a node's log"
}

run_backup_timer() {
    as_operator 'cat production/admin/token' | on 1 'cat >/root/token'
    run_documented 1 ../reference/backup-jobs.md 'token create backups' \
        '1i export LLM_CONFIG_TOKEN_FILE=/root/token LLM_CONFIG_TLS_CA=/etc/llm-config/tls/ca.pem'
    on 1 'systemctl disable --now llm-config-manager-backup.timer
        systemctl start llm-config-manager-backup
        runuser --user llm-config -- llm-config backup verify "$(ls /var/backups/llm-config/llm-config-* | tail -n 1)"'
}
