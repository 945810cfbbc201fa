# shellcheck shell=bash
# The operator's machine, from which the unprivileged user ada reaches the nodes over SSH.
# shellcheck source=cluster/test/debian/lib/s3.sh
source cluster/test/debian/lib/s3.sh

# Sets up the requirements of the production guide.
create_machines() {
    local node
    create_s3
    for node in 1 2 3; do
        create_node "$node"
        trust_s3 "$node"
    done
    boot "${workstation:?}"
    trust_s3 "$workstation"
    on "$workstation" 'ln -s /srv/binaries/release/llm-config* /usr/local/bin'
}

# Runs commands in a new shell on the workstation, with the CLI settings if they exist yet.
as_operator() {
    # shellcheck disable=SC2016
    on "$workstation" 'cd /home/ada; runuser --user ada -- bash -euo pipefail -c "$1"' \
        "[[ ! -e production/admin/env ]] || . production/admin/env
        $1"
}

# Usage: follow FILE TEXT [SED_SCRIPT]
# Runs a documented code block on the workstation.
follow() {
    local commands
    commands=$(documented "$@")
    echo "running the block in $1 with: $2" >&2
    as_operator "$commands" </dev/null
}
