#!/usr/bin/env bash
# Checks that a node in the image uploads a backup to S3 over TLS, and that it verifies the S3 server
# with the image's own CA bundle. Requires Docker and micromamba.
#
#   cluster/test/image-s3.sh IMAGE
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
image=$1
bundle=/etc/ssl/certs/ca-certificates.crt
location=s3://backups/image
credentials=(--env AWS_ACCESS_KEY_ID=s3-test-key --env AWS_SECRET_ACCESS_KEY=s3-test-key)
# shellcheck source=cluster/test/compose-helpers.sh
source cluster/test/compose-helpers.sh
s3=llm-config-test-s3-${work##*.}
node=llm-config-test-node-${work##*.}

clean_up() {
    local status=$?
    ((status == 0)) || docker logs --tail 10 "$node" >&2 || true
    docker rm --force --volumes "$node" "$s3" &>/dev/null || true
    rm -rf "$work"
}
trap clean_up EXIT

wait_for() {
    local deadline=$((SECONDS + 90))
    until "$@" >"$work/log" 2>&1; do
        ((SECONDS < deadline)) || fail "timed out waiting for $*: $(tail "$work/log")"
        sleep 0.5
    done
}

cli() { docker exec "$node" llm-config --timeout 60s "$@"; }

create_bucket() {
    printf '%s\n' 's3.bucket.create -name backups' s3.bucket.list |
        docker exec --interactive "$s3" timeout 10 /s3/weed shell -master 127.0.0.1:9333 | grep 'backups.*size:'
}

start_s3() {
    local weed
    weed=$(.ci/seaweedfs)
    quietly cluster/tls/make-test-ca.sh "$work/s3"
    # Mount a copy, because the Docker daemon of the release workflow only shares /tmp with this script.
    cp "$weed" "$work/s3"
    chmod -R a+rX "$work/s3"
    quietly docker run --detach --name "$s3" --network none --no-healthcheck --volume "$work/s3:/s3:ro" \
        "${credentials[@]}" --entrypoint /s3/weed "$image" \
        server -dir . -ip 127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 100 \
        -volume.port 9334 -s3 -s3.port.iceberg 0 -s3.port.https 8334 \
        -s3.cert.file /s3/server.pem -s3.key.file /s3/server-key.pem
    wait_for create_bucket
    wait_for docker exec "$s3" bash -c ': </dev/tcp/127.0.0.1/8334'
}

# The test CA below would also work in an otherwise empty bundle.
verify_public_roots() {
    quietly docker run --rm --network none --entrypoint cat "$image" "$bundle"
    openssl crl2pkcs7 -nocrl -certfile "$work/log" | openssl pkcs7 -print_certs -noout >"$work/roots"
    grep -q 'Amazon Root CA 1' "$work/roots" || fail "$bundle does not contain Amazon's root CA"
}

verify_unknown_ca_is_rejected() {
    quietly docker run --detach --name "$node" --network "container:$s3" "${credentials[@]}" \
        --env AWS_REGION=us-east-1 --env AWS_ENDPOINT_URL=https://127.0.0.1:8334 \
        "$image" serve --node-id 1 --initial-cluster 1=127.0.0.1:50061 --auth off --off-site-location "$location"
    wait_for cli set shop limit 1
    if cli backup upload >"$work/log" 2>&1; then fail "uploaded a backup to a server with an unknown CA"; fi
    grep -q UnknownIssuer "$work/log" || fail "expected a certificate error: $(cat "$work/log")"
}

verify_upload() {
    quietly docker exec --interactive --user 0 "$node" tee --append "$bundle" <"$work/s3/ca.pem"
    quietly docker restart "$node"
    wait_for cli set shop limit 2
    quietly cli backup upload
    quietly cli backup download --from "$location" latest /tmp/store.backup
}

verify_public_roots
start_s3
verify_unknown_ca_is_rejected
verify_upload
log passed
