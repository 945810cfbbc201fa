#!/bin/sh
# Creates the cluster unless it was created before, from the backup RESTORE_FROM if it is set.
set -eu

installation() { llm-config-manager kubernetes "$@" --statefulset "$STATEFULSET" --restore-from "${RESTORE_FROM:-}"; }

require_cluster() {
    for _ in 1 2 3 4 5 6; do
        output=$(llm-config cluster list 2>&1) && echo "$output" && return
        # The Service only routes to ready pods, and the bootstrap token may have been revoked.
        case $output in *UNAUTHENTICATED*) return 0 ;; esac
        sleep 5
    done
    echo "$output" >&2
    echo "error: no cluster is ready, and nothing was restored; to restore this backup, set restored-from to an" \
        "empty string in the ConfigMap $STATEFULSET-cluster, delete this Job and sync again" >&2
    exit 1
}

if [ -n "${STATEFULSET:-}" ]; then
    action=$(installation prepare ${GENERATE_JOIN_TOKEN:+--generate-join-token})
    if [ "$action" != bootstrap ]; then
        echo "skipping bootstrap, because this installation already has a cluster. If its volumes are lost, set" \
            "restore.from, or run 'llm-config-manager bootstrap' in a server pod to start over without data"
        if [ -n "${RESTORE_FROM:-}" ]; then
            echo "ignoring restore.from=$RESTORE_FROM, because it hasn't changed since the last Job"
            require_cluster
        fi
        exit 0
    fi
fi

if [ -z "${RESTORE_FROM:-}" ]; then
    llm-config-manager bootstrap
else
    llm-config backup download --from "$BACKUP_LOCATION" "$RESTORE_FROM" /tmp/restore.backup
    llm-config-manager bootstrap --from /tmp/restore.backup --timeout 1h
fi
[ -z "${STATEFULSET:-}" ] || installation record
