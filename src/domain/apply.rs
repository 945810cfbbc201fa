//! Command application. This is the only code path that modifies the replicated state.
//!
//! The result depends only on the command, its timestamp and the current state. A rejected command
//! has no side effects: not even its timestamp or idempotency key is stored. This makes retries
//! safe, because the command is simply evaluated again and at most one attempt takes effect.
//!
//! Nodes running different releases must produce identical state during a rolling upgrade, so any
//! string that `apply` writes to the store is part of the storage format. Rejection messages are
//! never stored.

use std::sync::Arc;

use bytes::Bytes;

use crate::approvals;
use crate::audit;
use crate::backups;
use crate::bans;
use crate::basis;
use crate::change_log;
use crate::checked::CheckedCommand;
use crate::command::{
    AuditRetention, BootstrapCluster, Command, Node, Operation, RemovedNode, Txn, TxnOp,
};
use crate::deleted;
use crate::entry::Change;
use crate::environments;
use crate::feature::Feature;
use crate::identity;
use crate::identity::suspension::{self, SUSPEND_AFTER_MS_DEFAULT, Suspension};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::InvalidArgument;
use crate::outcome::{Applied, Outcome, Rejection, TxnResult};
use crate::overlay::Overlay;
use crate::policy;
use crate::query::{self, QueryError, QueryResult};
use crate::record::{self, Record as _, Request};
use crate::replay;
use crate::requests::{self, Lookup};
use crate::rotation;
use crate::schemas;
use crate::store::{MemoryStore, Order, Reader, StoreError, Visit, Writes};
use crate::sweep;
use crate::unchanged;
use crate::writer::Writer;

/// Returns whether the store should cache this record because `apply` is likely to read it again,
/// in the next batch or on the next write to the same entry or namespace.
#[must_use]
pub fn should_cache(storage_key: &[u8]) -> bool {
    keys::is_read_by_writes(storage_key)
}

/// A batch of commands whose writes are committed atomically. Each command sees the writes of
/// earlier commands in the batch.
///
/// Every command updates the metadata record, so the batch loads it once and writes it back once at
/// the end.
#[derive(Debug)]
pub struct Batch<'a, R: Reader + ?Sized> {
    overlay: Overlay<'a, R>,
    /// The original and current metadata, loaded on first use.
    meta: Option<(Meta, Meta)>,
}

impl<'a, R: Reader + ?Sized> Batch<'a, R> {
    /// Creates an empty batch.
    pub fn new(base: &'a R) -> Self {
        Self { overlay: Overlay::new(base), meta: None }
    }

    /// Applies the next command. See [`apply()`].
    pub fn apply(
        &mut self,
        time_ms: u64,
        command: &Command,
    ) -> Result<(Applied, Vec<Change>), StoreError> {
        let meta = load_meta(&self.overlay, &mut self.meta)?;
        apply_at(&mut self.overlay, meta, time_ms, command, command.validate())
    }

    /// Like [`Self::apply`], without repeating the validation.
    pub fn apply_checked(
        &mut self,
        time_ms: u64,
        command: &CheckedCommand,
    ) -> Result<(Applied, Vec<Change>), StoreError> {
        let meta = load_meta(&self.overlay, &mut self.meta)?;
        apply_at(&mut self.overlay, meta, time_ms, command, command.validate())
    }

    /// Returns the metadata, including updates from the commands applied so far.
    pub fn meta(&mut self) -> Result<&Meta, StoreError> {
        load_meta(&self.overlay, &mut self.meta).map(|meta| &*meta)
    }

    /// Returns the number of bytes written so far. This can far exceed the size of the commands;
    /// for example, a rollback rewrites an old value.
    pub fn bytes(&self) -> usize {
        self.overlay.bytes()
    }

    /// Consumes the batch and returns the writes, which must be committed atomically.
    pub fn into_writes(mut self) -> Writes {
        if let Some((stored, meta)) = &self.meta
            && stored != meta
        {
            self.overlay.put(keys::meta(), meta.to_record());
        }
        self.overlay.into_writes()
    }
}

