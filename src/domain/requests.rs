//! Idempotency keys, which make it safe to retry a write after a lost response.
//!
//! Each record stores the command's digest and the versions in its result. The values are read
//! again on replay. Only successful commands are recorded (see `apply`). Records expire after a
//! fixed window of log time and are ignored from then on, even if they are still stored.
//!
//! The table size is bounded, as is the number of records that each command evicts. A requester
//! that reaches its limit evicts its own oldest records.
//!
//! In a busy store, every write displaces an old record. Finding that record takes a scan, which
//! costs more than the write itself, so each scan evicts a batch.

use std::sync::Arc;

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::{Command, Operation, RequestId, TxnOp};
use crate::details::Details;
use crate::entry::Entry;
use crate::feature::Feature;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::Address;
use crate::outcome::{Outcome, Rejection, TxnResult};
use crate::overlay::Overlay;
use crate::query::{self, QueryResult};
use crate::record::{Record, Request, Requester};
use crate::store::{self, Order, Reader, StoreError};

/// How long expired records accumulate before a write evicts them.
const BATCH_DELAY_MS: u64 = 1_000;

fn expired(time_ms: u64, meta: &Meta) -> bool {
    time_ms.saturating_add(limits::IDEMPOTENCY_WINDOW_MS) < meta.last_time_ms
}

/// Like [`evict_expired`], but waits until a batch has accumulated.
pub(crate) fn evict_if_due<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let delay_ms = if meta.supports(Feature::RequestBatches) { BATCH_DELAY_MS } else { 0 };
    if !expired(meta.requests_since_ms.saturating_add(delay_ms), meta) {
        return Ok(());
    }
    evict_expired(store, meta)
}

/// Evicts up to [`limits::EVICTIONS_PER_COMMAND_MAX`] expired records, oldest first. Scanning over
/// deleted keys is slow in an LSM tree, so the scan starts at the oldest live record and is skipped
/// if nothing has expired.
pub(crate) fn evict_expired<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    if meta.requests == 0 || !expired(meta.requests_since_ms, meta) {
        return Ok(());
    }
    let mut expiries = Vec::new();
    let mut since_ms = meta.last_time_ms;
    let (from, to) = keys::request_expiry_range(meta.requests_since_ms);
    store.scan(&from, &to, Order::Ascending, &mut |key, _| {
        let (time_ms, _) = keys::expiring_request(key)?;
        if !expired(time_ms, meta) || expiries.len() == limits::EVICTIONS_PER_COMMAND_MAX {
            since_ms = time_ms;
            return Ok(ControlFlow::Break(()));
        }
        expiries.push(key.to_vec());
        Ok(ControlFlow::Continue(()))
    })?;
    meta.requests_since_ms = since_ms;
    expiries.into_iter().try_for_each(|expiry| remove(store, meta, expiry))
}

/// Removes a request record and its expiry record.
fn remove<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    expiry: Vec<u8>,
) -> Result<(), StoreError> {
    let key = keys::requester(keys::expiring_actor(&expiry)?);
    if let Some(bytes) = store.get(&key)? {
        let requester = Requester::from_bytes(bytes)?;
        match requester.keys.saturating_sub(1) {
            0 => store.delete(key),
            keys => store.put(key, Requester { keys, ..requester }.to_bytes()),
        }
    }
    meta.requests = meta.requests.saturating_sub(1);
    let (_, request) = keys::expiring_request(&expiry)?;
    store.delete(request);
    store.delete(expiry);
    Ok(())
}

