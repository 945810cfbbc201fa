//! Tests for storage format compatibility. Data directories from all previous releases must open
//! without data loss. If a node encounters a newer format, it must log an error and exit with code
//! 3.
//!
//! To regenerate the fixture for the current format, run `UPDATE=1 cargo test --workspace --test
//! e2e stored_formats`.

use std::fs;
use std::path::Path;
use std::sync::Once;

use super::data_dirs::{Database, FIXTURES, ROLLOUT_STATES, records};
use llm_config_proto::internal as pb;
use llm_config_proto::internal::replication_client::ReplicationClient;
use llm_config_tests::{Cluster, Node, assert_contains, has, http, wait_for};
use prost::Message as _;
use serde_json::{Value, json};

const NEXT_COMMANDS: u8 = llm_config_domain::COMMAND_FORMAT + 1;
const NEXT_RECORDS: u8 = llm_config_domain::RECORD_FORMAT + 1;
const UPGRADE_HINT: &str = "use the release that wrote it or a newer one";

fn fixtures() -> Vec<std::path::PathBuf> {
    static UPDATED: Once = Once::new();
    UPDATED.call_once(|| {
        if std::env::var_os("UPDATE").is_some() {
            let name = format!("format-{}", llm_config_domain::RECORD_FORMAT);
            super::data_dirs::generate_fixture(&Path::new(FIXTURES).join(name));
        }
    });
    let paths: Vec<_> = fs::read_dir(FIXTURES).unwrap().map(|e| e.unwrap().path()).collect();
    assert!(!paths.is_empty());
    paths
}

struct Fixture {
    node: Node,
    expected: Value,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn load(path: &Path) -> Self {
        let Cluster { mut nodes, dir } = Cluster::new(1);
        let node = nodes.remove(0);
        super::data_dirs::copy_dir(&path.join("data"), &node.data_dir);
        let expected = fs::read(path.join("expected.json")).unwrap();
        Self { node, expected: serde_json::from_slice(&expected).unwrap(), _dir: dir }
    }

    /// Copies the 0.2.0 fixture. Its log is stored in RocksDB, which makes individual records easy
    /// to modify.
    fn v0_2() -> Self {
        Self::load(&Path::new(FIXTURES).join("0.2.0"))
    }

    fn log(&self) -> Database {
        Database::open(&self.node.data_dir.join("log"))
    }

    fn open_pointer(&self, pointer: &str) -> Database {
        let pointer = fs::read_to_string(self.node.data_dir.join(pointer)).unwrap();
        Database::open(&self.node.data_dir.join(pointer.lines().next().unwrap()))
    }

    fn edit(&self, file: &str, change: impl Fn(String) -> String) {
        let path = self.node.data_dir.join(file);
        fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
    }
}

/// Removes the fields that later releases added to a response, or to the items that it lists.
fn remove_added_fields(current: &mut serde_json::Value, released: &serde_json::Value) {
    let Some((fields, known)) = current.as_object_mut().zip(released.as_object()) else { return };
    fields.retain(|name, _| known.contains_key(name));
    let items = fields.get_mut("items").and_then(|items| items.as_array_mut());
    for (index, item) in items.into_iter().flatten().enumerate() {
        remove_added_fields(item, &released["items"][index]);
    }
}

/// A guarded rollout shows its stored evidence until the leader assesses it. The leader's own counts are
/// in memory, and start at zero. Both are correct after a restart.
fn accept_restarted_counts(current: &mut Value, released: &Value) {
    let counts = current["evidence"].as_object();
    if counts.is_some_and(|counts| counts.values().all(|count| count == 0)) {
        current["evidence"] = released["evidence"].clone();
    }
    let items = current.get_mut("items").and_then(Value::as_array_mut);
    for (index, item) in items.into_iter().flatten().enumerate() {
        accept_restarted_counts(item, &released["items"][index]);
    }
}

/// Returns a recorded response as it must be today. In the fixtures, `ben` approved proposal `k3f9q2`
/// through a group that is named after a role. That group has no binding, so the approval has lapsed.
fn with_lapsed_approval(path: &str, recorded: &Value) -> Value {
    let mut expected = recorded.clone();
    if path == "/api/v1/changes/test" {
        let proposal = &mut expected[1]["items"][0];
        has(proposal, json!({"id": "k3f9q2", "waits_for": []}));
        has(&proposal["approvals"][0], json!({"name": "ben", "lapsed": false}));
        proposal["approvals"][0]["lapsed"] = json!(true);
        proposal["waits_for"] = json!(["1 approval"]);
    }
    expected
}

