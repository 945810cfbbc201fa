# shellcheck shell=bash
# Installs without user and group IDs, and lets an admission policy assign them, as OpenShift does.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

create_namespace
kubectl apply -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: assign-ids}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  matchConditions:
    - name: no-ids
      expression: >-
        !has(object.spec.securityContext.runAsUser) && !has(object.spec.securityContext.runAsGroup) &&
        !has(object.spec.securityContext.fsGroup)
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >-
          Object{spec: Object.spec{securityContext: Object.spec.securityContext{runAsUser: 1000650000, fsGroup: 1000650000}}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: assign-ids}
spec:
  policyName: assign-ids
  matchResources: {namespaceSelector: {matchLabels: {assign-ids: "true"}}}
YAML
kubectl label namespace "$NAMESPACE" assign-ids=true
policy_is_active() {
    kube run probe --image none --dry-run=server -o yaml --override-type strategic --overrides '{"spec": {
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{"name": "probe", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}}' |
        grep 1000650000
}
wait_for 30 "the admission policy" policy_is_active

for field in runAsUser runAsGroup fsGroup; do install_options+=(--set "podSecurityContext.$field=null"); done
guide image.repository
assert_equal "user ID" 1000650000 "$(kube exec llm-config-manager-0 -- id -u)"
start_writes
cron_job_guide --from=cronjob
finish_writes
