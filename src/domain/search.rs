//! Searches entries across all namespaces that the caller can read. There is no
//! index, so each call scans a bounded portion of the state.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;

use crate::access::{Action, Permissions};
use crate::deleted::WithDeleted;
use crate::entry::Entry;
use crate::keys;
use crate::names::{Address, Environment, Key, Namespace};
use crate::query::{self, NamespaceSummary, Page, QueryResult, referenced_version};
use crate::record::{Head, NamespaceCount, Record};
use crate::store::{self, Order, Reader, Visit};

/// The maximum number of records and bytes scanned per call.
pub(crate) const RECORDS_MAX: usize = 50_000;
pub(crate) const READ_BYTES_MAX: usize = 64 << 20;
/// The soft limit on the size of a result.
const RESULT_BYTES_MAX: usize = 8 << 20;

pub use crate::recent::{Recent, recent};

type KeyRange = (Vec<u8>, Vec<u8>);

/// The parameters of a search.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// The namespace prefix to filter by.
    pub namespace_prefix: String,
    /// The key prefix to filter by.
    pub key_prefix: &'static str,
    /// The environment to filter by.
    pub environment: Option<Environment>,
    /// Whether to return tombstones instead of live entries.
    pub deleted: bool,
    /// The `next` cursor from the previous call.
    pub after: Option<Address>,
    /// The maximum number of entries to return.
    pub limit: usize,
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct SearchResults {
    /// The matching entries, sorted by namespace, environment and key.
    pub entries: Vec<Entry>,
    /// Whether there is more to search.
    pub more: bool,
    /// The last address scanned, used as a cursor. This is always an address that the caller can
    /// read.
    pub next: Option<Address>,
}

/// Returns the sorted ranges of heads in the caller's namespaces, or `None` if the caller isn't
/// restricted to namespaces.
pub(crate) fn readable_heads(permissions: &Permissions) -> Option<Vec<KeyRange>> {
    let mut ranges: Vec<_> =
        permissions.readable_roots()?.iter().flat_map(keys::heads_within).collect();
    ranges.sort();
    Some(ranges)
}

/// Returns the readable entries for which `matches` returns `true`.
pub fn entries<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    search: &Search,
    matches: impl Fn(&Entry) -> bool,
) -> QueryResult<SearchResults> {
    let is_searched = |at: &Address| search.environment.is_none_or(|only| only == at.environment);
    entries_in(reader, permissions, search, is_searched, |entry| Ok(matches(entry)))
}

/// Like [`entries`], but `is_searched` replaces the environment filter. If it rejects an address, the
/// rest of that environment in that namespace is skipped.
pub fn entries_in<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    search: &Search,
    is_searched: impl Fn(&Address) -> bool,
    matches: impl Fn(&Entry) -> QueryResult<bool>,
) -> QueryResult<SearchResults> {
    let mut failure = None;
    let (from, to) = keys::all_heads(&search.namespace_prefix, search.after.as_ref());
    let (mut results, mut resume) = (SearchResults::default(), Some(from));
    let (mut records, mut read_bytes, mut result_bytes) = (0, 0, 0);
    let readable = readable_heads(permissions).unwrap_or_else(|| vec![keys::all_heads("", None)]);
    let next_readable = |from: Vec<u8>| {
        let (start, _) = readable.get(readable.partition_point(|(_, end)| *end <= from))?;
        Some(from.max(start.clone()))
    };
    let scan = |from: &[u8], visit: Visit<'_>| {
        if search.deleted {
            WithDeleted(reader).scan(from, &to, Order::Ascending, visit)
        } else {
            reader.scan(from, &to, Order::Ascending, visit)
        }
    };
    while let Some(from) = resume.take().and_then(next_readable).filter(|from| *from < to) {
        scan(&from, &mut |key, value| {
            records += 1;
            results.more = records > RECORDS_MAX || read_bytes > READ_BYTES_MAX;
            if results.more {
                return Ok(Break(()));
            }
            let address = keys::head_address(key)?;
            let Address { namespace, environment, .. } = &address;
            let is_included =
                permissions.allow(Action::Read, namespace, *environment) && is_searched(&address);
            if !is_included {
                // Skip to the next environment.
                resume = Some(keys::head_range(namespace, *environment, "", None).1);
                return Ok(Break(()));
            }
            let head = Head::from_bytes(Bytes::copy_from_slice(value))?;
            if head.live != search.deleted && address.key.as_str().starts_with(search.key_prefix) {
                let entry = referenced_version(reader, &address, head.latest_version)?;
                read_bytes += entry.size();
                let is_match = match matches(&entry) {
                    Ok(is_match) => is_match,
                    Err(error) => {
                        failure = Some(error);
                        return Ok(Break(()));
                    }
                };
                if is_match {
                    results.more =
                        results.entries.len() >= search.limit || result_bytes > RESULT_BYTES_MAX;
                    if results.more {
                        return Ok(Break(()));
                    }
                    result_bytes += entry.size();
                    results.entries.push(entry);
                }
            }
            results.next = Some(address);
            Ok(Continue(()))
        })?;
    }
    if let Some(error) = failure {
        return Err(error);
    }
    Ok(results)
}

/// Lists the namespaces in which the caller can read at least one environment.
pub fn namespaces<R: Reader + ?Sized>(
    reader: &R,
    permissions: &Permissions,
    prefix: &str,
    after: Option<Namespace>,
    limit: usize,
) -> QueryResult<Page<NamespaceSummary>> {
    let Some(roots) = permissions.readable_roots() else {
        return query::namespaces(reader, prefix, after, limit);
    };
    let mut ranges: Vec<_> = roots.iter().flat_map(keys::namespaces_within).collect();
    ranges.sort();
    let ((from, to), mut page) = (keys::namespace_range(prefix, after.as_ref()), Page::empty());
    for (start, end) in &ranges {
        reader.scan(start.max(&from), end.min(&to), Order::Ascending, &mut |key, value| {
            page.add(limit, || {
                let counts =
                    NamespaceCount::from_bytes(Bytes::copy_from_slice(value))?.entries()?;
                let namespace = keys::namespace_name(key)?;
                Ok(NamespaceSummary { namespace, entries: counts.values().sum() })
            })
        })?;
    }
    Ok(page)
}

/// Visits the latest version of every entry whose address `is_wanted` accepts, including tombstones.
/// Unlike a search, this scans all entries.
pub fn latest_versions<R: Reader + ?Sized>(
    reader: &R,
    is_wanted: impl Fn(&Address) -> bool,
    mut visit: impl FnMut(Entry),
) -> QueryResult<()> {
    let (from, to) = keys::all_heads("", None);
    Ok(WithDeleted(reader).scan(&from, &to, Order::Ascending, &mut |key, value| {
        let address = keys::head_address(key)?;
        if is_wanted(&address) {
            let head = Head::from_bytes(Bytes::copy_from_slice(value))?;
            visit(referenced_version(reader, &address, head.latest_version)?);
        }
        Ok(Continue(()))
    })?)
}

/// Returns the keys in a namespace and environment that have a history, including deleted ones.
pub fn keys_with_history<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
) -> QueryResult<Vec<Key>> {
    let range = keys::head_range(namespace, environment, "", None);
    let read = |key: &[u8], _| keys::head_key(namespace, key);
    Ok(store::first(&WithDeleted(reader), range, usize::MAX, read)?)
}
