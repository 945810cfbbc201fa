# shellcheck shell=bash
# Backs up to S3, deletes the namespace, restores, and reads a secret. The restored cluster has a new
# ID, so its retention must spare the original cluster's backup.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

endpoint=$("$e2e/lab/s3" my-bucket)
credentials=(AWS_ACCESS_KEY_ID=lab "AWS_SECRET_ACCESS_KEY=$(<"$LAB/s3/secret-key")")
printf '%s\n' "${credentials[@]}" >s3.env
list_backups() {
    env "${credentials[@]}" AWS_REGION=us-east-1 "AWS_ENDPOINT_URL=$endpoint" \
        llm-config backup list --from s3://my-bucket/llm-config --output json | jq -r '.[].name'
}

ensure_cluster
secret=$(openssl rand -hex 16)
lcm set app api-key "$secret" --string --secret
start_writes
cron_job_guide backup.s3.url "s|https://s3.example|$endpoint|"
has_backup() { [[ -n $(list_backups) ]]; }
wait_for 200 "a scheduled backup" has_backup
change --set backup.keep=1,backup.schedule=@yearly
record_writes
cron_job_guide --from=cronjob
report_writes
original=$(list_backups)

started=$SECONDS
kubectl delete namespace "$NAMESPACE" --timeout 2m
result "deleted the namespace in $((SECONDS - started)) s"

started=$SECONDS
create_namespace
cron_job_guide backup.s3.url 1q
guide restore.from=latest
healthy
result "restored in $((SECONDS - started)) s"
assert_equal "restored secret" "$secret" "$(lcm get app api-key --reveal --output json | jq -r .value)"
verify_writes

cron_job_guide --from=cronjob
cron_job_guide --from=cronjob
list_backups | grep -Fx "$original"
assert_equal "number of backups" 2 "$(list_backups | wc -l)"
