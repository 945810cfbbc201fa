//! Read-only queries. Each function operates on a single consistent view of the state.
//!
//! All results are either paginated or size-limited. The server is responsible for caching and read
//! consistency.

use std::collections::BTreeMap;
use std::iter::{repeat, zip};
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::{Node, RemovedNode};
use crate::deleted::{Deletions, WithDeleted};
use crate::entry::{Change, Entry};
use crate::environments::{self, PerEnvironment};
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::{Address, Environment, Key, Namespace};
use crate::numbering::Numbering;
use crate::outcome::Rejection;
use crate::record::{self, ChangeRecord, Head, NamespaceCount, Record, Version};
use crate::sealed::Value;
use crate::store::{self, Order, Reader, StoreError};

/// The placeholder displayed instead of a secret.
pub const MASK: &str = "********";

/// An error returned by a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// A local storage failure.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The query was rejected based on the replicated state.
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// The result of a query.
pub type QueryResult<T> = Result<T, QueryError>;

/// One page of results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// Whether more items follow this page.
    pub more: bool,
}

impl<T> Page<T> {
    /// Creates an empty page.
    pub(crate) fn empty() -> Self {
        Self { items: Vec::new(), more: false }
    }

    /// Adds an item, or stops the scan without calling `item` if the page is full.
    pub(crate) fn add(
        &mut self,
        limit: usize,
        item: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<ControlFlow<()>, StoreError> {
        self.more = self.items.len() == limit.clamp(1, limits::PAGE_LIMIT_MAX);
        if self.more {
            return Ok(ControlFlow::Break(()));
        }
        self.items.push(item()?);
        Ok(ControlFlow::Continue(()))
    }
}

/// A query that lists entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListQuery {
    /// The namespace.
    pub namespace: Namespace,
    /// The environment.
    pub environment: Environment,
    /// The key prefix to filter by.
    pub prefix: String,
    /// An additional filter for the keys that match `prefix`.
    pub pick: KeyFilter,
    /// The last key of the previous page.
    pub after: Option<Key>,
    /// The page size, clamped to between 1 and [`limits::PAGE_LIMIT_MAX`].
    pub limit: usize,
}

/// A filter for the keys in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum KeyFilter {
    /// Matches all keys.
    #[default]
    All,
    /// Matches entries whose key, description or tags contain this string, ignoring case.
    Containing(String),
    /// Lists a single level of the hierarchy, returning only the first key in each subdirectory.
    Level,
}

/// Returns the directory directly below `prefix` that contains `key`, such as `prompt/` for
/// `prompt/greet`.
#[must_use]
pub fn parent_prefix<'k>(key: &'k Key, prefix: &str) -> Option<&'k str> {
    let key = key.as_str();
    let slash = key.get(prefix.len()..)?.find('/')?;
    key.get(..=prefix.len() + slash)
}

/// A namespace and its entry count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceSummary {
    /// The namespace.
    pub namespace: Namespace,
    /// The number of entries across all environments.
    pub entries: u64,
}

/// A value resolved through layers and environment fallbacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedValue {
    /// The layer that the value came from.
    pub namespace: Namespace,
    /// The key.
    pub key: Key,
    /// The value.
    pub value: Value,
    /// The environment that the value came from.
    pub environment: Environment,
    /// The entry version.
    pub version: u64,
    /// See [`Entry::rollout_id`].
    pub rollout_id: Option<u64>,
    /// See [`Entry::rollout_users`].
    pub rollout_users: Vec<String>,
    /// See [`Entry::rollout_guarded`].
    pub rollout_guarded: bool,
}

/// All resolved values for a namespace and environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The values, sorted by key.
    pub values: Vec<ResolvedValue>,
    /// The revision at which the values were read.
    pub revision: u64,
}

/// The changes made at a single revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionChanges {
    /// The revision.
    pub revision: u64,
    /// The changes, in the order they were applied.
    pub changes: Vec<Change>,
}

/// Returns the state machine metadata.
pub fn meta<R: Reader + ?Sized>(reader: &R) -> QueryResult<Meta> {
    Ok(Meta::from_record(reader.get(&keys::meta())?)?)
}

/// Returns the latest revision.
pub fn revision<R: Reader + ?Sized>(reader: &R) -> QueryResult<u64> {
    Ok(meta(reader)?.revision)
}