#[test]
fn opens_data_directories_from_all_releases() {
    for fixture in fixtures() {
        let Fixture { mut node, expected, _dir } = Fixture::load(&fixture);
        node.serve();
        let cluster = node.cluster().unwrap();
        assert_eq!(cluster["cluster_id"], expected["cluster_id"], "{}", fixture.display());
        for (path, response) in expected["answers"].as_object().unwrap() {
            let response = with_lapsed_approval(path, response);
            let reply = node.get(path).unwrap();
            let mut current = reply.json();
            remove_added_fields(&mut current, &response[1]);
            accept_restarted_counts(&mut current, &response[1]);
            assert_eq!(json!([reply.status, current]), response, "{path}");
        }
        // Version numbers continue after the delete, and the history is complete.
        let put_reply = node.put("gone", "\"back\"").unwrap();
        assert_eq!(
            (put_reply.status, &put_reply.json()["version"]),
            (201, &json!(3)),
            "{}",
            put_reply.body
        );
        let history = node.get("/api/v1/configs/test/gone/history").unwrap().json();
        let versions: Vec<_> =
            history["items"].as_array().unwrap().iter().map(|v| &v["version"]).collect();
        assert_eq!(versions, [&json!(3), &json!(2), &json!(1)]);
        node.stop();
        node.serve();
        assert!(fs::read_to_string(node.data_dir.join("identity")).unwrap().contains("format=2"));
        assert_eq!(node.get("/api/v1/configs/test/gone").unwrap().json()["value"], json!("back"));
        node.stop();
    }
}

#[test]
fn rollouts_keep_their_lifecycle() {
    let path = fixtures().into_iter().find(|path| path.ends_with("format-5")).unwrap();
    let Fixture { mut node, _dir, .. } = Fixture::load(&path);
    node.serve();
    for state in ROLLOUT_STATES {
        let rollout = node.get(&format!("/api/v1/rollouts/test/{state}")).unwrap().json();
        has(&rollout, json!({"id": 1, "state": state, "percent": 50.0}));
    }
    let aborted = node.get("/api/v1/configs/test/rollout%2Faborted?version=1").unwrap().json();
    let reply = node.put("rollout%2Faborted", &aborted["value"].to_string()).unwrap();
    assert_contains(&reply.body, "rollout 1 has ended");
}

fn assert_rejected(fixture: Fixture, subject: &str) {
    assert_rejected_format(fixture, subject, 2);
}

/// Asserts that the node fails to start because `subject` has an unsupported format version.
fn assert_rejected_format(mut fixture: Fixture, subject: &str, format: u32) {
    fixture.node.start();
    let code = fixture.node.wait_exit().code();
    let log = fixture.node.log();
    let error = log.lines().rfind(|line| line.contains(" ERROR ")).unwrap_or_default();
    assert_eq!(code, Some(3), "{subject}: {log}");
    assert!(
        error.contains(subject) && error.contains(&format!("has format {format}")),
        "{subject}: {log}"
    );
    assert!(error.contains(UPGRADE_HINT), "{subject}: {log}");
}

#[test]
fn rejects_newer_files() {
    let fixture = Fixture::v0_2();
    fixture.edit("identity", |text| text.replace("format=1", "format=3"));
    assert_rejected_format(fixture, "identity", 3);
    for pointer in ["CURRENT-STATE", "CURRENT-SNAPSHOT"] {
        let fixture = Fixture::v0_2();
        fixture.edit(pointer, |text| text.replace("format=1", "format=2"));
        assert_rejected(fixture, pointer);
    }
    let fixture = Fixture::v0_2();
    let path = fixture.node.data_dir.join("watermark");
    let mut slots = fs::read(&path).unwrap();
    for slot in slots.chunks_mut(512) {
        let end = 2 + usize::from(u16::from_le_bytes([slot[0], slot[1]]));
        let newer = records::with_next_format(&slot[2..end]);
        slot[2..end].copy_from_slice(&newer);
    }
    fs::write(&path, slots).unwrap();
    assert_rejected(fixture, "the watermark");
}

#[test]
fn rejects_newer_log_records() {
    for (key, subject) in [
        (&b"\x00vote"[..], "vote"),
        (b"\x00purged", "purged position"),
        (b"\x00committed", "committed position"),
    ] {
        let fixture = Fixture::v0_2();
        fixture.log().change(key, records::with_next_format);
        assert_rejected(fixture, subject);
    }
    let fixture = Fixture::v0_2();
    let last = fixture.log().last_key();
    fixture.log().change(&last, records::with_next_format);
    assert_rejected(fixture, "log entry");

    let fixture = Fixture::v0_2();
    fixture.log().change(&last, |record| {
        let mut entry = pb::LogEntry::decode(records::body(record)).unwrap();
        let Some(pb::log_entry::Payload::Normal(normal)) = &mut entry.payload else {
            panic!("the log ends with {entry:?}");
        };
        normal.command = records::with_first_byte(&normal.command, NEXT_COMMANDS).into();
        records::sealed(1, &entry.encode_to_vec())
    });
    assert_rejected_format(fixture, "command", NEXT_COMMANDS.into());
}

