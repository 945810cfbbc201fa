//! Helpers for generating and copying data directory fixtures, and for rewriting them to simulate a
//! newer release.

mod format_6;
mod format_7;
mod format_8;
mod format_9;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use llm_config_domain::{
    Action, Address, BanOrder, COMMAND_FORMAT, Change, Clearance, Command, Credential, DataKey,
    Delete, Environment, Grant, JsonValue, Namespace, Operation, Origin, Reader, Role, Rollback,
    Scope, Sealed, Set, Step, Token, Transition, Txn, TxnOp, Value, query,
};
use llm_config_replica::{Advertise, Config, Observer, Op, Replica, Tuning};
use serde_json::json;

use llm_config_tests::{Cluster, wait_for};

pub const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");
/// Since format 5, fixtures have a rollout in each of these states, under a key of the same name.
pub const ROLLOUT_STATES: [&str; 4] = ["running", "paused", "promoted", "aborted"];
/// RocksDB's info logs and lock files, which are excluded from fixtures.
const EXCLUDED: [&str; 2] = ["LOG", "LOCK"];

struct NoopObserver;

impl Observer for NoopObserver {
    fn applied(&self, _revision: u64, _changes: &[Change]) {}

    fn access_changed(&self, _: &dyn Reader, _: Option<&[Op]>) {}

    fn reset(&self, _revision: u64) {}
}

pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name();
        if EXCLUDED.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to.join(name));
        } else {
            fs::copy(entry.path(), to.join(name)).unwrap();
        }
    }
}

fn address(key: &str) -> Address {
    Address::parse("test", key, "base").unwrap()
}

fn set(key: &str, value: &str) -> Operation {
    Operation::Set(Set {
        rollout_users: Vec::new(),
        rollout_guarded: false,
        attachment: None,
        address: address(key),
        value: JsonValue::parse(value.as_bytes()).unwrap().into(),
        details: llm_config_domain::Details {
            description: format!("what {key} is for"),
            tags: vec!["kept".into()],
        },
        comment: "made by a test".into(),
        expected_version: None,
        declassify: false,
    })
}

fn token(id: &str) -> Token {
    Token {
        id: id.into(),
        name: "somebody".into(),
        prefix: format!("lcm_{id}"),
        credential: Credential::Hash([7; 32]),
        owner: Default::default(),
        inherits: false,
        roles: vec!["admin".into()],
        scope: Scope::default(),
        created_at_ms: 0,
        created_by: String::new(),
        expires_at_ms: 0,
    }
}

/// Returns operations that create one of each access control record, plus a secret.
fn security() -> Vec<Operation> {
    let by_certificate =
        Token { credential: Credential::Certificate("robot".into()), ..token("robot") };
    let namespaces = vec![Namespace::parse("test").unwrap()];
    let scope = Scope { namespaces, environments: vec![Environment::Production] };
    let grants = vec![Grant { actions: vec![Action::Read, Action::Reveal], scope }];
    let role = Role { name: "revealer".into(), description: "sees secrets".into(), grants };
    let ban = BanOrder {
        address: "192.0.2.66".into(),
        first_ms: 60_000,
        longest_ms: 600_000,
        reason: "failures".into(),
    };
    let key = DataKey {
        owner: "test".into(),
        version: 1,
        master_id: vec![1; 8].into(),
        wrapped: vec![2; 64].into(),
        created_at_ms: 0,
        generation: 0,
    };
    let ciphertext = Sealed { key_version: 1, version: 1, bytes: vec![3; 48].into() };
    let Operation::Set(plain) = set("secret", "0") else {
        unreachable!("`set` returns a Set operation")
    };
    vec![
        Operation::Bootstrap(token("first")),
        Operation::CreateToken(by_certificate),
        Operation::PutRole(role),
        Operation::Ban(ban),
        Operation::AddDataKey(key),
        Operation::Set(Set { value: Value::Sealed(ciphertext), ..plain }),
    ]
}

/// Returns operations that create one of each record type introduced in command format 4.
fn approvals() -> Vec<Operation> {
    let grants =
        vec![Grant { actions: vec![Action::Propose, Action::Approve], scope: Scope::default() }];
    let role = Role { name: "owner".into(), description: String::new(), grants };
    let proposal = json!({
        "comment": "rounder",
        "operations": [{"op": "set", "key": "key-0", "value": 100, "expected_version": 4}],
        "by": {"name": "ada", "principal": "jwt:u-1"},
        "approvals": [{"name": "ben", "principal": "jwt:u-2", "comment": "", "time_ms": 1, "roles": ["owner"]}],
    });
    let address = Address::parse("test/.changes", "k3f9q2", "base").unwrap();
    let set = Set::new(address, JsonValue::parse(proposal.to_string().as_bytes()).unwrap());
    vec![
        Operation::PutRole(role),
        Operation::CreateToken(Token {
            credential: Credential::Subject("ada@example.com".into()),
            ..token("ada")
        }),
        Operation::Txn(Txn {
            success: vec![TxnOp::Set(set)],
            step: Some(Step::Propose),
            ..Txn::default()
        }),
    ]
}

