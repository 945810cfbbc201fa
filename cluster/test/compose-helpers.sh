# shellcheck shell=bash
# Shared by the tests that build or run the image. Source it from the repository root.

work=$(mktemp -d)

log() { echo "$(basename "$0" .sh)-test: $* (${SECONDS}s)"; }
fail() {
    log "$@" >&2
    exit 1
}
quietly() { "$@" >"$work/log" 2>&1 || fail "$* failed: $(tail -n 30 "$work/log")"; }

# Usage: require_plugin NAME VERSION
require_plugin() {
    docker "$1" version &>/dev/null && return
    command -v micromamba >/dev/null || fail "cannot run containers on this host: docker $1 is not installed"
    mkdir -p "$work/docker/cli-plugins"
    ln -s "$(.ci/install-tool "docker-$1" "$2")" "$work/docker/cli-plugins/docker-$1"
    export DOCKER_CONFIG=$work/docker
}

stub_compiler() {
    export BASE_IMAGE BUILD_IMAGE=llm-config-test/build
    BASE_IMAGE=$(.ci/debian-image) || fail "cannot run containers on this host"
    docker run --rm --network none "$BASE_IMAGE" true || fail "cannot run containers on this host"
    cp -r cluster/test/build-image "$work"
    strip -o "$work/build-image/llm-config-manager" "${LLM_CONFIG_SERVER:-$CARGO_TARGET_DIR/debug/llm-config-manager}"
    strip -o "$work/build-image/llm-config" "${LLM_CONFIG_CLI:-$CARGO_TARGET_DIR/debug/llm-config}"
    quietly docker build --tag "$BUILD_IMAGE" --build-arg BASE_IMAGE "$work/build-image"
}
