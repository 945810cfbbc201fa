//! Finds entries and recent changes over all namespaces that a caller may read. There is no index: each call reads a
//! bounded part of the state.

use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;

use crate::access::{Action, Rights};
use crate::entry::Entry;
use crate::keys;
use crate::names::{Address, Environment};
use crate::query::{QueryResult, referenced_version};
use crate::record::{ChangeRecord, Head, Record};
use crate::store::{Order, Reader};

/// Records and bytes that one call reads.
const RECORDS_MAX: usize = 50_000;
const READ_BYTES_MAX: usize = 64 << 20;
/// Bytes after which a result takes no further entry.
const FOUND_BYTES_MAX: usize = 8 << 20;

/// Where to search.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// Only namespaces that start with this.
    pub namespace_prefix: String,
    /// Only this environment.
    pub environment: Option<Environment>,
    /// Only keys that start with this.
    pub key_prefix: String,
    /// Only the namespaces in which changes wait.
    pub changes: bool,
    /// The deletions of deleted entries, in place of the entries that exist.
    pub deleted: bool,
    /// The `next` of the call before.
    pub after: Option<Address>,
    /// Entries in the result.
    pub limit: usize,
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct Found {
    /// By namespace, environment and key.
    pub entries: Vec<Entry>,
    /// Whether a part of the state is left to search.
    pub more: bool,
    /// The last address that was searched. The caller may read it.
    pub next: Option<Address>,
}

/// The entries that `matches` accepts.
pub fn entries<R: Reader + ?Sized>(
    reader: &R,
    rights: &Rights,
    search: &Search,
    matches: impl Fn(&Entry) -> bool,
) -> QueryResult<Found> {
    let (from, to) = keys::all_heads(&search.namespace_prefix, search.after.as_ref());
    let (mut found, mut resume) = (Found::default(), Some(from));
    let (mut records, mut read_bytes, mut found_bytes) = (0, 0, 0);
    while let Some(from) = resume.take().filter(|from| *from < to) {
        reader.scan(&from, &to, Order::Ascending, &mut |key, value| {
            records += 1;
            found.more = records > RECORDS_MAX || read_bytes > READ_BYTES_MAX;
            if found.more {
                return Ok(Break(()));
            }
            let address = keys::head_address(key)?;
            let Address { namespace, environment, .. } = &address;
            let is_wanted = rights.allow(Action::Read, namespace, *environment)
                && (!search.changes || namespace.changed().is_some())
                && search.environment.is_none_or(|wanted| wanted == *environment);
            if !is_wanted || !address.key.as_str().starts_with(&search.key_prefix) {
                // Jumps to the prefix, or to the next environment.
                let range = |prefix| keys::head_range(namespace, *environment, prefix, None);
                let first = range(&search.key_prefix).0;
                resume = Some(if is_wanted && *key < *first { first } else { range("").1 });
                found.next = is_wanted.then_some(address).or(found.next.take());
                return Ok(Break(()));
            }
            let head = Head::from_bytes(Bytes::copy_from_slice(value))?;
            if head.live != search.deleted {
                let entry = referenced_version(reader, &address, head.latest_version)?;
                read_bytes += entry.size();
                if matches(&entry) {
                    found.more =
                        found.entries.len() >= search.limit || found_bytes > FOUND_BYTES_MAX;
                    if found.more {
                        return Ok(Break(()));
                    }
                    found_bytes += entry.size();
                    found.entries.push(entry);
                }
            }
            found.next = Some(address);
            Ok(Continue(()))
        })?;
    }
    Ok(found)
}

/// The newest revisions: of each its last change, and the number of its other changes.
pub fn recent<R: Reader + ?Sized>(
    reader: &R,
    rights: &Rights,
    limit: usize,
) -> QueryResult<Vec<(Entry, usize)>> {
    let (mut revisions, mut records) = (Vec::<(Entry, usize)>::new(), 0);
    reader.scan(
        &keys::change(0, 0),
        &keys::changes_end(),
        Order::Descending,
        &mut |key, value| {
            let record = ChangeRecord::from_bytes(Bytes::copy_from_slice(value))?;
            let (revision, version) = (keys::change_revision(key)?, record.version);
            let (address, is_full) = (record.address()?, revisions.len() >= limit);
            match revisions.last_mut() {
                _ if !rights.allow(Action::Read, &address.namespace, address.environment) => {}
                // The entries of an approved change say more than its deletion.
                Some((last, 0))
                    if last.revision == revision
                        && last.address.namespace.changed().as_ref()
                            == Some(&address.namespace) =>
                {
                    *last = referenced_version(reader, &address, version)?;
                }
                Some((last, others)) if last.revision == revision => *others += 1,
                _ if is_full => return Ok(Break(())),
                _ => revisions.push((referenced_version(reader, &address, version)?, 0)),
            }
            records += 1;
            Ok(if records < RECORDS_MAX { Continue(()) } else { Break(()) })
        },
    )?;
    Ok(revisions)
}
