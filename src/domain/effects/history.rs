//! Reads earlier states from the histories of entries, which outlive the change log.

use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use crate::change_log;
use crate::deleted::{Deletions, Moment};
use crate::entry::Entry;
use crate::feature::Feature;
use crate::limits;
use crate::names::{Address, Environment, Key, Namespace};
use crate::outcome::Rejection;
use crate::query::{self, QueryError, QueryResult};
use crate::store::{self, Reader};

/// A point in the store's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// Right after this revision.
    Revision(u64),
    /// At this time, in milliseconds since the Unix epoch.
    Time(u64),
}

impl Point {
    /// The latest state.
    pub const NOW: Self = Self::Revision(u64::MAX);

    /// Returns whether `entry` had been written at this point.
    pub fn includes(self, entry: &Entry) -> bool {
        self.includes_moment(Moment::of(entry))
    }

    fn includes_moment(self, moment: Moment) -> bool {
        match self {
            Self::Revision(revision) => moment.revision <= revision,
            Self::Time(time_ms) => moment.time_ms <= time_ms,
        }
    }
}

/// Returns the version that was the latest at `point`, which may be a tombstone. Fails with
/// `Compacted` if that version was removed. For purged entries, see [`has_purged_since`].
pub fn version_at<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    point: Point,
) -> QueryResult<Option<Entry>> {
    let Some(head) = query::head(reader, address)? else { return Ok(None) };
    let mut later = query::referenced_version(reader, address, head.latest_version)?;
    if point.includes(&later) {
        return Ok(Some(later));
    }
    // Versions are removed oldest first, so the binary search treats a missing version as earlier.
    let (mut low, mut found, numbering) = (0, None, head.numbering());
    while low + 1 < numbering.position(later.version) {
        let middle = numbering.position(later.version).midpoint(low);
        match query::stored_version(reader, address, numbering.version(middle))? {
            Some(entry) if !point.includes(&entry) => later = entry,
            entry => (low, found) = (middle, entry),
        }
    }
    let is_first = later.version == head.oldest_version.max(1)
        && !later.deleted()
        && later.created_at_ms == later.updated_at_ms;
    match found {
        None if !is_first => Err(Rejection::Compacted { oldest_revision: later.revision }.into()),
        found => Ok(found),
    }
}

/// Returns the version before `entry`, which may be a tombstone, if it is still stored.
pub(super) fn previous_version<R: Reader + ?Sized>(
    reader: &R,
    entry: &Entry,
) -> QueryResult<Option<Entry>> {
    let version = query::numbering(reader, &entry.address)?.before(entry.version, 1);
    Ok(query::stored_version(reader, &entry.address, version)?)
}

/// Returns `entry` and the versions before it, newest first, up to the history limit.
pub fn recent_versions<'r, R: Reader + ?Sized>(
    reader: &'r R,
    entry: &'r Entry,
) -> QueryResult<impl Iterator<Item = QueryResult<Entry>> + 'r> {
    let limit = usize::try_from(query::meta(reader)?.history_limit).unwrap_or(usize::MAX);
    let numbers = query::numbering(reader, &entry.address)?.down_from(entry.version).take(limit);
    let versions = numbers
        .map_while(move |number| query::stored_version(reader, &entry.address, number).transpose());
    Ok(versions.map(|version| Ok(version?)))
}

