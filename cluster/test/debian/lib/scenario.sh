# shellcheck shell=bash
# Functions for every scenario. All state is in $WORK, and file descriptor 3 is the test's output.
set -euo pipefail
shopt -s inherit_errexit
# shellcheck source=cluster/test/debian/lib/machines.sh
source cluster/test/debian/lib/machines.sh

log() { echo "debian-test: $*" >&3; }

fail() {
    echo "debian-test: $*" >&2
    exit 1
}

# Usage: wait_for EVENT COMMAND...
wait_for() {
    local event=$1 timeout=90 started=$SECONDS
    shift
    until "$@" >"$WORK/attempt" 2>&1; do
        ((SECONDS - started < timeout)) || fail "timed out after ${timeout}s waiting for $event; last output:
$(cat "$WORK/attempt")"
        sleep 0.5
    done
}

# Usage: fails_with TEXT COMMAND...
fails_with() {
    local output
    if output=$("${@:2}" 2>&1); then fail "expected an error from: ${*:2}"; fi
    [[ $output == *"$1"* ]] || fail "expected \"$1\" in: $output"
}

# Usage: documented FILE TEXT [SED_SCRIPT]
# Prints the code block that contains TEXT, optionally after editing it with sed.
documented() { cluster/test/block "docs/operations/$1" "$2" | sed "${3:-}"; }

# Usage: run_documented MACHINE FILE TEXT [SED_SCRIPT]
run_documented() {
    local commands
    commands=$(documented "${@:2}")
    on "$1" "$commands"
}

# Boots a machine and installs the binaries and units.
create_node() {
    boot "$1"
    run_documented "$1" deployment.md 'systemd-sysusers && systemd-tmpfiles'
}

# Usage: passes_daily_check RUNNER...
passes_daily_check() {
    local report status=0
    report=$("$@" 'llm-config ops daily --metrics http://node1:9090,http://node2:9090,http://node3:9090' 2>&1) || status=$?
    cluster/test/daily-check "$status" <<<"$report"
}
