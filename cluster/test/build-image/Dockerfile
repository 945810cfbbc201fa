# Replaces the Rust image in first-start.sh. The build tools are stubs that supply existing binaries.
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
COPY . /stub/
RUN for tool in apt-get cargo objcopy; do ln -s /stub/tool "/usr/local/bin/$tool"; done
