#!/usr/bin/env bash
# Runs three nodes with systemd as the pages for operators say, word for word, each in a Debian of its own that boots here:
# installation, nightly backup, a new master key, a restore, and a lost majority.
#
#   make debian-test        builds the programs first; run as root
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${HOME:?}/.cache/llm-config/target}"
if [[ -z ${WORK:-} ]]; then
    # Packages need this machine's network. The networks and mounts of the test end with it.
    missing=()
    command -v systemd-nspawn >/dev/null || missing+=(systemd-container)
    command -v ip >/dev/null || missing+=(iproute2)
    .ci/deps "${missing[@]}"
    DEBIAN=$(.ci/debian)
    DEBIAN=$DEBIAN WORK=$(mktemp -d) exec unshare --net --mount "$0"
fi

exec 3>&1 >"$WORK/log" 2>&1
patience=90
declare -A machine

say() { echo "debian-test: $*" >&3; }
fail() {
    echo "debian-test: $*"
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
    rm -rf "$WORK"
}

# Boots node N with the address 10.0.0.N.
boot() {
    local node=$1 folder=$WORK/$1 group
    mkdir -p "$folder"/{upper,work,root}
    mount -t overlay -o "lowerdir=$DEBIAN,upperdir=$folder/upper,workdir=$folder/work" overlay "$folder/root"
    echo "node$node" >"$folder/root/etc/hostname"
    printf '%s\n' '127.0.0.1 localhost' '10.0.0.1 node1' '10.0.0.2 node2' '10.0.0.3 node3' >"$folder/root/etc/hosts"
    # Each systemd manages the control group in which it starts.
    (
        for group in "${groups[@]}"; do
            mkdir -p "$group/$node"
            echo "$BASHPID" >"$group/$node/cgroup.procs"
        done
        exec systemd-nspawn --quiet --directory "$folder/root" --machine "node$node" --boot --register=no --keep-unit \
            --network-bridge=cluster --bind-ro="$PWD:/srv/llm-config-manager" --bind-ro="$WORK/programs:/srv/programs/release"
    ) </dev/null >"$folder/console" 2>&1 &
    local supervisor=$!
    wait_for "no Debian boots here" is_up "$node" "$supervisor"
    nsenter --target "${machine[$node]}" --net sh -c "ip address add 10.0.0.$node/24 dev host0 && ip link set host0 up"
}
is_up() { machine[$1]=$(pgrep --parent "$2") && on "$1" 'systemctl is-system-running'; }

# Runs a command on a node, in a shell of root.
on() {
    nsenter --target "${machine[$1]}" --all env --ignore-environment HOME=/root PATH=/usr/local/bin:/usr/bin:/usr/sbin \
        CARGO_TARGET_DIR=/srv/programs LLM_CONFIG_TOKEN_FILE=/etc/llm-config/secrets/bootstrap-token \
        bash -euo pipefail -c "cd /srv/llm-config-manager; $2"
}

# typed NODE PAGE TEXT [EDIT]: runs the block of a page that has this text as it stands, or as sed edits it.
typed() {
    local commands
    commands=$(cluster/test/block "docs/operations/$2" "$3" | sed "${4:-}")
    on "$1" "$commands"
}

wait_for() {
    local event=$1 deadline=$((SECONDS + patience))
    shift
    until "$@" >"$WORK/attempt" 2>&1; do
        ((SECONDS < deadline)) || fail "waited $patience s in vain: $event; the last attempt: $(cat "$WORK/attempt")"
        sleep 0.2
    done
}

ready() { on "$1" 'curl -fsS http://localhost:8080/health/ready'; }

# The cluster has what was written, and is well.
check() {
    local found
    found=$(on "$1" 'llm-config get shop/assistant temperature; llm-config get shop/assistant openai-key --reveal')
    [[ $found == $'0.3\n"sk-1"' ]] || fail "node $1 has $found"
    wait_for "the daily check finds nothing" healthy "$1"
}
healthy() {
    local report
    report=$(on "$1" 'llm-config ops daily --metrics http://node1:9090,http://node2:9090,http://node3:9090')
    echo "$report"
    [[ $report == *' 0 failed, 0 attention, '* ]]
}

