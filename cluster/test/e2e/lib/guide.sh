# shellcheck shell=bash disable=SC2154
# Runs the code blocks of the Kubernetes guide.

# Usage: guide_block TEXT [SED_SCRIPT]
# Prints the first block that contains TEXT, with the scenario's namespace. SED_SCRIPT replaces
# example values. Set GUIDE to read another file.
guide_block() {
    "$e2e/../block" "${GUIDE:-$e2e/../../../docs/operations/kubernetes.md}" "$1" |
        sed -E -e "s/(-n |namespace |\.)llm-config( |\.svc|$)/\1$NAMESPACE\2/g" -e "${2:-}"
}

# Usage: guide TEXT [SED_SCRIPT]
guide() {
    local commands
    commands=$(guide_block "$@")
    printf '[%d s] from the guide:\n%s\n' "$SECONDS" "$commands"
    eval "$commands"
}

# Like `guide`, for the reference of the backup CronJob.
cron_job_guide() { GUIDE=$e2e/../../../docs/reference/backup-jobs.md guide "$@"; }

# Options that are added to every `helm install` and `helm template`. With the default CPU request, the
# pods of concurrent scenarios wouldn't fit on a two-core host.
install_options=(--set resources.requests.cpu=100m)
helm() {
    [[ $1 != install && $1 != template ]] || set -- "$@" "${install_options[@]}"
    # Helm logs every symbolic link in the chart.
    command helm "$@" 2> >(sed '/found symbolic link/d' >&2)
}

# `lcm` must not send the token of whoever runs the tests.
unset LLM_CONFIG_TOKEN_FILE

# Define the guide's `lcm`, `change` and `healthy` functions.
eval "$(guide_block 'lcm()' '/^lcm status/Q')"
