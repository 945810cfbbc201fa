#!/bin/sh
# Init container for the deprecated restore.file value. Waits for the backup to be uploaded, then
# restores it into an empty data directory. Never overwrites existing data.
set -eu
# PID 1 ignores SIGTERM unless it has a handler, and the pod's grace period is long.
trap 'exit 143' TERM

data_dir=${DATA_DIR:-/var/lib/llm-config}
inbox=${RESTORE_INBOX:-/var/run/llm-config-inbox}
ordinal=${POD_NAME##*-}
# The marker records which restore this disk belongs to. It is written before the data.
marker=$inbox/restore-token

if [ "$ordinal" -ge "$FOUNDERS" ]; then
    echo "restore.sh: pod $ordinal is not an initial member; skipping restore"
    exit 0
fi
if [ -e "$data_dir/identity" ]; then
    if [ -e "$marker" ] && [ "$(cat "$marker")" = "$RESTORE_TOKEN" ]; then
        echo "restore.sh: $data_dir is already restored"
        exit 0
    fi
    echo "restore.sh: $data_dir contains data that is not from this restore; delete PVC data-$POD_NAME" \
        "to discard the data, or clear restore.file to keep it" >&2
    exit 3
fi

echo "restore.sh: waiting for $inbox/$RESTORE_FILE; run 'helm get notes' for how to upload it"
until [ -e "$inbox/$RESTORE_FILE" ]; do sleep 1; done
printf '%s' "$RESTORE_TOKEN" >"$marker.tmp"
mv "$marker.tmp" "$marker"
llm-config-manager restore "$inbox/$RESTORE_FILE" --data-dir "$data_dir" --node-id $((ordinal + 1)) \
    --initial-cluster "$INITIAL_CLUSTER" --cluster-token "$RESTORE_TOKEN"
rm -f "$inbox/$RESTORE_FILE"
