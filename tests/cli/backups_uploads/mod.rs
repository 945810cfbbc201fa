//! Tests the backups that the leader uploads.

mod bucket;
mod latest;
mod providers;

use axum::http::Method;
use llm_config_tests::{assert_contains, http, succeed, wait_for, wait_until};
use serde_json::{Value, json};

use self::bucket::Bucket;
use super::harness::{Cli, Run, run};
use super::proxy::{self, Fault};

const OFTEN: &str = "--off-site-interval=1s";
const RARELY: &str = "--off-site-interval=12h";
const SECRET: &str = "secret-for-the-tests";

fn configure(cli: &mut Cli, bucket: &Bucket, args: &[&str]) {
    for node in &mut cli.cluster.nodes {
        node.extra_args.extend(args.iter().map(ToString::to_string));
        node.env.extend([
            ("LLM_CONFIG_OFF_SITE_LOCATION", "s3://backups/production".to_owned()),
            ("AWS_ENDPOINT_URL", bucket.endpoint.clone()),
            ("AWS_METADATA_ENDPOINT", bucket.endpoint.clone()),
            ("AWS_ACCESS_KEY_ID", "key".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
        ]);
    }
}

fn start(size: u64, bucket: &Bucket, args: &[&str]) -> Cli {
    let mut cli = Cli::offline(size);
    configure(&mut cli, bucket, args);
    cli.cluster.serve();
    cli
}

/// Runs the CLI with the bucket's endpoint and no other `AWS_*` variables than `variables`.
fn run_with(cli: &Cli, bucket: &Bucket, line: &str, variables: &[(&str, &str)]) -> Run {
    let mut command = cli.command(line);
    command.env_clear().env("LLM_CONFIG_ENDPOINTS", &cli.endpoints);
    command
        .env("AWS_ENDPOINT_URL", &bucket.endpoint)
        .env("AWS_METADATA_ENDPOINT", &bucket.endpoint);
    run(command.envs(variables.iter().copied()), "").omits(SECRET)
}

fn run_with_keys(cli: &Cli, bucket: &Bucket, line: &str) -> Run {
    run_with(cli, bucket, line, &[("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", SECRET)])
}

fn wait_for_status(cli: &Cli, condition: impl Fn(&Value) -> bool) -> Value {
    wait_for("the expected upload status", || {
        let status = cli.json("status")["off_site_backups"].take();
        condition(&status).then_some(status)
    })
}

/// Waits until every change has a backup, and returns the backup's name.
fn uploaded(cli: &Cli) -> String {
    let status =
        wait_for_status(cli, |status| status["state"] == "ok" && status["lag_seconds"] == 0);
    status["latest"].as_str().unwrap().to_owned()
}

/// Adds one backup for each of 40 days, long ago.
fn add_history(cli: &Cli, bucket: &Bucket) {
    let status = cli.json("status");
    let cluster_id = status["cluster"]["cluster_id"].as_str().unwrap();
    for day in 0..40 {
        let time = jiff::Timestamp::from_second(1_700_000_000 - day * 86_400).unwrap();
        let sort_key = 9_999_999_999 - time.as_second();
        let stamp = time.strftime("%Y%m%dT%H%M%SZ");
        let name = format!("{sort_key}-{stamp}-{cluster_id}-r0.leader.backup");
        bucket.lock().objects.insert(name, "old".into());
    }
}

/// Restores the bucket's newest backup to a node with the same options as its source.
fn restore(bucket: &Bucket) -> Cli {
    let mut cli = Cli::offline(1);
    let file = cli.write("store.backup", bucket.lock().objects.values().next().unwrap());
    let node = &cli.cluster.nodes[0];
    let mut command = llm_config_tests::server();
    command.arg("restore").arg(file).arg("--data-dir").arg(&node.data_dir);
    succeed(command.args(["--node-id=1", &format!("--initial-cluster=1={}", node.ports.raft)]));
    configure(&mut cli, bucket, &[OFTEN]);
    cli.cluster.serve();
    cli
}

fn request_upload(cli: &Cli, body: &Value, expected_status: u16) -> Value {
    let address = cli.cluster.nodes[0].ports.http;
    let reply =
        http(address, "POST", "/api/v1/admin/off-site-backups", Some(&body.to_string())).unwrap();
    assert_eq!(reply.status, expected_status, "{}", reply.body);
    reply.json()
}

#[test]
fn uploads_only_after_a_change() {
    let bucket = Bucket::start();
    let mut cli = start(1, &bucket, &[OFTEN]);
    cli.ok("set app key 1");
    wait_for_status(&cli, |status| status["latest"].to_string().contains("-r1."));
    let latest = uploaded(&cli);
    cli.ok("status").prints(&format!("off-site backups: {latest} verified"));

    let before = bucket.names();
    cli.cluster.nodes[0].stop();
    bucket.lock().listings = 0;
    cli.cluster.serve();
    wait_until("the leader has checked again", || bucket.lock().listings > 2);
    assert_eq!(bucket.names(), before);

    bucket.lock().objects.clear();
    wait_until("the deleted backup is replaced", || bucket.names().len() == 1);
}

#[test]
fn reports_a_failure_and_resumes() {
    let bucket = Bucket::start();
    let cli = start(1, &bucket, &[OFTEN]);
    let node = &cli.cluster.nodes[0];
    for (method, cause) in [(Method::PUT, "cannot write to"), (Method::GET, "cannot list")] {
        bucket.lock().denied = vec![method.clone()];
        cli.ok(&format!("set app {method} 1"));
        wait_for_status(&cli, |status| status["problems"].to_string().contains(cause));
        cli.ok("status").prints("AccessDenied").omits(SECRET);
        cli.pipe("ops daily", "").prints("off-site uploads").prints("AccessDenied");
        cli.fails("backup upload", 1, cause);
        let page = http(node.ports.http, "GET", "/console/cluster", None).unwrap();
        assert_contains(&page.body, "Off-site backups are failing");
        assert_eq!(node.metric("backup_off_site_failing"), Some(1.0));

        bucket.lock().denied.clear();
        uploaded(&cli);
        assert_eq!(node.metric("backup_off_site_failing"), Some(0.0));
    }
    assert!(!node.log().contains(SECRET));
}

#[test]
fn reports_a_failed_request_while_retrying_it() {
    let bucket = Bucket::start();
    bucket.lock().is_throttling_writes = true;
    let cli = start(1, &bucket, &[OFTEN]);
    cli.ok("set app key 1");
    let status = wait_for_status(&cli, |status| status["state"] == "failing");
    assert_contains(
        &status["problems"].to_string(),
        "retrying a request to s3://backups/production",
    );
    assert_contains(&status["problems"].to_string(), "HTTP 503");
    bucket.lock().is_throttling_writes = false;
    uploaded(&cli);
}

#[test]
fn follower_reports_missing_credentials_before_it_leads() {
    let bucket = Bucket::start();
    let mut cli = start(3, &bucket, &[RARELY]);
    let index = (cli.cluster.leader() + 1) % 3;
    let follower = &mut cli.cluster.nodes[index];
    follower.stop();
    follower.env.push(("AWS_ACCESS_KEY_ID", String::new()));
    follower.serve();
    let expected = format!("node {}: no S3 credentials", follower.id);
    wait_for_status(&cli, |status| status["problems"].to_string().contains(&expected));
}

#[test]
fn hung_bucket_delays_neither_requests_nor_shutdown() {
    for method in [Method::GET, Method::PUT] {
        let bucket = Bucket::start();
        let _delay = bucket.delay_next(method);
        let mut cli = start(1, &bucket, &[OFTEN]);
        wait_until("the request hangs", || bucket.lock().delay.is_none());
        cli.ok("set app key 1");
        cli.ok("get app key").prints("1");
        assert_ne!(cli.json("status")["off_site_backups"]["state"], "ok");
        cli.cluster.nodes[0].stop();
        assert!(!cli.cluster.nodes[0].log().contains("aborting in-flight requests"));
    }
}

#[test]
fn requested_upload_can_outlast_the_request_timeout() {
    let bucket = Bucket::start();
    let cli = start(1, &bucket, &[RARELY, "--request-timeout=2s"]);
    let first = wait_for_status(&cli, |status| status["state"] == "ok");
    let delay = bucket.delay_next(Method::PUT);
    let resume = json!({"upload_id": request_upload(&cli, &json!({}), 202)["upload_id"]});
    request_upload(&cli, &resume, 202);
    let audit = cli.json("audit list --type admin.backup").to_string();
    assert_eq!(audit.matches("requested an off-site upload").count(), 1);
    drop(delay);
    let finished = wait_for_status(&cli, |status| status["latest"] != first["latest"]);
    assert_eq!(request_upload(&cli, &resume, 201)["backup"]["name"], finished["latest"]);
}

#[test]
fn upload_after_an_abandoned_one_includes_later_writes() {
    let bucket = Bucket::start();
    let cli = start(1, &bucket, &[RARELY, "--request-timeout=2s"]);
    wait_for_status(&cli, |status| status["state"] == "ok");
    let delay = bucket.delay_next(Method::PUT);
    request_upload(&cli, &json!({}), 202);
    wait_until("the upload hangs", || bucket.lock().delay.is_none());
    cli.ok("set app key 1");
    drop(delay);
    assert_eq!(cli.json("backup upload")["revision"], 1);
}

#[test]
fn only_an_upload_clears_a_failed_upload() {
    let bucket = Bucket::start();
    let cli = start(1, &bucket, &[OFTEN]);
    cli.ok("set app key 1");
    uploaded(&cli);
    bucket.lock().denied = vec![Method::PUT];
    cli.fails("backup upload", 1, "AccessDenied");
    bucket.lock().listings = 0;
    wait_until("the leader has checked again", || bucket.lock().listings > 1);
    assert_eq!(cli.json("status")["off_site_backups"]["state"], "failing");
}

#[test]
fn status_reports_a_missing_response() {
    let (cli, _) = proxy::start("/GetOffSiteBackups", |_, _| Fault::Hang);
    cli.ok("status").prints("off-site backups: unknown");
}

#[test]
fn uploads_without_permission_to_delete() {
    let bucket = Bucket::start();
    bucket.lock().denied = vec![Method::DELETE];
    let mut cli = start(1, &bucket, &[RARELY, "--off-site-keep-days=1"]);
    add_history(&cli, &bucket);
    cli.ok("set app key 1");
    cli.ok("backup upload");
    uploaded(&cli);
    cli.ok("status").prints("expired backups were not deleted");

    bucket.lock().denied.clear();
    cli.ok("backup upload");
    assert_eq!(bucket.names().len(), 30);
    cli.ok("status").omits("not deleted");

    let node = &mut cli.cluster.nodes[0];
    node.stop();
    *node.extra_args.last_mut().unwrap() = "--off-site-keep-days=off".to_owned();
    node.serve();
    add_history(&cli, &bucket);
    cli.ok("backup upload");
    assert!(bucket.names().len() > 40);
}

#[test]
fn deposed_leader_deletes_nothing() {
    let bucket = Bucket::start();
    let mut cli = start(3, &bucket, &[OFTEN, "--off-site-keep-days=1"]);
    cli.ok("set app key 1");
    uploaded(&cli);
    add_history(&cli, &bucket);
    let old = cli.cluster.leader();
    let delay = bucket.delay_next(Method::PUT);
    cli.ok("set app key 2");
    wait_until("the upload hangs", || bucket.lock().delay.is_none());
    cli.ok("cluster transfer-leader");
    cli.ok("set app key 3");
    wait_for_status(&cli, |status| status["latest"].to_string().contains("-r3."));
    uploaded(&cli);

    add_history(&cli, &bucket);
    let before = bucket.names();
    drop(delay);
    // The node handles this request after the delayed upload.
    let endpoint = cli.cluster.nodes[old].ports.http;
    wait_until("the old leader has finished", || {
        http(endpoint, "POST", "/api/v1/admin/off-site-backups", None).unwrap().status == 201
    });
    let after = bucket.names();
    assert!(before.iter().all(|name| after.contains(name)), "{before:?} {after:?}");
}

#[test]
fn new_leader_uploads_without_waiting_for_the_interval() {
    let bucket = Bucket::start();
    let mut cli = start(3, &bucket, &[RARELY]);
    wait_for_status(&cli, |status| status["state"] == "ok");
    cli.ok("set app key 1");
    let leader = cli.cluster.leader();
    cli.cluster.nodes[leader].kill();
    wait_until("the write is uploaded", || bucket.names()[0].contains("-r1."));
}

#[test]
fn every_restored_cluster_needs_its_own_consent() {
    let bucket = Bucket::start();
    let mut source = start(1, &bucket, &[OFTEN]);
    source.ok("set app api-key sk-1 --string --secret");
    uploaded(&source);
    source.cluster.nodes[0].stop();
    for _ in 0..2 {
        let before = bucket.names();
        let mut cli = restore(&bucket);
        cli.ok("get app api-key --reveal").prints("sk-1");
        wait_for_status(&cli, |status| status["state"] == "needs_consent");
        assert_eq!(cli.cluster.nodes[0].metric("backup_off_site_needs_consent"), Some(1.0));
        cli.fails("backup upload", 1, "--allow-other-clusters");
        assert_eq!(bucket.names(), before);

        cli.ok("backup upload --allow-other-clusters");
        cli.ok("audit list --output json").prints("allowing other clusters");
        cli.cluster.nodes[0].stop();
        cli.cluster.serve();
        cli.ok("set app key 1");
        uploaded(&cli);
        cli.cluster.nodes[0].stop();
        assert!(before.iter().all(|name| bucket.names().contains(name)));
    }
    // The other clusters' backups don't pause the source.
    source.cluster.serve();
    source.ok("set app key 2");
    uploaded(&source);
}

#[test]
fn consent_needs_the_cluster_permission() {
    let bucket = Bucket::start();
    let mut cli = Cli::secured();
    cli.fails("backup upload", 1, "has no --off-site-location");
    assert!(cli.json("status").get("off_site_backups").is_none());
    cli.cluster.nodes[0].stop();
    configure(&mut cli, &bucket, &[]);
    cli.cluster.serve();
    cli.ok("role put backup --grant backup");
    cli.add_token("job", "--role backup");
    cli.ok("--token-file job backup upload");
    cli.fails("--token-file job backup upload --allow-other-clusters", 1, "PERMISSION_DENIED");
}

#[test]
fn staging_respects_the_disk_reserve() {
    let bucket = Bucket::start();
    let mut cli = Cli::start();
    cli.cluster.nodes[0].stop();
    configure(&mut cli, &bucket, &["--disk-reserve=1000000GiB"]);
    cli.cluster.serve();
    wait_for_status(&cli, |status| status["problems"].to_string().contains("--disk-reserve"));
    assert!(bucket.names().is_empty());
}

#[test]
fn invalid_location_is_rejected_without_its_credentials() {
    let cli = Cli::offline(1);
    let mut command = cli.cluster.nodes[0].command();
    command.arg(format!("--off-site-location=s3://key:{SECRET}@backups"));
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert_contains(&error, "expected s3://BUCKET/PREFIX");
    assert!(!error.contains(SECRET));
}
