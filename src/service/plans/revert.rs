//! Drafts the writes that undo a revision or return to an earlier point.

use std::collections::{BTreeMap, BTreeSet};

use llm_config_domain::effects::{self, Point, WithdrawalKind, Within, Written, find_withdrawal};
use llm_config_domain::restore::may_be_lost;
use llm_config_domain::rollouts::{rollout, subject};
use llm_config_domain::{Action, Address, Entry, Key, Namespace, Need, Permissions, limits, query};
use llm_config_replica::View;

use super::can_read;
use super::draft::{Draft, is_same};
use super::notices::NoticeKind::{Conflict, Skipped, Warning};
use super::notices::{Notice, Topic, attribution};
use super::requests::KeyFilter;
use super::undo::{Undo, is_same_rollout, missing_history};
use crate::error::{Result, ServiceError};

impl KeyFilter {
    /// Keeps the selected entries and their rollouts. Fails if a listed key isn't in `source`,
    /// because a typo in `exclude` would otherwise change that key.
    pub(super) fn apply<T>(
        &self,
        items: &mut Vec<T>,
        address: fn(&T) -> &Address,
        source: &str,
    ) -> Result<()> {
        let key =
            |item: &T| subject(address(item)).as_ref().unwrap_or(address(item)).key.to_string();
        let known: BTreeSet<_> = items.iter().map(key).collect();
        let [keys, exclude] = [&self.keys, &self.exclude].map(BTreeSet::from_iter);
        if let Some(unknown) = keys.union(&exclude).find(|name| !known.contains(name.as_str())) {
            let what = format!("key {} not found in {source}", Key::parse(unknown)?);
            return Err(ServiceError::NotFound { what, revision: None });
        }
        items.retain(|item| {
            let key = key(item);
            (keys.is_empty() || keys.contains(&key)) && !exclude.contains(&key)
        });
        Ok(())
    }
}

/// Returns the versions that a revision wrote, other than those of proposals.
pub(super) fn written_at(view: &View, revision: u64, within: Within<'_>) -> Result<Written> {
    let Some(mut written) = effects::written_at(view, revision, within)? else {
        let what = format!("revision {revision} not found");
        return Err(ServiceError::NotFound { what, revision: None });
    };
    let is_within = |address: &Address| match within {
        Within::Namespace(namespace) => address.namespace == *namespace,
        Within::Readable(permissions) => can_read(permissions, address),
        Within::Everywhere => true,
    };
    let is_selected =
        |address: &Address| address.namespace.proposal_target().is_none() && is_within(address);
    written.versions.retain(|entry| is_selected(&entry.address));
    written.missing.retain(is_selected);
    Ok(written)
}

/// Returns a warning if a plan may leave out some of a revision's changes.
pub(super) fn missing_notice(revision: u64, missing: &[Address]) -> Option<Notice> {
    let Address { namespace, environment, .. } = missing.first()?;
    let message = format!(
        "revision {revision} may have changed more entries in {namespace} in {environment}, whose history doesn't reach back that far"
    );
    Some(Warning.overall(message).about(Topic::Incomplete).describing(*environment))
}

/// An empty `namespace` selects all namespaces.
pub(super) fn revision(
    view: &View,
    permissions: &Permissions,
    revision: u64,
    namespace: &str,
    filter: &KeyFilter,
) -> Result<Draft> {
    let selected = if namespace.is_empty() { None } else { Some(Namespace::parse(namespace)?) };
    let within = selected.as_ref().map_or(Within::Everywhere, Within::Namespace);
    let Written { versions: mut written, missing } = written_at(view, revision, within)?;
    let mut addresses = written.iter().map(|entry| &entry.address).chain(&missing);
    if !addresses.all(|address| can_read(permissions, address)) {
        let reason =
            format!("revision {revision} changed entries that you are not allowed to read");
        return Err(ServiceError::PermissionDenied { reason, action: Some(Action::Read) });
    }
    if written.is_empty() && !missing.is_empty() {
        return Err(missing_history(&format!("the entries that revision {revision} changed")));
    }
    if written.is_empty() {
        let scope = if namespace.is_empty() { "" } else { " in this namespace" };
        let reason = format!("{revision} changed no values{scope}, so there is nothing to revert");
        return Err(ServiceError::invalid("revision", reason));
    }
    filter.apply(&mut written, |entry| &entry.address, &format!("revision {revision}"))?;
    let comment = format!("revert revision {revision}");
    let mut undo = Undo::new(view, permissions, Point::Revision(revision - 1), comment);
    // In this order, an environment follows those that it inherits from.
    let last: BTreeMap<_, _> = written.iter().map(|entry| (&entry.address, &**entry)).collect();
    for version in last.into_values() {
        undo_version(view, &mut undo, version)?;
    }
    let mut draft = undo.finish()?;
    if filter.keys.is_empty() {
        draft.notices.extend(missing_notice(revision, &missing));
    }
    Ok(draft)
}

