# shellcheck shell=bash disable=SC2034
# Addresses and functions that the lab's scripts share.
lab_scripts=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
control_plane=10.200.0.1 service_cidr=10.96.0.0/16 pod_cidr=10.244.0.0/16
machines=(1 2 3)
cgroup_controllers=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)
new_namespaces=(unshare --net --mount --pid --cgroup --uts --ipc --fork --kill-child --mount-proc)

fail() { echo "lab: $*" >&2 && exit 1; }

# Usage: daemon LOG_NAME COMMAND...
daemon() { "${@:2}" >>"$LAB/log/$1.log" 2>&1 </dev/null & }

# Keeps process 1 alive, so that it reaps orphaned processes.
reap_forever() { while :; do sleep 3600 & wait || true; done; }

# Usage: wait_for DESCRIPTION COMMAND...
wait_for() {
    local deadline=$((SECONDS + 300))
    until "${@:2}" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || fail "timed out waiting for $1; see $LAB/log"
        sleep 0.5
    done
}

# These scripts change mounts and routes, so they must never run in the host's namespaces.
require_lab() { [[ $(hostname) == lab-control-plane ]] || fail "run this script with \`lab run\`"; }

# Prints the PID of process 1 of `control-plane` or `nodeN`, unless the recorded PID was reused.
init_pid() {
    local pid
    pid=$(cat "$LAB/$1.pid" 2>/dev/null) &&
        [[ $(tr '\0' ' ' <"/proc/$pid/cmdline") == unshare*"$LAB "* ]] 2>/dev/null && pgrep -P "$pid"
}

# Kills process 1 of `control-plane` or `nodeN`. The kernel then kills the rest of its PID namespace.
kill_namespaces() {
    local pid
    pid=$(init_pid "$1") || return 0
    kill -KILL "$pid"
    wait_for "$1 to exit" test ! -e "/proc/$pid"
    rm -f "$LAB/$1.pid"
}

# Usage: isolate HOSTNAME
# Hides the host's sockets and resolver, and makes all kernel settings read-only except those of the
# new network namespace.
isolate() {
    local setting
    (($$ == 1)) || fail "isolate must run as process 1 of new namespaces"
    mount -t tmpfs tmpfs /run
    mkdir /run/sys
    mount -t sysfs -o ro sysfs /run/sys
    mount --bind /run/sys/class/net /sys/class/net
    mount --bind /run/sys/devices/virtual/net /sys/devices/virtual/net
    mount -o remount,bind,ro /sys
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,ro /proc/sys
    # The kubelet requires these host-wide settings, so show it regular files with the expected values.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        echo "${setting#*=}" >"/run/${setting//\//.}"
        mount --bind "/run/${setting//\//.}" "/proc/sys/${setting%=*}"
    done
    mount --bind /dev/null /dev/kmsg
    echo "nameserver 127.0.0.1" >/run/resolv.conf
    mount --bind /run/resolv.conf /etc/resolv.conf
    hostname "$1"
    ip link set lo up
    echo 1 >/proc/sys/net/ipv4/ip_forward
}