/// Reserves a slot for a new record. Evicts the actor's oldest records if the actor is at its limit,
/// or the oldest records overall if the table is full.
fn make_room<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    actor: &str,
) -> Result<(), StoreError> {
    let key = keys::requester(actor.as_bytes());
    let now_ms = meta.last_time_ms;
    let read = |store: &Overlay<'_, R>| {
        let record = store.get(&key)?.map(Requester::from_bytes).transpose()?;
        Ok::<_, StoreError>(record.unwrap_or(Requester { keys: 0, since_ms: now_ms }))
    };
    let batch =
        if meta.supports(Feature::RequestBatches) { limits::EVICTIONS_PER_COMMAND_MAX } else { 1 };
    let mut requester = read(store)?;
    if requester.keys >= limits::IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX {
        let (oldest, since_ms) = oldest_for_actor(store, actor, requester.since_ms, batch)?;
        for expiry in oldest {
            remove(store, meta, expiry)?;
        }
        requester = Requester { since_ms, ..read(store)? };
    } else if meta.requests >= limits::IDEMPOTENCY_ENTRIES_MAX {
        let range = keys::request_expiry_range(meta.requests_since_ms);
        for expiry in store::first(&*store, range, batch, |key, _| Ok(key.to_vec()))? {
            meta.requests_since_ms = keys::expiring_request(&expiry)?.0;
            remove(store, meta, expiry)?;
        }
        requester = read(store)?;
    }
    requester.keys += 1;
    requester.since_ms = requester.since_ms.min(now_ms);
    store.put(key, requester.to_bytes());
    Ok(())
}