/// Undoes one of the versions that a revision wrote.
fn undo_version(view: &View, undo: &mut Undo<'_>, version: &Entry) -> Result<()> {
    let address = &version.address;
    let old = undo.then.stored(address)?;
    let new = Some(version).filter(|new| !new.deleted());
    let current = undo.now.stored(address)?;
    if let Some(stable) = subject(address)
        && old.as_deref().into_iter().chain(new).any(|entry| rollout(entry).is_some())
    {
        match old {
            None if is_same_rollout(new, current.as_deref()) => undo.abort(address),
            None => undo.draft.note(Skipped, &stable, "the rollout has already ended"),
            Some(old) => skip_rollout(undo, &stable, &old, current.as_deref()),
        }
        return Ok(());
    }
    if is_same(old.as_deref(), new) {
        return Ok(());
    }
    undo.serve_again(address)?;
    if undo.writes(address)
        && !is_same(new, current.as_deref())
        && let Some(later) = effects::version_at(view, address, Point::NOW)?
    {
        let Entry { updated_by, revision, .. } = later;
        let message = format!("also undoes a later edit by {updated_by} (revision {revision})");
        undo.draft.note(Conflict, address, message);
    }
    Ok(())
}

/// Returns whether a restore jumped over this revision.
fn is_lost(view: &View, revision: u64) -> Result<bool> {
    let meta = query::meta(view)?;
    let is_logged = revision >= meta.oldest_revision;
    Ok(meta.has_jumped_over(revision) || is_logged && may_be_lost(view, &meta, revision)?)
}

/// `scope` is any address in the namespace and environment. Without `restore_rotated`, a secret that
/// was rotated since the point stays as it is, unless the user listed its key.
pub(super) fn to(
    view: &View,
    permissions: &Permissions,
    scope: &Address,
    point: Point,
    filter: &KeyFilter,
    restore_rotated: bool,
    now_ms: u64,
) -> Result<Draft> {
    let Address { namespace, environment, .. } = scope;
    let name = match point {
        Point::Revision(at) if is_lost(view, at)? => {
            let what = format!("revision {at} is not in the backup that was restored");
            return Err(ServiceError::NotFound { what, revision: None });
        }
        Point::Revision(at) if at <= query::revision(view)? => format!("revision {at}"),
        Point::Time(at) if at <= now_ms + limits::TIME_STEP_BACK_MS => {
            crate::error::format_timestamp(at)
        }
        _ => return Err(ServiceError::invalid("point", "is in the future")),
    };
    // A purged entry leaves no trace of its key, so only listed keys can be checked one by one.
    if filter.keys.is_empty() && effects::has_purged_since(view, namespace, *environment, point)? {
        return Err(missing_history(&format!("the deleted entries of {namespace}")));
    }
    for key in &filter.keys {
        let address = Address { key: Key::parse(key)?, ..scope.clone() };
        if effects::may_be_purged(view, &address, point)? {
            return Err(missing_history(address.key.as_str()));
        }
    }
    let keys = effects::keys(view, namespace, *environment, "")?;
    if keys.is_empty() {
        let what = format!("{namespace} has no entries or history in {environment}");
        return Err(ServiceError::NotFound { what, revision: None });
    }
    let mut addresses =
        Vec::from_iter(keys.into_iter().map(|key| Address { key, ..scope.clone() }));
    filter.apply(&mut addresses, |address| address, &format!("{namespace} in {environment}"))?;
    let mut undo = Undo::new(view, permissions, point, format!("revert to {name}"));
    // Emptying an environment is more likely a mistyped point, unless the user listed the keys.
    let mut was_empty = filter.keys.is_empty();
    let mut kept_secrets = Vec::new();
    for address in addresses {
        let old = undo.then.served(&address)?.entry;
        was_empty &= old.is_none();
        let mut kept_secret = None;
        // A user who returns to a point rarely knows which keys were rotated since.
        if let Some(old) = old.filter(|old| old.is_secret())
            && filter.keys.is_empty()
        {
            undo.choose(&address);
            if !restore_rotated {
                kept_secret = rotation_notice(view, permissions, &undo, &address, &old)?;
            }
        }
        return_to_point(&mut undo, &address, kept_secret.is_some())?;
        kept_secrets.extend(kept_secret);
    }
    if was_empty && !undo.draft.txn.success.is_empty() {
        let message = format!("{environment} was empty at {name}, so entries are deleted");
        undo.draft.notices.push(Conflict.overall(message));
    }
    // These notices must not fail a revert that has nothing else to do, such as a repeated one.
    let mut draft = undo.finish()?;
    draft.notices.extend(kept_secrets);
    Ok(draft)
}

