//! Tests for the RocksDB-based log of a format 1 directory, covering power loss recovery and migration.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use tokio::runtime::Runtime;

use super::log::{CACHE, durable, entry, files, log_id, vote};
use crate::storage::directory::{Directory, Identity};
use crate::storage::engine::{Engine, Op};
use crate::storage::format_1::{RocksEngine, open_log, open_log_read_only};
use crate::storage::keys;
use crate::storage::log::{LogStore, inspect};
use crate::storage::watermark::{Position, Watermark};

fn open_store(engine: Arc<dyn Engine>) -> LogStore {
    LogStore::open(engine, None, CACHE).unwrap()
}

fn open_old_log(directory: &Arc<Directory>) -> Arc<dyn Engine> {
    Arc::new(RocksEngine::open(Arc::clone(directory)).unwrap())
}

/// Creates a log containing a vote and entries 11 to 99.
fn stored_log(root: &Path) -> (Arc<Directory>, Identity) {
    let (directory, mut identity) = Directory::open(root, 1).unwrap();
    let directory = Arc::new(directory);
    identity.format = 1;
    directory.write_identity(&identity).unwrap();
    let mut log = open_store(open_old_log(&directory));
    Runtime::new().unwrap().block_on(async {
        log.save_vote(&vote(1)).await.unwrap();
        durable(&mut log, (0..100).map(|index| entry(1, index, 200)).collect()).await;
        log.purge(log_id(1, 10)).await.unwrap();
    });
    log.close();
    (directory, identity)
}

#[test]
fn migrates_log_at_startup() {
    let root = tempfile::tempdir().unwrap();
    let (directory, mut identity) = stored_log(root.path());
    let is_new = |file: &std::path::PathBuf| file.extension().is_some_and(|end| end == "segment");
    assert!(!files(&directory.log()).iter().any(is_new) && identity.format == 1);

    // A log that has lost durable data must not be migrated.
    let mut watermark = Watermark::open(&directory.watermark()).unwrap();
    let position = Position { vote: Some(vote(1)), last_log_id: Some(log_id(1, 200)) };
    watermark.store(position).unwrap();
    let error = open_log(&directory, &mut identity).err().unwrap().to_string();
    assert!(error.contains("acknowledged data is missing") && identity.format == 1, "{error}");
    fs::remove_file(directory.watermark()).unwrap();

    // Files left by an interrupted migration are ignored.
    fs::write(directory.log().join("0000000001.segment"), "half").unwrap();
    let mut log = open_store(open_log(&directory, &mut identity).unwrap());
    assert_eq!(directory.read_identity().unwrap(), Some(identity));
    assert_eq!(log.range(), (Some(log_id(1, 10)), Some(log_id(1, 99))));
    Runtime::new().unwrap().block_on(async {
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(1)));
        let entries = log.try_get_log_entries(11..100).await.unwrap();
        assert_eq!(entries, (11..100).map(|index| entry(1, index, 200)).collect::<Vec<_>>());
    });
    log.close();
}

#[test]
fn truncates_torn_batch() {
    let root = tempfile::tempdir().unwrap();
    let (directory, identity) = stored_log(root.path());
    let engine = open_old_log(&directory);
    engine.write(&[Op::Put(keys::entry(100), Bytes::from(vec![1; 9000]))]).unwrap();
    drop(engine);
    // Simulate a torn write, where the file has its full length but the last page was never
    // written.
    let is_wal = |file: &std::path::PathBuf| file.extension().is_some_and(|end| end == "log");
    let wal = files(&directory.log()).into_iter().rfind(is_wal).unwrap();
    let mut content = fs::read(&wal).unwrap();
    content[8192..].fill(0);
    fs::write(&wal, &content).unwrap();

    let read_only = open_log_read_only(&directory, &identity).unwrap();
    assert_eq!(inspect(read_only.as_ref()).unwrap().last, Some(log_id(1, 99)));
    drop(read_only);
    assert_eq!(fs::read(&wal).unwrap(), content, "read-only open modified the file");
    for _ in 0..2 {
        let log = open_store(open_old_log(&directory));
        assert_eq!(log.range().1, Some(log_id(1, 99)));
        log.close();
    }
}
