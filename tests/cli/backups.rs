//! Tests for backups in a directory, and for S3 errors. The Kubernetes tests use a real S3 server.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use llm_config_archive::{Manifest, Writer};
use serde_json::json;

use super::harness::{Cli, Run, closed_port, column, run};

const OTHER_CLUSTER: &str = "00000000-0000-4000-8000-000000000001";
const CHART_NAME: &str = "8299999999-20231114T221320Z.backup";
const TIMER_NAME: &str = "llm-config-20231115T020000Z.backup";
const SECRET: &str = "secret-for-the-tests";

fn write_backup(cli: &Cli, name: &str, cluster_id: &str) {
    write_backup_at(cli, name, cluster_id, 900);
}

fn write_backup_at(cli: &Cli, name: &str, cluster_id: &str, revision: u64) {
    let manifest = json!({
        "product_version": "0.2.0", "cluster_id": cluster_id, "node_id": 1, "voters": {},
        "revision": revision, "applied_term": 1, "applied_index": 1, "created_at_ms": 0,
        "history_limit": 1,
    });
    let manifest: Manifest = serde_json::from_value(manifest).unwrap();
    fs::create_dir_all(cli.dir().join("store")).unwrap();
    let file = File::create(cli.dir().join("store").join(name)).unwrap();
    Writer::new(file, &manifest).unwrap().finish().unwrap();
}

fn files(cli: &Cli) -> Vec<String> {
    let entries = fs::read_dir(cli.dir().join("store")).unwrap();
    sorted(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()))
}

fn sorted(names: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    let mut names: Vec<String> = names.into_iter().map(Into::into).collect();
    names.sort();
    names
}

/// Creates a backup and returns its name and cluster ID.
fn create(cli: &Cli, options: &str) -> [String; 2] {
    fs::create_dir_all(cli.dir().join("store")).unwrap();
    let backup = cli.json(&format!("backup create --to store {options}"));
    ["name", "cluster_id"].map(|field| backup[field].as_str().unwrap().to_owned())
}

#[test]
fn retention_deletes_only_this_clusters_scheduled_backups() {
    let cli = Cli::start();
    let [first, cluster_id] = create(&cli, "");
    assert!(first.contains(&cluster_id), "{first}");
    let other_name = format!("8299999998-20231114T221321Z-{OTHER_CLUSTER}-r900.backup");
    let unrelated = [
        &other_name,
        "8299999997-20231114T221322Z.backup",
        "llm-config-20231116T020000Z.backup",
        "before-upgrade.backup",
        "8299999996-20231114T221323Z.backup",
        "notes.txt",
        ".llm-config-backup-running",
    ];
    for name in &unrelated[..3] {
        write_backup(&cli, name, OTHER_CLUSTER);
    }
    for name in [unrelated[3], CHART_NAME, TIMER_NAME] {
        write_backup(&cli, name, &cluster_id);
    }
    for name in &unrelated[4..] {
        cli.write(format!("store/{name}"), "not a backup");
    }
    let abandoned = cli.write("store/.llm-config-backup-killed", "half");
    File::open(abandoned).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let with_unrelated = |names: &[&str]| sorted(unrelated.iter().chain(names).copied());

    let [second, _] = create(&cli, "--keep 3");
    assert_eq!(files(&cli), with_unrelated(&[&second, &first, TIMER_NAME]));
    let [third, _] = create(&cli, "--max-age 30d");
    assert_eq!(files(&cli), with_unrelated(&[&third, &second, &first]));
    assert!(third < second && second < first, "{third} {second} {first}");
    let [fourth, _] = create(&cli, "--keep 1");
    assert_eq!(files(&cli), with_unrelated(&[&fourth]));
    assert_eq!(cli.mode(&format!("store/{fourth}")), 0o600);
    cli.ok(&format!("backup download --from store {fourth} copy"));
    assert_eq!(cli.json("backup verify copy")["cluster_id"], cluster_id);
}

#[test]
fn keep_days_deletes_only_frequent_backups() {
    let cli = Cli::start();
    let [manual, cluster_id] = create(&cli, "");
    let name = |day: i64, extension: &str| {
        let time = jiff::Timestamp::from_second(1_700_000_000 - day * 86_400).unwrap();
        let sort_key = 9_999_999_999 - time.as_second();
        format!("{sort_key}-{}-{cluster_id}-r0{extension}", time.strftime("%Y%m%dT%H%M%SZ"))
    };
    let nightly = Vec::from_iter((0..366).map(|day| name(day, ".backup")));
    let frequent = Vec::from_iter((0..40).map(|day| name(day, ".frequent.backup")));
    for name in nightly.iter().chain(&frequent) {
        write_backup(&cli, name, &cluster_id);
    }

    let run = cli.ok("backup create --to store --keep-days 14");
    // The new backup sorts first, and is one of the 30 that are always kept.
    assert_eq!(files(&cli)[1..], sorted(nightly.iter().chain(&frequent[..29]).chain([&manual])));
    run.says("other backups kept: 367");
}

