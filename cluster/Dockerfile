# Builds an image with the server and the CLI. Run from the repository root:
#
#   docker build -f cluster/Dockerfile -t llm-config-manager:0.6.0 .
#
# The first build compiles RocksDB, which takes about 30 minutes on two cores. That layer is then
# cached until Cargo.lock or a Cargo.toml changes. BuildKit is not required.
#
# To package prebuilt binaries (built on Debian 12 or against an older glibc), use the `prebuilt`
# target:
#
#   docker build -f cluster/Dockerfile --target prebuilt -t llm-config-manager:0.6.0 BINARY_DIR
ARG BASE_IMAGE=debian:bookworm-slim
ARG BUILD_IMAGE=rust:1.95-bookworm

# Base runtime image, without the binaries.
FROM ${BASE_IMAGE} AS runtime
# CA certificates, for backups to S3 over HTTPS.
RUN test -s /etc/ssl/certs/ca-certificates.crt \
    || { apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; }
# Use a fixed numeric ID so that volume ownership is stable across images and Kubernetes can enforce
# runAsNonRoot.
RUN groupadd --system --gid 10001 llm-config \
    && useradd --system --uid 10001 --gid llm-config --home-dir /var/lib/llm-config --shell /usr/sbin/nologin llm-config \
    && install -d -o llm-config -g llm-config -m 0750 /var/lib/llm-config
USER 10001:10001
WORKDIR /var/lib/llm-config
VOLUME /var/lib/llm-config
# HTTP (API and health checks), metrics, client gRPC and Raft.
EXPOSE 8080 9090 50051 50061
# Check liveness only. Otherwise, a supervisor that restarts unhealthy containers would restart
# every node during a network partition. compose.yaml overrides this with a readiness check.
# Port 9090 never uses TLS. Port 8080 covers a node that serves its metrics elsewhere.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 \
    CMD ["bash", "-c", "live() { exec 3<>/dev/tcp/127.0.0.1/$1 && printf 'GET /health/live HTTP/1.0\\r\\n\\r\\n' >&3 && read -r line <&3 && [[ $line == *' 200 '* ]]; }; live 9090 || live 8080"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["llm-config-manager"]
CMD ["serve"]

# The classic builder also runs this stage during a source build, and then discards it. For that
# case, the wildcards make the binaries optional, and Cargo.lock identifies the source tree. Only
# BuildKit, which skips unused stages, sets BUILDPLATFORM.
FROM runtime AS prebuilt
ARG BUILDPLATFORM
COPY llm-config-manage[r] llm-confi[g] Cargo.loc[k] /usr/local/bin/
RUN if [ -n "$BUILDPLATFORM" ] || [ ! -e /usr/local/bin/Cargo.lock ]; then \
        llm-config-manager --version && llm-config --version; \
    fi

# Replace the sources with stubs, so that this stage's output only changes when the manifests do.
FROM ${BUILD_IMAGE} AS manifests
WORKDIR /build
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock ! -name rust-toolchain.toml ! -name build.rs -delete \
    && for script in $(find . -name build.rs); do echo 'fn main() {}' >"$script"; done \
    && for manifest in $(find . -mindepth 2 -name Cargo.toml); do \
        dir=$(dirname "$manifest"); \
        : >"$dir/lib.rs"; \
        for source in $(sed -n 's/^path = "\(.*\.rs\)"/\1/p' "$manifest" | grep -v '^lib\.rs$'); do \
            echo 'fn main() {}' >"$dir/$source"; \
        done; \
    done \
    && find . -type d -empty -delete

FROM ${BUILD_IMAGE} AS build
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /build
ENV CARGO_TARGET_DIR=/target
# Build the dependencies, including RocksDB, in a separate cacheable layer.
COPY --from=manifests /build .
RUN cargo build --locked --release --package llm-config-server --package llm-config-cli
# Touch the sources, because Cargo compares mtimes and the checkout may predate the layer above.
COPY . .
RUN find proto src -name '*.rs' -exec touch {} + \
    && cargo build --locked --release --package llm-config-server --package llm-config-cli \
    && install -d /out \
    && for binary in llm-config-manager llm-config; do \
        objcopy --strip-debug "/target/release/$binary" "/out/$binary"; \
    done

FROM runtime
COPY --from=build /out/ /usr/local/bin/
RUN llm-config-manager --version && llm-config --version