/// Returns whether an entry that `environment` served at or after `point` may have been deleted and
/// purged, which leaves no trace of its key.
pub fn has_purged_since<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
    point: Point,
) -> QueryResult<bool> {
    for scope in namespace.any_key(environment).lookup_order() {
        if is_purged_after(reader, &scope, point)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether an entry in the namespace and environment of `scope` was deleted after `point`, and
/// then purged.
pub(super) fn is_purged_after<R: Reader + ?Sized>(
    reader: &R,
    scope: &Address,
    point: Point,
) -> QueryResult<bool> {
    let deletions = Deletions::load(reader, scope)?;
    if deletions.purged_version == 0 {
        return Ok(false);
    }
    let mut last_purged = deletions.last_purged;
    // The earlier formats didn't record when the entry was deleted, only that it left the change log.
    if last_purged.is_none() {
        let meta = query::meta(reader)?;
        last_purged = if meta.supports(Feature::DeletedHistory) {
            meta.history.evicted_before_upgrade
        } else {
            Some(change_log::last_evicted(reader, &meta)?)
        };
    }
    Ok(last_purged.is_some_and(|moment| !point.includes_moment(moment)))
}

/// Returns whether the stable value that `address` served at `point` may have been purged.
pub fn may_be_purged<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    point: Point,
) -> QueryResult<bool> {
    for source in address.lookup_order() {
        match version_at(reader, &source, point) {
            Ok(Some(entry)) if entry.deleted() => {}
            Ok(None) if is_purged_after(reader, &source, point)? => return Ok(true),
            Ok(None) => {}
            Ok(Some(_)) | Err(QueryError::Rejected(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Returns the keys with this prefix that `environment` has or inherits, including deleted ones.
pub fn keys<R: Reader + ?Sized>(
    reader: &R,
    namespace: &Namespace,
    environment: Environment,
    prefix: &str,
) -> QueryResult<BTreeSet<Key>> {
    let mut found = BTreeSet::new();
    let mut deleted = Vec::new();
    let max = limits::RESOLVE_ENTRIES_MAX;
    let read = |key: &[u8], _| crate::keys::head_key(namespace, key);
    for environment in environment.lookup_order() {
        let (from, to) = crate::keys::head_range(namespace, environment, prefix, None);
        let range = (crate::keys::in_deleted_heads(&from), crate::keys::in_deleted_heads(&to));
        // These have a limit of their own, and must not make a large namespace too large.
        deleted.extend(store::first(reader, range, max, read)?);
        found.extend(store::first(reader, (from, to), max + 1, read)?);
        if found.len() > max {
            let what = "number of compared keys".into();
            let size = found.len() as u64;
            return Err(Rejection::TooLarge { what, size, limit: max as u64 }.into());
        }
    }
    found.extend(deleted);
    Ok(found)
}

/// Visits the revisions that wrote to an environment or to those it inherits from, newest first.
#[derive(Debug)]
pub struct RevisionWalk<'r, R: ?Sized> {
    reader: &'r R,
    /// The revision, address and version number of each entry's next version.
    next: BinaryHeap<(u64, Address, u64)>,
}

impl<'r, R: Reader + ?Sized> RevisionWalk<'r, R> {
    /// Starts at `point`.
    pub fn new(
        reader: &'r R,
        namespace: &Namespace,
        environment: Environment,
        point: Point,
    ) -> QueryResult<Self> {
        let mut walk = Self { reader, next: BinaryHeap::new() };
        for key in keys(reader, namespace, environment, "")? {
            for address in
                (Address { namespace: namespace.clone(), key, environment }).lookup_order()
            {
                match version_at(reader, &address, point) {
                    Err(QueryError::Rejected(_)) => {}
                    entry => walk.push(entry?),
                }
            }
        }
        Ok(walk)
    }

    fn push(&mut self, entry: Option<Entry>) {
        self.next.extend(entry.map(|entry| (entry.revision, entry.address, entry.version)));
    }

    /// Returns the versions that the next revision wrote, or an empty list at the end.
    pub fn next_revision(&mut self) -> QueryResult<Vec<Arc<Entry>>> {
        let (revision, mut versions) = (self.next.peek().map(|next| next.0), Vec::new());
        while self.next.peek().map(|next| next.0) == revision
            && let Some((_, address, version)) = self.next.pop()
        {
            let entry = query::referenced_version(self.reader, &address, version)?;
            self.push(previous_version(self.reader, &entry)?);
            versions.push(Arc::new(entry));
        }
        versions.reverse();
        Ok(versions)
    }
}