/// Returns the head of an entry that exists or was deleted, unless the entry was purged.
pub(crate) fn head<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
) -> Result<Option<Head>, StoreError> {
    let mut bytes = reader.get(&keys::head(address))?;
    // Writes find the scope's record in a cache, which saves most new entries a read.
    if bytes.is_none() && Deletions::load(reader, address)?.entries > 0 {
        bytes = reader.get(&keys::deleted_head(address))?;
    }
    bytes.map(Head::from_bytes).transpose()
}

/// Returns the head of an entry that exists.
pub(crate) fn live_head<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
) -> Result<Option<Head>, StoreError> {
    let head = reader.get(&keys::head(address))?.map(Head::from_bytes).transpose()?;
    Ok(head.filter(|head| head.live))
}

/// Returns the latest version at `address`, including tombstones, or 0 if there has never been one.
pub fn latest_version<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<u64> {
    match head(reader, address)? {
        Some(head) => Ok(head.latest_version),
        None => Ok(Deletions::load(reader, address)?.purged_version),
    }
}

/// Returns the numbering of an entry's versions. Use it instead of adding or subtracting versions.
pub fn numbering<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
) -> Result<Numbering, StoreError> {
    Ok(head(reader, address)?.unwrap_or_default().numbering())
}

/// Returns the current version of an entry, or 0 if it does not exist.
pub fn current_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
) -> Result<u64, StoreError> {
    Ok(live_head(reader, address)?.map_or(0, |head| head.latest_version))
}

/// Returns whether the entry is a secret, or was a secret when it was deleted. Returns `false` for
/// purged entries.
pub fn is_secret<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<bool> {
    Ok(own_secrecy(reader, address)? == Some(true))
}

/// Returns the number of the newest stored version that is a secret.
pub fn last_secret_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
) -> QueryResult<Option<u64>> {
    let Some(head) = head(reader, address)?.filter(|head| head.had_secrets) else {
        return Ok(None);
    };
    let from = keys::version(address, 0);
    let to = keys::version(address, head.latest_version + 1);
    let mut found = None;
    reader.scan(&from, &to, Order::Descending, &mut |key, value| {
        let record = Version::from_bytes(Bytes::copy_from_slice(value))?;
        let entry = record.into_entry(address.clone(), keys::version_number(key)?)?;
        if entry.is_secret() {
            found = Some(entry.version);
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Like [`is_secret`], but returns `None` if the entry neither exists nor was a secret. A write then
/// takes its secrecy from the inherited value.
pub fn own_secrecy<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<Option<bool>> {
    let Some(head) = head(reader, address)? else { return Ok(None) };
    if head.live || !head.had_secrets {
        return Ok(head.live.then_some(head.secret));
    }
    // If the version before the tombstone is no longer stored, assume that it was a secret.
    let last_value =
        stored_version(reader, address, head.numbering().before(head.latest_version, 1))?;
    Ok(last_value.is_none_or(|entry| entry.is_secret() || entry.is_erased).then_some(true))
}

/// Returns a stored version, even if it is no longer visible in history.
pub(crate) fn stored_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
) -> Result<Option<Entry>, StoreError> {
    let bytes = reader.get(&keys::version(address, version))?;
    bytes.map(|bytes| Version::from_bytes(bytes)?.into_entry(address.clone(), version)).transpose()
}

/// Returns a version that is referenced by a head or the change log. A missing version indicates
/// corruption.
pub(crate) fn referenced_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
) -> Result<Entry, StoreError> {
    stored_version(reader, address, version)?.ok_or_else(|| {
        StoreError::Corrupt(format!(
            "version {version} of {address} is missing from the versions table"
        ))
    })
}

/// Returns the entry at `address`, if it exists.
pub fn get<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<Option<Entry>> {
    let Some(head) = live_head(reader, address)? else { return Ok(None) };
    Ok(Some(referenced_version(reader, address, head.latest_version)?))
}

/// Returns a specific version of an entry, which may be a tombstone. Fails with `NotFound` if the
/// version never existed, `Compacted` if it is no longer in history, or `Erased`.
pub fn get_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
) -> QueryResult<Entry> {
    match shown_version(reader, address, version, meta(reader)?.history_limit)? {
        entry if entry.is_erased => Err(Rejection::Erased { revision: entry.revision }.into()),
        entry => Ok(entry),
    }
}

/// Like [`get_version`], but takes the history limit as an argument because the stored metadata is
/// stale while a batch is being applied.
pub(crate) fn shown_version<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
    history_limit: u64,
) -> QueryResult<Entry> {
    let head = head(reader, address)?.unwrap_or_default();
    let version = head.numbering().resolve(version);
    if version == 0 || version > head.latest_version {
        return Err(Rejection::NotFound.into());
    }
    let oldest = head.oldest_shown(history_limit);
    if version < oldest {
        return Err(compacted(reader, address, oldest));
    }
    Ok(referenced_version(reader, address, version)?)
}