#[test]
fn wrong_dates_neither_delete_nor_hide_backups() {
    let cli = Cli::start();
    let [first, cluster_id] = create(&cli, "");
    let postdated = format!("0999999999-22550314T160000Z-{cluster_id}-r0.backup");
    let store = cli.dir().join("store");
    fs::rename(store.join(first), store.join(&postdated)).unwrap();
    write_backup_at(&cli, CHART_NAME, &cluster_id, 0);
    write_backup_at(&cli, TIMER_NAME, &cluster_id, 0);
    let [second, _] = create(&cli, "--max-age 1d");
    assert_eq!(files(&cli), [&postdated, &second, CHART_NAME, TIMER_NAME]);
    cli.ok("backup download --from store latest copy").says(&second);
}

#[test]
fn outdated_survivor_neither_hides_nor_deletes_newer_backup() {
    let cli = Cli::start();
    cli.ok("set app key 1");
    let [_, cluster_id] = create(&cli, "");
    write_backup_at(&cli, CHART_NAME, &cluster_id, 21);
    write_backup_at(&cli, TIMER_NAME, &cluster_id, 21);
    let download = cli.ok("backup download --from store latest copy");
    download.says(TIMER_NAME).says("no newer data");

    let run = cli.ok("backup create --to store --consistency cached --keep 1");
    assert_eq!(files(&cli).len(), 4);
    run.says("this node is outdated").says(TIMER_NAME);

    write_backup(&cli, "other.backup", OTHER_CLUSTER);
    cli.fails("backup download --from store latest copy", 1, "is ambiguous").says(TIMER_NAME);
}

#[test]
fn survivor_that_missed_an_access_change_is_outdated() {
    let mut cli = Cli::offline(3);
    cli.cluster.serve();
    cli.cluster.nodes[0].stop();
    cli.eventually("role put job --grant backup");
    let [current, _] = create(&cli, "");
    for node in &mut cli.cluster.nodes[1..] {
        node.kill();
    }
    cli.cluster.nodes[0].start();
    cli.cluster.nodes[0].wait_for_log("no leader since startup");

    cli.ok("backup create --to store --consistency cached --keep 1").says("this node is outdated");
    assert_eq!(column(&cli.json("backup list --from store"), "revision"), json!([0, 0]));
    cli.ok("backup download --from store latest copy").says(&format!("downloaded {current}"));
    write_backup(&cli, TIMER_NAME, OTHER_CLUSTER);
    cli.fails("backup download --from store latest other", 1, "is ambiguous").says(&current);
}

#[test]
fn restarted_survivor_creates_backup() {
    let mut cli = Cli::offline(3);
    cli.cluster.serve();
    cli.cluster.nodes[0].stop();
    for node in &mut cli.cluster.nodes[1..] {
        node.kill();
    }
    cli.cluster.nodes[0].start();
    cli.cluster.nodes[0].wait_for_log("no leader since startup");
    cli.ok("backup create saved --consistency cached").omits("warning");
    cli.ok("backup verify saved");
}

#[test]
fn failed_backup_changes_nothing() {
    let cli = Cli::offline(1);
    write_backup(&cli, CHART_NAME, OTHER_CLUSTER);
    write_backup(&cli, TIMER_NAME, OTHER_CLUSTER);
    cli.fails("backup create --to store --keep 1 --timeout 0.2", 1, "error: ");
    assert_eq!(files(&cli), [CHART_NAME, TIMER_NAME]);
    cli.fails("backup create --to unmounted", 2, "is not a directory");
    cli.fails("backup create --to gs://bucket", 2, "unsupported location");
    cli.fails("backup create s3://bucket/x", 2, "use `--to s3://");
}

#[test]
fn latest_never_chooses_between_clusters() {
    let cli = Cli::offline(1);
    cli.fails("backup download --from . latest copy", 1, "no backups found");
    write_backup(&cli, CHART_NAME, OTHER_CLUSTER);
    write_backup(&cli, TIMER_NAME, OTHER_CLUSTER);
    cli.ok("backup download --from store latest copy").says(TIMER_NAME);

    let newest = "8199999999-20270115T080000Z.backup";
    write_backup(&cli, newest, "empty");
    let backups = cli.json("backup list --from store");
    assert_eq!(column(&backups, "name"), json!([newest, TIMER_NAME, CHART_NAME]));
    assert_eq!(column(&backups, "cluster_id"), json!(["empty", OTHER_CLUSTER, OTHER_CLUSTER]));
    assert_eq!(backups[0]["created_at"], "2027-01-15T08:00:00Z");
    let ambiguous = cli.fails("backup download --from store latest copy", 1, "is ambiguous");
    ambiguous.says(newest).says(TIMER_NAME).omits(CHART_NAME);
    let copy = llm_config_archive::verify(&cli.dir().join("copy")).unwrap();
    assert_eq!(copy.manifest.cluster_id, OTHER_CLUSTER);
}

