# shellcheck shell=bash
# With SSO configured as in its guide, a pod reads its configuration with its service account token.
# The other issuers are unreachable, which must not affect the pod.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"
sso_guide=$e2e/../../../docs/operations/sign-in.md

app_cli() { kube exec deployment/app -c llm-config -- llm-config "$@"; }

# Usage: is_denied MESSAGE ARGUMENT...
is_denied() { ! app_cli "${@:2}" 2>denied.log && { grep "$1" denied.log || ! cat denied.log; }; }

install_options+=(--set auth.serviceAccounts=true)
ensure_cluster
echo unused >sign-in-secret
"$e2e/../block" "$sso_guide" extraIssuers yaml | sed -E 's|(issuer: "?https://)|\1localhost/|' >sso.yaml
GUIDE=$sso_guide guide sso.yaml
healthy
wait_for 30 "the SSO issuer to be tried" pod_logged 0 '"issuer":"sso"'
lcm set app temperature 0.2 --env production
GUIDE=$sso_guide guide system:serviceaccount "s/^llm-config/lcm/; s/:apps:/:$NAMESPACE:/"

# Deploy the sidecar example with the guide's volume instead of a Secret.
kube create serviceaccount app
{
    sed "s/\.llm-config\.svc/.$NAMESPACE.svc/; /^        - name: token/,\$d" cluster/examples/sidecar.yaml
    echo "        -"
    "$e2e/../block" "$sso_guide" serviceAccountToken yaml | sed 's/^/          /'
    echo "      serviceAccountName: app"
} | kube apply -f -
kube rollout status deployment app --timeout 2m
kube exec deployment/app -c app -- cat /config/app.json | jq -e '.temperature == 0.2'

unbound=$(kube create token default --audience llm-config)
is_denied write set app temperature 1 --env production
is_denied 'no role' --token "$unbound" cluster list
is_denied audience --token "$(kube create token app)" whoami
lcm binding create pods --issuer kubernetes --group "$NAMESPACE" --role viewer
wait_for 10 "the namespace binding" app_cli --token "$unbound" get app temperature --env production
uninstall
delete_namespace