fn load_meta<'m, R: Reader + ?Sized>(
    overlay: &Overlay<'_, R>,
    meta: &'m mut Option<(Meta, Meta)>,
) -> Result<&'m mut Meta, StoreError> {
    if meta.is_none() {
        let initial = Meta::from_record(overlay.get(&keys::meta())?)?;
        *meta = Some((initial.clone(), initial));
    }
    let current = meta.as_mut().map(|(_, current)| current);
    current.ok_or_else(|| StoreError::Corrupt("the meta table is empty".into()))
}

/// The result of a command, either newly computed or replayed from an earlier attempt.
#[allow(
    clippy::large_enum_variant,
    reason = "short-lived, and boxing would add an allocation per command"
)]
enum Execution {
    New { meta: Meta, outcome: Outcome, changes: Vec<Change> },
    Replayed { revision: u64, result: Result<Outcome, Rejection> },
}

/// Applies a command to the overlay. Returns the result for the caller and the changes to publish
/// to caches and watchers. Rejected and replayed commands produce no changes.
///
/// An error indicates a local storage failure. The caller must discard the overlay and stop the
/// node.
pub fn apply<R: Reader + ?Sized>(
    overlay: &mut Overlay<'_, R>,
    time_ms: u64,
    command: &Command,
) -> Result<(Applied, Vec<Change>), StoreError> {
    let initial = Meta::from_record(overlay.get(&keys::meta())?)?;
    let mut meta = initial.clone();
    let result = apply_at(overlay, &mut meta, time_ms, command, command.validate())?;
    if meta != initial {
        overlay.put(keys::meta(), meta.to_record());
    }
    Ok(result)
}

impl MemoryStore {
    /// Applies a command and commits its writes. See [`apply()`].
    pub fn apply(
        &mut self,
        time_ms: u64,
        command: &Command,
    ) -> Result<(Applied, Vec<Change>), StoreError> {
        let mut overlay = Overlay::new(&*self);
        let result = apply(&mut overlay, time_ms, command)?;
        let writes = overlay.into_writes();
        self.apply_writes(writes);
        Ok(result)
    }
}

/// A reader that asserts that the metadata record is never read. The stored record is stale until
/// the batch ends, so reading it would make the result depend on batch boundaries.
#[derive(Debug)]
struct WithoutMeta<'a, R: ?Sized>(&'a R);

impl<R: Reader + ?Sized> Reader for WithoutMeta<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        debug_assert!(!keys::is_meta(key), "commands must not read the stored meta record");
        self.0.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.0.scan(from, to, order, visit)
    }
}

/// Like [`apply()`], but keeps the metadata in `current` instead of the overlay.
fn apply_at<R: Reader + ?Sized>(
    overlay: &mut Overlay<'_, R>,
    current: &mut Meta,
    time_ms: u64,
    command: &Command,
    validation: Result<(), InvalidArgument>,
) -> Result<(Applied, Vec<Change>), StoreError> {
    let revision = current.revision;
    if let Err(invalid) = validation {
        return Ok((
            Applied { revision, result: Err(invalid.into()), replayed: false },
            Vec::new(),
        ));
    }
    let state = WithoutMeta(&*overlay);
    let mut scratch = Overlay::new(&state);
    match execute(&mut scratch, current, time_ms, command) {
        Ok(Execution::New { meta, outcome, changes }) => {
            let writes = scratch.into_writes();
            overlay.extend(writes);
            let revision = meta.revision;
            *current = meta;
            Ok((Applied { revision, result: Ok(outcome), replayed: false }, changes))
        }
        Ok(Execution::Replayed { revision, result }) => {
            Ok((Applied { revision, result, replayed: true }, Vec::new()))
        }
        Err(QueryError::Rejected(rejection)) => {
            Ok((Applied { revision, result: Err(rejection), replayed: false }, Vec::new()))
        }
        Err(QueryError::Store(error)) => Err(error),
    }
}

