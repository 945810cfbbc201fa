# shellcheck shell=bash
# With every machine tainted, the servers, the Jobs and `helm test` all need the tolerations.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

kubectl taint nodes --all dedicated=config:NoSchedule
trap 'kubectl taint nodes --all dedicated-' EXIT
install_options+=(--set-json 'placement.tolerations=[{"key": "dedicated", "operator": "Exists"}]')
ensure_cluster
cron_job_guide --from=cronjob
uninstall
delete_namespace
