# shellcheck shell=bash disable=SC2154
# Runs the writer pod, and checks its acknowledged writes. The file `acknowledged` accumulates the
# keys of all scenarios that share an installation.

# Usage: start_writes [MACHINE_TO_AVOID]
# shellcheck disable=SC2120
start_writes() {
    local scheme=http
    ! kube get secret llm-config-tls &>/dev/null || scheme=https
    kube create -f - <<YAML
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [${1:-none}]}]}]
  containers:
    - name: writer
      image: lab.invalid/curl:1
      # Kubernetes expands variables in a command, so escape the script's dollar signs.
      command: [bash, -c, $(jq -Rs 'gsub("\\$"; "$$")' "$e2e/writer.sh"), writer.sh]
      args: ["$scheme://llm-config-manager.$NAMESPACE.svc.cluster.local:8080", "w$EPOCHSECONDS"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: token, mountPath: /token}, {name: tls, mountPath: /tls}]
  volumes:
    - {name: token, secret: {secretName: llm-config-bootstrap-token}}
    - {name: tls, secret: {secretName: llm-config-tls, optional: true}}
YAML
    wait_for_writes 4
}

# Prints `TIME HTTP_STATUS KEY` for each write that the running writer had acknowledged.
acknowledged_writes() { kube logs writer | awk '$2 ~ /^2/'; }

has_writes() { (($(acknowledged_writes | wc -l) >= $1)); }

# Waits until the specified number of additional writes is acknowledged.
wait_for_writes() {
    local before
    before=$(acknowledged_writes 2>/dev/null | wc -l) || before=0
    wait_for $((60 + $1)) "$1 more writes" has_writes $((before + $1))
}

# Records the writes so far as ones that the cluster must never lose.
record_writes() { acknowledged_writes | cut -d ' ' -f 3 >>acknowledged; }

# Usage: report_writes [MAX_GAP_SECONDS]
# Reports the longest gap between two acknowledged writes.
report_writes() {
    local acknowledged failed gap
    # Without a later write, an outage that is still in progress would not be counted.
    wait_for_writes 4
    read -r acknowledged failed gap < <(kube logs writer | sort -n | awk '
        $2 !~ /^2/ { failed++; next }
        { if (count++ && $1 - last > gap) gap = $1 - last; last = $1 }
        END { printf "%d %d %.1f\n", count, failed, gap }')
    result "$acknowledged writes acknowledged, $failed failed, longest gap $gap s"
    [[ -z ${1:-} ]] || awk "BEGIN { exit !($gap <= $1) }" || fail "writes stopped for $gap s; the limit is $1 s"
}

stop_writes() { kube delete pod writer; }

# Prints the recorded writes that are missing from a pod's local state, and fails if there are any.
pod_has_all_writes() {
    cli_in "$1" export --namespace writes --output json >exported.json &&
        jq -r 'to_entries[] | select(.key == .value).key' exported.json | sort | comm -13 - <(sort -u acknowledged) >missing &&
        cat missing && [[ ! -s missing ]]
}

# Checks that every pod has every recorded write.
verify_writes() {
    local ordinal replicas
    [[ -s acknowledged ]] || fail "no writes were recorded"
    replicas=$(kube get statefulset llm-config-manager -o 'jsonpath={.spec.replicas}')
    for ((ordinal = 0; ordinal < replicas; ordinal++)); do
        wait_for 30 "pod $ordinal to have every acknowledged write" pod_has_all_writes $ordinal
    done
    result "0 of $(sort -u acknowledged | wc -l) writes lost"
}

# Usage: finish_writes [MAX_GAP_SECONDS]
# shellcheck disable=SC2120
finish_writes() {
    report_writes "$@"
    record_writes
    stop_writes
    verify_writes
}
