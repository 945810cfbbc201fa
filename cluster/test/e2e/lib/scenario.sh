# shellcheck shell=bash
# The first line of every scenario sources this file. A scenario runs inside the lab, in a scratch
# directory that links to `cluster`, and uses the Kubernetes namespace in NAMESPACE.
set -Eeuo pipefail
shopt -s inherit_errexit
e2e=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
: "${NAMESPACE:?}" "${LAB:?}"

fail() { echo "error: $*" >&2 && exit 1; }
trap 'echo "error: ${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND" >&2' ERR

# Adds a line to the test's summary.
result() { echo "result: $*"; }

# Usage: wait_for SECONDS DESCRIPTION COMMAND...
wait_for() {
    local deadline=$((SECONDS + $1))
    until "${@:3}" &>wait_for.log; do
        ((SECONDS < deadline)) || fail "timed out after $1 s waiting for $2: $(tail -n 5 wait_for.log)"
        sleep 1
    done
    echo "[$SECONDS s] done waiting for $2"
}

# Usage: throughout SECONDS DESCRIPTION COMMAND...
# Checks that a condition stays true.
throughout() {
    local deadline=$((SECONDS + $1))
    while ((SECONDS < deadline)); do
        "${@:3}" || fail "expected $2"
        sleep 1
    done
}

# Usage: assert_equal DESCRIPTION EXPECTED ACTUAL
assert_equal() { [[ $2 == "$3" ]] || fail "$1: expected \"$2\", found \"$3\""; }

# shellcheck source=cluster/test/e2e/lib/guide.sh
source "$e2e/lib/guide.sh"
# shellcheck source=cluster/test/e2e/lib/cluster.sh
source "$e2e/lib/cluster.sh"
# shellcheck source=cluster/test/e2e/lib/writes.sh
source "$e2e/lib/writes.sh"
