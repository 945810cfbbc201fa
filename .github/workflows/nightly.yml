name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow-test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # The tests install Debian packages, and create network namespaces and mounts as root.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    env:
      CARGO_TARGET_DIR: /var/cache/llm-config/target
      CARGO_INCREMENTAL: "0"
      # This container has neither its own Docker daemon nor cgroup v1. The `docker` job runs the first
      # stage, and the release checklist runs both.
      ALLOW_SKIPS: docker-test-short kubernetes-e2e-short
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the upgrade test builds the release
          persist-credentials: false
      - run: git config --global safe.directory '*'
      - uses: mamba-org/setup-micromamba@v3 # installs the S3 server for debian-test
        with:
          init-shell: none
      - run: make slow-test

  # Runs the README's `docker compose up`. This job has no container, because the tests mount their
  # files into Docker and connect to its published ports.
  docker:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v3 # installs the S3 server
        with:
          init-shell: none
      # The tests need root, and sudo resets the variables that locate Rust and micromamba.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/stages docker-test-short
