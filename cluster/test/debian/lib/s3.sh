# shellcheck shell=bash
# SeaweedFS on its own machine, with HTTPS from a private CA. The secret of access key KEY is KEY-secret.

s3_endpoint=https://s3.test:8333

# Starts the server with the access key `first` and the empty bucket `backups`.
create_s3() {
    boot "${s3_machine:?}"
    cp "${WEED:?}" "$WORK/binaries/weed"
    on "$s3_machine" 'mkdir /srv/s3; cluster/tls/make-test-ca.sh /srv/tls --host s3.test'
    trust_s3 "$s3_machine"
    write_s3_keys first
    # The gateway is a separate process, so that it restarts quickly with a new key.
    on "$s3_machine" 'systemd-run --unit storage /srv/binaries/release/weed server -dir /srv/s3 -ip 127.0.0.1 -filer \
            -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 100
        systemd-run --unit s3 --property KillSignal=SIGKILL /srv/binaries/release/weed s3 -filer 127.0.0.1:8888 \
            -ip.bind 0.0.0.0 -port.iceberg 0 -config /srv/keys.json \
            -cert.file /srv/tls/server.pem -key.file /srv/tls/server-key.pem'
    wait_for "the S3 server" ensure_bucket
}
ensure_bucket() { request_bucket first --head || request_bucket first --request PUT; }

# Usage: request_bucket KEY CURL_OPTION...
request_bucket() {
    on "$s3_machine" "curl -fsS --max-time 10 --aws-sigv4 aws:amz:us-east-1:s3 --user $1:$1-secret \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' ${*:2} $s3_endpoint/backups"
}

write_s3_keys() {
    jq -n '{identities: [{name: "test", actions: ["Admin", "Read", "List", "Write"],
        credentials: [$ARGS.positional[] | {accessKey: ., secretKey: "\(.)-secret"}]}]}' --args "$@" \
        >"$WORK/$s3_machine/root/srv/keys.json"
}

# Makes KEY the only valid access key.
replace_s3_key() {
    write_s3_keys "$1"
    on "$s3_machine" 'systemctl restart s3'
    wait_for "S3 to accept the key $1" request_bucket "$1" --head
}

trust_s3() {
    on "$1" 'cat >/usr/local/share/ca-certificates/s3.crt; update-ca-certificates' <"$WORK/$s3_machine/root/srv/tls/ca.pem"
}

s3_variables() {
    printf '%s\n' "AWS_ACCESS_KEY_ID=$1" "AWS_SECRET_ACCESS_KEY=$1-secret" "AWS_ENDPOINT_URL=$s3_endpoint"
}
