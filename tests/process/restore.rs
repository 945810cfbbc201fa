//! Tests that a restored cluster never takes an old version, ETag or revision for a new one.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use llm_config_tests::{Cluster, assert_contains, finish, http_with, succeed};
use serde_json::Value;

use super::backup::{create, restore};
use super::recorded;

const MODEL: &str = "/api/v1/configs/test/model";

/// Replaces the data of all nodes, and returns the output of `restore`.
fn restore_in_place(cluster: &mut Cluster, backup: &Path) -> String {
    let mut output = String::new();
    for node in &mut cluster.nodes {
        node.kill();
        std::fs::remove_dir_all(&node.data_dir).unwrap();
        output = restore(backup, node).1;
    }
    cluster.serve();
    output
}

fn run(cluster: &Cluster, line: &str) -> String {
    succeed(cluster.cli().args(line.split(' ')))
}

fn set(cluster: &Cluster, value: &str) -> Value {
    run(cluster, &format!("set test model --string {value}"));
    cluster.nodes[0].get(MODEL).unwrap().json()
}

fn status(cluster: &Cluster, method: &str, path: &str, header: &str) -> u16 {
    let body = (method == "PUT").then_some(r#"{"value":"stale"}"#);
    http_with(cluster.nodes[0].ports.http, method, path, &[header], body).unwrap().status
}

fn poll(cluster: &Cluster, entry: &Value) -> u16 {
    status(cluster, "GET", MODEL, &format!("if-none-match: \"{}\"", entry["version"]))
}

fn assert_readers_notice(cluster: &Cluster, lost: &Value) {
    assert_eq!(poll(cluster, lost), 200);
    let revision = lost["revision"].to_string();
    assert_eq!(status(cluster, "GET", "/api/v1/watch", &format!("last-event-id: {revision}")), 410);
    let errors = finish(cluster.cli().args(["revert", "test", "--to", &revision])).2;
    assert_contains(&errors, "not in the backup");
}

#[test]
fn repeated_restores_reuse_no_identifier() {
    let mut cluster = Cluster::started(3);
    let (kept, backup) = (set(&cluster, "kept"), cluster.dir.path().join("backup"));
    create(&cluster, &backup);
    let mut lost = set(&cluster, "undone");
    for value in ["first", "second"] {
        assert!(!restore_in_place(&mut cluster, &backup).contains("warning"));
        assert_eq!(poll(&cluster, &kept), 304);
        assert_readers_notice(&cluster, &lost);
        let fixed = set(&cluster, value);
        assert_eq!(poll(&cluster, &fixed), 304);
        assert_readers_notice(&cluster, &lost);
        let condition = format!("if-match: \"{}\"", lost["version"]);
        assert_eq!(status(&cluster, "PUT", MODEL, &condition), 412);
        lost = fixed;
    }
    let page = cluster.nodes[0].get("/console/rollback/test/model").unwrap();
    assert_contains(&page.body, "Roll back to version 1<");
    run(&cluster, &format!("revert --revision {}", lost["revision"]));
    cluster.nodes[0].wait_for_value("model", "kept".into());
}

#[test]
fn restores_of_an_old_backup_reuse_no_identifier() {
    let mut cluster = Cluster::started(3);
    let backup = recorded::backup(6);
    restore_in_place(&mut cluster, &backup);
    let mut lost = set(&cluster, "undone");
    for value in ["first", "second"] {
        restore_in_place(&mut cluster, &backup);
        let fixed = set(&cluster, value);
        assert_eq!(poll(&cluster, &fixed), 304);
        assert_readers_notice(&cluster, &lost);
        lost = fixed;
    }
}

fn revision(entry: &Value) -> u64 {
    entry["revision"].as_u64().unwrap()
}

/// Opens a watch, and returns the revisions of the writes that it delivers.
fn watch_after(cluster: &Cluster, revision: u64) -> impl Iterator<Item = u64> + use<> {
    let mut stream = TcpStream::connect(cluster.nodes[0].ports.http).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let path = format!("/api/v1/watch?from_revision={}", revision + 1);
    write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    // Bookmarks prevent the read timeout, so limit the number of lines too.
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap).take(100);
    assert_contains(&lines.next().unwrap(), "200 OK");
    let mut id = 0;
    lines.filter_map(move |line| {
        if let Some(value) = line.strip_prefix("id: ") {
            id = value.parse().unwrap();
        }
        (line == "event: set").then_some(id)
    })
}

#[test]
fn watches_continue_from_every_restored_write() {
    let mut cluster = Cluster::started(1);
    let mut kept = vec![revision(&set(&cluster, "first")), revision(&set(&cluster, "second"))];
    let mut lost = Vec::new();
    for round in 0..2 {
        let backup = cluster.dir.path().join(format!("backup-{round}"));
        create(&cluster, &backup);
        lost.push(set(&cluster, "undone"));
        restore_in_place(&mut cluster, &backup);

        let mut waiting = watch_after(&cluster, *kept.last().unwrap());
        let next = revision(&set(&cluster, &format!("round-{round}")));
        assert_eq!(waiting.next(), Some(next));
        kept.push(next);
        for index in 1..kept.len() {
            let expected = &kept[index..];
            // The number before the first write after a restore is the revision of the jump.
            for start in [kept[index - 1], kept[index] - 1] {
                let events: Vec<_> = watch_after(&cluster, start).take(expected.len()).collect();
                assert_eq!(events, expected, "after {start}");
            }
        }
        for entry in &lost {
            assert_readers_notice(&cluster, entry);
        }
    }

    // A lost revision stays rejected when compaction ends right after it.
    let last_lost = revision(&lost[1]);
    let body = format!(r#"{{"revision":{}}}"#, last_lost + 1);
    let address = cluster.nodes[0].ports.http;
    let reply = http_with(address, "POST", "/api/v1/admin/compact", &[], Some(&body)).unwrap();
    assert_eq!(reply.status, 200, "{}", reply.body);
    let resume = format!("last-event-id: {last_lost}");
    assert_eq!(status(&cluster, "GET", "/api/v1/watch", &resume), 410);
}

#[test]
fn rollback_recognizes_a_new_entry_after_a_restore() {
    let mut cluster = Cluster::started(1);
    set(&cluster, "kept");
    let backup = cluster.dir.path().join("backup");
    create(&cluster, &backup);
    restore_in_place(&mut cluster, &backup);
    run(&cluster, "set test new 1");
    let errors = finish(cluster.cli().args(["rollback", "test", "new"])).2;
    assert_contains(&errors, "had no value before");
}
