# shellcheck shell=bash
# Installs the plain manifests. The first attempt has the wrong image, and the Role arrives last.
# The Job must wait for both, and then create the cluster.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

# Usage: apply_manifests IMAGE_REPOSITORY JQ_CONDITION
apply_manifests() {
    kubectl kustomize "$e2e/../../kubernetes-install" |
        sed -E -e "s/(: |\.)llm-config(\.svc|$)/\1$NAMESPACE\2/g" -e 's/cpu: 500m/cpu: 100m/' \
            -e "s|image: llm-config-manager|image: $1|" |
        kubectl create --dry-run=client -o json -f - | jq "select($2)" | kubectl apply -f -
}

create_namespace
kube create secret generic llm-config-join-token "--from-literal=token=$(openssl rand -hex 32)"
apply_manifests lab.invalid/missing '.kind != "Role" and .kind != "Job"'
apply_manifests registry.example/llm-config-manager '.kind != "Role"'
kube delete pod -l $server_pods
wait_for 90 "the Job to wait for its Role" bootstrap_job_logged "403 Forbidden"
throughout 30 "no ready pod" no_pod_is_ready
apply_manifests registry.example/llm-config-manager true
bootstrap_job_ends Complete "created cluster"
wait_for 120 "three healthy voters" has_voters 3
kube wait poddisruptionbudget llm-config-manager --for 'jsonpath={.status.currentHealthy}=3'
delete_namespace
