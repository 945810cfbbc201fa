//! Finds the versions from before an entry became a secret. They may contain that secret, even if
//! the entry is plaintext again.

use std::collections::BTreeMap;

use llm_config_domain::effects::Effect;
use llm_config_domain::{Address, Entry, query};
use llm_config_replica::View;

use crate::error::Result;

pub(super) struct PastSecrets<'a> {
    view: &'a View,
    /// Each entry's newest secret version, which can take a scan of its history to find.
    last_versions: BTreeMap<Address, Option<u64>>,
}

impl<'a> PastSecrets<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        Self { view, last_versions: BTreeMap::new() }
    }

    /// Returns whether this version or a later one is a secret.
    pub(super) fn covers(&mut self, entry: &Entry) -> Result<bool> {
        if !self.last_versions.contains_key(&entry.address) {
            let last = query::last_secret_version(self.view, &entry.address)?;
            self.last_versions.insert(entry.address.clone(), last);
        }
        Ok(self.last_versions[&entry.address].is_some_and(|last| entry.version <= last))
    }

    /// Marks the effect as secret if either of its values may contain one.
    pub(super) fn mark(&mut self, effect: &mut Effect) -> Result<()> {
        for entry in effect.before.entry.iter().chain(&effect.after.entry) {
            effect.is_secret = effect.is_secret || self.covers(entry)?;
        }
        Ok(())
    }
}
