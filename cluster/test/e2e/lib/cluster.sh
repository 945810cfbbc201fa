# shellcheck shell=bash
# Installs, inspects and breaks the LLM Config Manager cluster in the scenario's namespace.
server_pods=app.kubernetes.io/component=node
bootstrap_jobs=app.kubernetes.io/component=bootstrap

kube() { kubectl -n "$NAMESPACE" "$@"; }

# Usage: cli_in ORDINAL ARGUMENT...
cli_in() { pod=$1 lcm "${@:2}"; }

# Usage: pod_field ORDINAL JSON_PATH
pod_field() { kube get pod "llm-config-manager-$1" -o "jsonpath={$2}"; }

# Usage: pod_logged ORDINAL TEXT
pod_logged() { kube logs "llm-config-manager-$1" | grep -F "$2"; }

create_namespace() {
    guide make-secrets.sh
    kubectl label namespace "$NAMESPACE" pod-security.kubernetes.io/{enforce,warn}=restricted
}

# Installs the chart, unless an earlier scenario in this namespace did.
ensure_cluster() {
    ! helm status llm-config-manager -n "$NAMESPACE" &>/dev/null || return 0
    create_namespace
    guide image.repository
}

# Installs the chart with client and peer TLS, and revokes the bootstrap token.
install_for_production() {
    create_namespace
    guide 'prepare cluster'
    install_options+=(--set tls.secret=llm-config-tls --set raftTls.secret=llm-config-peer-tls)
    guide image.repository
    guide 'revoke bootstrap'
    ! LLM_CONFIG_TOKEN_FILE='' lcm whoami || fail "the bootstrap token still works"
}

no_server_pods() { [[ -z $(kube get pods -l $server_pods -o name) ]]; }

# Uninstalls the chart and deletes the data volumes. The pods must not wait for each other to stop.
uninstall() {
    local started=$SECONDS
    guide 'helm uninstall'
    wait_for 60 "the pods to stop" no_server_pods
    ((SECONDS - started <= 60)) || fail "uninstalling took $((SECONDS - started)) s"
}

# Deletes the namespace and everything in it.
delete_namespace() {
    kubectl delete namespace "$NAMESPACE" --timeout 2m
    rm -f acknowledged
}

# Prints the member IDs in pod order.
member_ids() { cli_in 0 cluster list --output json | jq -r '.members | sort_by(.raft) | map(.id) | join(" ")'; }

leader_ordinal() { cli_in 0 cluster list --output json | jq -r '.leader.raft | capture("-(?<ordinal>[0-9])\\.").ordinal'; }

ready_pods() {
    kube get pods -l $server_pods -o json |
        jq '[.items[] | select(any(.status.conditions[]?; .type == "Ready" and .status == "True"))] | length'
}
no_pod_is_ready() { [[ $(ready_pods) == 0 ]]; }

# Usage: has_voters COUNT
# Succeeds if the cluster has exactly that many members, all of them healthy voters in ready pods.
has_voters() {
    cli_in 0 --timeout 3 status --output json | jq -e --argjson count "$1" \
        '.cluster.voters == $count and (.nodes | length == $count and all(.reachable))' && [[ $(ready_pods) == "$1" ]]
}

# Prints the directory that backs a PersistentVolumeClaim.
volume_of() { echo "$LAB/volumes/$(kube get pvc "$1" -o 'jsonpath={.spec.volumeName}')"; }

has_crashed() { (($(pod_field "$1" '.status.containerStatuses[0].restartCount') > 0)); }

# Makes a pod crash at every start, by corrupting a file that `repair_pod` restores.
break_pod() {
    local identity
    identity=$(volume_of "data-llm-config-manager-$1")/data/identity
    cp "$identity" "identity-$1"
    echo corrupt >"$identity"
    kube delete pod "llm-config-manager-$1"
    wait_for 60 "pod $1 to crash" has_crashed "$1"
}

repair_pod() {
    cat "identity-$1" >"$(volume_of "data-llm-config-manager-$1")/data/identity"
    # Skip the kubelet's restart backoff.
    kube delete pod "llm-config-manager-$1"
}

# Deletes pod 1 and its volume. The cluster must replace the member within two minutes.
replace_volume() {
    local old_ids new_ids started=$SECONDS
    read -ra old_ids < <(member_ids)
    guide data-llm-config-manager-1
    wait_for 120 "three healthy voters" has_voters 3
    read -ra new_ids < <(member_ids)
    result "replaced node ${old_ids[1]} with node ${new_ids[1]} in $((SECONDS - started)) s"
    ((SECONDS - started <= 120)) || fail "replacing the volume took more than two minutes"
    [[ ${new_ids[1]} != "${old_ids[1]}" ]] || fail "pod 1 kept its node ID"
    assert_equal "IDs of pods 0 and 2" "${old_ids[0]} ${old_ids[2]}" "${new_ids[0]} ${new_ids[2]}"
}

join_token() { kube get secret llm-config-manager-join-token -o json | jq -er .data.token; }

newest_bootstrap_job() { kube get jobs -l $bootstrap_jobs --sort-by .metadata.creationTimestamp -o name | tail -n 1; }

# Usage: bootstrap_job_ends CONDITION LOG_TEXT
bootstrap_job_ends() {
    local job
    job=$(newest_bootstrap_job)
    kube wait "$job" --for "condition=$1" --timeout 4m
    kube logs -l "job-name=${job#*/}" | grep -F "$2"
}

# Usage: bootstrap_job_logged TEXT
bootstrap_job_logged() { kube logs -l "job-name=$(basename "$(newest_bootstrap_job)")" | grep -F "$1"; }

# Stops all pods and deletes their volumes. The next upgrade or sync starts the pods again.
lose_all_volumes() { guide '--replicas 0'; }

assert_no_new_cluster() {
    local ordinal
    for ordinal in 0 1 2; do wait_for 90 "pod $ordinal to wait" pod_logged $ordinal "waiting to join"; done
    bootstrap_job_ends Complete "skipping bootstrap"
    throughout 15 "no ready pod" no_pod_is_ready
}