/// Returns operations that create one of each record type introduced in command format 5. Each
/// rollout's key is the name of its final state.
fn rollouts() -> Vec<Operation> {
    let grants = vec![Grant { actions: vec![Action::Abort], scope: Scope::default() }];
    let role = Role { name: "alerts".into(), description: String::new(), grants };
    let write = |key: &str, value: &str| {
        TxnOp::Set(Set::new(address(key), JsonValue::parse(value.as_bytes()).unwrap()))
    };
    let step = |key: &str, percent: u8| {
        let rollout = json!({"value": "new", "from": 1, "share": percent, "steps": [10, 50, 100]});
        write(&format!("rollout/{key}"), &rollout.to_string())
    };
    let end = |key: &str| {
        let address = address(&format!("rollout/{key}"));
        TxnOp::Delete(Delete { address, expected_version: None, comment: "decided".into() })
    };
    let txn = |transition, success| Operation::Txn(Txn { success, transition, ..Txn::default() });
    let mut operations = vec![Operation::PutRole(role)];
    for key in ROLLOUT_STATES {
        operations.push(set(key, "\"old\""));
        operations.push(txn(Some(Transition::Start), vec![step(key, 10)]));
        operations.push(txn(None, vec![step(key, 50)]));
    }
    operations.extend([
        txn(Some(Transition::Pause("on request".into())), vec![step("paused", 50)]),
        txn(None, vec![write("promoted", "\"new\""), end("promoted")]),
        txn(Some(Transition::Abort), vec![end("aborted")]),
    ]);
    operations
}

/// Generates a data directory with a snapshot, log and history, and records this release's API
/// responses next to it.
pub fn generate_fixture(fixture: &Path) {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    tokio::runtime::Runtime::new().unwrap().block_on(write_directory(&node.data_dir));
    if fixture.exists() {
        fs::remove_dir_all(fixture).unwrap();
    }
    copy_dir(&node.data_dir, &fixture.join("data"));

    node.serve();
    let mut responses = BTreeMap::new();
    let paths = [
        "/api/v1/configs/test?limit=100",
        "/api/v1/configs/test/deep",
        "/api/v1/configs/test/deep?version=2",
        "/api/v1/configs/test/deep/history",
        "/api/v1/configs/test/gone/history",
        "/api/v1/namespaces",
        "/api/v1/changes/test",
        "/api/v1/auth/roles/owner",
        "/api/v1/auth/roles/alerts",
        "/api/v1/resolve/test?env=production",
        "/api/v1/policies",
        "/api/v1/admin/keys/status",
        "/api/v1/audit?actor=dee&order=oldest&limit=1",
        "/api/v1/auth/bindings",
        "/api/v1/auth/users",
        "/api/v1/rollouts",
        "/api/v1/rollouts?ended=true",
        "/api/v1/configs/test/promoted/history",
    ];
    for path in
        paths.into_iter().chain(format_7::PATHS).chain(format_8::PATHS).chain(format_9::PATHS)
    {
        let reply = node.get(path).unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        responses.insert(path, json!([reply.status, reply.json()]));
    }
    let cluster_id = node.cluster().unwrap()["cluster_id"].clone();
    let expected = json!({ "cluster_id": cluster_id, "answers": responses });
    let text = serde_json::to_string_pretty(&expected).unwrap() + "\n";
    fs::write(fixture.join("expected.json"), text).unwrap();
}

