# shellcheck shell=bash
# The functions that a sequence's commands use. The first argument is the caller.
set -o pipefail

cli() { "$CLI" --token-file "$1.token" "${@:2}"; }

# Usage: api CALLER METHOD PATH [CURL_ARGUMENT...]
api() {
    curl -sS --noproxy '*' --fail-with-body -H "Authorization: Bearer $(<"$1.token")" \
        -H 'Content-Type: application/json' -X "$2" "$NODE/api/v1/$3" "${@:4}"
}

# Usage: page CALLER PATH [CURL_ARGUMENT...]
page() {
    curl -sS --noproxy '*' --fail-with-body -b "__Host-llm-config=$(<"$1.token")" -H "Origin: $NODE" \
        "$NODE/console/$2" "${@:3}"
}

# Usage: form CALLER PATH FIELD=VALUE...
# The console redirects after a success, and otherwise shows the form again.
form() {
    local field arguments=()
    for field in "${@:3}"; do arguments+=(--data-urlencode "$field"); done
    [[ $(page "$1" "$2" "${arguments[@]}" -o page.html -w '%{http_code}') == 303 ]] && return
    if [[ -t 1 ]]; then grep -oP 'role="alert">\K.*?</(p|div)>' page.html; else cat page.html; fi
    return 1
}

# Prints the plan on stdin, and saves its fingerprint as a JSON string. Keeps the previous one after an error.
save_fingerprint() {
    tee plan.json && grep -oP '"fingerprint":\K"[^"]*"' plan.json >fingerprint.new && mv fingerprint.new fingerprint
}

# Usage: filler_options NAMESPACE ENV PREFIX COUNT
# Prints the `txn` options that set the keys PREFIX-1 to PREFIX-COUNT. The command's `--env` applies to them.
filler_options() { seq -f "--set $1 $3-%g 0" "$4"; }

# Prints the same as JSON operations, separated by commas.
filler_operations() { seq -s , -f '{"op":"set","namespace":"'"$1"'","env":"'"$2"'","key":"'"$3"'-%g","value":0}' "$4"; }

# Usage: operate OPERATION
#   restart, restore, wait, late-report   Performs the action of that name.
#   overflow                              Writes to another namespace until all earlier revisions are compacted.
#   job/NAMESPACE/ENV/USER                Runs a job with job.token.
#   deploy-token                          Passes the token in worker.json to the worker.
#   reports                               Waits until all applications but the worker have reported the latest change.
#   token-id                              Prints the ID of the worker's token.
#   proposal/TITLE                        Prints the ID of a proposal.
#   revision/NAMESPACE/ENV/KEY/VERSION    Prints the revision that wrote a version. The version `start` stands for the
#                                         start of the entry's rollout.
operate() { curl -sS --noproxy '*' --fail "$OPERATOR/$1"; }
