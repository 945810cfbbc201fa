//! Tests backup, restore and recovery through the public API.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use llm_config_archive::{Reader, Summary};
use llm_config_domain::{
    Command, MemoryStore, Operation, Outcome, Rejection, Txn, TxnOp, Writes, digest, query,
};
use llm_config_replica::{
    BackupError, ProposeError, Replica, RestoreTarget, Restored, StartError, recover, restore,
};

use crate::support::{
    Cluster, address, assert_contains, delete, eventually, set, test_deadline, tuning,
};

async fn write(replica: &Replica, command: Command) -> u64 {
    let response = replica.propose(command, test_deadline()).await.unwrap();
    assert!(response.result.is_ok(), "{response:?}");
    response.revision
}

/// Returns a transaction that sets two entries to the same value.
fn pair(value: u64) -> Command {
    let half = |key: &str| match set(key, value).operation {
        Operation::Set(set) => TxnOp::Set(set),
        other => panic!("{other:?}"),
    };
    let success = vec![half("left"), half("right")];
    let txn = Txn { success, ..Txn::default() };
    Command::new("test", Operation::Txn(txn))
}

fn load(path: &Path) -> (Summary, MemoryStore) {
    let (_, mut reader) = Reader::open(BufReader::new(File::open(path).unwrap())).unwrap();
    let mut writes = Writes::new();
    while let Some(pair) = reader.next_pair().unwrap() {
        writes.insert(pair.key.to_vec(), Some(pair.value.to_vec().into()));
    }
    let mut store = MemoryStore::default();
    store.apply_writes(writes);
    (reader.into_summary().unwrap(), store)
}

fn target(cluster: &Cluster, id: u64, token: &str) -> RestoreTarget {
    RestoreTarget {
        data_dir: cluster.dir(id).to_owned(),
        node_id: id,
        initial_cluster: cluster.initial_cluster(),
        token: token.into(),
    }
}

fn restore_on(cluster: &Cluster, id: u64, archive: &Path, token: &str) -> Restored {
    restore(archive, &target(cluster, id, token)).unwrap()
}

/// A writer that blocks the backup on its first write until the concurrent writes have finished.
struct BlockingWriter<'a> {
    file: File,
    replica: &'a Replica,
    writers: &'a tokio::sync::Notify,
    until: u64,
    started: bool,
}

