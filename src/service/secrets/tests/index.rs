//! Tests that incremental updates of the key index are cheap and match a full reload.

use std::cell::Cell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use llm_config_domain::{
    Batch, BootstrapCluster, Command, DropDataKey, KeyRotation, MemoryStore, Operation, Order,
    StoreError, Visit,
};

use super::*;
use crate::secrets::{DataKey, MasterKeys, wrap};

/// Loads a master key that consists of one repeated byte.
fn master(byte: u8) -> MasterKeys {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, STANDARD.encode([byte; 32])).unwrap();
    MasterKeys::load(file.path()).unwrap()
}

#[derive(Default)]
struct State {
    store: MemoryStore,
    scanned: Cell<usize>,
}

impl Reader for State {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.store.scan(from, to, order, &mut |key, value| {
            self.scanned.update(|rows| rows + 1);
            visit(key, value)
        })
    }
}

impl State {
    /// Applies one batch, and returns the number of keys that the index read.
    fn apply(&mut self, index: &mut KeyIndex, cache: &DataKeys, batch: Vec<Operation>) -> usize {
        let mut pending = Batch::new(&self.store);
        for operation in batch {
            pending.apply(0, &Command::new("test", operation)).unwrap().0.result.unwrap();
        }
        let writes = pending.into_writes();
        let changed = writes.clone().into_iter().map(|(key, value)| match value {
            Some(value) => Op::Put(key.into(), value),
            None => Op::Delete(key.into()),
        });
        self.store.apply_writes(writes);
        index.reload(self, Some(&changed.collect::<Vec<_>>()), cache);
        let mut reloaded = KeyIndex::default();
        reloaded.reload(&self.store, None, &DataKeys::new(None));
        assert_eq!((&index.due, &index.pending), (&reloaded.due, &reloaded.pending));
        assert_eq!(index.masters, reloaded.masters);
        self.scanned.take()
    }
}

fn add(owner: &str, version: u32, master_byte: u8) -> Operation {
    let master_id = master(master_byte).ids()[0].to_bytes().to_vec().into();
    let (owner, wrapped) = (owner.into(), "wrapped".into());
    Operation::AddDataKey(StoredKey { owner, version, master_id, wrapped, ..Default::default() })
}

fn with_100_namespaces(cache: &DataKeys) -> (State, KeyIndex) {
    let (mut state, mut index) = (State::default(), KeyIndex::default());
    let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 1 };
    let mut batch = vec![Operation::BootstrapCluster(cluster), add(DIGEST_OWNER, 1, 1)];
    batch.extend((0..100).map(|number| add(&format!("ns-{number}"), 1, 1)));
    state.apply(&mut index, cache, batch);
    (state, index)
}

#[test]
fn new_key_reads_one_record_and_keeps_other_keys_cached() {
    let cache = DataKeys::new(Some(Arc::new(master(1))));
    let (mut state, mut index) = with_100_namespaces(&cache);
    let record = wrap(&master(1).current(), "ns-0", &DataKey::random(1).unwrap()).unwrap();
    let cached = cache.get("ns-0", 1, &record).unwrap();
    let older_state = state.store.clone();
    assert_eq!(state.apply(&mut index, &cache, vec![add("new", 1, 1)]), 1);
    assert!(Arc::ptr_eq(&cached, &cache.get("ns-0", 1, &record).unwrap()));
    assert_eq!(index.work_revision, 0, "the rotation loop stays idle");
    index.reload(&older_state, None, &cache);
    assert_eq!(index.status(&[]).namespaces, 101);
}

#[test]
fn tracks_rotation_progress() {
    let cache = DataKeys::new(None);
    let (mut state, mut index) = with_100_namespaces(&cache);
    let rotation = KeyRotation { generation: 1, master_id: "id".into(), started_at_ms: 0 };
    let batch = vec![add("before", 1, 1), Operation::StartKeyRotation(rotation), add("ns-0", 2, 2)];
    assert_eq!(state.apply(&mut index, &cache, batch), 3);
    let masters = [master(2).ids()[0], master(1).ids()[0]];
    let status =
        KeyStatus { namespaces: 101, keys_to_rotate: 101, keys_to_rewrap: 102, unreadable_keys: 0 };
    assert_eq!(index.status(&masters), status);
    let lost = KeyStatus { keys_to_rotate: 100, keys_to_rewrap: 0, unreadable_keys: 102, ..status };
    assert_eq!(index.status(&masters[..1]), lost);
    let delete = Operation::DropDataKey(DropDataKey { owner: "ns-0".into(), version: 1 });
    state.apply(&mut index, &cache, vec![delete]);
    assert_eq!(index.status(&masters).keys_to_rotate, 100);
    assert_eq!(index.pending(Some("before"), 1), ["ns-1".into()]);
}