#[test]
fn download_rejects_truncated_or_missing_backup() {
    let cli = Cli::offline(1);
    write_backup(&cli, CHART_NAME, OTHER_CLUSTER);
    let file = File::options().write(true).open(cli.dir().join("store").join(CHART_NAME)).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    cli.write("copy", "unchanged");
    cli.fails("backup download --from store latest copy", 1, "truncated").says(CHART_NAME);
    cli.fails("backup download --from store absent copy", 2, "No such file");
    cli.fails("backup download --from store ../copy copy", 2, "invalid backup name");
    assert_eq!(cli.read("copy"), "unchanged");
}

#[test]
fn systemd_script_expires_backups_by_age() {
    let cli = Cli::start();
    let [_, cluster_id] = create(&cli, "");
    let days_ago = |days: i64| {
        let time = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(days * 24 + 12);
        format!("llm-config-{}.backup", time.strftime("%Y%m%dT%H%M%SZ"))
    };
    let [recent, expired, other] = [8, 9, 10].map(days_ago);
    write_backup(&cli, &recent, &cluster_id);
    write_backup(&cli, &expired, &cluster_id);
    write_backup(&cli, &other, OTHER_CLUSTER);

    run_systemd_script(&cli);
    let files = files(&cli);
    assert_eq!(files[2..], [other, recent, alias(&files[0])]);
}

#[test]
fn nightly_backup_has_two_names_and_counts_once() {
    let cli = Cli::start();
    let store = cli.dir().join("store");
    fs::create_dir(&store).unwrap();
    run_systemd_script(&cli);
    // The second run simulates a file system without hard links.
    std::os::unix::fs::symlink("/bin/false", cli.dir().join("ln")).unwrap();
    run_systemd_script(&cli);

    let [second, first, first_alias, second_alias]: [String; 4] = files(&cli).try_into().unwrap();
    for (name, other_name) in [(&first, &first_alias), (&second, &second_alias)] {
        assert_eq!(&alias(name), other_name);
        assert_eq!(fs::read(store.join(name)).unwrap(), fs::read(store.join(other_name)).unwrap());
        assert_eq!(cli.mode(&format!("store/{other_name}")), 0o600);
    }
    assert_eq!(column(&cli.json("backup list --from store"), "name"), json!([second, first]));
    cli.ok("backup download --from store latest copy").says(&second);
    let [third, _] = create(&cli, "--keep 2");
    assert_eq!(files(&cli), sorted([&third, &second, &second_alias]));

    // Another cluster's backup from the same second is not an alias.
    write_backup(&cli, &alias(&third), OTHER_CLUSTER);
    let [fourth, _] = create(&cli, "--keep 1");
    assert_eq!(files(&cli), [fourth, alias(&third)]);
}

fn alias(name: &str) -> String {
    format!("llm-config-{}.backup", name.split('-').nth(1).unwrap())
}

fn run_systemd_script(cli: &Cli) {
    let binary = llm_config_tests::cli();
    let binaries = Path::new(binary.get_program()).parent().unwrap();
    let output = Command::new("/bin/sh")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster/systemd/llm-config-backup"))
        .env_clear()
        .env("PATH", format!("{}:{}:/usr/bin:/bin", cli.dir().display(), binaries.display()))
        .env("LLM_CONFIG_ENDPOINTS", &cli.endpoints)
        .env("BACKUP_DIR", cli.dir().join("store"))
        .env("BACKUP_KEEP_DAYS", "08")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Lists a bucket with no environment variables other than the endpoint and `variables`.
fn list_bucket(cli: &Cli, endpoint: &str, variables: &[(&str, &str)]) -> Run {
    let mut command = cli.command("backup list --from s3://bucket/prefix");
    command.env_clear().env("AWS_ENDPOINT_URL", endpoint).envs(variables.iter().copied());
    run(&mut command, "").omits(SECRET)
}

#[test]
fn s3_errors_are_clear_and_contain_no_secret() {
    let cli = Cli::offline(1);
    let closed = format!("http://{}", closed_port());
    let keys = [("AWS_ACCESS_KEY_ID", "key\n"), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    // If the check for credentials breaks, the client must not contact a real metadata service.
    let no_keys = [("AWS_ACCESS_KEY_ID", ""), ("AWS_METADATA_ENDPOINT", &closed)];
    list_bucket(&cli, &closed, &no_keys).exits(2, "no S3 credentials");
    list_bucket(&cli, &closed, &keys).exits(1, "Connection refused").says(&closed);
    let with_password = closed.replace("//", &format!("//user:{SECRET}@"));
    for endpoint in [&with_password, &closed["http://".len()..], "http://127.0.0.1:99999"] {
        list_bucket(&cli, endpoint, &keys).exits(2, "invalid AWS_ENDPOINT_URL");
    }

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        let body = format!("<Error><Code>SignatureDoesNotMatch</Code><Token>{SECRET}</Token>");
        write!(stream, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    });
    list_bucket(&cli, &endpoint, &keys).exits(1, "SignatureDoesNotMatch: check AWS_ACCESS_KEY_ID");
    server.join().unwrap().unwrap();
}
