#!/usr/bin/env bash
# Applies one team's schemas, approval policies, roles and bindings. Copy this directory to your
# repository, and edit PREFIX and `apply`. Requires llm-config and jq. See docs/guides/access-in-git.md.
#
# The script stops at the first error. Every command is repeatable, so fix the cause and run it again.
set -euo pipefail

# The run fails if the cluster has a role or binding with this prefix that `apply` doesn't list.
PREFIX=shop-

apply() {
    # Restrictions come before grants, so that an interrupted run leaves no new editor unrestricted.
    run schema put shop/assistant limits "$here/limits.schema.yaml"
    run schema put shop/assistant openai-key "$here/openai-key.schema.yaml"
    run policy set shop --env production --approvals 2

    # A role must exist before its bindings.
    put role shop-developer --grant read,write,delete,rollback@shop
    put role shop-reviewer --grant read,approve@shop
    put binding shop-developers --group Developers --role shop-developer
    put binding shop-reviewers --group 'Product Team' --role shop-reviewer

    # Removals come last, so that renaming a role or binding doesn't interrupt access.
    remove binding shop-contractors
}

run() {
    echo "llm-config $*"
    llm-config "$@" >/dev/null
}

# Usage: put role|binding NAME OPTION...
put() {
    if [[ $2 != "$PREFIX"* ]]; then
        echo "error: the name of $1 $2 must start with $PREFIX" >&2
        return 2
    fi
    run "$1" put "${@:2}"
    listed+=("$1 $2")
}

# Usage: remove role|binding|policy|schema ARGUMENT...
# Also succeeds if an earlier run has deleted the object.
remove() {
    local output
    echo "llm-config $1 delete ${*:2}"
    if output=$(llm-config "$1" delete "${@:2}" 2>&1); then
        echo "$output"
    elif [[ $output == *"error: NOT_FOUND:"* ]]; then
        echo "nothing to delete"
    else
        echo "$output" >&2
        return 1
    fi
}

# Without this check, deleting a line or reverting a commit would appear to revoke access.
reject_unlisted() {
    local kind unlisted object status=0
    for kind in binding role; do
        unlisted=$(llm-config "$kind" list --output json | jq --raw-output --arg kind "$kind" --arg prefix "$PREFIX" \
            '[.[].name | select(startswith($prefix)) | "\($kind) \(.)"] - $ARGS.positional | .[]' \
            --args ${listed[@]+"${listed[@]}"})
        [[ -n $unlisted ]] || continue
        while read -r object; do
            echo "error: $object exists, but isn't listed; add 'put $object ...' or 'remove $object'" >&2
        done <<<"$unlisted"
        status=1
    done
    return "$status"
}

if (($# > 0)); then
    echo "error: $0 takes no arguments, and has no dry run" >&2
    exit 2
fi
if ! command -v jq >/dev/null; then
    echo "error: jq is not installed" >&2
    exit 2
fi
here=$(dirname "${BASH_SOURCE[0]}")
listed=()
apply
reject_unlisted
