# shellcheck shell=bash
# Installs on a single machine, then scales to one pod and back.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_options+=(--set-json 'placement.nodeSelector={"kubernetes.io/hostname": "node1"}')
create_namespace
guide image.repository
start_writes
for replicas in 1 3; do
    started=$SECONDS
    guide replicas=5 "s/replicas=5/replicas=$replicas/"
    wait_for 120 "$replicas healthy voters" has_voters $replicas
    result "scaled to $replicas in $((SECONDS - started)) s: nodes $(member_ids)"
done
finish_writes
uninstall
delete_namespace
