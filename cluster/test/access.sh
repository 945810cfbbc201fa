#!/usr/bin/env bash
# Tests the access recovery procedures in docs/operations/access.md on a node with an isolated
# network, /etc and /run.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
[[ -n ${STATE:-} ]] || STATE=$(mktemp -d) exec unshare --map-root-user --mount --net "$0"
export HOME=$STATE PATH=$PWD/cluster/test/access:$PATH
export LLM_CONFIG_TOKEN_FILE=/etc/llm-config/secrets/bootstrap-token
trap 'status=$?; ((status == 0)) || cat "$STATE/log" >&2; systemctl stop; umount /etc "$STATE/etc"; rm -rf "$STATE"' EXIT

ip link set lo up
ip address add 192.0.2.7/32 dev lo
mount -t tmpfs tmpfs /run
mkdir "$STATE/etc"
mount -t tmpfs tmpfs "$STATE/etc"
mkdir "$STATE"/etc/{upper,work}
mount -t overlay -o "lowerdir=/etc,upperdir=$STATE/etc/upper,workdir=$STATE/etc/work" overlay /etc
mkdir -p /etc/llm-config
OWNER=root cluster/make-secrets.sh /etc/llm-config/secrets
cat >/etc/llm-config/node.yaml <<END
node-id: 1
data-dir: $STATE/data
initial-cluster: 1=127.0.0.1:50061
http-addr: 0.0.0.0:8080
metrics-addr: 0.0.0.0:9090
advertise-http: 127.0.0.1:8080
END
systemctl daemon-reload
systemctl restart llm-config-manager

llm-config --timeout 60 set team/app openai-key '"sk-1"' --secret --env production
for guess in {1..10}; do
    curl --silent --output /dev/null --header "Authorization: Bearer guess-$guess" 192.0.2.7:8080/api/v1/namespaces
done
# Revoke the only admin token.
llm-config token revoke --force "$(llm-config whoami --output json | jq --raw-output .principal)"
cluster/smoke.sh docs/operations/access.md cluster/test/access
