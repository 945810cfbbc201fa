#!/usr/bin/env bash
# Tests the Helm chart and the generated manifests without a Kubernetes cluster. Run with `make
# kubernetes-test`. The server binary in LLM_CONFIG_SERVER is used to validate flags and
# configuration files.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
chart=cluster/helm/llm-config-manager
: "${LLM_CONFIG_SERVER:?must be the path to llm-config-manager; run \`make kubernetes-test\` to set it automatically}"

bin=$(cluster/test/tools.sh)
export HELM=${HELM:-$bin/helm} KUBECTL=${KUBECTL:-$bin/kubectl}
# Never use the current kubectl context.
export KUBECONFIG=/dev/null
export PYTHONDONTWRITEBYTECODE=1

echo "==> scripts"
"$bin/shellcheck" --shell=sh "$chart"/files/*.sh
"$bin/shellcheck" cluster/test/*.sh

echo "==> values"
"$bin/check-jsonschema" --check-metaschema "$chart/values.schema.json"
"$bin/check-jsonschema" --schemafile "$chart/values.schema.json" "$chart/values.yaml"

echo "==> chart"
"$HELM" lint --quiet --strict "$chart"

echo "==> manifests"
"$KUBECTL" kustomize cluster/kubernetes >/dev/null
"$KUBECTL" kustomize cluster/kubernetes/monitoring >/dev/null
"$bin/python" cluster/test/kubernetes_test.py
