name: Platforms

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: platforms-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-26, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      CARGO_TARGET_DIR: ${{ github.workspace }}/target
      CARGO_INCREMENTAL: "0" # keeps the cache small
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/llm-config/rocksdb-*
            target
          key: ${{ matrix.runner }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock', '.ci/rocksdb') }}
      - run: rustup toolchain install
      - run: make build
      - name: Run a local cluster with the default open file limit of macOS
        run: ulimit -Sn 256 && PATH="$CARGO_TARGET_DIR/debug:$PATH" cluster/package/check tests/fixtures
      - name: Reuse the RocksDB library that make built
        if: runner.os == 'Linux'
        run: printf '%s\n' ROCKSDB_STATIC=1 "ROCKSDB_LIB_DIR=$HOME/.cache/llm-config/$(.ci/rocksdb dev --print-key)" >>"$GITHUB_ENV"
      - run: ulimit -Sn 10240 && cargo test --locked --no-fail-fast
