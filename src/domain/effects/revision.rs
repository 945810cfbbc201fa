//! Finds the versions that a revision wrote, however old the revision is.
//!
//! The change log lists them, and so does the audit log, which usually reaches back much further. Once
//! both have moved on, the only way is to search the history of every entry.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::history::{Point, is_purged_after, version_at};
use crate::access::Permissions;
use crate::deleted::WithDeleted;
use crate::entry::Entry;
use crate::event::{AuditKind, AuditTarget};
use crate::meta::Meta;
use crate::names::{Address, InvalidArgument, Namespace};
use crate::outcome::Rejection;
use crate::query::{self, QueryError, QueryResult};
use crate::record::{Audit, Record as _};
use crate::store::{Order, Reader, StoreError};
use crate::{keys, limits, search};

/// The entries that a caller is interested in. Others may be returned too.
#[derive(Clone, Copy, Debug)]
pub enum Within<'a> {
    /// One namespace.
    Namespace(&'a Namespace),
    /// The namespaces that the caller can read.
    Readable(&'a Permissions),
    /// All namespaces.
    Everywhere,
}

/// What a revision wrote.
#[derive(Debug, Default)]
pub struct Written {
    /// The versions that are still stored.
    pub versions: Vec<Arc<Entry>>,
    /// An address in each place where the revision may have written a version that was removed.
    pub missing: Vec<Address>,
}

/// Returns what a revision wrote, or `None` if there is no such revision. Fails with `Compacted` if
/// none of its versions is stored.
pub fn written_at<R: Reader + ?Sized>(
    reader: &R,
    revision: u64,
    within: Within<'_>,
) -> QueryResult<Option<Written>> {
    let meta = query::meta(reader)?;
    if revision == 0 || meta.has_jumped_over(revision) {
        return Ok(None);
    }
    if revision >= meta.oldest_revision {
        let logged = query::changes(reader, revision, 1)?.pop();
        let Some(logged) = logged.filter(|logged| logged.revision == revision) else {
            return Ok(None);
        };
        let versions = logged.changes.into_iter().map(|change| change.entry).collect();
        return Ok(Some(Written { versions, missing: Vec::new() }));
    }
    let written = match audited_targets(reader, &meta, revision)? {
        Some(targets) => read_targets(reader, targets)?,
        None => search_histories(reader, revision, within)?,
    };
    if written.versions.is_empty() {
        return Err(Rejection::Compacted { oldest_revision: meta.oldest_revision }.into());
    }
    Ok(Some(written))
}

/// Returns the versions that the audit log lists for a revision, if it lists all of them.
fn audited_targets<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    revision: u64,
) -> Result<Option<Vec<AuditTarget>>, StoreError> {
    let read = |sequence| reader.get(&keys::audit(sequence))?.map(Audit::from_bytes).transpose();
    let mut first = meta.audit.start;
    let mut end = meta.audit.next;
    while first < end {
        let middle = first.midpoint(end);
        if read(middle)?.is_some_and(|record| record.revision < revision) {
            first = middle + 1;
        } else {
            end = middle;
        }
    }
    // A large change has several records, and its first ones may have been evicted.
    if first == meta.audit.start && first > 1 {
        return Ok(None);
    }
    // The write's records come first. A bypass can double their number.
    let records_max = 2 * limits::TXN_OPS_MAX.div_ceil(limits::AUDIT_TARGETS_MAX) as u64 + 1;
    let mut targets = Vec::new();
    for sequence in first..first + records_max {
        let Some(record) = read(sequence)?.filter(|record| record.revision == revision) else {
            break;
        };
        let event = record.into_record()?.event;
        if is_entry_write(event.kind) {
            targets.extend(event.targets);
        }
    }
    // Before format 9, a record left out the targets beyond its limit.
    let is_complete = !targets.is_empty() && targets.len() != limits::AUDIT_TARGETS_MAX;
    Ok(is_complete.then_some(targets))
}

fn is_entry_write(kind: AuditKind) -> bool {
    use AuditKind::{ConfigDelete, ConfigRollback, ConfigSet, ConfigTxn};
    matches!(kind, ConfigSet | ConfigDelete | ConfigRollback | ConfigTxn)
}

fn read_targets<R: Reader + ?Sized>(reader: &R, targets: Vec<AuditTarget>) -> QueryResult<Written> {
    let mut written = Written::default();
    for AuditTarget { address, version } in targets {
        match query::stored_version(reader, &address, version)? {
            Some(entry) => written.versions.push(Arc::new(entry)),
            None => written.missing.push(address),
        }
    }
    Ok(written)
}

fn search_histories<R: Reader + ?Sized>(
    reader: &R,
    revision: u64,
    within: Within<'_>,
) -> QueryResult<Written> {
    let mut versions = Vec::<Arc<Entry>>::new();
    let mut cut = Vec::new();
    for address in addresses(reader, within)? {
        match version_at(reader, &address, Point::Revision(revision)) {
            Ok(Some(entry)) if entry.revision == revision => versions.push(Arc::new(entry)),
            Ok(_) => {}
            Err(QueryError::Rejected(_)) => cut.push(address),
            Err(error) => return Err(error),
        }
    }
    // Nearly every store has an entry whose history is shorter. Only suspect those next to a match.
    let scope = |address: &Address| address.namespace.any_key(address.environment);
    let mut scopes = Vec::from_iter(versions.iter().map(|entry| scope(&entry.address)));
    scopes.sort();
    scopes.dedup();
    let mut missing = Vec::new();
    for written in scopes {
        let has_cut = cut.iter().any(|address| scope(address) == written);
        if has_cut || is_purged_after(reader, &written, Point::Revision(revision - 1))? {
            missing.push(written);
        }
    }
    Ok(Written { versions, missing })
}

/// Returns the addresses that have a history.
fn addresses<R: Reader + ?Sized>(reader: &R, within: Within<'_>) -> QueryResult<Vec<Address>> {
    let (ranges, max) = match within {
        Within::Namespace(namespace) => (Some(vec![keys::heads_of(namespace)]), usize::MAX),
        Within::Readable(permissions) => {
            (search::readable_heads(permissions), limits::RESOLVE_ENTRIES_MAX)
        }
        Within::Everywhere => (None, limits::RESOLVE_ENTRIES_MAX),
    };
    let mut addresses = Vec::new();
    for (from, to) in ranges.unwrap_or_else(|| vec![keys::all_heads("", None)]) {
        WithDeleted(reader).scan(&from, &to, Order::Ascending, &mut |key, _| {
            addresses.push(keys::head_address(key)?);
            let is_full = addresses.len() > max;
            Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if addresses.len() > max {
            let reason = "is too old to be found among all namespaces; specify the namespace";
            return Err(Rejection::from(InvalidArgument::new("revision", reason)).into());
        }
    }
    Ok(addresses)
}
