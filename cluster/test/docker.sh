#!/usr/bin/env bash
# Runs compose.yaml and injects faults while clients are writing: deleting a node's volume,
# stopping a node, partitioning and killing the leader, and stopping two of three nodes. Verifies
# that every node has every acknowledged write, and that lost volumes never become an empty cluster.
#
#   make docker-test         requires root, Debian, Docker, and Compose or micromamba
#   make docker-test-short   skips all faults except the loss of one volume
#   KEEP=1 make docker-test  leaves the cluster running
#
# No image registry is needed. The base image comes from .ci/debian-image, the server image uses the
# `prebuilt` target in cluster/Dockerfile, and the Prometheus and Alertmanager images are built from
# Debian packages. Grafana is skipped because Debian doesn't package it. Ports are published on
# 127.77.0.1 to avoid conflicts with other local clusters.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

bin_dir="${CARGO_TARGET_DIR:-${HOME:?}/.cache/llm-config/target}/debug"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$HOME/.cache/llm-config/target}"
export PUBLISH_ADDRESS=127.77.0.1
export LLM_CONFIG_IMAGE=llm-config-test/llm-config-manager
export PROMETHEUS_IMAGE=llm-config-test/prometheus ALERTMANAGER_IMAGE=llm-config-test/alertmanager
project=llm-config-test
nodes=(llm-config-manager llm-config-manager-2 llm-config-manager-3)
ports=(8080 8081 8082)
# Timeout for wait_for, in seconds.
wait_timeout=90
# Number of acknowledged writes required to complete each phase.
phase_writes=40
# shellcheck source=cluster/test/compose-helpers.sh
source cluster/test/compose-helpers.sh
export COMPOSE_FILE=$work/project/compose.yaml COMPOSE_PROJECT_NAME=$project COMPOSE_PROFILES=monitoring
export ALERT_CHANNELS_DIR=$work/channels
acked="$work/acked"
writers=()

# Also saves the message for clean_up.
fail() {
    log "$@" | tee "$work/failure" >&2
    exit 1
}

clean_up() {
    local status=$?
    stop_writers
    if ((status != 0)); then
        cat "$work/documented.log" >&2 || true
        docker compose logs --no-color --tail 10 >&2 || true
    fi
    if [[ ${KEEP:-} != 1 ]]; then
        docker compose down --volumes --timeout 5 >/dev/null 2>&1 || true
    fi
    # Repeat the message after the logs, because CI only shows the end of the output.
    [[ ! -e $work/failure ]] || cat "$work/failure" >&2
    [[ ${KEEP:-} == 1 ]] || rm -rf "$work"
}

# --- images ---------------------------------------------------------------------------------------------------------

build_images() {
    local context="$work/context" base
    base=$(.ci/debian-image) || fail "cannot run containers on this host"
    docker run --rm --network none "$base" true || fail "cannot run containers on this host"
    mkdir -p "$context"
    for binary in "${LLM_CONFIG_SERVER:-$bin_dir/llm-config-manager}" "${LLM_CONFIG_CLI:-$bin_dir/llm-config}"; do
        [[ -x $binary ]] || fail "$binary not found; run \`make build\` first"
        strip --strip-debug -o "$context/${binary##*/}" "$binary"
    done
    build "$LLM_CONFIG_IMAGE" --file cluster/Dockerfile --target prebuilt --build-arg "BASE_IMAGE=$base" "$context"

    .ci/tools
    # Match the entry points, users and directories of the official images.
    mkdir -p "$work/monitoring"
    cp "$CARGO_TARGET_DIR"/../tools/usr/bin/{prometheus,promtool,prometheus-alertmanager,amtool} "$work/monitoring"
    mv "$work/monitoring/prometheus-alertmanager" "$work/monitoring/alertmanager"
    cp -r "$CARGO_TARGET_DIR"/../tools/usr/share/prometheus "$work/monitoring/share"
    cat >"$work/monitoring/Dockerfile" <<'DOCKERFILE'
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
ARG SERVER
COPY prometheus promtool alertmanager amtool /bin/
COPY share /usr/share/prometheus
RUN install -d -o nobody -g nogroup /prometheus /alertmanager && ln -s "/bin/$SERVER" /bin/server
USER nobody
WORKDIR /prometheus
ENTRYPOINT ["/bin/server"]
DOCKERFILE
    for server in prometheus alertmanager; do
        build "llm-config-test/$server" --build-arg "BASE_IMAGE=$base" --build-arg "SERVER=$server" "$work/monitoring"
    done
}

