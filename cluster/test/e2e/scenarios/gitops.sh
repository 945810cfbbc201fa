# shellcheck shell=bash
# Installs, upgrades and restores with `helm template | kubectl apply`. After all volumes are lost,
# a sync must not create an empty cluster.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

# Usage: sync_with [VALUE=SETTING]
sync_with() {
    install_options+=(${1:+--set "$1"})
    guide 'helm template'
}

create_namespace
echo '{image: {repository: registry.example/llm-config-manager}, placement: {tolerations: [{key: a}]}}' >values.yaml
sync_with
wait_for 180 "three healthy voters" has_voters 3
result "installed in $SECONDS s"
token=$(join_token)
guide 'helm template' 's/kubectl apply/kubectl diff/'

start_writes
sync_with config.cache-bytes=64MiB
kube rollout status statefulset llm-config-manager
finish_writes
cron_job_guide --from=cronjob '/^helm/d'

sync_with restore.from=latest
bootstrap_job_ends Failed "nothing was restored"

lose_all_volumes
sync_with restore.from=,backup.keep=15
assert_no_new_cluster

sync_with restore.from=latest
wait_for 180 "the restored cluster" has_voters 3
verify_writes
sync_with backup.keep=16
bootstrap_job_ends Complete "skipping bootstrap"
assert_equal "join token" "$token" "$(join_token)"
delete_namespace
