#!/usr/bin/env bash
# Generates a CA and certificates for testing TLS. Do not use in production: the CA key is stored
# alongside the certificates.
#
#   cluster/tls/make-test-ca.sh DIR [--nodes 1,2,3] [--host NAME|IP]... [--client NAME]... [--days N]
#
# Writes the following certificates to DIR, each as NAME.pem and NAME-key.pem:
#   ca        the CA; an existing CA is reused, so you can add nodes and clients later
#   peer      peer certificate (--raft-tls-cert) that all nodes can share, valid for peer.llm-config
#   node-N    peer certificate for node N only, valid for node-N.llm-config and all hosts
#   server    server certificate (--tls-cert) for every node, valid for all hosts
#   NAME      client certificate for each --client, with NAME as the common name
#
# The hosts are localhost, 127.0.0.1, ::1 and any --host values. Existing certificates are replaced
# atomically, and running nodes reload them automatically.
set -euo pipefail

fail() {
    echo "make-test-ca: $*" >&2
    exit 2
}

usage() {
    sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}"
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    usage
    exit 0
fi
if (($# == 0)); then
    usage >&2
    exit 2
fi
[[ $1 != -* ]] || fail "the first argument must be the output directory; see --help"
dir=$1
shift
nodes="1,2,3" days=825 hosts=(localhost 127.0.0.1 ::1) clients=()
while (($# > 0)); do
    option=$1
    case "$option" in
    --nodes | --host | --client | --days) ;;
    *) fail "unknown option '$option'; see --help" ;;
    esac
    value=${2:-}
    [[ -n $value ]] || fail "$option requires a value"
    case "$option" in
    --nodes) nodes=$value ;;
    --host) hosts+=("$value") ;;
    --client) clients+=("$value") ;;
    --days) days=$value ;;
    esac
    shift 2
done
[[ $nodes =~ ^[1-9][0-9]*(,[1-9][0-9]*)*$ ]] || fail "invalid --nodes '$nodes': expected node IDs, e.g. 1,2,3"
[[ $days =~ ^[1-9][0-9]{0,4}$ ]] || fail "invalid --days '$days': expected a number of days"
for host in "${hosts[@]}"; do
    [[ $host =~ ^[A-Za-z0-9.:*-]+$ ]] || fail "invalid --host '$host': expected a hostname or IP address without a port"
done
for client in "${clients[@]}"; do
    [[ $client =~ ^[A-Za-z0-9._-]+$ ]] || fail "invalid --client '$client': allowed characters are letters, digits, '.', '_' and '-'"
    [[ ! $client =~ ^(ca|server|peer|node-[0-9]+|.*-key)$ ]] || fail "invalid --client '$client': this name is reserved"
done
command -v openssl >/dev/null || fail "openssl not found; install the openssl package"

# Create private keys with owner-only permissions.
umask 077
mkdir -p "$dir"
work=$(mktemp -d "$dir/.make-test-ca.XXXXXX")
trap 'rm -rf "$work"' EXIT

# Use a minimal configuration so that the system's openssl.cnf doesn't affect the result.
printf '[req]\ndistinguished_name = name\n[name]\n' >"$work/openssl.cnf"

new_key() {
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1" 2>/dev/null
}

# Move the key first. Nodes load the certificate and key together, and retry if the two don't match
# yet.
publish() {
    chmod 0644 "$work/$1.pem"
    mv -f "$work/$1-key.pem" "$dir/$1-key.pem"
    mv -f "$work/$1.pem" "$dir/$1.pem"
}

# Formats a host as a subject alternative name.
format_san() {
    if [[ $1 == *:* || $1 =~ ^[0-9.]+$ ]]; then echo "IP:$1"; else echo "DNS:$1"; fi
}

# Usage: issue NAME COMMON_NAME USAGE [SAN]...
issue() {
    local name=$1 common_name=$2 usage=$3 names
    shift 3
    {
        echo "basicConstraints = critical, CA:FALSE"
        echo "keyUsage = critical, digitalSignature"
        echo "extendedKeyUsage = $usage"
        if (($# > 0)); then
            printf -v names ',%s' "$@"
            echo "subjectAltName = ${names:1}"
        fi
    } >"$work/extensions"
    new_key "$work/$name-key.pem"
    openssl req -new -config "$work/openssl.cnf" -key "$work/$name-key.pem" -subj "/CN=$common_name" \
        -out "$work/request"
    openssl x509 -req -in "$work/request" -CA "$dir/ca.pem" -CAkey "$dir/ca-key.pem" -days "$days" -sha256 \
        -set_serial "0x01$(openssl rand -hex 15)" -extfile "$work/extensions" -out "$work/$name.pem" 2>/dev/null
    publish "$name"
}

if [[ ! -f $dir/ca-key.pem || ! -f $dir/ca.pem ]]; then
    printf '[ca]\n%s\n%s\n%s\n' "basicConstraints = critical, CA:TRUE" \
        "keyUsage = critical, keyCertSign, cRLSign" "subjectKeyIdentifier = hash" >>"$work/openssl.cnf"
    new_key "$work/ca-key.pem"
    openssl req -x509 -new -config "$work/openssl.cnf" -extensions ca -key "$work/ca-key.pem" -sha256 -days 3650 \
        -subj "/CN=llm-config test CA" -set_serial "0x01$(openssl rand -hex 15)" -out "$work/ca.pem"
    publish ca
fi

sans=()
for host in "${hosts[@]}"; do
    sans+=("$(format_san "$host")")
done
issue peer "llm-config test peer" "serverAuth, clientAuth" DNS:peer.llm-config
for id in ${nodes//,/ }; do
    issue "node-$id" "node $id" "serverAuth, clientAuth" "DNS:node-$id.llm-config" "${sans[@]}"
done
issue server "llm-config test server" serverAuth "${sans[@]}"
for client in "${clients[@]}"; do
    issue "$client" "$client" clientAuth
done
echo "wrote certificates to $dir; configure clients to trust $dir/ca.pem"
