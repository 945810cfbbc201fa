//! Drafts the writes that restore a version of one entry, or undo its latest change.

use llm_config_domain::effects::{Point, version_at};
use llm_config_domain::query::QueryError;
use llm_config_domain::{Address, Entry, Permissions, Rejection, query};
use llm_config_replica::View;
use llm_config_values::shell_quoted;
use tokio::task::block_in_place;

use super::draft::Draft;
use super::repeats::{LOOKBACK_VERSIONS, Repeats, is_repeat};
use super::undo::{Undo, exposes_secret};
use crate::Service;
use crate::error::{Result, ServiceError};
use crate::request::query_error;

impl Service {
    /// Returns the number of the version that a rollback returns to by default, which may be a
    /// deletion, or 0 if there is none. `latest` is the entry's latest version.
    pub fn default_rollback_version(&self, latest: &Entry) -> Result<u64> {
        let repeats = block_in_place(|| Repeats::find(&self.replica().view(), latest))?;
        self.previous_version(repeats.undone())
    }
}

pub(super) fn draft(
    view: &View,
    permissions: &Permissions,
    address: &Address,
    version: Option<u64>,
    expected_version: Option<u64>,
) -> Result<Draft> {
    let named = version.map(|version| retained_version(view, address, version)).transpose()?;
    let current = query::current_version(view, address)?;
    if expected_version.is_some_and(|expected| expected != current) {
        return Err(ServiceError::conflict(current).expecting(expected_version));
    }
    match named {
        // The `Rollback` call has no `force` field.
        Some(old) => Ok(Draft { allows_conflicts: false, ..restore(view, permissions, old)? }),
        None => undo_latest(view, permissions, address),
    }
}

fn retained_version(view: &View, address: &Address, version: u64) -> Result<Entry> {
    let revision = query::revision(view)?;
    let missing = || format!("cannot roll back: version {version} of {address} not found");
    query::get_version(view, address, version)
        .map_err(|error| query_error(error, revision, missing))
}

/// Writes a version again, even if the entry already has the same value.
fn restore(view: &View, permissions: &Permissions, old: Entry) -> Result<Draft> {
    let address = old.address.clone();
    let version = old.version;
    if old.deleted() {
        let reason = format!("cannot roll back to version {version} because it is a deletion");
        return Err(ServiceError::invalid("version", reason));
    }
    if exposes_secret(view, &address, &old)? {
        let reason = format!(
            "the entry is a secret, but version {version} is plaintext; set the value again instead of rolling back, \
             and pass secret=false if the entry should no longer be a secret"
        );
        return Err(ServiceError::invalid("version", reason));
    }
    let mut undo =
        Undo::new(view, permissions, Point::NOW, format!("rollback to version {version}"));
    undo.write(&address, Some(old.into()))?;
    Ok(Draft { restored_version: Some(version), ..undo.finish()? })
}

fn undo_latest(view: &View, permissions: &Permissions, address: &Address) -> Result<Draft> {
    let Some(latest) = version_at(view, address, Point::NOW)? else {
        let what = format!("entry {address} not found");
        return Err(ServiceError::NotFound { what, revision: None });
    };
    let repeats = Repeats::find(view, &latest)?;
    let mut draft = undo_change(view, permissions, &repeats)?;
    draft.notices.extend(repeats.notice(|version| command(address, version)));
    Ok(draft)
}

fn undo_change(view: &View, permissions: &Permissions, repeats: &Repeats) -> Result<Draft> {
    let change = repeats.undone();
    let address = &change.address;
    let before = Point::Revision(change.revision - 1);
    let mut undo = Undo::new(view, permissions, before, "rollback of the new entry".into());
    let previous = undo.then.stored(address)?;
    let is_retained = match &previous {
        // The change log can keep a version that is no longer part of the history.
        Some(entry) => !matches!(
            query::get_version(view, address, entry.version),
            Err(QueryError::Rejected(Rejection::Compacted { .. }))
        ),
        None => undo.then.missing().is_empty(),
    };
    if !is_retained {
        let what =
            "the entry's previous version is no longer retained; use `set` to change its value";
        return Err(ServiceError::NotFound { what: what.into(), revision: None });
    }
    if repeats.are_retries() && previous.as_ref().is_some_and(|entry| is_repeat(entry, change)) {
        let reason = format!(
            "is required, because the last {LOOKBACK_VERSIONS} versions have the same value"
        );
        return Err(ServiceError::invalid("version", reason));
    }
    let Some(version) = previous.map(|entry| entry.version) else {
        undo.serve_again(address)?;
        undo.choose(address);
        return undo.finish();
    };
    let mut draft = restore(view, permissions, retained_version(view, address, version)?)?;
    draft.chosen.insert(address.key.clone(), command(address, version));
    Ok(draft)
}

/// Returns the command that restores a version on purpose.
fn command(Address { namespace, key, environment }: &Address, version: u64) -> String {
    let name = shell_quoted(key.as_str());
    format!("llm-config rollback {namespace} {name} {version} --env {environment}")
}
