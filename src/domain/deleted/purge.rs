//! Purges deleted entries on request.
//!
//! A request only records the revision before which deletions are unwanted, for one scope or for all.
//! A cursor then passes over the scopes, a bounded number per command. The cursor is replicated, so
//! the next leader finishes an interrupted purge.

use std::collections::BTreeSet;

use super::{Deletions, oldest, purge_oldest};
use crate::keys;
use crate::meta::Meta;
use crate::names::{Environment, Namespace};
use crate::overlay::Overlay;
use crate::record::Record as _;
use crate::store::{self, Reader, StoreError};

/// The work that one command does for a purge.
const SCOPES_PER_COMMAND: usize = 4_096;
const VERSIONS_PER_COMMAND: usize = 8_192;
const NAMESPACES_AUDITED: usize = 10;

/// Frees space without an operator. Unlike [`crate::Compact`], it only purges the listed scopes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discard {
    /// The oldest revision to keep in the change log.
    pub revision: u64,
    /// The deleted entries to purge. Deletions that are still in the change log are purged when they
    /// leave it.
    pub purges: Vec<Purge>,
}

/// Selects the oldest deleted entries of one namespace and environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purge {
    /// The namespace.
    pub namespace: Namespace,
    /// The environment.
    pub environment: Environment,
    /// The entries that were deleted before this revision are purged.
    pub before: u64,
}

impl Discard {
    /// Divides the purges among commands that stay within the size limit.
    pub fn into_commands(self) -> Vec<Self> {
        if self.purges.is_empty() {
            return vec![self];
        }
        let parts = self.purges.chunks(SCOPES_PER_COMMAND);
        parts.map(|purges| Self { revision: self.revision, purges: purges.to_vec() }).collect()
    }

    pub(crate) fn request_purges<R: Reader + ?Sized>(
        &self,
        store: &mut Overlay<'_, R>,
        meta: &mut Meta,
    ) -> Result<(), StoreError> {
        for Purge { namespace, environment, before } in &self.purges {
            let scope = namespace.any_key(*environment);
            let mut deletions = Deletions::load(&*store, &scope)?;
            // A later deletion must not be purged by this request.
            deletions.purge_before = deletions.purge_before.max((*before).min(meta.revision + 1));
            deletions.store(store, &scope);
            let key = keys::deletions(&scope);
            if meta.history.purge_cursor.as_ref().is_none_or(|cursor| key < *cursor) {
                meta.history.purge_cursor = Some(key);
            }
        }
        Ok(())
    }

    /// Says whose history is purged. The text is stored in the audit log.
    pub(crate) fn audit_comment(&self) -> String {
        let owner = |purge: &Purge| purge.namespace.owner().to_string();
        let namespaces = Vec::from_iter(BTreeSet::from_iter(self.purges.iter().map(owner)));
        let (listed, others) = namespaces.split_at(namespaces.len().min(NAMESPACES_AUDITED));
        let comment = format!("purged the oldest deleted entries of {}", listed.join(", "));
        match (listed.len(), others.len()) {
            (0, _) => String::new(),
            (_, 0) => comment,
            (_, count) => format!("{comment} and {count} more"),
        }
    }
}

/// Requests a purge of every entry that was deleted before `revision`.
pub(crate) fn purge_everywhere(meta: &mut Meta, revision: u64) {
    if revision > meta.history.purge_before {
        meta.history.purge_before = revision;
        meta.history.purge_cursor = Some(keys::all(keys::DELETIONS).0);
    }
}

/// Advances the cursor, if a purge is in progress.
pub(crate) fn continue_purge<R: Reader + ?Sized>(
    store: &mut Overlay<'_, R>,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let Some(cursor) = meta.history.purge_cursor.take() else { return Ok(()) };
    let range = (cursor, keys::all(keys::DELETIONS).1);
    let mut scopes = store::first(&*store, range, SCOPES_PER_COMMAND + 1, |key, value| {
        Ok((keys::deletions_scope(key)?, Deletions::from_bytes(value)?))
    })?;
    if scopes.len() > SCOPES_PER_COMMAND {
        meta.history.purge_cursor = scopes.pop().map(|(next, _)| keys::deletions(&next));
    }

    let mut budget = VERSIONS_PER_COMMAND;
    for (scope, mut deletions) in scopes {
        let before = deletions.unwanted_before(meta);
        if deletions.entries == 0 || before == 0 {
            continue;
        }
        while let Some((position, queued)) = oldest(&*store, &scope, &deletions)?
            && queued.deleted_at.revision < before
        {
            if budget == 0 {
                meta.history.purge_cursor = Some(keys::deletions(&scope));
                return Ok(());
            }
            purge_oldest(store, meta, &mut deletions, &scope, (position, queued), &mut budget)?;
            deletions.store(store, &scope);
        }
    }
    Ok(())
}
