#!/usr/bin/env bash
# Runs in a pod. Writes a new key through the Service four times a second, and prints
# `TIME HTTP_STATUS KEY` for each write. Each write uses a new connection and is never retried.
# Writes overlap, so a request that hangs on a dead machine doesn't look like an outage.
#
#   writer.sh URL KEY_PREFIX
set -u
options=(--silent --output /dev/null --max-time 5 --write-out '%{http_code}' --request PUT
    --header 'Content-Type: application/json' --header "Authorization: Bearer $(</token/token)")
[[ $1 != https:* ]] || options+=(--cacert /tls/ca.crt)

write() {
    local status
    status=$(curl "${options[@]}" --data "{\"value\": \"$2\"}" "$1/api/v1/configs/writes/$2")
    echo "$EPOCHREALTIME $status $2"
}

trap 'exit 0' TERM
for ((number = 1; ; number++)); do
    write "$1" "$2-$number" &
    sleep 0.25
done
