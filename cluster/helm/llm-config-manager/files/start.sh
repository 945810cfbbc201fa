#!/bin/sh
# Container entry point. Adds the options that differ between pods and starts the server.
set -eu

config_dir=$(dirname "$0")
data_dir=${DATA_DIR:-/var/lib/llm-config}
host=$POD_NAME.$POD_DOMAIN
ordinal=${POD_NAME##*-}

# The ID on the disk always wins. For an empty disk, the ID is only a preference, and the cluster
# assigns another one if it has been used.
if [ -e "$data_dir/identity" ]; then
    node_id=$(sed -n 's/^node_id=//p' "$data_dir/identity")
fi
node_id=${node_id:-$((ordinal + 1))}

if [ -n "${RAFT_TLS_DIR:-}" ]; then
    pair=$RAFT_TLS_DIR/tls
    [ -e "$pair.crt" ] || pair=$RAFT_TLS_DIR/node-$node_id
    if [ -n "${PREFER_NODE_CERT:-}" ] && [ -e "$RAFT_TLS_DIR/node-$node_id.crt" ]; then
        pair=$RAFT_TLS_DIR/node-$node_id
    fi
    if [ ! -e "$pair.crt" ]; then
        echo "start.sh: the Secret in raftTls.secret contains neither tls.crt nor node-$node_id.crt" >&2
        exit 2
    fi
    set -- --raft-tls-cert "$pair.crt" --raft-tls-key "$pair.key" --raft-tls-ca "$RAFT_TLS_DIR/ca.crt" "$@"
fi

exec llm-config-manager serve --config "$config_dir/llm-config.yaml" --node-id "$node_id" --data-dir "$data_dir" \
    --advertise-http "$host:8080" --advertise-grpc "$host:50051" --advertise-raft "$host:50061" \
    --join "$JOIN_URLS" "$@"
