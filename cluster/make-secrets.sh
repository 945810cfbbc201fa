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

# Usage: random BYTES
random() { head -c "$1" /dev/urandom | base64 -w 0; }
# Unpadded base64url, matching the format of server-generated tokens.
random_urlsafe() { random "$1" | tr '+/' '-_' | tr -d '='; }

# Usage: create NAME CONTENT
create() {
    local file=$dir/$1
    if [[ -e $file ]]; then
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

create bootstrap-token "lcm_$(random_urlsafe 9)_$(random_urlsafe 32)"
create master-key "$(random 32)"
create join-token "$(random_urlsafe 32)"
if ((EUID != 0)); then
    echo "make-secrets: for containers, run: sudo chown $owner $dir/bootstrap-token $dir/master-key $dir/join-token" >&2
fi