trap clean_up EXIT
mkdir "$WORK/programs"
for program in llm-config-manager llm-config; do
    strip --strip-debug -o "$WORK/programs/$program" "${CARGO_TARGET_DIR:?}/debug/$program"
done
groups=(/sys/fs/cgroup/llm-config-test)
[[ ! -d /sys/fs/cgroup/systemd ]] || groups=(/sys/fs/cgroup/{systemd,unified}/llm-config-test)
ip link set lo up
ip link add cluster type bridge
ip link set cluster up
for node in 1 2 3; do boot "$node"; done
say "three Debians run"

# --- installation ---------------------------------------------------------------------------------------------------

for node in 1 2 3; do
    typed "$node" deployment.md 'systemd-sysusers && systemd-tmpfiles'
done
on 1 'OWNER=root cluster/make-secrets.sh /etc/llm-config/secrets'
for node in 1 2 3; do
    [[ $node == 1 ]] || cp --preserve "$WORK"/1/root/etc/llm-config/secrets/* "$WORK/$node/root/etc/llm-config/secrets"
    on "$node" "sed -i -e 's/^node-id:.*/node-id: $node/' \
        -e 's/^initial-cluster:.*/initial-cluster: 1=node1:50061,2=node2:50061,3=node3:50061/' \
        -e 's/^#http-addr:.*/http-addr: 0.0.0.0:8080/' -e 's/^#metrics-addr:.*/metrics-addr: 0.0.0.0:9090/' \
        -e 's/^#grpc-addr:.*/grpc-addr: 0.0.0.0:50051/' -e 's/^#raft-addr:.*/raft-addr: 10.0.0.$node:50061/' /etc/llm-config/node.yaml"
    typed "$node" deployment.md 'systemctl enable --now llm-config-manager'
done
for node in 1 2 3; do wait_for "node $node is ready" ready "$node"; done
on 2 'llm-config set shop/assistant temperature 0.3; llm-config set shop/assistant openai-key "\"sk-1\"" --secret'
check 3
say "the cluster runs"

# --- what runs by itself --------------------------------------------------------------------------------------------

typed 1 deployment.md 'llm-config token create backups'
on 1 'systemctl start llm-config-manager-backup'

# Both keys are in the file from here on.
typed 1 access.md 'mv new-master-key master-key'
for node in 1 2 3; do
    wait_for "node $node is ready" ready "$node"
    [[ $node == 3 ]] || cp "$WORK"/{1,"$((node + 1))"}/root/etc/llm-config/secrets/master-key
    [[ $node == 3 ]] || on $((node + 1)) 'systemctl restart llm-config-manager'
done
typed 2 access.md 'llm-config keys rotate master'
check 3
say "the nightly backup and the new master key work"

# --- restore --------------------------------------------------------------------------------------------------------

# restore FILE USER...: node 1 as the first user, and so on; each has the file as its nightly backup.
restore() {
    local file=$1 node user
    shift
    for node in 1 2 3; do
        user=$1
        shift
        cp --preserve "$file" "$WORK/$node/root/srv/store.backup"
        typed "$node" backup.md 'llm-config-manager restore store.backup' \
            "s/--node-id 1/--node-id $node/; 1s|^|cd /srv; runuser --user $user -- |"
    done
    for node in 1 2 3; do on "$node" 'systemctl start llm-config-manager'; done
    for node in 1 2 3; do wait_for "node $node is ready" ready "$node"; done
    for node in 1 2 3; do check "$node"; done
}

for node in 1 2 3; do on "$node" 'systemctl stop llm-config-manager; rm -r /var/lib/llm-config/*'; done
restore "$WORK"/1/root/var/backups/llm-config/*.backup root llm-config root
say "the restore works"

# --- a lost majority ------------------------------------------------------------------------------------------------

for node in 1 2 3; do on "$node" 'systemctl stop llm-config-manager'; done
for node in 2 3; do on "$node" 'rm -r /var/lib/llm-config/*'; done
for step in 'recover --data-dir /var/lib/llm-config' 'recover --data-dir /var/lib/llm-config --output'; do
    typed 1 backup.md "$step"
done
on 1 'mv /var/lib/llm-config /var/lib/llm-config.old'
restore "$WORK/1/root/srv/saved.backup" root root root
say "passed in $SECONDS s"