/// Returns a notice if `address` serves a secret that has replaced `old`. An import by a caller
/// without `reveal` replaces every secret, and no one can tell that from the revocation of a key.
fn rotation_notice(
    view: &View,
    permissions: &Permissions,
    undo: &Undo<'_>,
    address: &Address,
    old: &Entry,
) -> Result<Option<Notice>> {
    // Skipping a deleted secret would leave applications without a key.
    let is_served = undo.now.served(address)?.entry.is_some_and(|entry| entry.is_secret());
    if !is_served || old.is_erased {
        return Ok(None);
    }
    let is_old = |entry: Option<&Entry>| entry.is_some_and(|entry| entry.value == old.value);
    let withdrawal = find_withdrawal(view, address, Point::NOW, is_old)?;
    let Some(rotation) = withdrawal.filter(|found| found.kind == WithdrawalKind::Rotation) else {
        return Ok(None);
    };
    let notice = |details: &str| {
        let message = format!(
            "keeps its current secret, because the earlier one may have been revoked{details}; to restore it, run `{}`",
            undo.command(address)
        );
        Skipped.at(address, message).about(Topic::Withdrawn)
    };
    let by = &rotation.by;
    if !can_read(permissions, &by.address) {
        return Ok(Some(notice("")));
    }
    let details = format!(": it was first written again {}", attribution(by));
    Ok(Some(notice(&details).describing(by.address.environment)))
}

/// Restores one key's value, unless `keeps_value` is set, and aborts the environment's rollout if it
/// started after the point.
fn return_to_point(undo: &mut Undo<'_>, address: &Address, keeps_value: bool) -> Result<()> {
    let then = undo.then.served(address)?;
    let now = undo.now.served(address)?;
    if then == now {
        return Ok(());
    }
    let reads = [&then.entry, &then.rollout, &now.entry, &now.rollout].into_iter().flatten();
    undo.draft.reads.extend(reads.map(|entry| Need::at(Action::Read, &entry.address)));
    if !keeps_value {
        undo.serve_again(address)?;
    }

    let current = now.rollout.as_deref();
    if let Some(started) = current
        && started.address.environment == address.environment
        && !is_same_rollout(then.rollout.as_deref(), current)
    {
        undo.abort(&started.address);
    }
    if let Some(old) = &then.rollout
        && current.is_none_or(|current| current.value != old.value)
    {
        skip_rollout(undo, address, old, current);
    }
    Ok(())
}

fn skip_rollout(undo: &mut Undo<'_>, stable: &Address, old: &Entry, current: Option<&Entry>) {
    let message = if is_same_rollout(Some(old), current) {
        "the steps of a rollout can't be reverted; use `rollout abort` to end it"
    } else {
        "a rollout that has ended is not restarted; use `rollout start`"
    };
    undo.draft.note(Skipped, stable, message);
}
