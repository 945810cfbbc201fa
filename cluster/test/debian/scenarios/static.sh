# shellcheck shell=bash
# A cluster with static membership: --initial-cluster, no TLS, and the backup timers. The machines have
# the oldest supported systemd, which ignores settings with newer specifiers such as %d.
# shellcheck source=cluster/test/debian/lib/scenario.sh
source cluster/test/debian/lib/scenario.sh

root_environment+=(LLM_CONFIG_TOKEN_FILE=/etc/llm-config/secrets/bootstrap-token)

ready() { on "$1" 'curl -fsS http://localhost:8080/health/ready'; }

# Checks that the test data is intact and the cluster is healthy.
check() {
    local values
    values=$(on "$1" 'llm-config get shop/assistant temperature; llm-config get shop/assistant openai-key --reveal')
    [[ $values == $'0.3\n"sk-1"' ]] || fail "unexpected values on node $1: $values"
    wait_for "the daily check to pass" passes_daily_check on "$1"
}

# --- installation ---------------------------------------------------------------------------------------------------

for node in 1 2 3; do create_node "$node"; done
# Static membership needs no join token.
on 1 'OWNER=root cluster/make-secrets.sh /etc/llm-config/secrets; rm /etc/llm-config/secrets/join-token'
for node in 1 2 3; do
    [[ $node == 1 ]] || cp --preserve "$WORK"/1/root/etc/llm-config/secrets/* "$WORK/$node/root/etc/llm-config/secrets"
    on "$node" "sed -i -e 's/^node-id:.*/node-id: $node/' \
        -e 's/^initial-cluster:.*/initial-cluster: 1=node1:50061,2=node2:50061,3=node3:50061/' \
        -e 's/^#http-addr:.*/http-addr: 0.0.0.0:8080/' -e 's/^#metrics-addr:.*/metrics-addr: 0.0.0.0:9090/' \
        -e 's/^#grpc-addr:.*/grpc-addr: 0.0.0.0:50051/' -e 's/^#raft-addr:.*/raft-addr: 10.0.0.$node:50061/' /etc/llm-config/node.yaml"
    run_documented "$node" deployment.md 'systemctl enable --now llm-config-manager'
done
for node in 1 2 3; do wait_for "node $node to be ready" ready "$node"; done
on 2 'llm-config set shop/assistant temperature 0.3; llm-config set shop/assistant openai-key "\"sk-1\"" --secret'
check 3
log "cluster is running"

# A reload must keep the process. These machines have no /bin/kill, like any Debian without procps.
main_pid() { on 1 'systemctl show --property MainPID llm-config-manager'; }
before=$(main_pid)
on 1 'systemctl reload llm-config-manager; llm-config get shop/assistant temperature'
[[ $(main_pid) == "$before" ]] || fail "the reload replaced the process"
# systemd only logs a setting that it ignores.
on 1 'diff /dev/null <(systemd-analyze verify --man=no /etc/systemd/system/llm-config-*.{service,timer} 2>&1 | grep llm-config)'

# --- backup and key rotation ------------------------------------------------------------------------------------------

run_documented 1 ../reference/backup-jobs.md 'llm-config token create backups'
on 1 'systemctl start llm-config-manager-backup'

# From this point on, the file contains both the new and the old key.
run_documented 1 access.md 'mv new-master-key master-key'
for node in 1 2 3; do
    wait_for "node $node to be ready" ready "$node"
    [[ $node == 3 ]] || cp "$WORK"/{1,"$((node + 1))"}/root/etc/llm-config/secrets/master-key
    [[ $node == 3 ]] || on $((node + 1)) 'systemctl restart llm-config-manager'
done
run_documented 2 access.md 'llm-config keys rotate master'
check 3
log "nightly backup and master key rotation passed"

# --- restore --------------------------------------------------------------------------------------------------------

