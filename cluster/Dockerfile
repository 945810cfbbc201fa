# The server and the command line client in one small image. From the root of the repository:
#
#   docker build -f cluster/Dockerfile -t llm-config-manager:0.2.0 .
#
# The first build compiles RocksDB, about half an hour on two cores; after that its layer is kept until Cargo.lock or a
# Cargo.toml changes. It needs no BuildKit.
#
# Programs that were built elsewhere, on Debian 12 or with an older C library, go into the same image with
#
#   docker build -f cluster/Dockerfile --target prebuilt -t llm-config-manager:0.2.0 FOLDER-WITH-BOTH-PROGRAMS
ARG BASE_IMAGE=debian:bookworm-slim
ARG BUILD_IMAGE=rust:1.95-bookworm

# Everything but the programs.
FROM ${BASE_IMAGE} AS runtime
# The number is fixed, so that volumes keep their owner from image to image and Kubernetes can check that it is not root.
RUN groupadd --system --gid 10001 llm-config \
    && useradd --system --uid 10001 --gid llm-config --home-dir /var/lib/llm-config --shell /usr/sbin/nologin llm-config \
    && install -d -o llm-config -g llm-config -m 0750 /var/lib/llm-config
USER 10001:10001
WORKDIR /var/lib/llm-config
VOLUME /var/lib/llm-config
# REST API and health, metrics, client gRPC, node to node.
EXPOSE 8080 9090 50051 50061
# Whether the process answers. A node without a majority is still the node to keep: a supervisor that restarts what is
# unhealthy must not restart all of them because one network broke. compose.yaml asks for readiness instead.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 \
    CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET /health/live HTTP/1.0\\r\\n\\r\\n' >&3 && read -r line <&3 && [[ $line == *' 200 '* ]]"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["llm-config-manager"]
CMD ["serve"]

FROM runtime AS prebuilt
COPY llm-config-manager llm-config /usr/local/bin/
RUN llm-config-manager --version && llm-config --version

# The manifests without the sources: what the dependencies depend on. Its result changes only when they do.
FROM ${BUILD_IMAGE} AS manifests
WORKDIR /build
COPY . .
RUN find . -type f ! -name Cargo.toml ! -name Cargo.lock ! -name rust-toolchain.toml ! -name build.rs -delete \
    && for script in $(find . -name build.rs); do echo 'fn main() {}' >"$script"; done \
    && for manifest in $(find . -mindepth 2 -name Cargo.toml); do \
        folder=$(dirname "$manifest"); \
        : >"$folder/lib.rs"; \
        for program in $(sed -n 's/^path = "\(.*\.rs\)"/\1/p' "$manifest" | grep -v '^lib\.rs$'); do \
            echo 'fn main() {}' >"$folder/$program"; \
        done; \
    done \
    && find . -type d -empty -delete

FROM ${BUILD_IMAGE} AS build
RUN apt-get update && apt-get install -y --no-install-recommends libclang-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /build
ENV CARGO_TARGET_DIR=/target
# All dependencies, RocksDB among them, as a layer of their own.
COPY --from=manifests /build .
RUN cargo build --locked --release --package llm-config-server --package llm-config-cli
# Files keep the time of the checkout, which may be older than the layer above; cargo goes by the time.
COPY . .
RUN find proto src -name '*.rs' -exec touch {} + \
    && cargo build --locked --release --package llm-config-server --package llm-config-cli \
    && install -d /programs \
    && for program in llm-config-manager llm-config; do \
        objcopy --strip-debug "/target/release/$program" "/programs/$program"; \
    done

FROM runtime
COPY --from=build /programs/ /usr/local/bin/
RUN llm-config-manager --version && llm-config --version
