#!/usr/bin/env bash
# Tests the documented systemd procedures on three Debian containers: installation, nightly backup,
# master key rotation, restore, recovery from quorum loss, and automatic membership.
#
#   make debian-test        (requires root)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${HOME:?}/.cache/llm-config/target}"
if [[ -z ${WORK:-} ]]; then
    # Install packages using the host network, then enter private network and mount namespaces that
    # are cleaned up on exit.
    missing=()
    command -v systemd-nspawn >/dev/null || missing+=(systemd-container)
    command -v ip >/dev/null || missing+=(iproute2)
    .ci/deps "${missing[@]}"
    DEBIAN=$(.ci/debian)
    DEBIAN=$DEBIAN WORK=$(mktemp -d) exec unshare --net --mount "$0"
fi

exec 3>&1 >"$WORK/log" 2>&1
wait_timeout=90
declare -A machine

log() { echo "debian-test: $*" >&3; }
# clean_up prints the message after the logs, because CI only shows the end of the output.
fail() {
    echo "debian-test: $*" >"$WORK/failure"
    exit 1
}

clean_up() {
    local status=$? node
    trap '' EXIT
    for node in "${!machine[@]}"; do
        ((status == 0)) || on "$node" 'journalctl -u "llm-config*" -n 15 --no-pager' || true
    done
    ((status == 0)) || { tail -n 5 "$WORK"/*/console || true; tail -n 90 "$WORK/log"; } >&3
    for node in "${!machine[@]}"; do
        on "$node" 'systemctl poweroff --force --force' || true
    done
    wait
    find "${groups[@]}" -depth -type d -exec rmdir {} + || true
    umount "$WORK"/*/root || true
    [[ ! -e $WORK/failure ]] || cat "$WORK/failure" >&3
    rm -rf "$WORK"
}

# Boots node N with the address 10.0.0.N.
boot() {
    local node=$1 node_dir=$WORK/$1 group
    mkdir -p "$node_dir"/{upper,work,root}
    mount -t overlay -o "lowerdir=$DEBIAN,upperdir=$node_dir/upper,workdir=$node_dir/work" overlay "$node_dir/root"
    echo "node$node" >"$node_dir/root/etc/hostname"
    printf '%s\n' '127.0.0.1 localhost' '10.0.0.1 node1' '10.0.0.2 node2' '10.0.0.3 node3' >"$node_dir/root/etc/hosts"
    # Use a separate cgroup per container, because systemd takes over its initial cgroup.
    (
        for group in "${groups[@]}"; do
            mkdir -p "$group/$node"
            echo "$BASHPID" >"$group/$node/cgroup.procs"
        done
        exec systemd-nspawn --quiet --directory "$node_dir/root" --machine "node$node" --boot --register=no --keep-unit \
            --network-bridge=cluster --bind-ro="$PWD:/srv/llm-config-manager" --bind-ro="$WORK/binaries:/srv/binaries/release"
    ) </dev/null >"$node_dir/console" 2>&1 &
    local supervisor=$!
    wait_for "node $node to boot (cannot boot Debian on this host)" is_up "$node" "$supervisor"
    nsenter --target "${machine[$node]}" --net sh -c "ip address add 10.0.0.$node/24 dev host0 && ip link set host0 up"
}
is_up() { machine[$1]=$(pgrep --parent "$2") && on "$1" 'systemctl is-system-running'; }

# Runs a command as root on a node.
on() {
    nsenter --target "${machine[$1]}" --all env --ignore-environment HOME=/root PATH=/usr/local/bin:/usr/bin:/usr/sbin \
        CARGO_TARGET_DIR=/srv/binaries LLM_CONFIG_TOKEN_FILE=/etc/llm-config/secrets/bootstrap-token \
        bash -euo pipefail -c "cd /srv/llm-config-manager; $2"
}

# Usage: run_documented NODE FILE TEXT [SED_SCRIPT]
# Runs the code block that contains TEXT, optionally after editing it with sed.
run_documented() {
    local commands
    commands=$(cluster/test/block "docs/operations/$2" "$3" | sed "${4:-}")
    on "$1" "$commands"
}

wait_for() {
    local event=$1 deadline=$((SECONDS + wait_timeout))
    shift
    until "$@" >"$WORK/attempt" 2>&1; do
        ((SECONDS < deadline)) || fail "timed out after ${wait_timeout}s waiting for $event; last output:
$(cat "$WORK/attempt")"
        sleep 0.2
    done
}

ready() { on "$1" 'curl -fsS http://localhost:8080/health/ready'; }

# Checks that the test data is intact and the cluster is healthy.
check() {
    local values
    values=$(on "$1" 'llm-config get shop/assistant temperature; llm-config get shop/assistant openai-key --reveal')
    [[ $values == $'0.3\n"sk-1"' ]] || fail "unexpected values on node $1: $values"
    wait_for "the daily check to pass" healthy "$1"
}
healthy() {
    local report status=0
    report=$(on "$1" 'llm-config ops daily --metrics http://node1:9090,http://node2:9090,http://node3:9090' 2>&1) || status=$?
    cluster/test/daily-check "$status" <<<"$report"
}

trap clean_up EXIT
mkdir "$WORK/binaries"
for binary in llm-config-manager llm-config; do
    strip --strip-debug -o "$WORK/binaries/$binary" "${CARGO_TARGET_DIR:?}/debug/$binary"
done
groups=(/sys/fs/cgroup/llm-config-test)
[[ ! -d /sys/fs/cgroup/systemd ]] || groups=(/sys/fs/cgroup/{systemd,unified}/llm-config-test)
ip link set lo up
ip link add cluster type bridge
ip link set cluster up
for node in 1 2 3; do boot "$node"; done
log "booted three Debian containers"

# --- installation ---------------------------------------------------------------------------------------------------

for node in 1 2 3; do
    run_documented "$node" deployment.md 'systemd-sysusers && systemd-tmpfiles'
done
# Installations from earlier releases have no join token.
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

# --- backup and key rotation
# ----------------------------------------------------------------------------------------

run_documented 1 deployment.md 'llm-config token create backups'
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

# --- quorum loss
# ----------------------------------------------------------------------------------------------------

# The survivor has a write that the last backup doesn't have.
on 1 'mkdir /srv/last; llm-config backup create --to /srv/last; llm-config set later key 1'
wait_for "node 1 to apply the write" on 1 'llm-config get later key'
for node in 1 2 3; do on "$node" 'systemctl stop llm-config-manager'; done
for node in 2 3; do on "$node" 'rm -r /var/lib/llm-config/*'; done
for step in 'recover --data-dir /var/lib/llm-config' 'recover --data-dir /var/lib/llm-config --output'; do
    run_documented 1 backup.md "$step"
done
run_documented 1 backup.md 'mkdir /srv/candidates' 's|s3://backups/production|/srv/last|'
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
log "passed in ${SECONDS}s"