fn execute<R: Reader + ?Sized>(
    overlay: &mut Overlay<'_, R>,
    before: &Meta,
    time_ms: u64,
    command: &Command,
) -> QueryResult<Execution> {
    let mut meta = before.clone();
    meta.last_time_ms = log_time(before, time_ms);
    if meta.is_restore_pending {
        meta.jump(time_ms);
        suspension::after_restore(overlay, &mut meta)?;
    }
    requests::evict_if_due(overlay, &mut meta)?;
    policy::reauthorize(&*overlay, &meta, time_ms, command)?;
    let requester = command.requester();
    let mut stale_ms = None;
    if let Some(request) = &command.request {
        match requests::find(overlay, &meta, requester, request)? {
            Lookup::Absent => {}
            Lookup::Stale { time_ms } => stale_ms = Some(time_ms),
            Lookup::Known(record) => return replay_result(overlay, &meta, command, &record),
        }
    }

    environments::check(&*overlay, &command.operation)?;
    basis::check(&*overlay, &meta, command)?;
    let (mut meta, outcome, changes) = if meta.supports(Feature::UnchangedPuts)
        && let Some(outcome) = unchanged::outcome(&*overlay, &command.operation)?
    {
        // The idempotency key is still stored, so that a late retry can't undo a later change.
        (meta, outcome, Vec::new())
    } else {
        identity::creators::track(overlay, &meta, command);
        let mut writer = Writer::new(overlay, meta, command);
        let outcome = execute_operation(&mut writer, &command.operation)?;
        audit::commands::record(&mut writer, command, &outcome)?;
        let (mut meta, changes) = writer.finish();
        backups::count_change(&mut meta, &command.operation, !changes.is_empty());
        (meta, outcome, changes)
    };

    if let Some(request) = &command.request {
        requests::remember(overlay, &mut meta, requester, request, stale_ms, &outcome)?;
    }
    change_log::evict(overlay, &mut meta, changes.len())?;
    Ok(Execution::New { meta, outcome, changes })
}

/// Returns the log time for a command. Log time is normally monotonic to hide clock skew between
/// leaders, but it is reset after a large forward jump so that one bad clock reading does not
/// persist forever.
fn log_time(meta: &Meta, time_ms: u64) -> u64 {
    let is_far_ahead = time_ms.saturating_add(limits::TIME_STEP_BACK_MS) < meta.last_time_ms;
    if meta.supports(Feature::ClockRecovery) && is_far_ahead {
        time_ms
    } else {
        time_ms.max(meta.last_time_ms)
    }
}

fn replay_result<R: Reader + ?Sized>(
    overlay: &Overlay<'_, R>,
    meta: &Meta,
    command: &Command,
    record: &Request,
) -> QueryResult<Execution> {
    let result = match requests::replay(overlay, meta, command, record) {
        Ok(outcome) => Ok(outcome),
        Err(QueryError::Rejected(rejection)) => Err(rejection),
        Err(error @ QueryError::Store(_)) => return Err(error),
    };
    Ok(Execution::Replayed { revision: record.revision, result })
}