build() {
    local tag=$1
    shift
    docker build --tag "$tag" "$@" >"$work/build.log" 2>&1 || {
        cat "$work/build.log" >&2
        fail "failed to build $tag"
    }
}

# --- the cluster ----------------------------------------------------------------------------------------------------

url() { echo "http://$PUBLISH_ADDRESS:${ports[$1]}$2"; }

wait_for() {
    local event=$1 deadline=$((SECONDS + wait_timeout))
    shift
    until "$@" >"$work/attempt" 2>&1; do
        ((SECONDS < deadline)) || fail "timed out after ${wait_timeout}s waiting for $event; last output:
$(cat "$work/attempt")"
        sleep 0.2
    done
}

status_is() { [[ $(curl -s -o /dev/null --max-time 3 -w '%{http_code}' "$1") == "$2" ]]; }
ready() { status_is "$(url "$1" /health/ready)" 200; }
container() { docker compose ps -q "${nodes[$1]}"; }
healthy() { [[ $(docker inspect -f '{{.State.Health.Status}}' "$(container "$1")") == healthy ]]; }

# Starts every service except Grafana and `welcome`, and returns after `bootstrap` has succeeded.
up() {
    quietly docker compose up --detach --no-build "${nodes[@]}" prometheus alertmanager
    [[ $(docker wait "$(docker compose ps --all --quiet bootstrap)") == 0 ]] || fail "the bootstrap service failed"
}

# Sets `leader` to the zero-based index of the current leader.
find_leader() {
    for leader in 0 1 2; do
        if status_is "$(url "$leader" /health/leader)" 200; then return 0; fi
    done
    return 1
}

# --- writers --------------------------------------------------------------------------------------------------------

# Writes new keys in a loop, rotating through the nodes. An unacknowledged write is retried on the
# next node with the same idempotency key.
writer() {
    local name=$1 number=0 node=$1 code
    while [[ ! -e $work/stop ]]; do
        number=$((number + 1))
        while [[ ! -e $work/stop ]]; do
            node=$(((node + 1) % 3))
            code=$(curl -s -o /dev/null --max-time 8 -w '%{http_code}' -X PUT --config "$work/curl" \
                -H 'Content-Type: application/json' -H "Idempotency-Key: w$name-$number" \
                -d "{\"env\": \"production\", \"value\": $number}" \
                "$(url "$node" "/api/v1/configs/docker/w$name-$number")") || true
            if [[ $code == 200 || $code == 201 ]]; then
                echo "\"w$name-$number\":$number" >>"$acked.$name"
                break
            fi
            echo "$code" >>"$work/failed.$name"
            sleep 0.1
        done
    done
}

# Pass the token to curl in a file so that it doesn't appear in the process list.
save_token() {
    printf 'header = "Authorization: Bearer %s"\n' "$(docker exec "$(container 0)" cat /run/secrets/token)" >"$work/curl"
}

# Checks that a token is required, that the CLI in the containers has one, and that secrets aren't
# logged.
verify_authentication() {
    status_is "$(url 0 "/api/v1/resolve/docker")" 401 || fail "expected 401 for a read without a token"
    docker exec "$(container 1)" llm-config status >"$work/status" || fail "llm-config status failed in the container: $(cat "$work/status")"
    docker exec "$(container 1)" cat /run/bootstrap/join-token /run/secrets/{bootstrap-token,master-key} >"$work/secrets"
    docker compose logs --no-color secrets bootstrap "${nodes[@]}" >"$work/logs"
    if grep -qF -f "$work/secrets" "$work/logs"; then
        fail "the logs contain a token or the master key"
    fi
}