#[test]
fn rejects_newer_state_records() {
    for pointer in ["CURRENT-STATE", "CURRENT-SNAPSHOT"] {
        let fixture = Fixture::v0_2();
        fixture.open_pointer(pointer).change(&[1], records::with_next_format);
        assert_rejected(fixture, "applied record");
        let fixture = Fixture::v0_2();
        fixture.open_pointer(pointer).change(&[1], |record| {
            let mut applied_state = pb::AppliedState::decode(records::body(record)).unwrap();
            applied_state.state_format = NEXT_RECORDS.into();
            records::sealed(1, &applied_state.encode_to_vec())
        });
        assert_rejected_format(fixture, "state record", NEXT_RECORDS.into());
    }
    for (table, name) in [(0x16, "nodes table"), (0x17, "meta table")] {
        let fixture = Fixture::v0_2();
        let state = fixture.open_pointer("CURRENT-STATE");
        let key = state.first_key_from(&[table]);
        state.change(&key, |record| records::with_first_byte(record, NEXT_RECORDS));
        drop(state);
        assert_rejected_format(fixture, name, NEXT_RECORDS.into());
    }
}

#[test]
fn exits_when_write_reads_newer_record() {
    let mut fixture = Fixture::v0_2();
    let state = fixture.open_pointer("CURRENT-STATE");
    let key = state.first_key_from(&[0x10]);
    state.change(&key, |record| records::with_first_byte(record, NEXT_RECORDS));
    drop(state);
    fixture.node.serve();
    // The heads table is sorted by key, so `deep` is the modified record. With `secret: false`, the
    // record is not read until the write is applied.
    let body = Some(r#"{"value": 1, "secret": false}"#);
    let response = http(fixture.node.ports.http, "PUT", "/api/v1/configs/test/deep", body);
    assert!(response.is_none_or(|reply| reply.status >= 500));
    fixture.node.expect_exit(3);
    let log = fixture.node.log();
    assert!(
        log.contains(&format!(
            "ERROR llm_config_manager: a record in the heads table has format {NEXT_RECORDS}"
        )) && log.contains(UPGRADE_HINT),
        "{log}"
    );
}

/// Starts one member of a three-node cluster. The node accepts peer messages but has no quorum.
fn start_lone_member() -> (Cluster, tokio::runtime::Runtime) {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].start();
    wait_for("the node responds", || cluster.nodes[0].get("/health/live"));
    (cluster, tokio::runtime::Runtime::new().unwrap())
}

/// Wraps a message in a request from node 2 to node 1.
fn from_node_2<T>(cluster: &Cluster, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert("x-source-node", "2".parse().unwrap());
    metadata.insert("x-target-node", "1".parse().unwrap());
    metadata.insert("x-founding", cluster.nodes[0].initial_cluster.parse().unwrap());
    request
}

fn assert_exits_on(mut cluster: Cluster, subject: &str) {
    cluster.nodes[0].expect_exit(3);
    let log = cluster.nodes[0].log();
    let error = log.lines().rfind(|line| line.contains(" ERROR ")).unwrap_or_default();
    assert!(error.contains(subject) && error.contains(UPGRADE_HINT), "{log}");
}

fn vote() -> Option<pb::Vote> {
    Some(pb::Vote { term: 9, node_id: 2, committed: true })
}

#[test]
fn exits_on_newer_format_from_leader() {
    let command = pb::LogEntry {
        log_id: Some(pb::LogId { term: 9, node_id: 2, index: 0 }),
        payload: Some(pb::log_entry::Payload::Normal(pb::Normal {
            time_ms: 1,
            command: vec![NEXT_COMMANDS, 0].into(),
        })),
    };
    let appends = [
        (
            pb::AppendRequest { vote: vote(), entries: vec![command], ..Default::default() },
            "a command in the log",
        ),
        (pb::AppendRequest { vote: vote(), format: 2, ..Default::default() }, "the append request"),
    ];
    for (message, subject) in appends {
        let (cluster, runtime) = start_lone_member();
        let url = format!("http://{}", cluster.nodes[0].ports.raft);
        runtime.block_on(async {
            let mut peer = ReplicationClient::connect(url).await.unwrap();
            let error = peer.heartbeat(from_node_2(&cluster, message)).await.unwrap_err();
            assert!(error.message().contains(UPGRADE_HINT), "{error}");
        });
        assert_exits_on(cluster, subject);
    }
    let (cluster, runtime) = start_lone_member();
    let url = format!("http://{}", cluster.nodes[0].ports.raft);
    runtime.block_on(async {
        let mut peer = ReplicationClient::connect(url).await.unwrap();
        let header = pb::SnapshotHeader { vote: vote(), format: 2, ..Default::default() };
        let chunk = pb::SnapshotChunk { part: Some(pb::snapshot_chunk::Part::Header(header)) };
        let chunks = from_node_2(&cluster, futures::stream::iter([chunk]));
        let error = peer.install_snapshot(chunks).await.unwrap_err();
        assert!(error.message().contains(UPGRADE_HINT), "{error}");
    });
    assert_exits_on(cluster, "the snapshot from the leader");
}