fn execute_operation<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    operation: &Operation,
) -> QueryResult<Outcome> {
    // Earlier releases reject an upgrade at this point, but they can't decode one to format 5.
    let allowed_before_bootstrap = matches!(
        operation,
        Operation::BootstrapCluster(_) | Operation::RegisterNode(_) | Operation::Upgrade(5..)
    );
    if !allowed_before_bootstrap && writer.meta.cluster_id.is_none() {
        return Err(Rejection::ClusterNotBootstrapped.into());
    }
    match operation {
        Operation::BootstrapCluster(cluster) => Ok(bootstrap_cluster(writer, cluster)?),
        Operation::RegisterNode(node) => {
            store_node(writer, node)?;
            Ok(Outcome::Registered)
        }
        Operation::Set(set) => {
            let (entry, created) = writer.set(set)?;
            Ok(Outcome::Set { entry, created })
        }
        Operation::Delete(delete) => Ok(Outcome::Deleted { entry: writer.delete(delete)? }),
        Operation::Rollback(rollback) => {
            Ok(Outcome::RolledBack { entry: writer.rollback(rollback)? })
        }
        Operation::SetPolicy(set) => approvals::table::set(writer, set),
        Operation::ForgetCheck(name) => approvals::checks::forget(writer, name),
        Operation::Txn(txn) => transact(writer, txn),
        Operation::Erase(erase) => erase.apply(writer.store),
        Operation::AddEnvironment(name) => environments::add(writer.store, &mut writer.meta, *name),
        Operation::RemoveEnvironment(name) => {
            environments::remove(writer.store, &mut writer.meta, *name)
        }
        Operation::Compact(compact) => {
            raise_floor(&mut writer.meta, compact.revision)?;
            if writer.meta.supports(Feature::DeletedHistory) {
                deleted::purge_everywhere(&mut writer.meta, compact.revision);
                deleted::continue_purge(writer.store, &mut writer.meta)?;
            }
            Ok(Outcome::Compacted)
        }
        Operation::Discard(discard) => {
            raise_floor(&mut writer.meta, discard.revision)?;
            discard.request_purges(writer.store, &mut writer.meta)?;
            deleted::continue_purge(writer.store, &mut writer.meta)?;
            Ok(Outcome::Compacted)
        }
        Operation::LimitChangeLog(entries) => {
            writer.meta.history.change_log_entries_max = Some(*entries);
            Ok(Outcome::Done)
        }
        Operation::ConfirmBackup(confirm) => Ok(confirm.apply(&mut writer.meta)?),
        Operation::AdvanceNotifications(revision) => {
            let meta = &mut writer.meta;
            meta.notify_from = meta.notify_from.max((*revision).min(meta.revision + 1));
            Ok(Outcome::Done)
        }
        Operation::AdvanceAuditNotifications(sequence) => {
            let meta = &mut writer.meta;
            meta.notify_audit_from = meta.notify_audit_from.max((*sequence).min(meta.audit.next));
            Ok(Outcome::Done)
        }
        Operation::AddNode(add) => {
            store_node(writer, &add.node)?;
            Ok(Outcome::NodeAdded)
        }
        Operation::UpdateMembership(update) => Ok(update.apply(writer.store)?),
        Operation::RemoveNode(remove) => remove_node(writer, remove.id),
        Operation::Bootstrap(token) => policy::bootstrap(writer, token),
        Operation::CreateToken(token) => policy::create_token(writer, token),
        Operation::RevokeToken(id) => policy::revoke_token(writer, id),
        Operation::PutRole(role) => policy::put_role(writer, role),
        Operation::DeleteRole(name) => policy::delete_role(writer, name),
        Operation::Identity(operation) => identity::write::apply(writer, operation),
        Operation::Ban(order) => bans::ban(writer.store, &mut writer.meta, order),
        Operation::LiftBan(address) => bans::lift(writer.store, &mut writer.meta, address),
        Operation::StartKeyRotation(start) => Ok(rotation::start(&mut writer.meta, start)),
        Operation::AddDataKey(key) => rotation::add(writer, key),
        Operation::RewrapDataKeys(keys) => rotation::rewrap(writer, keys),
        Operation::Reseal(reseal) => rotation::reseal(writer, reseal),
        Operation::DropDataKey(drop) => rotation::drop_key(writer, &drop.owner, drop.version),
        Operation::PutSchema(put) => {
            let actor = writer.actor();
            schemas::put(writer.store, &mut writer.meta, actor, put)
        }
        Operation::DeleteSchema(delete) => schemas::delete(writer.store, &mut writer.meta, delete),
        // The events are stored with the audit records of all other commands.
        Operation::Record(_) => Ok(Outcome::Done),
        Operation::SetAuditRetention(AuditRetention { max_age_ms, max_bytes }) => {
            writer.meta.audit.max_age_ms = *max_age_ms;
            writer.meta.audit.max_bytes = *max_bytes;
            Ok(Outcome::Done)
        }
        Operation::Sweep => Ok(sweep::run(writer.store, &mut writer.meta)?),
        Operation::Upgrade(format) => {
            let activates =
                |feature: Feature| feature.is_in(*format) && !writer.meta.supports(feature);
            if activates(Feature::BanIndex) {
                replay::index_bans(writer.store)?;
            }
            if activates(Feature::TokenOwners) {
                replay::index_subject_tokens(writer.store)?;
            }
            // Existing personal tokens must keep working, and there are none before the first upgrade.
            if activates(Feature::TokenSuspension) && writer.meta.active_format == 0 {
                Suspension::default().after(SUSPEND_AFTER_MS_DEFAULT).store(writer.store);
            }
            if activates(Feature::DeletedHistory) && writer.meta.oldest_revision > 1 {
                let evicted = change_log::last_evicted(&*writer.store, &writer.meta)?;
                writer.meta.history.evicted_before_upgrade = Some(evicted);
            }
            writer.meta.active_format = writer.meta.active_format.max(*format);
            Ok(Outcome::Done)
        }
    }
}

