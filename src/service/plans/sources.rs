//! Infers where a promoted value came from. A version records that it was promoted, but not its source.

use llm_config_domain::effects::{Effect, Point, recent_versions, version_at};
use llm_config_domain::{Address, Entry, Permissions, QueryError, ValueOrigin, environments};
use llm_config_replica::View;
use llm_config_values::json::same_text;

use super::can_read;
use super::draft::plaintext;
use super::past_secrets::PastSecrets;
use super::requests::ValueSource;
use crate::error::Result;

/// The number of versions that are compared in each environment.
const VERSIONS_SEARCHED: usize = 10;

pub(super) struct SourceSearch<'a, 'view> {
    view: &'a View,
    permissions: &'a Permissions,
    secrets: &'a mut PastSecrets<'view>,
    /// The total size of the versions that were compared.
    pub(super) bytes_read: usize,
}

impl<'a, 'view> SourceSearch<'a, 'view> {
    pub(super) fn new(
        view: &'a View,
        permissions: &'a Permissions,
        secrets: &'a mut PastSecrets<'view>,
    ) -> Self {
        Self { view, permissions, secrets, bytes_read: 0 }
    }

    /// If `revision` promoted the effect's new value, returns the newest earlier version with that
    /// value in another environment that the caller can read.
    pub(super) fn find(&mut self, effect: &Effect, revision: u64) -> Result<Option<ValueSource>> {
        let Some(entry) = effect.after.entry.as_deref() else { return Ok(None) };
        let is_promoted = entry.revision == revision && entry.origin == ValueOrigin::Promotion;
        if !is_promoted || effect.is_secret || entry.is_erased {
            return Ok(None);
        }
        let mut matches = Vec::new();
        for environment in environments::all(self.view)? {
            let address = entry.address.in_environment(environment);
            if address != entry.address && can_read(self.permissions, &address) {
                matches.extend(self.equal_versions(&address, entry)?);
            }
        }
        // Prefer an edit, because a promotion or an undo only copies what someone else wrote.
        let source =
            matches.iter().max_by_key(|found| (found.origin == ValueOrigin::Edit, found.revision));
        Ok(source.map(|source| ValueSource {
            address: source.address.clone(),
            version: source.version,
            author: source.author().to_owned(),
        }))
    }

    /// Returns the versions at `address` that had the value before `promoted`, stopping at an edit.
    fn equal_versions(&mut self, address: &Address, promoted: &Entry) -> Result<Vec<Entry>> {
        let before = Point::Revision(promoted.revision.saturating_sub(1));
        let newest = match version_at(self.view, address, before) {
            // The history of that time was compacted.
            Err(QueryError::Rejected(_)) => None,
            result => result?,
        };
        let (Some(newest), Some(value)) = (newest, plaintext(promoted)) else {
            return Ok(Vec::new());
        };
        let mut matches = Vec::new();
        for entry in recent_versions(self.view, &newest)?.take(VERSIONS_SEARCHED) {
            let entry = entry?;
            self.bytes_read += entry.size();
            if self.secrets.covers(&entry)? {
                break;
            }
            if !entry.is_erased && plaintext(&entry).is_some_and(|json| same_text(json, value)) {
                let is_edit = entry.origin == ValueOrigin::Edit;
                matches.push(entry);
                if is_edit {
                    break;
                }
            }
        }
        Ok(matches)
    }
}