impl Write for BlockingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !std::mem::replace(&mut self.started, true) {
            self.writers.notify_one();
            while self.replica.applied_revision() < self.until {
                std::thread::sleep(Duration::from_millis(5));
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_consistent_during_concurrent_writes() {
    let cluster = Cluster::start(1).await;
    cluster.all_registered().await;
    let replica = cluster.node(1);
    for number in 0..50 {
        write(replica, set(&format!("key-{}", number % 7), number)).await;
    }
    let (before, revision) = (digest(&replica.view()).unwrap(), replica.applied_revision());
    let path = cluster.file("backup");
    let writers = tokio::sync::Notify::new();
    let mut out = BlockingWriter {
        file: File::create(&path).unwrap(),
        replica,
        writers: &writers,
        until: revision + 50,
        started: false,
    };
    let concurrent_writes = async {
        writers.notified().await;
        for number in 0..50 {
            write(replica, set(&format!("key-{}", number % 9), number)).await;
        }
    };
    let summary = std::thread::scope(|scope| {
        let backup = scope.spawn(|| replica.backup(&mut out).unwrap());
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(concurrent_writes)
        });
        backup.join().unwrap()
    });
    let (read, store) = load(&path);
    assert_eq!(read, summary);
    assert_eq!(summary.manifest.revision, revision);
    assert_eq!(summary.manifest.voters, cluster.initial_cluster());
    assert_eq!(digest(&store).unwrap(), before, "backup contains data from a later revision");
    assert_ne!(digest(&replica.view()).unwrap(), before, "no writes happened during the backup");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_never_splits_transaction() {
    let cluster = Cluster::start(1).await;
    let replica = cluster.node(1);
    let path = cluster.file("backup");
    let writes = async {
        for number in 0..200 {
            write(replica, pair(number)).await;
        }
    };
    let backups = async {
        let mut revisions = Vec::new();
        while replica.applied_revision() < 200 {
            let summary = tokio::task::block_in_place(|| {
                replica.backup(&mut File::create(&path).unwrap()).unwrap()
            });
            let (_, store) = load(&path);
            let revision = summary.manifest.revision;
            assert_eq!(query::revision(&store).unwrap(), revision);
            let value = |key: &str| {
                let entry = query::get(&store, &address(key)).unwrap();
                entry.map(|entry| (entry.revision, entry.value.unwrap()))
            };
            assert_eq!(value("left"), value("right"));
            assert!(revision == 0 || value("left").is_some_and(|left| left.0 == revision));
            revisions.push(revision);
            tokio::task::yield_now().await;
        }
        revisions
    };
    let ((), revisions) = tokio::join!(writes, backups);
    assert!(revisions.is_sorted() && !revisions.is_empty(), "{revisions:?}");
    cluster.stop().await;
}

/// A writer that always fails.
struct FailingWriter;

impl Write for FailingWriter {
    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_backup_does_not_affect_node() {
    let cluster = Cluster::start(1).await;
    write(cluster.node(1), set("key", 1)).await;
    let error = cluster.node(1).backup(&mut FailingWriter).unwrap_err();
    assert!(matches!(error, BackupError::Output(_)), "{error}");
    write(cluster.node(1), set("key", 2)).await;
    // This also checks that the backup released its view, since closing the storage waits for all
    // open views.
    cluster.stop().await;
}

/// This test only has an effect when run as root, because it changes file ownership.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_as_root_preserves_directory_owner() {
    const OWNER: u32 = 10_001;
    let old = Cluster::start(1).await;
    let path = backup_of_one_write(&old).await;
    let new = Cluster::prepare(1);
    fs::create_dir_all(new.dir(1)).unwrap();
    if chown(new.dir(1), Some(OWNER), Some(OWNER)).is_ok() {
        restore_on(&new, 1, &path, "");
        let mut dirs = vec![new.dir(1).to_owned()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap() {
                let (path, metadata) = entry.map(|e| (e.path(), e.metadata().unwrap())).unwrap();
                assert_eq!((metadata.uid(), metadata.gid()), (OWNER, OWNER), "{}", path.display());
                dirs.extend(metadata.is_dir().then_some(path));
            }
        }
    }
    old.stop().await;
}

/// Kubernetes creates volumes with these permissions. The test requires root so that it can rerun
/// itself as another user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "requires root; run `make root-test`"]
async fn unprivileged_restore_and_recover_in_group_writable_dir() {
    const USER: u32 = 10_001;
    const VOLUME: &str = "GROUP_WRITABLE_VOLUME";
    if let Some(volume) = std::env::var_os(VOLUME) {
        let volume = Path::new(&volume);
        let target = |name| RestoreTarget {
            data_dir: volume.join(name),
            node_id: 1,
            initial_cluster: [(1, "127.0.0.1:1".to_owned())].into(),
            token: String::new(),
        };
        for name in ["setgid", "plain"] {
            let restored = restore(&volume.join("backup"), &target(name)).unwrap();
            let output = volume.join(format!("{name}.backup"));
            let recovery = recover(&volume.join(name), None, Some(&output)).unwrap();
            assert_eq!(recovery.revision, restored.revision);
        }
        let error = restore(&volume.join("backup"), &target("locked")).unwrap_err().to_string();
        assert!(error.contains(&format!("chown -R {USER} ")), "{error}");
        return;
    }
    let volume = tempfile::tempdir().unwrap();
    for (name, mode) in [("", 0o2775), ("setgid", 0o2775), ("plain", 0o770), ("locked", 0o2775)] {
        let path = volume.path().join(name);
        fs::create_dir_all(&path).unwrap();
        chown(&path, Some(0), Some(USER)).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let create = |name| {
        let file = File::create(volume.path().join(name)).unwrap();
        file.set_permissions(fs::Permissions::from_mode(0o644)).unwrap();
        file
    };
    create("locked/LOCK");
    let old = Cluster::start(1).await;
    write(old.node(1), set("key", 1)).await;
    old.node(1).backup(&mut create("backup")).unwrap();
    old.stop().await;
    // The unprivileged user may not have access to the test binary's real path.
    let child = std::process::Command::new("/proc/self/exe")
        .args(["--ignored", "unprivileged_restore_and_recover"])
        .env(VOLUME, volume.path())
        .uid(USER)
        .gid(USER)
        .output()
        .unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stdout));
    assert_eq!(volume.path().join("plain/identity").metadata().unwrap().uid(), USER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_preserves_data_and_revisions() {
    let old = Cluster::start(1).await;
    let source = old.node(1);
    for number in 0..20 {
        write(source, set(&format!("key-{}", number % 4), number)).await;
    }
    write(source, delete("key-3")).await;
    let once = set("once", 1).with_request_id("once");
    let first = source.propose(once.clone(), test_deadline()).await.unwrap();
    let path = old.file("backup");
    let summary = source.backup(&mut File::create(&path).unwrap()).unwrap();
    let view = source.view();
    let history = |view: &llm_config_replica::View, key: &str| {
        query::history(view, &address(key), None, 100).unwrap()
    };
    let changes = query::changes(&view, 1, 1000).unwrap();
    let histories: Vec<_> = (0..4).map(|key| history(&view, &format!("key-{key}"))).collect();
    drop(view);

    let mut new = Cluster::prepare(3);
    let restores: Vec<Restored> = (1..=3).map(|id| restore_on(&new, id, &path, "token")).collect();
    assert!(restores.iter().all(|restored| restored.cluster_id == restores[0].cluster_id));
    assert_ne!(restores[0].cluster_id, summary.manifest.cluster_id);
    assert!(
        restores
            .iter()
            .all(|restored| restored.source == summary && restored.revision == first.revision)
    );
    new.start_all(&tuning()).await;
    new.all_registered().await;
    for replica in new.running() {
        assert_eq!(replica.status().cluster_id.as_ref(), Some(&restores[0].cluster_id));
        let view = replica.view();
        assert_eq!(query::changes(&view, 1, 1000).unwrap(), changes, "a revert needs the changes");
        for (key, expected) in histories.iter().enumerate() {
            assert_eq!(history(&view, &format!("key-{key}")), *expected);
        }
    }
    let retry = new.node(2).propose(once, test_deadline()).await.unwrap();
    assert!(retry.replayed, "idempotency key was not restored: {retry:?}");
    let command = set("once", 2).with_request_id("once");
    let response = new.node(3).propose(command, test_deadline()).await.unwrap();
    assert_eq!(response.result.unwrap_err(), Rejection::IdempotencyKeyReused);
    let next = new.node(1).propose(set("key-3", 7), test_deadline()).await.unwrap();
    let jump = query::meta(&new.node(1).view()).unwrap().jump_revision();
    assert_eq!(next.revision, jump + 1);
    match next.result {
        Ok(Outcome::Set { entry, .. }) => assert_eq!(entry.version, jump + 1),
        other => panic!("{other:?}"),
    }

    // The restored cluster behaves normally: it can restart and send a snapshot to a lagging node.
    new.stop_node(1).await;
    for number in 0..300 {
        write(new.node(2), set(&format!("more-{}", number % 9), number)).await;
    }
    new.stop_all().await;
    new.start_all(&tuning()).await;
    eventually("all nodes have applied every write", || {
        new.running().all(|node| node.applied_revision() == jump + 301)
    })
    .await;
    new.converged().await;
    new.stop().await;
    old.stop().await;
}

async fn backup_of_one_write(cluster: &Cluster) -> std::path::PathBuf {
    write(cluster.node(1), set("key", 1)).await;
    let path = cluster.file("backup");
    cluster.node(1).backup(&mut File::create(&path).unwrap()).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_rejects_empty_initial_member() {
    let old = Cluster::start(1).await;
    let path = backup_of_one_write(&old).await;
    let mut new = Cluster::prepare(3);
    for id in [1, 2] {
        restore_on(&new, id, &path, "");
        new.start_node(id).await.unwrap();
    }
    new.all_ready().await;
    assert_contains(&new.start_error(3).await, "restored from a backup");
    write(new.node(1), set("key", 2)).await;
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_cluster_rejects_empty_member_started_first() {
    let old = Cluster::start(1).await;
    let path = backup_of_one_write(&old).await;
    let mut new = Cluster::prepare(3);
    // Node 3 starts successfully, because no peer is running to reject it yet.
    new.start_node(3).await.unwrap();
    for id in [1, 2] {
        restore_on(&new, id, &path, "");
        new.start_node(id).await.unwrap();
    }
    eventually("both restored nodes are ready", || [1, 2].iter().all(|id| new.node(*id).ready()))
        .await;
    assert_contains(&new.exit_reason(3).await, "restored from a backup");
    assert!(query::get(&new.node(3).view(), &address("key")).unwrap().is_none());
    write(new.node(1), set("key", 2)).await;
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_backups_form_separate_clusters() {
    let old = Cluster::start(1).await;
    let first = backup_of_one_write(&old).await;
    write(old.node(1), set("key", 2)).await;
    let second = old.file("second");
    old.node(1).backup(&mut File::create(&second).unwrap()).unwrap();
    let mut new = Cluster::prepare(3);
    let ids: Vec<String> = [(1, &first), (2, &first), (3, &second)]
        .map(|(id, path)| restore_on(&new, id, path, "").cluster_id)
        .into();
    assert!(ids[0] == ids[1] && ids[1] != ids[2]);
    new.start_nodes(1..=3).await;
    eventually("both restored nodes are ready", || [1, 2].iter().all(|id| new.node(*id).ready()))
        .await;
    write(new.node(1), set("more", 1)).await;
    let isolated = new.node(3);
    let soon = Instant::now() + Duration::from_millis(500);
    let error = isolated.propose(set("more", 2), soon).await.unwrap_err();
    assert_eq!(error, ProposeError::NoLeader);
    assert!(query::get(&isolated.view(), &address("more")).unwrap().is_none());
    assert_eq!(query::get(&isolated.view(), &address("key")).unwrap().unwrap().version, 2);
    new.stop().await;
    old.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_restore_fails_without_side_effects() {
    let old = Cluster::start(1).await;
    let path = backup_of_one_write(&old).await;
    let new = Cluster::prepare(3);
    let good = target(&new, 1, "");
    let usage = [
        RestoreTarget { node_id: 4, ..good.clone() },
        RestoreTarget { node_id: 0, ..good.clone() },
        RestoreTarget {
            initial_cluster: BTreeMap::from([(1, "a:1".into()), (2, "a:1".into())]),
            ..good.clone()
        },
    ];
    for invalid in usage {
        assert!(matches!(restore(&path, &invalid), Err(StartError::Usage(_))), "{invalid:?}");
    }
    assert!(matches!(restore(&old.file("absent"), &good), Err(StartError::Usage(_))));
    let mut archive = fs::read(&path).unwrap();
    let middle = archive.len() / 2;
    archive[middle] ^= 1;
    let bad = old.file("bad");
    for (content, expected) in [(&archive[..], "corrupt"), (&archive[..100], "truncated")] {
        fs::write(&bad, content).unwrap();
        let error = restore(&bad, &good).unwrap_err();
        assert!(matches!(error, StartError::DataDir(_)));
        assert!(error.to_string().contains(expected), "{error}");
    }
    assert!(!good.data_dir.exists(), "a failed restore created the data directory");
    fs::create_dir(&good.data_dir).unwrap();
    fs::write(good.data_dir.join("precious"), "x").unwrap();
    let error = restore(&path, &good).unwrap_err().to_string();
    assert!(error.contains("not empty") && error.contains("precious"), "{error}");
    // Directories left by a previous node, such as `backups`, are allowed.
    fs::rename(good.data_dir.join("precious"), good.data_dir.join("backups")).unwrap();
    restore(&path, &good).unwrap();
    let error = restore(&path, &good).unwrap_err();
    assert!(error.to_string().contains("not empty"), "{error}");
    old.stop().await;
}

fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut contents_by_path = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            for (name, content) in contents(&path) {
                contents_by_path.insert(format!("{}/{name}", path.display()), content);
            }
            contents_by_path.insert(path.display().to_string(), Vec::new());
        } else {
            contents_by_path.insert(path.display().to_string(), fs::read(&path).unwrap());
        }
    }
    contents_by_path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovers_uncommitted_entries_after_quorum_loss() {
    // The leader only accepts the last write if its lease outlasts the followers' shutdown.
    let mut long_lease = tuning();
    long_lease.election_timeout_max = Duration::from_secs(5);
    let mut old = Cluster::start_tuned(3, &long_lease).await;
    let leader = old.leader().await;
    write(old.node(leader), set("key", 1)).await;
    old.stop_nodes((1..=3).filter(|id| *id != leader)).await;
    let soon = Instant::now() + Duration::from_millis(150);
    let unknown = old.node(leader).propose(set("key", 2), soon).await.unwrap_err();
    assert_eq!(unknown, ProposeError::OutcomeUnknown);
    let status = old.node(leader).status();
    let path = old.file("backup");
    let running = recover(old.dir(leader), None, None).unwrap_err();
    assert!(running.to_string().contains("another process"), "{running}");
    old.stop_node(leader).await;

    let before = contents(old.dir(leader));
    let report = recover(old.dir(leader), Some(leader), None).unwrap();
    assert!(report.archive.is_none() && !path.exists());
    assert_eq!(Some(&report.cluster_id), status.cluster_id.as_ref());
    assert_eq!((report.node_id, report.revision), (leader, 1));
    assert_eq!((report.last_index, report.last_term), (status.last_log_index, status.term));
    assert_eq!(report.uncommitted, report.last_index - report.committed_index);
    assert!(report.uncommitted >= 1 && report.warnings.is_empty(), "{report:?}");
    assert_eq!(report.voters, old.initial_cluster());
    let recovery = recover(old.dir(leader), None, Some(&path)).unwrap();
    assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(recovery.archive.unwrap().manifest.revision, 2);
    assert!(contents(old.dir(leader)) == before, "recovery modified the data directory");
    let siblings = fs::read_dir(path.parent().unwrap()).unwrap().flatten();
    let mut siblings = siblings.map(|entry| entry.file_name().to_string_lossy().into_owned());
    assert!(!siblings.any(|name| name.starts_with("recover-")), "temporary files were left behind");

    let mut new = Cluster::prepare(3);
    for id in 1..=3 {
        restore_on(&new, id, &path, "");
    }
    new.start_all(&tuning()).await;
    new.node(3).linearizable(test_deadline()).await.unwrap();
    let entry = query::get(&new.node(3).view(), &address("key")).unwrap().unwrap();
    assert_eq!((entry.version, entry.value.unwrap().json().unwrap().as_str()), (2, "2"));
    new.stop().await;

    let results = [
        recover(old.dir(leader), Some(leader % 3 + 1), None),
        recover(old.dir(leader), None, Some(&path)),
        recover(&old.file("absent"), None, None),
    ];
    for (result, expected) in
        results.into_iter().zip(["--node-id", "exists", "not an initialized data directory"])
    {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    old.stop().await;
}
