# shellcheck shell=bash
# Upgrades from the chart of 0.3.0 with a leftover restore.from. The Job must adopt a running cluster
# without recording a restore, and must not restore onto empty volumes until an operator allows it.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

record() { kube get configmap llm-config-manager-cluster --ignore-not-found -o 'jsonpath={.data}'; }

install_release 0.3.0
lcm set app key value --string
cron_job_guide --from=cronjob
change --set image.tag=0.6.0,restore.from=latest
bootstrap_job_ends Complete "ignoring restore.from"
assert_equal record '{"ignored-restore-from":"latest"}' "$(record)"

# The same upgrade, as if the volumes had been lost first.
lose_all_volumes
kube delete configmap llm-config-manager-cluster
kube delete jobs -l $bootstrap_jobs
change
wait_for 180 "the Job to fail" bootstrap_job_logged "nothing was created or restored"
assert_equal record "" "$(record)"
no_pod_is_ready

guide 'create configmap'
kube delete jobs -l $bootstrap_jobs
change --wait --wait-for-jobs
assert_equal record '{"restored-from":"latest"}' "$(record)"
lcm get app key
uninstall
delete_namespace
