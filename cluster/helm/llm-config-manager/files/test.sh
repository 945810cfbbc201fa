#!/bin/sh
# Waits until the cluster has a leader and exactly REPLICAS voters, all of them reachable.
set -eu

healthy() {
    case $(llm-config status --output json | tr -d ' \n') in
    *'"cluster":{"cluster_id":"'*'","leader_id":'[0-9]*"\"voters\":$REPLICAS,"*"\"voters_reachable\":$REPLICAS,"*) ;;
    *) return 1 ;;
    esac
}

deadline=$(($(date +%s) + WAIT_SECONDS))
until healthy; do
    if [ "$(date +%s)" -ge "$deadline" ]; then
        output=$(llm-config status 2>&1) || true
        echo "$output"
        case $output in *UNAUTHENTICATED*)
            echo "error: the token was rejected; set auth.jobTokenSecret to a Secret with a valid token" >&2
            exit 1
            ;;
        esac
        echo "error: expected a leader and $REPLICAS reachable voters, one for each pod" >&2
        exit 1
    fi
    sleep 2
done
llm-config status
