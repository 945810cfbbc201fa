#!/usr/bin/env bash
# Runs the README's `docker compose up` in a fresh clone without an image. Then revokes the bootstrap
# token, and runs the procedures in docs/operations/compose.md, with SeaweedFS as the S3 server.
#
#   make docker-test         requires root, Docker and micromamba
#   make docker-test-short   only the first start, failover, lost secrets, and backup and restore
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

unset ALERT_CHANNELS_DIR "${!COMPOSE_@}" "${!AWS_@}" LLM_CONFIG_TOKEN LLM_CONFIG_TOKEN_FILE
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${HOME:?}/.cache/llm-config/target}"
export COMPOSE_PROJECT_NAME=llm-config-compose-up PUBLISH_ADDRESS=127.77.0.3
export LLM_CONFIG_IMAGE=$PUBLISH_ADDRESS:5000/llm-config-manager
nodes=(llm-config-manager llm-config-manager-2 llm-config-manager-3)
# shellcheck source=cluster/test/compose-helpers.sh
source cluster/test/compose-helpers.sh
repository=$PWD
clone=$work/clone
saved=$work/llm-config-secrets
# The CLI on the host is the one that goes into the image.
PATH=$work/build-image:$PATH

clean_up() {
    [[ -z ${registry:-} ]] || kill "$registry" || true
    (cd "$clone" && docker compose --profile '*' down --volumes --remove-orphans --timeout 0) &>/dev/null || true
    docker image rm "$LLM_CONFIG_IMAGE"{,:context} &>/dev/null || true
    rm -rf "$work"
}
trap clean_up EXIT

enter_clone() {
    local seaweedfs
    seaweedfs=$(.ci/seaweedfs)
    # Mount the whole installation, because the binary might need its libraries.
    seaweedfs=${seaweedfs%/bin/weed}
    mkdir "$clone"
    git ls-files -z --cached --others --exclude-standard |
        tar --null --files-from - --ignore-failed-read --warning no-failed-read --owner :1234 --numeric-owner -c | tar -C "$clone" -x
    cd "$clone"
    cat >compose.override.yaml <<YAML
services:
  secrets:
    build: {args: [BASE_IMAGE, BUILD_IMAGE]}
  s3:
    profiles: [s3]
    image: $BASE_IMAGE
    command: >-
      /seaweedfs/bin/weed server -s3 -dir=/tmp -ip=127.0.0.1 -ip.bind=0.0.0.0 -master.telemetry=false
      -master.volumeSizeLimitMB=64 -volume.max=100 -s3.port.iceberg=0
    environment: {AWS_ACCESS_KEY_ID: s3-test-key, AWS_SECRET_ACCESS_KEY: s3-test-key}
    networks: [cluster]
    ports: ["$PUBLISH_ADDRESS:8333:8333"]
    volumes: ["$seaweedfs:/seaweedfs:ro"]
YAML
}

# Compose tries to pull the image before it builds it. Like Docker Hub, this registry doesn't have it.
start_empty_registry() {
    mkdir "$work/registry"
    python3 -m http.server --bind "$PUBLISH_ADDRESS" --directory "$work/registry" 5000 &>/dev/null &
    registry=$!
}

wait_for() {
    local deadline=$((SECONDS + ${wait_timeout:-60}))
    until "$@" >"$work/log" 2>&1; do
        ((SECONDS < deadline)) || fail "timed out waiting for $*: $(tail "$work/log"; docker compose logs --tail 5)"
        sleep 0.5
    done
}

# Usage: expect_error TEXT COMMAND...
expect_error() {
    if "${@:2}" >"$work/log" 2>&1; then fail "${*:2} must fail"; fi
    grep -qF -- "$1" "$work/log" || fail "${*:2} did not report '$1': $(tail "$work/log")"
}

block() {
    "$clone/cluster/test/block" <(cat "$clone"/docs/{operations/compose,reference/older-setups}.md) "$@" |
        sed "s|~/|$work/|g; s/llm-config-compose_/${COMPOSE_PROJECT_NAME}_/"
}

documented() {
    local commands
    commands=$(block "$1")
    quietly bash -euo pipefail -c "$commands"
}

cli() { docker compose exec -T llm-config-manager llm-config --timeout 30s "$@"; }
status_has() { cli status --output json | jq --exit-status "$1"; }
put() { docker compose run --rm -T secrets put "$1"; }
up() { quietly docker compose up --wait; }
down() { quietly docker compose down --timeout 0 "$@"; }
remove_volumes() { quietly docker volume rm "${@/#/${COMPOSE_PROJECT_NAME}_}"; }
has_three_voters() { status_has '.cluster | .voters == 3 and .voters_reachable == 3'; }

expect_working_cluster() {
    wait_for has_three_voters
    [[ $(cli get shop api-key --reveal --string --consistency linearizable) == hunter2 ]] || fail "cannot decrypt the secret"
    log "$1"
}

expect_rejected_start() {
    expect_error secrets docker compose up --wait
    [[ $(docker compose logs secrets) == *"$1"* ]] || fail "expected '$1': $(docker compose logs secrets)"
    [[ -z $(docker compose ps --quiet --status running "${nodes[@]}") ]] || fail "a node started despite '$1'"
}

