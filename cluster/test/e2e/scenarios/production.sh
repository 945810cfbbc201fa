# shellcheck shell=bash
# Restores the leader's uploads from an S3 server with a private CA, on a cluster with TLS and a
# revoked bootstrap token.
# shellcheck source=cluster/test/e2e/lib/scenario.sh
source "$(dirname "$0")/../lib/scenario.sh"

endpoint=$("$e2e/lab/s3" production | sed 's/^http/https/; s/8333$/8334/')
printf '%s\n' AWS_ACCESS_KEY_ID=lab "AWS_SECRET_ACCESS_KEY=$(<"$LAB/s3/secret-key")" >s3.env
uploads_are() { lcm status --output json | jq -e --arg state "$1" '.off_site_backups.state == $state'; }

install_for_production
kube create secret generic s3-ca "--from-file=ca.crt=$LAB/s3/tls/ca.pem"
guide backup.offSite.url "s|my-bucket/llm-config|production/a,backup.offSite.endpoint=$endpoint,backup.offSite.caSecret=s3-ca|"
assert_equal CronJobs "" "$(kube get cronjobs -o name)"
wait_for 60 "the leader's first upload" uploads_are ok

secret=$(openssl rand -hex 16)
lcm set app api-key "$secret" --string --secret
guide 'backup upload'
uninstall
guide restore.from=latest
healthy
assert_equal "restored secret" "$secret" "$(lcm get app api-key --reveal --output json | jq -r .value)"
wait_for 60 "uploads to need consent" uploads_are needs_consent
guide --allow-other-clusters
wait_for 60 "uploads to resume" uploads_are ok

# With restore.from still set, each upgrade's Job looks for the cluster with the revoked token.
change --set backup.keep=15
bootstrap_job_ends Complete "ignoring restore.from"

uninstall
delete_namespace