start_writers() {
    for name in 0 1 2 3; do
        : >"$acked.$name"
        : >"$work/failed.$name"
        writer "$name" &
        writers+=($!)
    done
}

stop_writers() {
    touch "$work/stop"
    if ((${#writers[@]})); then
        wait "${writers[@]}" || true
        writers=()
    fi
}

acknowledged() { cat "$acked".? | wc -l; }
more_than() { (($(acknowledged) > $1)); }

# Waits for writes to succeed in the current phase and records the count.
phase() {
    local before
    before=$(acknowledged)
    wait_for "$phase_writes writes ($1)" more_than $((before + phase_writes))
    summary+=("$(printf '%-52s %5d writes acknowledged' "$1" $(($(acknowledged) - before)))")
    log "${summary[-1]}"
}

# --- checks ---------------------------------------------------------------------------------------------------------

# Checks that every node returns all acknowledged writes, for both linearizable and cached reads.
verify_writes() {
    local node kind missing
    sort "$acked".? >"$work/expected"
    for node in 0 1 2; do
        for kind in linearizable cached; do
            curl -sS --fail --max-time 30 --config "$work/curl" -o "$work/response" \
                "$(url "$node" "/api/v1/resolve/docker?env=production&consistency=$kind")"
            grep -oE '"w[0-9]-[0-9]+":[0-9]+' "$work/response" | sort >"$work/actual"
            missing=$(comm -23 "$work/expected" "$work/actual" | wc -l)
            ((missing == 0)) || fail "${nodes[$node]}: $missing acknowledged writes are missing from a $kind read:
$(comm -23 "$work/expected" "$work/actual" | head)"
        done
    done
}

query() { curl -s --max-time 5 -G "http://$PUBLISH_ADDRESS:9091$1" "${@:2}"; }
targets_are_up() {
    query /api/v1/query --data-urlencode 'query=count(up{job="llm-config-manager"} == 1)' | grep -q '"3"\]'
}
rate_is_recorded() {
    query /api/v1/query --data-urlencode 'query=job:http_success_rate:5m' | grep -q '"__name__":"job:http_success_rate:5m"'
}
alertmanager_is_found() { query /api/v1/alertmanagers | grep -q '"activeAlertmanagers":\[{"url"'; }

verify_monitoring() {
    wait_for "Prometheus to scrape all three nodes" targets_are_up
    wait_for "Prometheus to discover Alertmanager" alertmanager_is_found
    wait_for "a recording rule to produce a value" rate_is_recorded
    if query /api/v1/rules | grep -q '"health":"err"'; then
        fail "rule evaluation failed: $(query /api/v1/rules)"
    fi
    for service in prometheus alertmanager; do
        wait_for "$service to be healthy" service_is_healthy "$service"
    done
    [[ $(docker compose exec -T alertmanager amtool --alertmanager.url=http://127.0.0.1:9093 config show) == *webhook_configs* ]] ||
        fail "Alertmanager did not load the configured channel"
}
service_is_healthy() { [[ $(docker inspect -f '{{.State.Health.Status}}' "$(docker compose ps -q "$1")") == healthy ]]; }

# --- restore --------------------------------------------------------------------------------------------------------

# Usage: run_documented FILE TEXT [SED_SCRIPT]
# Runs the code block that contains TEXT, optionally after editing it with sed.
run_documented() {
    local commands
    commands=$(cluster/test/block "$1" "$2" | sed -e "${3:-}")
    (cd "$work" && bash -euo pipefail -c "$commands") >"$work/documented.log" 2>&1
}

# Runs the documented daily check without a TTY.
verify_health() {
    local status=0
    run_documented docs/MONITORING.md 'docker compose exec' 's/exec/exec -T/' || status=$?
    cluster/test/daily-check "$status" <"$work/documented.log"
}

# Creates a backup, and then deletes a key that the restore must bring back.
back_up() {
    docker compose exec -T llm-config-manager llm-config backup create - >"$work/store.backup"
    docker compose exec -T llm-config-manager llm-config delete docker w0-1 --env production >"$work/deleted"
}

verify_restore() {
    run_documented docs/operations/compose.md 'bootstrap --from' || fail "restore failed: $(cat "$work/documented.log")"
    for node in 0 1 2; do
        wait_for "${nodes[$node]} to be ready after the restore" ready "$node"
    done
    verify_writes
}

# --- lost volumes ---------------------------------------------------------------------------------------------------

# Checks that the cluster has three reachable voters, and that the member with the specified ID is gone.
member_is_replaced() {
    curl -sS --fail --max-time 3 --config "$work/curl" "$(url 0 /api/v1/cluster)" >"$work/members" &&
        [[ $(grep -oF '"reachable":true' "$work/members" | wc -l) == 3 ]] &&
        ! grep -qE "\"id\":$1,|\"learner\"" "$work/members"
}

replace_volume() {
    run_documented docs/operations/compose.md 'docker volume rm' "s/llm-config-compose_/${project}_/" ||
        fail "failed to replace a volume"
    wait_for "${nodes[1]} to rejoin" ready 1
    wait_for "node 2 to be replaced" member_is_replaced 2
    phase "the volume of ${nodes[1]} was replaced"
}

is_waiting() { [[ $(curl -s --max-time 3 "$(url "$1" /health/ready)") == *'waiting to join'* ]]; }
has_logged() { docker logs "$(container "$1")" 2>&1 | grep -F "$2"; }

# Usage: lose_volumes NODE...
# Deletes the nodes' volumes and starts Compose again. The empty nodes must wait and say why.
lose_volumes() {
    local node
    docker compose stop "${nodes[@]}" >/dev/null 2>&1
    for node; do
        docker compose rm --force secrets "${nodes[$node]}" >/dev/null 2>&1
        docker volume rm "${project}_node-$((node + 1))" >/dev/null
    done
    up
    for node; do
        wait_for "${nodes[$node]} to report that it is waiting" is_waiting "$node"
        wait_for "${nodes[$node]} to log that it is waiting" has_logged "$node" 'waiting to join'
    done
    for node in 0 1 2; do
        wait_for "${nodes[$node]} to report that it is not ready" status_is "$(url "$node" /health/ready)" 503
    done
    log "after the loss of $# volumes, the empty nodes wait"
}

# --- faults ---------------------------------------------------------------------------------------------------------

inject_faults() {
    local isolated killed started node
    docker compose stop llm-config-manager-3 >/dev/null 2>&1
    [[ $(docker inspect -f '{{.State.ExitCode}}' "$(docker ps -aqf "label=com.docker.compose.project=$project" -f label=com.docker.compose.service=llm-config-manager-3)") == 0 ]] ||
        fail "llm-config-manager-3 did not stop cleanly"
    phase "llm-config-manager-3 is stopped"
    docker compose start llm-config-manager-3 >/dev/null 2>&1
    wait_for "llm-config-manager-3 to be ready" ready 2

    wait_for "a leader" find_leader
    isolated=$leader
    docker network disconnect "${project}_cluster" "$(container "$isolated")"
    phase "the leader (${nodes[$isolated]}) is partitioned"
    # The partitioned node must report itself as unhealthy.
    docker exec "$(container "$isolated")" bash -c \
        "exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET /health HTTP/1.0\r\n\r\n' >&3 && read -r line <&3 && [[ \$line == *' 503 '* ]]" ||
        fail "expected 503 from /health on partitioned node ${nodes[$isolated]}"
    docker network connect --alias "${nodes[$isolated]}" "${project}_cluster" "$(container "$isolated")"
    wait_for "${nodes[$isolated]} to be ready" ready "$isolated"

    wait_for "a leader" find_leader
    killed=$leader
    started=$(docker inspect -f '{{.State.StartedAt}}' "$(container "$killed")")
    # Kill the process from the host, as the OOM killer would. Docker's restart policy should
    # restart the container.
    kill -KILL "$(docker inspect -f '{{.State.Pid}}' "$(container "$killed")")"
    phase "the leader (${nodes[$killed]}) was killed"
    restarted() { [[ $(docker inspect -f '{{.State.StartedAt}}' "$(container "$killed")") != "$started" ]]; }
    wait_for "Docker to restart ${nodes[$killed]}" restarted
    wait_for "${nodes[$killed]} to be ready" ready "$killed"

    docker compose restart llm-config-manager >/dev/null 2>&1
    wait_for "llm-config-manager to be ready" ready 0
    phase "llm-config-manager was restarted"

    docker compose stop llm-config-manager-2 llm-config-manager-3 >/dev/null 2>&1
    wait_for "the remaining node to report quorum loss" status_is "$(url 0 /health)" 503
    status_is "$(url 0 /health/live)" 200 || fail "liveness check must pass without a quorum"
    docker compose start llm-config-manager-2 llm-config-manager-3 >/dev/null 2>&1
    for node in 0 1 2; do
        wait_for "${nodes[$node]} to be ready" ready "$node"
    done
    phase "recovered from quorum loss"
}

# --- main
# -----------------------------------------------------------------------------------------------------------

summary=()
trap clean_up EXIT
require_plugin compose 2.40.1
build_images
# Use another project directory, so that the nodes don't receive the variables in the checkout's .env.
install -D -m 644 compose.yaml "$COMPOSE_FILE"
# Move the monitoring ports to the test's own loopback address, because a local cluster also uses port 9091.
sed -i "/ports:/s/\"127.0.0.1:/\"$PUBLISH_ADDRESS:/" "$COMPOSE_FILE"
ln -s "$PWD"/{cluster,monitoring} "$work/project"
# Configure a channel with an unreachable URL. The test only checks that Alertmanager loads it.
mkdir "$ALERT_CHANNELS_DIR"
echo http://127.0.0.1:1/ >"$ALERT_CHANNELS_DIR/watchdog.webhook-url"
log "image $LLM_CONFIG_IMAGE: $(($(docker image inspect -f '{{.Size}}' "$LLM_CONFIG_IMAGE") >> 20)) MiB with debug binaries"
up
for node in 0 1 2; do
    wait_for "${nodes[$node]} to be ready" ready "$node"
    wait_for "${nodes[$node]} to pass the Docker health check" healthy "$node"
    [[ $(docker exec "$(container "$node")" id -u) == 10001 ]] || fail "${nodes[$node]} is not running as UID 10001"
done
save_token
verify_authentication
start_writers
phase "all three nodes are running"
wait_for "the daily check to pass" verify_health
replace_volume
[[ ${1:-} == --short ]] || inject_faults
stop_writers
verify_writes
back_up
if [[ ${1:-} != --short ]]; then
    lose_volumes 0 1
    lose_volumes 0 1 2
fi
verify_restore
verify_monitoring

echo
printf '  %s\n' "${summary[@]}"
printf '  %s\n' "$(acknowledged) writes acknowledged; all present on every node in linearizable and cached reads"
printf '  %s\n' "$(cat "$work"/failed.? | wc -l) attempts failed or timed out and were retried"
printf '  %s\n' "Prometheus scraped three nodes, discovered Alertmanager and evaluated all rules"
printf '  %s\n' "the restore procedure in docs/operations/compose.md preserved all writes"
log passed
