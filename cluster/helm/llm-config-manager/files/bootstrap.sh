#!/bin/sh
# Creates the cluster, from the backup RESTORE_FROM if it is set.
set -eu

if [ "${BOOTSTRAP_ALLOWED:-true}" != true ]; then
    echo "skipping bootstrap, because this Job was created by a rollback"
    exit 0
fi
if [ -z "${RESTORE_FROM:-}" ]; then
    exec llm-config-manager bootstrap
fi
llm-config backup download --from "$BACKUP_LOCATION" "$RESTORE_FROM" /tmp/restore.backup
exec llm-config-manager bootstrap --from /tmp/restore.backup --timeout 1h
