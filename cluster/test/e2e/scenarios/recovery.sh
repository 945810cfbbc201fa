# shellcheck shell=bash
# Runs `debug`, admin recovery and quorum recovery on a cluster with TLS and a revoked bootstrap token.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_for_production
GUIDE=$e2e/../../../docs/operations/incident-response.md guide debug.tar.gz
assert_equal "logs in the debug archive" 3 "$(tar -tf debug.tar.gz | grep -c /log.txt)"

rm secrets/ada-token
other_pods() { pod_field 0 .metadata.uid && pod_field 1 .metadata.uid; }
before=$(other_pods)
guide LLM_CONFIG_AUTH=off
assert_equal "pods that kept running" "$before" "$(other_pods)"
! anonymous token list || fail "authentication is still disabled"

lcm set app api-key value --string --secret
guide maintenance=true
guide recovered.backup
uninstall
guide /dev/stdin
lcm get app api-key --reveal
uninstall
delete_namespace
