# shellcheck shell=bash
# Debian containers that run systemd. Machine N has the address 10.0.0.N.

workstation=10
s3_machine=11
host_names=([1]=node1 [2]=node2 [3]=node3 [4]=node4 [workstation]=workstation [s3_machine]=s3.test)
root_environment=(HOME=/root PATH=/usr/local/bin:/usr/bin:/usr/sbin CARGO_TARGET_DIR=/srv/binaries)

cgroup=llm-config-test-$(basename "${WORK:?}")
cgroups=("/sys/fs/cgroup/$cgroup")
[[ ! -d /sys/fs/cgroup/systemd ]] || cgroups=(/sys/fs/cgroup/{systemd,unified}/"$cgroup")

prepare_host() {
    local binary
    mkdir "$WORK/binaries"
    for binary in llm-config-manager llm-config; do
        strip --strip-debug -o "$WORK/binaries/$binary" "${CARGO_TARGET_DIR:?}/debug/$binary"
    done
    # systemd-nspawn keeps state by machine name, which concurrent tests would share.
    mkdir -p /run/systemd/nspawn
    mount -t tmpfs tmpfs /run/systemd/nspawn
    ip link set lo up
    ip link add cluster type bridge
    ip link set cluster up
}

boot() {
    local machine=$1 dir=$WORK/$1 group number
    mkdir -p "$dir"/{upper,work,root}
    mount -t overlay -o "lowerdir=${DEBIAN:?},upperdir=$dir/upper,workdir=$dir/work" overlay "$dir/root"
    echo "${host_names[machine]}" >"$dir/root/etc/hostname"
    {
        echo '127.0.0.1 localhost'
        for number in "${!host_names[@]}"; do echo "10.0.0.$number ${host_names[number]}"; done
    } >"$dir/root/etc/hosts"
    # Use a separate cgroup per container, because systemd takes over its initial cgroup.
    (
        for group in "${cgroups[@]}"; do
            mkdir -p "$group/$machine"
            echo "$BASHPID" >"$group/$machine/cgroup.procs"
        done
        exec systemd-nspawn --quiet --directory "$dir/root" --machine "${host_names[machine]}" --boot --register=no \
            --keep-unit --network-bridge=cluster --bind-ro="$PWD:/srv/llm-config-manager" \
            --bind-ro="$WORK/binaries:/srv/binaries/release"
    ) </dev/null >"$dir/console" 2>&1 3>&- &
    wait_for "machine $machine to boot (cannot boot Debian on this host)" is_up "$machine" $!
    nsenter --target "$(<"$dir/pid")" --net sh -c "ip address add 10.0.0.$machine/24 dev host0 && ip link set host0 up"
}
is_up() { pgrep --parent "$2" --exact systemd >"$WORK/$1/pid" && on "$1" 'systemctl is-system-running'; }

machines() {
    local machine
    for machine in "${!host_names[@]}"; do
        [[ ! -e $WORK/$machine/pid ]] || echo "$machine"
    done
}

# Usage: on MACHINE COMMANDS [ARGUMENT...]
# Runs commands as root.
on() {
    nsenter --target "$(<"$WORK/$1/pid")" --all env --ignore-environment "${root_environment[@]}" \
        bash -euo pipefail -c "cd /srv/llm-config-manager; $2" bash "${@:3}"
}

remove_machines() {
    local machine group
    for machine in $(machines); do
        # The kernel ends a container's other processes along with its init process.
        kill -KILL "$(<"$WORK/$machine/pid")" || true
    done
    for group in "${cgroups[@]}"; do
        [[ -d $group ]] || continue
        (wait_for "the containers to exit" find "$group" -depth -type d -exec rmdir {} +) || true
    done
    umount "$WORK"/*/root || true
}