/// Builds the error for a version that is older than the visible history.
fn compacted<R: Reader + ?Sized>(reader: &R, address: &Address, oldest: u64) -> QueryError {
    match referenced_version(reader, address, oldest) {
        Ok(oldest) => Rejection::Compacted { oldest_revision: oldest.revision }.into(),
        Err(error) => error.into(),
    }
}

/// Returns the first entry found when searching the environments in [`Environment::lookup_order`].
pub fn resolve_entry<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    key: &Key,
    environment: Environment,
) -> QueryResult<Option<Entry>> {
    for environment in environment.lookup_order() {
        let address = Address { namespace: namespace.clone(), key: key.clone(), environment };
        if let Some(entry) = get(reader, &address)? {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Visits the entries in a namespace and environment in key order, without reading their values.
fn visit_entries<R: Reader + ?Sized>(
    reader: &R,
    (from, to): (Vec<u8>, Vec<u8>),
    namespace: &Namespace,
    environment: Environment,
    visit: &mut dyn FnMut(Address, u64) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    reader.scan(&from, &to, Order::Ascending, &mut |storage_key, value| {
        let head = Head::from_bytes(Bytes::copy_from_slice(value))?;
        if !head.live {
            return Ok(ControlFlow::Continue(()));
        }
        let key = keys::head_key(namespace, storage_key)?;
        visit(Address { namespace: namespace.clone(), key, environment }, head.latest_version)
    })
}

/// Visits the entries whose keys `is_wanted` accepts, without reading the other entries' values.
pub fn entries_where<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
    is_wanted: impl Fn(&Key) -> bool,
    mut visit: impl FnMut(Entry),
) -> QueryResult<()> {
    let range = keys::head_range(namespace, environment, "", None);
    Ok(visit_entries(reader, range, namespace, environment, &mut |address, version| {
        if is_wanted(&address.key) {
            visit(referenced_version(reader, &address, version)?);
        }
        Ok(ControlFlow::Continue(()))
    })?)
}

/// Returns the first `limit` keys that start with `prefix`, without reading their values.
pub fn live_keys<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
    prefix: &str,
    limit: usize,
) -> QueryResult<Vec<Key>> {
    let range = keys::head_range(namespace, environment, prefix, None);
    let mut found = Vec::new();
    visit_entries(reader, range, namespace, environment, &mut |address, _| {
        if found.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        found.push(address.key);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Returns whether an entry's key or details contain `needle`, which must be lowercase.
fn matches_text<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    version: u64,
    needle: &str,
) -> Result<bool, StoreError> {
    let contains_needle = |text: &str| text.to_lowercase().contains(needle);
    if contains_needle(address.key.as_str()) {
        return Ok(true);
    }
    let entry = referenced_version(reader, address, version)?;
    Ok(entry.details.strings().any(contains_needle))
}

/// Returns one page of the entries in a namespace and environment, sorted by key. There is no limit
/// on the number of tombstones skipped.
pub fn list<R: Reader + ?Sized>(reader: &R, query: &ListQuery) -> QueryResult<Page<Entry>> {
    let range =
        keys::head_range(&query.namespace, query.environment, &query.prefix, query.after.as_ref());
    let directory = |key: &Key| parent_prefix(key, &query.prefix).map(str::to_owned);
    let mut last_directory = query.after.as_ref().and_then(directory);
    let needle = match &query.pick {
        KeyFilter::Containing(needle) => needle.to_lowercase(),
        KeyFilter::All | KeyFilter::Level => String::new(),
    };
    let mut page = Page::empty();
    visit_entries(reader, range, &query.namespace, query.environment, &mut |address, version| {
        let matches = match &query.pick {
            KeyFilter::All => true,
            KeyFilter::Containing(_) => matches_text(reader, &address, version, &needle)?,
            KeyFilter::Level => {
                let previous = std::mem::replace(&mut last_directory, directory(&address.key));
                last_directory.is_none() || last_directory != previous
            }
        };
        if !matches {
            return Ok(ControlFlow::Continue(()));
        }
        page.add(query.limit, || referenced_version(reader, &address, version))
    })?;
    Ok(page)
}

/// Returns one page of non-empty namespaces, sorted by name.
pub fn namespaces<R: Reader + ?Sized>(
    reader: &R,
    prefix: &str,
    after: Option<Namespace>,
    limit: usize,
) -> QueryResult<Page<NamespaceSummary>> {
    let (from, to) = keys::namespace_range(prefix, after.as_ref());
    let mut page = Page::empty();
    reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
        page.add(limit, || {
            let counts = NamespaceCount::from_bytes(Bytes::copy_from_slice(value))?.entries()?;
            let namespace = keys::namespace_name(key)?;
            Ok(NamespaceSummary { namespace, entries: counts.values().sum() })
        })
    })?;
    Ok(page)
}

/// Returns a namespace's entry counts. An environment without entries can be missing.
pub fn counts<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
) -> Result<PerEnvironment, StoreError> {
    let record = reader.get(&keys::namespace(namespace))?;
    record.map_or_else(|| Ok([].into()), |bytes| NamespaceCount::from_bytes(bytes)?.entries())
}

