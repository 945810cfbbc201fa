name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian packages, and create network namespaces and mounts as root.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
    env:
      CARGO_TARGET_DIR: /var/cache/llm-config/target
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the compatibility test reads the release
          persist-credentials: false
      - uses: actions/cache@v6
        with:
          path: |
            /var/cache/llm-config
            ~/.cache/llm-config/rocksdb-*
          key: ci-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock', '.ci/rocksdb') }}
      - run: git config --global safe.directory '*' && rustup component add clippy rustfmt
      - run: .ci/run