fn transact<R: Reader + ?Sized>(writer: &mut Writer<'_, '_, R>, txn: &Txn) -> QueryResult<Outcome> {
    let mut succeeded = true;
    for compare in &txn.compare {
        succeeded &= writer.current_version(&compare.address)? == compare.version;
    }
    let mut results = Vec::new();
    let mut size = 0;
    let branch = if succeeded { &txn.success } else { &txn.failure };
    writer.begin_branch(branch)?;
    for op in branch {
        let result = match op {
            TxnOp::Set(set) => TxnResult::Set(writer.set(set)?.0),
            TxnOp::Delete(delete) => TxnResult::Delete(writer.delete(delete)?),
            TxnOp::Get(address) => TxnResult::Get(writer.get(address)?.map(Arc::new)),
        };
        size += result.size();
        if size > limits::TXN_RESULT_BYTES_MAX {
            let (size, limit) = (size as u64, limits::TXN_RESULT_BYTES_MAX as u64);
            return Err(Rejection::TooLarge {
                what: "transaction result size in bytes".into(),
                size,
                limit,
            }
            .into());
        }
        results.push(result);
    }
    Ok(Outcome::Txn { succeeded, results })
}

/// Raises the compaction floor. Compacting to an older revision is a no-op. Compacting to the next
/// revision is allowed, and empties the change log so that the most recent deletion can be purged
/// too.
fn raise_floor(meta: &mut Meta, revision: u64) -> Result<(), Rejection> {
    if revision > meta.revision + 1 {
        let reason =
            format!("{revision} is in the future; the current revision is {}", meta.revision);
        return Err(InvalidArgument::new("revision", reason).into());
    }
    meta.oldest_revision = meta.oldest_revision.max(revision);
    Ok(())
}

fn bootstrap_cluster<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    cluster: &BootstrapCluster,
) -> Result<Outcome, Rejection> {
    if let Some(cluster_id) = &writer.meta.cluster_id {
        return Err(Rejection::ClusterAlreadyBootstrapped { cluster_id: cluster_id.clone() });
    }
    writer.meta.cluster_id = Some(cluster.cluster_id.clone());
    writer.meta.history_limit = cluster.history_limit;
    Ok(Outcome::ClusterBootstrapped)
}

/// Adds a node or updates its addresses. Fails if the ID belongs to a different data directory or
/// to a removed node.
fn store_node<R: Reader + ?Sized>(writer: &mut Writer<'_, '_, R>, node: &Node) -> QueryResult<()> {
    match get_node(writer, node.id)? {
        Some(Err(removed)) => return Err(Rejection::NodeRemoved { id: removed.id }.into()),
        Some(Ok(existing)) if existing.incarnation != node.incarnation => {
            return Err(Rejection::NodeIdTaken { id: node.id }.into());
        }
        Some(Ok(_)) => {}
        None => check_node_limit(writer)?,
    }
    writer.store.put(keys::node(node.id), node.to_bytes());
    Ok(())
}

/// Replaces the node with a tombstone so that its ID is never reused. Unregistered nodes also get a
/// tombstone because they may have started replicating.
fn remove_node<R: Reader + ?Sized>(
    writer: &mut Writer<'_, '_, R>,
    id: u64,
) -> QueryResult<Outcome> {
    let incarnation = match get_node(writer, id)? {
        Some(Err(_)) => return Ok(Outcome::NodeRemoved),
        Some(Ok(existing)) => existing.incarnation,
        None => {
            check_node_limit(writer)?;
            String::new()
        }
    };
    let tombstone = RemovedNode { id, incarnation };
    writer.store.put(keys::node(id), record::removed_node_to_bytes(&tombstone));
    crate::membership::forget_standby(writer.store, id)?;
    Ok(Outcome::NodeRemoved)
}

fn get_node<R: Reader + ?Sized>(
    writer: &Writer<'_, '_, R>,
    id: u64,
) -> QueryResult<Option<Result<Node, RemovedNode>>> {
    Ok(writer.store.get(&keys::node(id))?.map(record::node_from_bytes).transpose()?)
}

fn check_node_limit<R: Reader + ?Sized>(writer: &Writer<'_, '_, R>) -> QueryResult<()> {
    let count = query::node_records(&*writer.store)?.len() as u64;
    Ok(Rejection::check_capacity("number of nodes", count, limits::NODES_MAX)?)
}
