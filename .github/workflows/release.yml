name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch: # builds the artifacts without creating a release

permissions:
  contents: read

jobs:
  # Fails if a crate in Cargo.lock has an advisory, or if the RustSec database can't be fetched.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: mamba-org/setup-micromamba@v3 # installs cargo-deny
        with:
          init-shell: none
      - run: make deny

  packages:
    needs: dependencies
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # Build on Debian 12 so that the binaries run with its glibc. The image test uses the host's
    # Docker daemon, which must see the same /tmp.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init
      volumes: ["/tmp:/tmp", "/usr/bin/docker:/usr/bin/docker"]
    env:
      CARGO_TARGET_DIR: /var/cache/llm-config/target
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the package version depends on the tags
          persist-credentials: false
      - run: git config --global safe.directory '*' && .ci/deps iproute2
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Check that the image can be built and tested, before the long build
        run: docker info && .ci/seaweedfs
      - run: make package BASE_IMAGE=debian:bookworm-slim
      - run: |
          version=$("$CARGO_TARGET_DIR/release/llm-config" --version | cut -d ' ' -f 2)
          tar -C "$CARGO_TARGET_DIR" -cf "llm-config-manager-$version.tar" packages
          cp "$CARGO_TARGET_DIR"/packages/*-linux-*.tar.gz .
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: llm-config-manager-*.tar*
          if-no-files-found: error

  binaries:
    needs: dependencies
    strategy:
      matrix:
        include:
          - { runner: macos-26, platform: macos-aarch64 }
          - { runner: ubuntu-24.04-arm, platform: linux-aarch64, image: "rust:1.95.0-bookworm" }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.image }}
    timeout-minutes: 180
    env:
      CARGO_TARGET_DIR: /tmp/llm-config/target
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: make release
      - name: Test and archive the binaries
        shell: bash
        run: |
          mkdir -p llm-config-manager/bin
          install -s "$CARGO_TARGET_DIR"/release/llm-config{,-manager} llm-config-manager/bin
          cp LICENSE cluster/make-secrets.sh llm-config-manager
          python3 -B cluster/package/compiled.py >llm-config-manager/THIRD-PARTY-LICENSES
          export PATH="$PWD/llm-config-manager/bin:$PATH"
          cluster/package/check tests/fixtures
          version=$(llm-config --version | cut -d ' ' -f 2)
          tar -czf "llm-config-manager-$version-${{ matrix.platform }}.tar.gz" llm-config-manager
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.platform }}
          path: llm-config-manager-*.tar.gz
          if-no-files-found: error

  draft:
    if: github.event_name == 'push'
    needs: [packages, binaries]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum llm-config-manager-* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes llm-config-manager-* SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