verify_configuration() {
    [[ $(env -u COMPOSE_PROJECT_NAME docker compose config --format json | jq -r .name) == llm-config-compose ]] ||
        fail "the project name must not depend on the directory"
    [[ $(docker compose config --services) != *grafana* ]] || fail "monitoring must be optional"
    [[ $(COMPOSE_PROFILES=monitoring docker compose config --services) == *grafana* ]] || fail "monitoring is missing"
    COMPOSE_PROFILES=monitoring docker compose config --format json |
        jq -e '[.services | .prometheus, .alertmanager, .grafana | .ports[].host_ip] | unique == ["127.0.0.1"]' >/dev/null ||
        fail "monitoring must ignore PUBLISH_ADDRESS"
    [[ $(AWS_ACCESS_KEY_ID=personal docker compose config) != *personal* ]] || fail "the shell's credentials reach a container"
}

# Docker checks the mounts when it creates a container, so any image will do.
verify_alert_channels_directory() (
    export ALERTMANAGER_IMAGE=$BASE_IMAGE
    ALERT_CHANNELS_DIR=./secrets/alertmanager expect_error 'does not exist' docker compose up --detach alertmanager
    [[ ! -e secrets ]] || fail "Docker created the missing ALERT_CHANNELS_DIR"
    mkdir alerting
    ALERT_CHANNELS_DIR=alerting quietly docker compose create alertmanager
    quietly docker compose rm --force alertmanager
    quietly docker compose create alertmanager
    quietly docker compose rm --force alertmanager
    log "a missing ALERT_CHANNELS_DIR is an error, and the default directory is optional"
)

verify_first_start() {
    local attached
    bash -c "exec $(cluster/test/block README.md 'docker compose up')" &>"$work/up.log" &
    attached=$!
    has_started() { grep -F 'CLI: ' "$work/up.log" || ! kill -0 "$attached"; }
    wait_timeout=300 wait_for has_started
    grep -qF "Console: http://$PUBLISH_ADDRESS:8080/" "$work/up.log" || fail "up failed: $(tail -n 30 "$work/up.log")"
    quietly curl --fail --location --noproxy '*' -H 'Accept: text/html' "http://$PUBLISH_ADDRESS:8080/"
    bash -c "$(sed -n 's/.*Token: *//p' "$work/up.log")" >"$work/first-token"
    quietly llm-config --endpoints "$PUBLISH_ADDRESS:8080" --token-file "$work/first-token" set shop api-key '"hunter2"' --secret
    expect_working_cluster "one command built the image and started three voters"

    verify_failover
    down
    wait "$attached" || true
}

verify_failover() (
    eval "$(block 'export LLM_CONFIG_TOKEN=' | sed "s/127.0.0.1/$PUBLISH_ADDRESS/g")" >"$work/log" 2>&1
    leader=$(cli status --output json | jq .cluster.leader_id)
    quietly docker compose kill "${nodes[leader - 1]}"
    [[ $(llm-config get shop limit --consistency linearizable) == 1 ]] || fail "the write was lost with the leader"
    quietly llm-config set shop limit 2
    log "the host can read and write after the leader is killed"
)

verify_revocation() {
    up
    documented 'secrets put token &&'
    expect_error revoked cli --token-file /run/secrets/bootstrap-token set shop limit 3
    documented 'mkdir -m 700'
    if grep -qF -f "$saved/bootstrap-token" -f "$saved/master-key" "$work/up.log"; then fail "up logged a secret"; fi
    documented 'llm-config debug'
    quietly tar -tzf debug.tar.gz
    expect_working_cluster "the secret survived down and up, and the bootstrap token is revoked"
}

verify_lost_secrets() {
    down
    remove_volumes secrets
    expect_rejected_start 'master-key is missing'
    # Now only the nodes' volumes show that a cluster exists.
    down
    remove_volumes bootstrap
    expect_rejected_start 'master-key is missing'
    documented 'for name in'
    expect_working_cluster "lost secrets are an error until they are restored"
}

verify_backup_and_restore() {
    quietly docker compose up --detach s3
    wait_for curl --fail --max-time 10 --noproxy '*' -XPUT "http://$PUBLISH_ADDRESS:8333/backups" \
        -us3-test-key:s3-test-key --aws-sigv4 aws:amz:us-east-1:s3 -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
    block OFF_SITE ini | sed 's/…/s3-test-key/' >.env
    echo AWS_ENDPOINT_URL=http://s3:8333 >>.env
    up
    wait_for status_has '.off_site_backups.latest'
    documented 'backup upload'

    # Lose everything except the bucket and the saved files.
    quietly docker compose kill "${nodes[@]}" welcome
    quietly docker compose rm --force --stop secrets bootstrap "${nodes[@]}" welcome
    remove_volumes secrets bootstrap node-{1,2,3}
    documented 'for name in'
    documented 'backup download'
    documented 'bootstrap --from'
    wait_for status_has '.off_site_backups.state == "needs_consent"'
    documented '--allow-other-clusters'
    wait_for status_has '.off_site_backups.state == "ok"'

    truncate --size -1 store.backup
    expect_error backup bash -c "$(block 'bootstrap --from')"
    expect_working_cluster "restored the leader's upload, resumed uploads, and rejected a corrupt backup"
}

