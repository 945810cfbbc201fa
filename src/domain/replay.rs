//! The rules that only apply to log entries from before [`crate::BASE_FORMAT`], and the steps that
//! activate it.
//!
//! A node replays such entries after a crash, as a lagging follower, or as a new member, and must
//! reach the same state as the release that wrote them. Never change their results.
//!
//! Before format 9, a version was removed as soon as it was in neither the history nor the change log,
//! and a deleted entry was purged with its row. Before format 3, the tombstone itself was never purged.

use crate::access::Token;
use crate::bans;
use crate::change_log::remove_version;
use crate::deleted::Deletions;
use crate::identity::write::{index_subject_token, remove_token};
use crate::key_ring;
use crate::keys;
use crate::limits;
use crate::meta::Meta;
use crate::names::Address;
use crate::overlay::Overlay;
use crate::policy;
use crate::record::{Head, Record as _, Version};
use crate::store::{Reader, StoreError};

/// The maximum number of schemas before format 6.
pub(crate) const SCHEMA_LIMIT: u64 = 10_000;
/// The maximum number of tokens before format 6.
pub(crate) const TOKEN_LIMIT: u64 = 10_000;
/// The maximum number of custom roles before format 6.
pub(crate) const ROLE_LIMIT: u64 = 1_000;

/// Removes the version that dropped out of history when `head` was written, unless the log still
/// references it.
pub(crate) fn trim_history<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    address: &Address,
    head: &Head,
) -> Result<(), StoreError> {
    let dropped = head.numbering().before(head.latest_version, meta.history_limit);
    // If the log has never been compacted, it references every version.
    if dropped == 0 || meta.oldest_revision == 1 {
        return Ok(());
    }
    let key = keys::version(address, dropped);
    if let Some(bytes) = store.get(&key)? {
        let record = Version::from_bytes(bytes)?;
        if record.revision < meta.oldest_revision {
            if let Some(key_version) = record.key_version() {
                key_ring::unlink(store, address, key_version, dropped);
            }
            store.delete(key);
        }
    }
    Ok(())
}

/// Removes up to `budget` versions that precede a tombstone, oldest first, and returns whether all
/// of them are gone. The log no longer references these versions. The tombstone is kept because it
/// records who deleted the entry and is needed to replay the delete.
pub(crate) fn purge_history<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &Meta,
    address: &Address,
    head: Head,
    budget: &mut usize,
) -> Result<bool, StoreError> {
    let (mut version, numbering) = (head.oldest_shown(meta.history_limit), head.numbering());
    while version < head.latest_version && *budget > 0 {
        remove_version(store, address, version, head.had_secrets)?;
        version = numbering.version(numbering.position(version) + 1);
        *budget -= 1;
    }
    let is_complete = version == head.latest_version;
    if head.oldest_version != version {
        store.put(keys::head(address), Head { oldest_version: version, ..head }.to_bytes());
    }
    Ok(is_complete)
}

/// Removes a deleted entry's tombstone and head. Only the highest purged version in the namespace
/// and environment is retained.
pub(crate) fn purge_key<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    address: &Address,
    version: u64,
) -> Result<(), StoreError> {
    store.delete(keys::version(address, version));
    store.delete(keys::head(address));
    if version > Deletions::load(store, address)?.purged_version {
        Deletions::with_purged_version(version).store(store, address);
    }
    Ok(())
}

/// Evicts expired tokens from a full table, as formats before 6 did.
pub(crate) fn evict_expired_tokens<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let now_ms = meta.last_time_ms;
    let candidates = policy::tokens(store)?.into_iter().filter(|token| token.is_expired(now_ms));
    let evictions: Vec<Token> = candidates.take(limits::EVICTIONS_PER_COMMAND_MAX).collect();
    for token in evictions {
        remove_token(store, &token);
        meta.tokens = meta.tokens.saturating_sub(1);
    }
    Ok(())
}

/// Indexes the subject tokens that were stored before format 6.
pub(crate) fn index_subject_tokens<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
) -> Result<(), StoreError> {
    policy::tokens(store)?.iter().for_each(|token| index_subject_token(store, token));
    Ok(())
}

/// Indexes the bans that were stored before format 6.
pub(crate) fn index_bans<R: Reader + ?Sized>(store: &mut Overlay<'_, R>) -> Result<(), StoreError> {
    bans::all(store)?.iter().for_each(|ban| bans::index(store, ban));
    Ok(())
}
