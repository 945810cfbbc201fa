# shellcheck shell=bash
# Upgrades from the chart of 0.3.0, which keeps no record of its cluster, after all volumes were lost.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

install_release 0.3.0
lose_all_volumes
change --set image.tag=0.6.0
wait_for 180 "the Job to fail" bootstrap_job_logged "nothing was created or restored"
throughout 15 "no ready pod" no_pod_is_ready
! kube get configmap llm-config-manager-cluster || fail "the Job recorded a cluster that no server confirmed"

guide 'llm-config-manager bootstrap'
kube delete jobs -l $bootstrap_jobs
change --wait --wait-for-jobs
healthy
uninstall
delete_namespace