async fn start_replica(data_dir: &Path) -> Replica {
    let raft_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let raft = raft_listener.local_addr().unwrap().to_string();
    let config = Config {
        node_id: 1,
        data_dir: data_dir.to_owned(),
        raft_listener,
        advertise: Advertise {
            http: "127.0.0.1:8080".into(),
            grpc: "127.0.0.1:50051".into(),
            raft: raft.clone(),
        },
        initial_cluster: BTreeMap::from([(1, raft)]),
        peer_addresses: BTreeMap::new(),
        join: None,
        tls: None,
        history_limit: 100,
        version: env!("CARGO_PKG_VERSION").into(),
        tuning: Tuning { snapshot_log_entries: 30, log_entries_kept: 5, ..Tuning::default() },
    };
    let replica = Replica::start(config, Arc::new(NoopObserver)).await.unwrap();
    let ready_deadline = Instant::now() + Duration::from_secs(30);
    while !replica.ready() {
        assert!(Instant::now() < ready_deadline, "timed out waiting for bootstrap");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    replica
}

async fn write_directory(data_dir: &Path) {
    let replica = start_replica(data_dir).await;
    let submit = async |command| {
        let deadline = Instant::now() + Duration::from_secs(30);
        replica.propose(command, deadline).await.unwrap().result.unwrap();
    };
    let propose = async |operation| {
        let origin = Origin { source: "192.0.2.1".into(), node: 1, ..Origin::default() };
        submit(Command::new("test", operation).from_origin(origin)).await;
    };
    propose(Operation::Upgrade(COMMAND_FORMAT)).await;
    for operation in
        [security(), approvals(), rollouts(), format_6::operations(), format_7::operations()]
            .concat()
    {
        propose(operation).await;
    }
    let bypass =
        Origin { clearance: Some(Clearance::Bypass("incident".into())), ..Origin::default() };
    submit(Command::new("test", format_7::protected_write()).from_origin(bypass)).await;
    for version in 1..=4 {
        propose(set("deep", &format!("{{\"n\":{version},\"list\":[1,2.50,\"ü\"]}}"))).await;
    }
    propose(set("gone", "\"soon\"")).await;
    let delete =
        Delete { address: address("gone"), expected_version: Some(1), comment: "enough".into() };
    propose(Operation::Delete(delete)).await;
    for number in 0..40 {
        propose(set(&format!("key-{}", number % 10), &number.to_string())).await;
    }
    let deadline = Instant::now() + Duration::from_secs(30);
    while replica.stats().snapshots_built == 0 || replica.status().purged_index == 0 {
        assert!(Instant::now() < deadline, "timed out waiting for a snapshot");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let rollback = Rollback {
        address: address("deep"),
        version: 2,
        expected_version: None,
        comment: String::new(),
        resealed: None,
    };
    propose(Operation::Rollback(rollback)).await;
    for command in [format_8::commands(), format_9::commands()].concat() {
        submit(command).await;
    }
    propose(format_9::discard(query::revision(&replica.view()).unwrap())).await;
    for number in 0..3 {
        propose(set("tail", &number.to_string())).await;
    }
    assert!(query::meta(&replica.view()).unwrap().cluster_id.is_some());
    replica.shutdown().await;
    drop(replica);
    let lock = fs::File::open(data_dir.join("LOCK")).unwrap();
    wait_for("the storage is closed", || lock.try_lock().ok());
}

pub struct Database(rocksdb::DB);

impl Database {
    pub fn open(path: &Path) -> Self {
        Self(rocksdb::DB::open(&rocksdb::Options::default(), path).unwrap())
    }

    pub fn change(&self, key: &[u8], change: impl Fn(&[u8]) -> Vec<u8>) {
        let value = self.0.get(key).unwrap().unwrap_or_else(|| panic!("key {key:02x?} not found"));
        self.0.put(key, change(&value)).unwrap();
        self.0.flush().unwrap();
    }

    pub fn last_key(&self) -> Vec<u8> {
        self.0.iterator(rocksdb::IteratorMode::End).next().unwrap().unwrap().0.into()
    }

    pub fn first_key_from(&self, from: &[u8]) -> Vec<u8> {
        let mode = rocksdb::IteratorMode::From(from, rocksdb::Direction::Forward);
        self.0.iterator(mode).next().unwrap().unwrap().0.into()
    }
}

pub mod records {
    //! Helpers for checksummed records, which consist of a format byte, a message and a CRC-32 of
    //! both.

    pub fn body(record: &[u8]) -> &[u8] {
        &record[1..record.len() - 4]
    }

    pub fn sealed(format: u8, body: &[u8]) -> Vec<u8> {
        let mut record = vec![format];
        record.extend(body);
        record.extend(crc32fast::hash(&record).to_le_bytes());
        record
    }

    /// Returns a copy of the record with its format version incremented.
    pub fn with_next_format(record: &[u8]) -> Vec<u8> {
        sealed(record[0] + 1, body(record))
    }

    pub fn with_first_byte(bytes: &[u8], first: u8) -> Vec<u8> {
        [&[first], &bytes[1..]].concat()
    }
}