/// Returns the revision of a namespace's last write or delete in each environment that has one.
pub fn last_changes<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
) -> QueryResult<PerEnvironment> {
    let mut revisions = PerEnvironment::new();
    for environment in environments::used_by(reader, namespace)? {
        let (from, to) = keys::head_range(namespace, environment, "", None);
        WithDeleted(reader).scan(&from, &to, Order::Ascending, &mut |storage_key, value| {
            let version = Head::from_bytes(Bytes::copy_from_slice(value))?.latest_version;
            let key = keys::head_key(namespace, storage_key)?;
            let address = Address { namespace: namespace.clone(), key, environment };
            let last = revisions.entry(environment).or_default();
            *last = referenced_version(reader, &address, version)?.revision.max(*last);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(revisions)
}

/// Returns the keys with this prefix that were written or deleted after `revision`. Each entry that
/// is read decrements `budget`, and the scan stops at 0.
pub fn changed_keys<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
    prefix: &str,
    revision: u64,
    budget: &mut usize,
) -> QueryResult<Vec<Key>> {
    let (from, to) = keys::head_range(namespace, environment, prefix, None);
    let mut changed = Vec::new();
    WithDeleted(reader).scan(&from, &to, Order::Ascending, &mut |storage_key, value| {
        if *budget == 0 {
            return Ok(ControlFlow::Break(()));
        }
        *budget -= 1;
        let version = Head::from_bytes(Bytes::copy_from_slice(value))?.latest_version;
        let key = keys::head_key(namespace, storage_key)?;
        let address = Address { namespace: namespace.clone(), key, environment };
        if referenced_version(reader, &address, version)?.revision > revision {
            changed.push(address.key);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(changed)
}

/// Returns one page of an entry's versions, including tombstones, newest first. If `before_version`
/// is set, only older versions are returned.
///
/// Fails with `NotFound` if the entry never existed, or `Compacted` if all versions before
/// `before_version` have been removed.
pub fn history<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    before_version: Option<u64>,
    limit: usize,
) -> QueryResult<Page<Entry>> {
    let head = head(reader, address)?.ok_or(Rejection::NotFound)?;
    let oldest = head.oldest_shown(meta(reader)?.history_limit);
    let end = before_version.unwrap_or(u64::MAX).min(head.latest_version + 1);
    // Pagination stops at the oldest version, so a request past it means that the history was
    // compacted between pages.
    if end <= oldest && oldest > 1 {
        return Err(compacted(reader, address, oldest));
    }
    let mut page = Page::empty();
    let (from, to) = (keys::version(address, oldest), keys::version(address, end));
    reader.scan(&from, &to, Order::Descending, &mut |key, value| {
        page.add(limit, || {
            let record = Version::from_bytes(Bytes::copy_from_slice(value))?;
            record.into_entry(address.clone(), keys::version_number(key)?)
        })
    })?;
    Ok(page)
}

/// Resolves all values in `layers` for `environment`. Each key comes from the first layer that
/// contains it. Fails with `TooLarge` if the result exceeds [`limits::RESOLVE_ENTRIES_MAX`] or
/// [`limits::RESOLVE_BYTES_MAX`].
pub fn resolve<R: Reader + ?Sized>(
    reader: &R,
    layers: &[Namespace],
    environment: Environment,
) -> QueryResult<Resolved> {
    let mut by_key = BTreeMap::new();
    let mut size = 0;
    let mut rejection = None;
    let order = environment.lookup_order();
    for (namespace, environment) in
        layers.iter().flat_map(|layer| zip(repeat(layer), order.clone()))
    {
        let range = keys::head_range(namespace, environment, "", None);
        visit_entries(reader, range, namespace, environment, &mut |address, version| {
            if by_key.contains_key(&address.key) {
                return Ok(ControlFlow::Continue(()));
            }
            let entry = referenced_version(reader, &address, version)?;
            let (rollout_id, rollout_users) = (entry.rollout_id(), entry.rollout_users().to_vec());
            let rollout_guarded = entry.rollout_guarded();
            size += address.key.as_str().len() + entry.served_bytes().unwrap_or(0);
            if let Some(value) = entry.value.map(Value::detached) {
                let Address { namespace, key, environment } = address;
                by_key.insert(
                    key.clone(),
                    ResolvedValue {
                        namespace,
                        key,
                        value,
                        environment,
                        version,
                        rollout_id,
                        rollout_users,
                        rollout_guarded,
                    },
                );
            }
            rejection = check_resolve_limits(by_key.len(), size);
            Ok(if rejection.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if let Some(rejection) = rejection {
            return Err(rejection.into());
        }
    }
    Ok(Resolved { values: by_key.into_values().collect(), revision: revision(reader)? })
}

fn check_resolve_limits(entries: usize, size: usize) -> Option<Rejection> {
    let too_large = |what: &str, size: usize, limit: usize| {
        Some(Rejection::TooLarge { what: what.into(), size: size as u64, limit: limit as u64 })
    };
    if entries > limits::RESOLVE_ENTRIES_MAX {
        too_large(
            "number of entries in the resolved namespace",
            entries,
            limits::RESOLVE_ENTRIES_MAX,
        )
    } else if size > limits::RESOLVE_BYTES_MAX {
        too_large("resolved namespace size in bytes", size, limits::RESOLVE_BYTES_MAX)
    } else {
        None
    }
}

/// Returns the changes starting at `from_revision`, grouped by revision. Pass 0 to start from the
/// beginning.
///
/// Stops after `limit_revisions` revisions or once [`limits::CHANGES_PAGE_BYTES`] is reached, but
/// never splits a revision. The result is empty if there are no newer changes. Fails with
/// `Compacted` if `from_revision` has been compacted.
pub fn changes<R: Reader + ?Sized>(
    reader: &R,
    from_revision: u64,
    limit_revisions: usize,
) -> QueryResult<Vec<RevisionChanges>> {
    changes_within(reader, from_revision, limit_revisions, limits::CHANGES_PAGE_BYTES)
}

/// Like [`changes`], but with a custom size limit.
pub fn changes_within<R: Reader + ?Sized>(
    reader: &R,
    from_revision: u64,
    limit_revisions: usize,
    bytes: usize,
) -> QueryResult<Vec<RevisionChanges>> {
    let oldest_revision = meta(reader)?.oldest_revision;
    let from_revision = from_revision.max(1);
    if from_revision < oldest_revision {
        return Err(Rejection::Compacted { oldest_revision }.into());
    }
    let mut revisions: Vec<RevisionChanges> = Vec::new();
    let mut size = 0;
    let (from, to) = (keys::change(from_revision, 0), keys::changes_end());
    reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
        let revision = keys::change_revision(key)?;
        if revisions.last().is_none_or(|last| last.revision != revision) {
            if revisions.len() >= limit_revisions.max(1) || size >= bytes {
                return Ok(ControlFlow::Break(()));
            }
            revisions.push(RevisionChanges { revision, changes: Vec::new() });
        }
        let record = ChangeRecord::from_bytes(Bytes::copy_from_slice(value))?;
        let version = record.version;
        let entry = referenced_version(reader, &record.address()?, version)?;
        size += entry.size();
        if let Some(last) = revisions.last_mut() {
            last.changes.push(Change::of(entry));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(revisions)
}

/// Returns all registered nodes, sorted by ID. Removed nodes are excluded.
pub fn nodes<R: Reader + ?Sized>(reader: &R) -> QueryResult<Vec<Node>> {
    let records = node_records(reader)?.into_iter();
    Ok(records.filter_map(|record| record.ok()).collect())
}

/// Returns all removed nodes, sorted by ID.
pub fn removed_nodes<R: Reader + ?Sized>(reader: &R) -> QueryResult<Vec<RemovedNode>> {
    let records = node_records(reader)?.into_iter();
    Ok(records.filter_map(|record| record.err()).collect())
}

/// Returns all node records, including tombstones. There are at most [`limits::NODES_MAX`].
pub(crate) fn node_records<R: Reader + ?Sized>(
    reader: &R,
) -> QueryResult<Vec<Result<Node, RemovedNode>>> {
    Ok(store::all(reader, keys::all(keys::NODES), record::node_from_bytes)?)
}
