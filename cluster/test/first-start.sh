#!/usr/bin/env bash
# Starts Compose in a fresh checkout without an image, and checks that cluster/Dockerfile works with
# both builders.
#
#   make docker-test-short   uses .ci/debian-image, and a stub compiler from cluster/test/build-image
#   make docker-image-test   compiles the project in the default images, or BASE_IMAGE and BUILD_IMAGE
#
# Requires root and Docker. Installs Compose and Buildx with micromamba if they are missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${HOME:?}/.cache/llm-config/target}"
export COMPOSE_PROJECT_NAME=llm-config-first-start PUBLISH_ADDRESS=127.77.0.2
export LLM_CONFIG_IMAGE=llm-config-test/first-start
unset COMPOSE_FILE COMPOSE_PROFILES
# shellcheck source=cluster/test/compose-helpers.sh
source cluster/test/compose-helpers.sh

clean_up() {
    docker compose down --volumes --timeout 0 &>/dev/null || true
    docker image rm "$LLM_CONFIG_IMAGE"{,:build,:prebuilt,:release} &>/dev/null || true
    rm -rf "$work"
}
trap clean_up EXIT

enter_checkout() {
    mkdir "$work/checkout"
    git ls-files -z | tar --null --files-from - --ignore-failed-read --warning no-failed-read -c | tar -C "$work/checkout" -x
    cd "$work/checkout"
    echo 'services: {secrets: {build: {args: [BASE_IMAGE, BUILD_IMAGE]}}}' >compose.override.yaml
}

build() { docker build --force-rm --file cluster/Dockerfile --build-arg BASE_IMAGE --build-arg BUILD_IMAGE "$@"; }

verify_first_start() {
    [[ $(docker compose config | grep -c '^    build:') == 1 ]] || fail "only one service must build the image"
    quietly docker compose up --wait --pull never
    quietly docker compose exec -T llm-config-manager llm-config set shop api-key '"hunter2"' --secret
    quietly docker compose down --volumes --timeout 0
    log "the first start built the image and generated the secrets"
}

# Checks the workspaces that the stub compiler received.
verify_workspaces() {
    local name
    quietly build --target build --tag "$LLM_CONFIG_IMAGE:build" .
    for name in dependencies sources; do
        mkdir "$work/$name"
        docker run --rm --network none "$LLM_CONFIG_IMAGE:build" cat "/workspaces/$name.tar" | tar -C "$work/$name" -x
        quietly cargo tree --locked --manifest-path "$work/$name/Cargo.toml" --package llm-config-server --package llm-config-cli
    done
}

verify_prebuilt() {
    local binaries
    binaries=$(mktemp -d -p "$work")
    for binary in llm-config-manager llm-config; do
        if build --target prebuilt "$binaries" &>/dev/null; then fail "built an image without $binary"; fi
        install /dev/stdin "$binaries/$binary" <<<'#!/bin/sh'
    done
    quietly build --target prebuilt --tag "$LLM_CONFIG_IMAGE:prebuilt" "$binaries"
}

# Debian's slim image has no CA certificates, so the release script's build must be able to install them.
verify_release_build() {
    local command
    command=$(sed -n '/docker build .*--target prebuilt/{N;s/docker build/& --no-cache --force-rm/;p}' .ci/package)
    mkdir -p "$work/llm-config-manager/bin"
    for binary in llm-config-manager llm-config; do
        install /dev/stdin "$work/llm-config-manager/bin/$binary" <<<'#!/bin/sh'
    done
    quietly env work="$work" base="${BASE_IMAGE:-debian:bookworm-slim}" image="$LLM_CONFIG_IMAGE:release" \
        bash -euc "$command"
    quietly docker run --rm --network none --entrypoint test "$LLM_CONFIG_IMAGE:release" -s /etc/ssl/certs/ca-certificates.crt
}

require_plugin compose 2.40.1
require_plugin buildx 0.17.0
export DOCKER_BUILDKIT=0 COMPOSE_BAKE=false
[[ ${1:-} == --compile ]] || stub_compiler
enter_checkout
verify_first_start
[[ ${1:-} == --compile ]] || verify_workspaces
verify_prebuilt
verify_release_build
log "the classic builder passed"

export DOCKER_BUILDKIT=1
unset COMPOSE_BAKE
quietly docker image rm "$LLM_CONFIG_IMAGE"{,:prebuilt}
quietly docker compose build
quietly docker run --rm --network none "$LLM_CONFIG_IMAGE" --version
verify_prebuilt
if build --target prebuilt . &>/dev/null; then fail "built the prebuilt target from the source tree"; fi
log "BuildKit passed"