/// Returns up to `limit` of the actor's oldest records at or after `since_ms`, and the time at which
/// to start the next search. A short scan is enough, because an actor at its limit owns a large share
/// of the table.
fn oldest_for_actor<R: Reader + ?Sized>(
    store: &Overlay<'_, R>,
    actor: &str,
    since_ms: u64,
    limit: usize,
) -> Result<(Vec<Vec<u8>>, u64), StoreError> {
    let (_, to) = keys::request_expiry_range(since_ms);
    let from = keys::request_expiry(since_ms, actor, "");
    let mut oldest = Vec::new();
    let mut scanned = 0;
    let mut next_ms = since_ms + 1;
    store.scan(&from, &to, Order::Ascending, &mut |key, _| {
        scanned += 1;
        let (time_ms, _) = keys::expiring_request(key)?;
        if keys::expiring_actor(key)? == actor.as_bytes() {
            oldest.push(key.to_vec());
            next_ms = time_ms;
        } else {
            next_ms = next_ms.max(time_ms);
        }
        let more = oldest.len() < limit && scanned < limits::EVICTIONS_PER_COMMAND_MAX;
        Ok(if more { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok((oldest, next_ms))
}

/// The result of looking up an idempotency key.
pub(crate) enum Lookup {
    /// No record exists.
    Absent,
    /// The record has expired but has not been evicted yet. It is treated as absent and
    /// overwritten.
    Stale { time_ms: u64 },
    /// The same command has already been applied.
    Known(Request),
}

/// Looks up an idempotency key. Fails if the key was used for a different command.
pub(crate) fn find<R: Reader + ?Sized>(
    store: &Overlay<'_, R>,
    meta: &Meta,
    actor: &str,
    request: &RequestId,
) -> QueryResult<Lookup> {
    let Some(bytes) = store.get(&keys::request(actor, &request.key))? else {
        return Ok(Lookup::Absent);
    };
    let record = Request::from_bytes(bytes)?;
    if expired(record.time_ms, meta) {
        return Ok(Lookup::Stale { time_ms: record.time_ms });
    }
    if record.digest != request.digest {
        return Err(Rejection::IdempotencyKeyReused.into());
    }
    Ok(Lookup::Known(record))
}

/// Returns the revision at which this command was previously applied, if its idempotency record
/// still exists.
pub fn applied_at<R: Reader + ?Sized>(reader: &R, command: &Command) -> QueryResult<Option<u64>> {
    let Some(request) = &command.request else { return Ok(None) };
    Ok(match find(&Overlay::new(reader), &query::meta(reader)?, command.requester(), request)? {
        Lookup::Known(record) => Some(record.revision),
        Lookup::Absent | Lookup::Stale { .. } => None,
    })
}

/// Stores the result of an applied command. `stale_ms` is the timestamp of the expired record being
/// replaced, if any.
pub(crate) fn remember<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
    actor: &str,
    request: &RequestId,
    stale_ms: Option<u64>,
    outcome: &Outcome,
) -> QueryResult<()> {
    if let Some(time_ms) = stale_ms {
        store.delete(keys::request_expiry(time_ms, actor, &request.key));
    } else {
        if meta.supports(Feature::RequestEviction) {
            make_room(store, meta, actor)?;
        } else if meta.requests >= limits::IDEMPOTENCY_ENTRIES_MAX {
            return Err(Rejection::IdempotencyTableFull.into());
        }
        if meta.requests == 0 {
            meta.requests_since_ms = meta.last_time_ms;
        }
        meta.requests += 1;
    }
    // Log time may have moved backward.
    meta.requests_since_ms = meta.requests_since_ms.min(meta.last_time_ms);
    let (flag, versions) = result_record(outcome);
    let record = Request {
        digest: request.digest.to_vec(),
        time_ms: meta.last_time_ms,
        revision: meta.revision,
        flag,
        versions,
    };
    store.put(keys::request(actor, &request.key), record.to_bytes());
    store.put(keys::request_expiry(meta.last_time_ms, actor, &request.key), Bytes::new());
    Ok(())
}

/// Extracts the parts of an outcome that cannot be reconstructed from the command or the versions
/// table.
fn result_record(outcome: &Outcome) -> (bool, Vec<u64>) {
    let version = |result: &TxnResult| match result {
        TxnResult::Set(entry) | TxnResult::Delete(entry) | TxnResult::Get(Some(entry)) => {
            entry.version
        }
        TxnResult::Get(None) => 0,
    };
    match outcome {
        Outcome::Set { entry, created } => (*created, vec![entry.version]),
        Outcome::Deleted { entry } | Outcome::RolledBack { entry } => (false, vec![entry.version]),
        Outcome::Txn { succeeded, results } => (*succeeded, results.iter().map(version).collect()),
        Outcome::Compacted
        | Outcome::ClusterBootstrapped
        | Outcome::Registered
        | Outcome::NodeAdded
        | Outcome::NodeRemoved
        | Outcome::Done => (false, Vec::new()),
        // Reuse the `versions` field for the expiration time and strike count.
        Outcome::Banned { until_ms, strikes } => (false, vec![*until_ms, u64::from(*strikes)]),
        Outcome::SchemaPut { version, created } => (*created, vec![*version]),
        Outcome::SchemaDeleted { version } => (false, vec![*version]),
    }
}

/// Reconstructs the original result. Fails with `Compacted` if a version in the result has since
/// been removed. Fails with `IdempotencyKeyReused` if the command does not match the record, which
/// can only happen if the digest did not come from [`Command::with_request_id`].
pub(crate) fn replay<R: Reader + ?Sized>(
    store: &Overlay<'_, R>,
    meta: &Meta,
    command: &Command,
    record: &Request,
) -> QueryResult<Outcome> {
    let mut versions = record.versions.iter().copied();
    let mut entry = |address: &Address, deleted: bool| -> QueryResult<Option<Arc<Entry>>> {
        match versions.next() {
            Some(0) => Ok(None),
            Some(version) => match query::stored_version(store, address, version)? {
                Some(entry) => Ok(Some(Arc::new(entry))),
                // The key has been purged, but the tombstone can be rebuilt from the command and
                // the request record.
                None if deleted && meta.supports(Feature::Purging) => {
                    Ok(Some(rebuild_tombstone(command, address, version, record)))
                }
                None => Err(Rejection::Compacted { oldest_revision: meta.oldest_revision }.into()),
            },
            None => Err(Rejection::IdempotencyKeyReused.into()),
        }
    };
    let require = |entry: Option<Arc<Entry>>| entry.ok_or(Rejection::IdempotencyKeyReused);
    Ok(match &command.operation {
        Operation::Set(set) => {
            Outcome::Set { entry: require(entry(&set.address, false)?)?, created: record.flag }
        }
        Operation::Delete(delete) => {
            Outcome::Deleted { entry: require(entry(&delete.address, true)?)? }
        }
        Operation::Rollback(rollback) => {
            Outcome::RolledBack { entry: require(entry(&rollback.address, false)?)? }
        }
        Operation::Txn(txn) => {
            let mut results = Vec::new();
            for op in if record.flag { &txn.success } else { &txn.failure } {
                results.push(match op {
                    TxnOp::Set(set) => TxnResult::Set(require(entry(&set.address, false)?)?),
                    TxnOp::Delete(delete) => {
                        TxnResult::Delete(require(entry(&delete.address, true)?)?)
                    }
                    TxnOp::Get(address) => TxnResult::Get(entry(address, false)?),
                });
            }
            Outcome::Txn { succeeded: record.flag, results }
        }
        Operation::Compact(_) | Operation::Discard(_) => Outcome::Compacted,
        Operation::AdvanceNotifications(_) | Operation::AdvanceAuditNotifications(_) => {
            Outcome::Done
        }
        Operation::BootstrapCluster(_) => Outcome::ClusterBootstrapped,
        Operation::RegisterNode(_) => Outcome::Registered,
        Operation::AddNode(_) => Outcome::NodeAdded,
        Operation::RemoveNode(_) => Outcome::NodeRemoved,
        Operation::Ban(_) => match record.versions[..] {
            [until_ms, strikes] => {
                Outcome::Banned { until_ms, strikes: u32::try_from(strikes).unwrap_or(u32::MAX) }
            }
            _ => return Err(Rejection::IdempotencyKeyReused.into()),
        },
        Operation::PutSchema(_) => match record.versions[..] {
            [version] => Outcome::SchemaPut { version, created: record.flag },
            _ => return Err(Rejection::IdempotencyKeyReused.into()),
        },
        Operation::DeleteSchema(_) => match record.versions[..] {
            [version] => Outcome::SchemaDeleted { version },
            _ => return Err(Rejection::IdempotencyKeyReused.into()),
        },
        Operation::SetPolicy(_)
        | Operation::ForgetCheck(_)
        | Operation::Erase(_)
        | Operation::AddEnvironment(_)
        | Operation::RemoveEnvironment(_)
        | Operation::Bootstrap(_)
        | Operation::CreateToken(_)
        | Operation::RevokeToken(_)
        | Operation::PutRole(_)
        | Operation::DeleteRole(_)
        | Operation::Identity(_)
        | Operation::LiftBan(_)
        | Operation::Sweep
        | Operation::LimitChangeLog(_)
        | Operation::ConfirmBackup(_)
        | Operation::StartKeyRotation(_)
        | Operation::AddDataKey(_)
        | Operation::RewrapDataKeys(_)
        | Operation::Reseal(_)
        | Operation::DropDataKey(_)
        | Operation::Record(_)
        | Operation::UpdateMembership(_)
        | Operation::SetAuditRetention(_)
        | Operation::Upgrade(_) => Outcome::Done,
    })
}

/// Reconstructs a tombstone from its request record.
fn rebuild_tombstone(
    command: &Command,
    address: &Address,
    version: u64,
    record: &Request,
) -> Arc<Entry> {
    Arc::new(Entry {
        address: address.clone(),
        version,
        revision: record.revision,
        value: None,
        created_at_ms: record.time_ms,
        created_by: command.actor.clone(),
        updated_at_ms: record.time_ms,
        updated_by: command.actor.clone(),
        details: Details::default(),
        comment: String::new(),
        rollout: None,
        review: None,
        is_erased: false,
        attachment: None,
        origin: crate::ValueOrigin::Edit,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::BootstrapCluster;
    use crate::outcome::Applied;
    use crate::store::MemoryStore;
    use crate::{Set, digest};

    fn set(key: &str) -> Command {
        let address = Address::parse("ns", key, "base").unwrap();
        let set = Set::new(address, crate::JsonValue::parse(b"1").unwrap());
        Command::new("test", Operation::Set(set))
    }

    fn run(store: &mut MemoryStore, time_ms: u64, command: &Command) -> Applied {
        store.apply(time_ms, command).unwrap().0
    }

    fn bootstrapped_store() -> MemoryStore {
        let mut store = MemoryStore::default();
        let cluster = BootstrapCluster { cluster_id: "c".into(), history_limit: 10 };
        run(&mut store, 0, &Command::new("test", Operation::BootstrapCluster(cluster)))
            .result
            .unwrap();
        store
    }

    fn put_meta(store: &mut MemoryStore, change: impl FnOnce(&mut Meta)) {
        let mut meta = query::meta(store).unwrap();
        change(&mut meta);
        store.apply_writes([(keys::meta(), Some(meta.to_record()))].into());
    }

    #[test]
    fn full_table_rejects_until_records_expire() {
        let mut store = bootstrapped_store();
        run(&mut store, 1000, &set("a").with_request_id("first")).result.unwrap();
        put_meta(&mut store, |meta| meta.requests = limits::IDEMPOTENCY_ENTRIES_MAX);
        let before = digest(&store).unwrap();
        let second = set("b").with_request_id("second");
        assert_eq!(run(&mut store, 1000, &second).result, Err(Rejection::IdempotencyTableFull));
        assert_eq!(digest(&store).unwrap(), before);
        // Commands that do not need a new record still succeed.
        assert!(run(&mut store, 1000, &set("a").with_request_id("first")).replayed);
        run(&mut store, 1000, &set("b")).result.unwrap();
        run(&mut store, 1001 + limits::IDEMPOTENCY_WINDOW_MS, &second).result.unwrap();
    }

    /// Returns a format 3 store whose counters report `actor_count` records for `actor` and
    /// `total_count` records overall.
    fn store_with_counts(actor: &str, actor_count: u64, total_count: u64) -> MemoryStore {
        let mut store = bootstrapped_store();
        run(&mut store, 0, &Command::new("test", Operation::Upgrade(3))).result.unwrap();
        for index in 0..3 {
            let command = Command { actor: "other".into(), ..set("a") };
            run(&mut store, 1000 + index, &command.with_request_id(format!("{index}")));
            run(&mut store, 1010 + index, &set("a").with_request_id(format!("{index}")));
        }
        put_meta(&mut store, |meta| meta.requests = total_count);
        let requester = Requester { keys: actor_count, since_ms: 1000 }.to_bytes();
        store.apply_writes([(keys::requester(actor.as_bytes()), Some(requester))].into());
        store
    }

    fn replays(store: &MemoryStore, actor: &str) -> Vec<bool> {
        let retry = |index| {
            let command = Command { actor: actor.into(), ..set("a") };
            let command = command.with_request_id(format!("{index}"));
            store.clone().apply(1020, &command).unwrap().0.replayed
        };
        (0..3).map(retry).collect()
    }

    #[test]
    fn requester_limit_evicts_own_oldest_key() {
        let limit = limits::IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX;
        let mut store = store_with_counts("test", limit, limit + 3);
        run(&mut store, 1020, &set("b").with_request_id("new")).result.unwrap();
        assert_eq!(replays(&store, "test"), [false, true, true]);
        assert_eq!(replays(&store, "other"), [true, true, true]);
        assert_eq!(query::meta(&store).unwrap().requests, limit + 3);
        run(&mut store, 1020, &set("b").with_request_id("newer")).result.unwrap();
        assert_eq!(replays(&store, "test"), [false, false, true]);
    }

    #[test]
    fn full_table_evicts_oldest_key() {
        let mut store = store_with_counts("test", 3, limits::IDEMPOTENCY_ENTRIES_MAX);
        run(&mut store, 1020, &set("b").with_request_id("new")).result.unwrap();
        assert_eq!(replays(&store, "test"), [true, true, true]);
        assert_eq!(replays(&store, "other"), [false, true, true]);
        assert_eq!(query::meta(&store).unwrap().requests, limits::IDEMPOTENCY_ENTRIES_MAX);
    }

    fn finalize(store: &mut MemoryStore) {
        put_meta(store, |meta| meta.active_format = Feature::RequestBatches.format());
    }

    #[test]
    fn requester_limit_evicts_a_batch_of_own_keys() {
        let limit = limits::IDEMPOTENCY_ENTRIES_PER_REQUESTER_MAX;
        let mut store = store_with_counts("test", limit, limit + 3);
        finalize(&mut store);
        run(&mut store, 1020, &set("b").with_request_id("new")).result.unwrap();
        assert_eq!(replays(&store, "test"), [false; 3]);
        assert_eq!(replays(&store, "other"), [true; 3]);

        // The batch has made room for the next write.
        run(&mut store, 1020, &set("b").with_request_id("newer")).result.unwrap();
        assert!(run(&mut store, 1020, &set("b").with_request_id("new")).replayed);
        assert_eq!(query::meta(&store).unwrap().requests, limit + 2);
    }

    #[test]
    fn full_table_evicts_a_batch() {
        let mut store = store_with_counts("test", 3, limits::IDEMPOTENCY_ENTRIES_MAX);
        finalize(&mut store);
        run(&mut store, 1020, &set("b").with_request_id("new")).result.unwrap();
        assert_eq!(query::meta(&store).unwrap().requests, limits::IDEMPOTENCY_ENTRIES_MAX - 5);
    }

    #[test]
    fn steady_writes_evict_in_batches_after_finalization() {
        const WRITES: u64 = 640;
        let evicting_writes = |is_finalized: bool| {
            let mut store = store_with_counts("test", 3, 6);
            if is_finalized {
                finalize(&mut store);
            }
            let mut count = 0;
            for start_ms in [2_000, 2_000 + limits::IDEMPOTENCY_WINDOW_MS] {
                for time_ms in (0..WRITES).map(|index| start_ms + 10 * index) {
                    let before = query::meta(&store).unwrap().requests;
                    let command = set("a").with_request_id(format!("at {time_ms}"));
                    run(&mut store, time_ms, &command).result.unwrap();
                    count += u64::from(query::meta(&store).unwrap().requests <= before);
                }
            }
            // Only the last second's expired records are left over.
            assert!(query::meta(&store).unwrap().requests <= WRITES + 101);
            count
        };
        assert_eq!(evicting_writes(false), WRITES);
        assert!(evicting_writes(true) <= 1 + WRITES / 64);
    }

    #[test]
    fn eviction_is_bounded_and_ignores_expired_records() {
        let mut store = bootstrapped_store();
        let count = 2 * limits::EVICTIONS_PER_COMMAND_MAX as u64 + 10;
        for index in 0..count {
            run(&mut store, 1000 + index, &set("a").with_request_id(format!("key {index}")))
                .result
                .unwrap();
        }
        let later = 5000 + limits::IDEMPOTENCY_WINDOW_MS;
        // This record is evicted last, so it is still stored, but its key can already be reused.
        let last = format!("key {}", count - 1);
        let response = run(&mut store, later, &set("b").with_request_id(last.clone()));
        assert!(response.result.is_ok() && !response.replayed);
        assert_eq!(
            query::meta(&store).unwrap().requests,
            count - limits::EVICTIONS_PER_COMMAND_MAX as u64
        );
        run(&mut store, later, &set("b"));
        run(&mut store, later, &set("b"));
        assert_eq!(query::meta(&store).unwrap().requests, 1);
        assert!(run(&mut store, later, &set("b").with_request_id(last)).replayed);
    }

    #[test]
    fn rejects_digest_from_different_command() {
        let mut store = bootstrapped_store();
        let original = set("a").with_request_id("key");
        run(&mut store, 0, &original).result.unwrap();
        let txn = crate::Txn {
            failure: vec![
                TxnOp::Set(match set("a").operation {
                    Operation::Set(set) => set,
                    other => panic!("{other:?}"),
                });
                2
            ],
            ..crate::Txn::default()
        };
        let mut forgery =
            Command { request: original.request, ..Command::new("test", Operation::Txn(txn)) };
        // The record's `created` flag selects the empty success branch, which replays fine. A
        // branch with two operations does not match the record.
        assert!(run(&mut store, 0, &forgery).result.is_ok());
        if let Operation::Txn(txn) = &mut forgery.operation {
            std::mem::swap(&mut txn.success, &mut txn.failure);
        }
        assert_eq!(run(&mut store, 0, &forgery).result, Err(Rejection::IdempotencyKeyReused));
    }
}