# Usage: restore FILE USER1 USER2 USER3
# Copies the backup to each node and restores it as the corresponding user.
restore() {
    local file=$1 node user
    shift
    for node in 1 2 3; do
        user=$1
        shift
        cp --preserve "$file" "$WORK/$node/root/srv/store.backup"
        run_documented "$node" backup.md 'llm-config-manager restore store.backup' \
            "s/--node-id 1/--node-id $node/; 1s|^|cd /srv; runuser --user $user -- |"
    done
    for node in 1 2 3; do on "$node" 'systemctl start llm-config-manager'; done
    for node in 1 2 3; do wait_for "node $node to be ready" ready "$node"; done
    for node in 1 2 3; do check "$node"; done
}

for node in 1 2 3; do on "$node" 'systemctl stop llm-config-manager; rm -r /var/lib/llm-config/*'; done
restore "$WORK"/1/root/var/backups/llm-config/llm-config-*.backup root llm-config root
log "restore passed"

# --- quorum loss ------------------------------------------------------------------------------------------------------

# The survivor has a write that the last backup doesn't have.
on 1 'mkdir /srv/last; llm-config backup create --to /srv/last; llm-config set later key 1'
wait_for "node 1 to apply the write" on 1 'llm-config get later key'
for node in 1 2 3; do on "$node" 'systemctl stop llm-config-manager'; done
for node in 2 3; do on "$node" 'rm -r /var/lib/llm-config/*'; done
# These commands must also work as root on the node.
on 1 'llm-config-manager recover --data-dir /var/lib/llm-config
    llm-config-manager recover --data-dir /var/lib/llm-config --output /srv/saved.backup --yes
    mkdir /srv/candidates && cp /srv/saved.backup /srv/candidates
    llm-config backup download --from /srv/last latest /srv/candidates/off-site.backup
    llm-config backup download --from /srv/candidates latest /srv/newest.backup'
on 1 'cmp /srv/saved.backup /srv/newest.backup'
on 1 'mv /var/lib/llm-config /var/lib/llm-config.old'
restore "$WORK/1/root/srv/newest.backup" root root root
log "recovery from quorum loss passed"

# --- off-site backups -----------------------------------------------------------------------------------------------

off_site_lag_is_zero() { on 1 'curl -fsS http://localhost:9090/metrics' | grep -x 'backup_off_site_lag_seconds 0'; }
has_frequent_backups() { (($(find "$WORK/1/root/srv/remote" -name '*.frequent.backup' | wc -l) >= $1)); }

timer=llm-config-manager-backup-frequent.timer
on 1 "install -d -o llm-config /srv/remote
    printf 'BACKUP_DIR=/srv/remote\nBACKUP_OFF_SITE=true\n' >/etc/llm-config/backup.env
    mkdir /etc/systemd/system/$timer.d
    printf '[Timer]\nOnCalendar=*:*:0/2\nRandomizedDelaySec=0\n' >/etc/systemd/system/$timer.d/fast.conf
    systemctl enable --now $timer"
wait_for "the first frequent backup" has_frequent_backups 1
on 2 'llm-config set shop/assistant top_p 0.9'
wait_for "a backup of the change" has_frequent_backups 2
wait_for "the cluster to count the backup as off-site" off_site_lag_is_zero
wait_for "a run without changes" on 1 'journalctl -u llm-config-manager-backup | grep "nothing has changed"'
on 1 "systemctl disable --now $timer"
log "frequent backups passed"

# --- automatic membership -------------------------------------------------------------------------------------------

on 1 'OWNER=root cluster/make-secrets.sh /etc/llm-config/secrets'
for node in 1 2 3; do
    [[ $node == 1 ]] || cp --preserve "$WORK/1/root/etc/llm-config/secrets/join-token" "$WORK/$node/root/etc/llm-config/secrets"
    sed -n "/^join: /,/^advertise-raft: /{s/node1:50061/node$node:50061/;p}" docs/operations/deployment.md |
        on "$node" 'sed -i "/^initial-cluster:/d" /etc/llm-config/node.yaml; cat >>/etc/llm-config/node.yaml'
    on "$node" 'systemctl restart llm-config-manager'
    wait_for "node $node to be ready" ready "$node"
done
on 3 'systemctl stop llm-config-manager; rm -r /var/lib/llm-config/*; systemctl start llm-config-manager'
wait_for "node 3 to rejoin with an empty disk" ready 3
check 3
log "automatic membership passed"
