# shellcheck shell=bash
# The sidecar example provides a file to an application that runs as another user, and updates it.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

temperature_is() { kube exec deployment/app -c app -- cat /config/app.json | jq -e ".temperature == $1"; }

ensure_cluster
lcm set app temperature 0.2 --env production
lcm token create app --role viewer --namespace app >app-token
kube create secret generic app-llm-config-token --from-file=token=app-token
kube apply -f cluster/examples/sidecar.yaml
kube rollout status deployment app --timeout 2m
temperature_is 0.2
lcm set app temperature 0.7 --env production
wait_for 10 "the file to be updated" temperature_is 0.7
kube delete -f cluster/examples/sidecar.yaml