verify_env_file_is_ignored() {
    quietly git init
    quietly git check-ignore .env
    quietly docker build --tag "$LLM_CONFIG_IMAGE:context" --file - . <<DOCKERFILE
FROM $BASE_IMAGE
COPY Cargo.toml .en[v] /context/
RUN test ! -e /context/.env
DOCKERFILE
}

verify_bad_input() {
    expect_error empty put token </dev/null
    expect_error larger put token < <(head -c 70000 /dev/zero)
    expect_error 'single token' put token <<<'not a token'
    expect_error base64 put master-key <"$saved/token"
    expect_error 'none of the current' put master-key < <(openssl rand -base64 32)
    expect_error usage put join-token
    quietly put master-key < <(printf '\xef\xbb\xbf%s\r\n' "$(cat "$saved/master-key")")
    docker compose exec -T llm-config-manager cat /run/secrets/{master-key,token} | cmp - <(cat "$saved"/{master-key,token})
}

# A new image also recreates `secrets` and `bootstrap`, which every node depends on.
verify_rolling_upgrade() {
    local before
    other_processes() { docker compose ps --quiet "${nodes[@]:1}" | xargs docker inspect --format '{{.State.Pid}}'; }
    before=$(other_processes)
    quietly docker build --tag "$LLM_CONFIG_IMAGE" --label upgraded=yes - <<<"FROM $LLM_CONFIG_IMAGE"
    quietly docker compose up --detach llm-config-manager
    [[ $(other_processes) == "$before" ]] || fail "upgrading one node restarted the others"
    expect_working_cluster "upgraded one node while the others kept running"
}

verify_maintenance() {
    documented 'keys rotate master'
    quietly put master-key < <(head -n 1 "$saved/master-key")
    quietly put token <"$saved/bootstrap-token"
    documented '--auth off'
    expect_working_cluster "rotated the master key and recovered admin access"

    documented 'docker volume rm'
    wait_for status_has 'all(.members[]; .id != 2)'
    expect_working_cluster "replaced a volume"

    quietly docker compose rm --force --stop secrets "${nodes[@]:0:2}"
    remove_volumes node-{1,2}
    documented survivor=
    mv saved.backup store.backup
    documented 'bootstrap --from'
    expect_working_cluster "recovered from quorum loss"
}

verify_start_without_a_copy() {
    local name
    down
    remove_volumes secrets
    for name in master-key bootstrap-token token; do quietly put "$name" < <(openssl rand -base64 32); done
    up
    documented '--auth off'
    quietly cli get shop limit
    quietly cli keys rotate data --force
    quietly cli set shop api-key '"hunter2"' --secret
    expect_working_cluster "kept the unencrypted values after losing every copy of the secrets"
}

verify_interrupted_start() {
    quietly docker compose --profile s3 down --volumes --timeout 0
    rm .env
    # The first attempt stores only the key, and the second one starts only one node.
    quietly put master-key <"$saved/master-key"
    quietly docker compose up --detach llm-config-manager
    quietly docker compose kill
    up
    docker compose exec -T llm-config-manager cat /run/secrets/master-key | cmp - "$saved/master-key"
    quietly cli set shop api-key '"hunter2"' --secret
    expect_working_cluster "an interrupted first start resumed"
}

# Creates a cluster with the cluster/compose.yaml of release 0.6, under the same project name.
verify_switch() {
    down
    git -C "$repository" show 3e4604f9:cluster/compose.yaml >cluster/compose.yaml
    (
        cd cluster
        down --volumes
        quietly docker compose run --rm secrets
        BACKUP_LOCATION=/tmp quietly docker compose up --detach "${nodes[@]}" backup
    )
    rm cluster/compose.yaml
    wait_for cli set shop api-key '"hunter2"' --secret

    rm -r "$saved"
    documented 'mkdir -m 700'
    documented 'down --remove-orphans'
    [[ -z $(docker ps --quiet --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME") ]] ||
        fail "an old container is still running"
    expect_rejected_start 'belongs to an earlier cluster'
    down
    remove_volumes secrets
    expect_rejected_start 'master-key is missing'
    documented 'for name in'
    expect_working_cluster "adopted a cluster with secret files on the host, but only with its own secrets"
}

exec </dev/null
require_plugin compose 2.40.1
require_plugin buildx 0.17.0
start_empty_registry
stub_compiler
enter_clone
verify_configuration
verify_alert_channels_directory
verify_first_start
verify_revocation
verify_lost_secrets
verify_backup_and_restore
verify_env_file_is_ignored
if [[ ${1:-} != --short ]]; then
    verify_bad_input
    verify_rolling_upgrade
    verify_maintenance
    verify_start_without_a_copy
    verify_interrupted_start
    verify_switch
fi
log passed
