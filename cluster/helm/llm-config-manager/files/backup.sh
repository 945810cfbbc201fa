#!/bin/sh
# Runs every two minutes, and uploads a backup if anything has changed.
set -eu

if llm-config backup create --help | grep -q -e --if-changed; then
    exec llm-config --timeout 60 backup create --to "$BACKUP_LOCATION" --if-changed --keep-days "$KEEP"
fi

# An older image keeps a number of backups instead of days, so it must only run daily, at 02:16. The
# name of a scheduled Job ends with its time in minutes.
if echo "$JOB_NAME" | grep -Eq -e '-backup-[0-9]{8}$' && [ "$((${JOB_NAME##*-} % 1440))" != 136 ]; then
    echo "skipping this backup, because the image only supports daily backups"
    exit 0
fi
exec llm-config --timeout 3600 backup create --to "$BACKUP_LOCATION" --keep "$KEEP"
