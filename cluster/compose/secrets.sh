#!/usr/bin/env bash
# Manages the `secrets` volume of compose.yaml. Runs in the `secrets` service.
#
#   prepare    generates a new cluster's secrets, or checks that an existing cluster still has them
#   put NAME   stores stdin as master-key, bootstrap-token or token
set -euo pipefail
export LC_ALL=C
umask 077
cd /secrets

bootstrap_volume=/var/lib/llm-config
input_bytes_max=65536
guide=docs/operations/compose.md

fail() {
    echo "error: $*" >&2
    exit 1
}

# Usage: store FILE NAME
# The write is atomic and durable, because a node may encrypt data with the key right afterward.
store() {
    cp "$1" ".$2.new"
    chown 10001 ".$2.new"
    sync ".$2.new"
    mv ".$2.new" "$2"
    sync .
}

# A single surviving volume is enough, because it may have the only copy of the data.
cluster_exists() {
    [[ -e $bootstrap_volume/join-token || -n $(find /nodes -mindepth 2 -maxdepth 2 ! -name lost+found) ]]
}

check_existing_secrets() {
    local name
    local resolution="See $guide#restore-the-secrets. If the cluster keeps its secrets in files on the
host, see docs/reference/older-setups.md#switch-to-the-top-level-file"
    for name in master-key bootstrap-token; do
        [[ -s $name ]] || fail "project ${PROJECT:?} already has a cluster, but its $name is missing.
$resolution"
    done
    # A cluster with secret files on the host can have replaced every volume of the project except this one.
    if [[ -e .paired && -e $bootstrap_volume/join-token && ! -e $bootstrap_volume/.paired ]]; then
        fail "the secrets volume of project ${PROJECT:?} belongs to an earlier cluster.
$resolution"
    fi
}

# Keeps the files from `put` or from an interrupted first start.
generate_missing_secrets() {
    local name
    bash /make-secrets.sh /tmp/generated 2>/tmp/errors || fail "$(cat /tmp/errors)"
    for name in master-key bootstrap-token; do
        if [[ ! -s $name ]]; then
            store "/tmp/generated/$name" "$name"
            echo "generated $name"
        fi
    done
}

prepare() {
    local volume
    if cluster_exists; then check_existing_secrets; else generate_missing_secrets; fi
    [[ -s token ]] || store bootstrap-token token
    # In this order, an interruption never looks like a mismatch.
    for volume in "$bootstrap_volume" .; do
        touch "$volume/.paired"
        sync "$volume"
    done
}

# Copies stdin to /tmp/input without a BOM, surrounding whitespace or blank lines.
read_input() {
    [[ ! -t 0 ]] || fail "pass the secret on stdin"
    head -c $((input_bytes_max + 1)) >/tmp/raw
    (($(stat -c %s /tmp/raw) <= input_bytes_max)) || fail "the input is larger than $input_bytes_max bytes"
    sed -E '1s/^\xef\xbb\xbf//; s/^\s+|\s+$//g; /^$/d' /tmp/raw >/tmp/input
    [[ -s /tmp/input ]] || fail "the input is empty"
}

check_master_key() {
    sed '/^#/d' /tmp/input >/tmp/keys
    if [[ ! -s /tmp/keys ]] || grep -aqvxE '[A-Za-z0-9+/_-]{43}=?' /tmp/keys; then
        fail "expected one 32-byte key per line, in base64"
    fi
    [[ -z $(sort /tmp/keys | uniq -d) ]] || fail "the input lists a key twice"
    # Each step of a rotation keeps a key. Any other file would make the stored secrets unreadable.
    if [[ -s master-key ]] && ! grep -qxFf /tmp/keys master-key; then
        fail "the input has none of the current master keys; add them as its last lines"
    fi
}

check_token() {
    if [[ $(grep -ac '' /tmp/input) != 1 ]] || ! grep -aqxE '[[:graph:]]{32,256}' /tmp/input; then
        fail "expected a single token of 32 to 256 characters"
    fi
}

case "$*" in
prepare) prepare ;;
'put master-key' | 'put bootstrap-token' | 'put token')
    read_input
    if [[ $2 == master-key ]]; then check_master_key; else check_token; fi
    store /tmp/input "$2"
    echo "stored $2"
    ;;
*) fail "usage: docker compose run --rm -T secrets put master-key|bootstrap-token|token <FILE" ;;
esac
