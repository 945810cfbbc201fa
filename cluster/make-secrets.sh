#!/usr/bin/env bash
# Generates the initial admin token, the master key and the join token for a new cluster.
#
#   cluster/make-secrets.sh [DIR]     (default: cluster/secrets)
#
# The files are created with mode 0600. Existing files are never overwritten, because replacing the
# master key would make all secrets unreadable. Use the same files on every node. Keep a copy of
# the master key, and store it separately from your backups: anyone who has both can decrypt the
# secrets.
#
# When run as root, the script sets the file owner to UID 10001, which the containers run as. Set
# OWNER to override this. Use OWNER=root with systemd, which passes the files to the service as
# credentials.
set -euo pipefail

dir=${1:-$(dirname "${BASH_SOURCE[0]}")/secrets}
owner=${OWNER:-10001}
umask 077
mkdir -p "$dir"

fail() {
    echo "make-secrets: $*" >&2
    exit 1
}

# Usage: random BYTES
random() {
    local value
    if ! value=$(head -c "$1" /dev/urandom | base64) || ((${#value} * 3 < $1 * 4)); then
        fail "cannot generate a random value; check that head and base64 work"
    fi
    echo "$value"
}
# Unpadded base64url, matching the format of server-generated tokens.
random_urlsafe() { random "$1" | tr '+/' '-_' | tr -d '='; }

# Usage: create NAME CONTENT
create() {
    local file=$dir/$1
    if [[ -f $file && -r $file ]] && ! grep -q . "$file"; then
        fail "$file is empty; restore it, or delete all the secret files if no cluster has used them"
    fi
    # A symlink's target may be unmounted, or outside the container that runs this script.
    if [[ -e $file || -L $file ]]; then
        echo "make-secrets: $file already exists; skipping" >&2
        return
    fi
    # Write atomically, so that an interrupted run can't leave a partial file.
    printf '%s\n' "$2" >"$file.new"
    if ((EUID == 0)); then
        chown "$owner" "$file.new"
    fi
    mv "$file.new" "$file"
    echo "make-secrets: created $file" >&2
}

# Assign each value separately, because `set -e` ignores a failed substitution in an argument.
master_key=$(random 32)
token_id=$(random_urlsafe 9)
token_secret=$(random_urlsafe 32)
join_token=$(random_urlsafe 32)
create master-key "$master_key"
create bootstrap-token "lcm_${token_id}_$token_secret"
create join-token "$join_token"
if ((EUID != 0)); then
    echo "make-secrets: for containers, run: sudo chown $owner $dir/bootstrap-token $dir/master-key $dir/join-token" >&2
fi
