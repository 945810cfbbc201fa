# shellcheck shell=bash
# Backs up to the backup volume, deletes the cluster, and restores the backup by name.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

ensure_cluster
start_writes
wait_for_writes 20
record_writes
cron_job_guide --from=cronjob
report_writes
stop_writes
name=$(find "$(volume_of llm-config-manager-backups)" -maxdepth 1 -type f -printf %f)

! change --set restore.from=latest &>rejected.log || fail "an upgrade accepted a restore over existing data"
grep "would restore nothing" rejected.log

uninstall
started=$SECONDS
guide restore.from=latest "s/=latest/=$name/"
healthy
result "restored $name in $((SECONDS - started)) s"
verify_writes
