//! Drafts the writes that restore a version, undo a revision or return to an earlier point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use llm_config_domain::effects::{self, Point, State};
use llm_config_domain::restore::may_be_lost;
use llm_config_domain::rollouts::{rollout, subject};
use llm_config_domain::{Action, Address, Entry, Key, Need, Permissions, limits, query};
use llm_config_replica::{View, wall_clock_ms};

use super::can_read;
use super::draft::{Draft, is_same};
use super::requests::KeyFilter;
use super::requests::NoticeKind::{Conflict, Skipped, Warning};
use super::warnings::describe;
use crate::error::{Result, ServiceError};
use crate::request::query_error;

struct Undo<'v> {
    view: &'v View,
    now: State<'v, View>,
    then: State<'v, View>,
    draft: Draft,
    /// The rollouts to abort.
    aborts: BTreeSet<Address>,
}

impl KeyFilter {
    /// Keeps the selected entries and their rollouts. Fails if a listed key isn't in `source`,
    /// because a typo in `exclude` would otherwise revert that key.
    fn apply<T>(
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

/// Restores one version of an entry, even if the entry already has the same value. Without a
/// version, deletes the entry.
pub(super) fn version(
    view: &View,
    permissions: &Permissions,
    address: &Address,
    version: Option<u64>,
    expected_version: Option<u64>,
) -> Result<Draft> {
    let (revision, current) = (query::revision(view)?, query::current_version(view, address)?);
    let old = version.map(|version| {
        let missing = || format!("cannot roll back: version {version} of {address} not found");
        query::get_version(view, address, version)
            .map_err(|error| query_error(error, revision, missing))
    });
    let old = old.transpose()?;
    if expected_version.is_some_and(|expected| expected != current) {
        return Err(ServiceError::conflict(current).expecting(expected_version));
    }
    let Some(old @ Entry { version, .. }) = old else {
        let mut undo = Undo::new(view, Point::NOW, "rollback of the new entry".into());
        undo.write(address, None)?;
        return undo.finish(permissions);
    };
    let mut undo = Undo::new(view, Point::NOW, format!("rollback to version {version}"));
    let reason = if old.deleted() {
        format!("cannot roll back to version {version} because it is a deletion")
    } else if undo.exposes_secret(address, Some(&old))? {
        format!(
            "the entry is a secret, but version {version} is plaintext; set the value again instead of rolling back, \
             and pass secret=false if the entry should no longer be a secret"
        )
    } else {
        undo.write(address, Some(&old))?;
        return undo.finish(permissions);
    };
    Err(ServiceError::invalid("version", reason))
}

/// Returns the versions that a revision wrote, other than those of proposals.
pub(super) fn written_at(view: &View, revision: u64) -> Result<Vec<Arc<Entry>>> {
    let found = query::changes(view, revision, 1)?.pop().filter(|found| found.revision == revision);
    let what = format!("revision {revision} not found");
    let changes = found.ok_or(ServiceError::NotFound { what, revision: None })?.changes;
    let entries = changes.into_iter().map(|change| change.entry);
    Ok(entries.filter(|entry| entry.address.namespace.proposal_target().is_none()).collect())
}

/// An empty `namespace` selects all namespaces.
pub(super) fn revision(
    view: &View,
    permissions: &Permissions,
    revision: u64,
    namespace: &str,
    filter: &KeyFilter,
) -> Result<Draft> {
    let mut written = written_at(view, revision)?;
    if !written.iter().all(|entry| can_read(permissions, &entry.address)) {
        let reason =
            format!("revision {revision} changed entries that you are not allowed to read");
        return Err(ServiceError::PermissionDenied { reason, action: Some(Action::Read) });
    }
    written.retain(|entry| namespace.is_empty() || entry.address.namespace.as_str() == namespace);
    if written.is_empty() {
        let scope = if namespace.is_empty() { "" } else { " in this namespace" };
        let reason = format!("{revision} changed no values{scope}, so there is nothing to revert");
        return Err(ServiceError::invalid("revision", reason));
    }
    filter.apply(&mut written, |entry| &entry.address, &format!("revision {revision}"))?;
    let mut undo =
        Undo::new(view, Point::Revision(revision - 1), format!("revert revision {revision}"));
    let last: BTreeMap<_, _> = written.iter().map(|entry| (&entry.address, &**entry)).collect();
    for (address, new) in last {
        let (old, current) = (undo.then.stored(address)?, undo.now.stored(address)?);
        let (old, current) = (old.as_deref(), current.as_deref());
        let new = Some(new).filter(|new| !new.deleted());
        if let Some(stable) = subject(address)
            && old.into_iter().chain(new).any(|entry| rollout(entry).is_some())
        {
            match old {
                None if is_same_rollout(new, current) => undo.aborts.extend([address.clone()]),
                None => undo.draft.note(Skipped, &stable, "the rollout has already ended"),
                Some(old) => undo.skip_rollout(&stable, old, current),
            }
        } else if !is_same(old, new)
            && undo.restore(address, old)?
            && !is_same(new, current)
            && let Some(later) = effects::version_at(view, address, Point::NOW)?
        {
            let Entry { updated_by, revision, .. } = later;
            let message = format!("also undoes a later edit by {updated_by} (revision {revision})");
            undo.draft.note(Conflict, address, message);
        }
    }
    undo.finish(permissions)
}

/// Returns whether the change log shows that a restore jumped over this revision.
fn is_lost(view: &View, revision: u64) -> Result<bool> {
    let meta = query::meta(view)?;
    Ok(revision >= meta.oldest_revision && may_be_lost(view, &meta, revision)?)
}

/// `scope` is any address in the namespace and environment.
pub(super) fn to(
    view: &View,
    permissions: &Permissions,
    scope: &Address,
    point: Point,
    filter: &KeyFilter,
) -> Result<Draft> {
    let Address { namespace, environment, .. } = scope;
    let name = match point {
        Point::Revision(at) if is_lost(view, at)? => {
            let what = format!("revision {at} is not in the backup that was restored");
            return Err(ServiceError::NotFound { what, revision: None });
        }
        Point::Revision(at) if at <= query::revision(view)? => format!("revision {at}"),
        Point::Time(at) if at <= wall_clock_ms() + limits::TIME_STEP_BACK_MS => {
            crate::error::format_timestamp(at)
        }
        _ => return Err(ServiceError::invalid("point", "is in the future")),
    };
    if effects::has_purged_since(view, namespace, *environment, point)? {
        return Err(missing_history(&format!("the deleted entries of {namespace}")));
    }
    let keys = effects::keys(view, namespace, *environment, "")?;
    if keys.is_empty() {
        let what = format!("{namespace} has no entries or history in {environment}");
        return Err(ServiceError::NotFound { what, revision: None });
    }
    let mut addresses =
        Vec::from_iter(keys.into_iter().map(|key| Address { key, ..scope.clone() }));
    filter.apply(&mut addresses, |address| address, &format!("{namespace} in {environment}"))?;
    let mut undo = Undo::new(view, point, format!("revert to {name}"));
    // Emptying an environment is more likely a mistyped point, unless the user listed the keys.
    let mut was_empty = filter.keys.is_empty();
    for address in addresses {
        was_empty &= undo.then.served(&address)?.entry.is_none();
        undo.serve_again(&address)?;
    }
    if was_empty && !undo.draft.txn.success.is_empty() {
        let message = format!("{environment} was empty at {name}, so entries are deleted");
        undo.draft.notices.push(Conflict.overall(message));
    }
    undo.finish(permissions)
}

impl<'v> Undo<'v> {
    fn new(view: &'v View, point: Point, comment: String) -> Self {
        let (now, then) = (State::at(view, Point::NOW), State::at(view, point));
        Self { view, now, then, draft: Draft { comment, ..Draft::default() }, aborts: [].into() }
    }

    /// Restores what was served at `address`, without changing the environments that it inherits from.
    fn serve_again(&mut self, address: &Address) -> Result<()> {
        let (then, now) = (self.then.served(address)?, self.now.served(address)?);
        if then == now {
            return Ok(());
        }
        let is_own = |entry: &&Entry| entry.address.environment == address.environment;
        let (old, inherited) = (then.entry.as_deref(), self.now.inherited(address)?);
        let reads = [&then.entry, &then.rollout, &now.entry, &now.rollout].into_iter().flatten();
        self.draft.reads.extend(reads.map(|entry| Need::at(Action::Read, &entry.address)));
        let mut sources = inherited.entry.as_deref().into_iter().chain(old);
        if old.is_some_and(|old| is_own(&old)) {
            self.restore(address, old)?;
        } else if is_same(old, inherited.entry.as_deref()) {
            self.restore(address, None)?;
            let earlier = self.then.inherited(address)?.rollout;
            if let Some(new) = inherited.rollout.as_deref()
                && !is_same_rollout(earlier.as_deref(), Some(new))
            {
                let message = format!("still inherits {}; abort it there", describe(new));
                self.draft.note(Conflict, address, message);
            }
        } else if old.is_some() && !sources.clone().any(Entry::is_secret) {
            self.restore(address, old)?;
        } else if let Some(source) = sources.next() {
            // The environment had no override then.
            self.restore(address, None)?;
            let what = if old.is_some() { "is a secret that changed" } else { "was added" };
            let environment = source.address.environment;
            let message = format!("is inherited, and {what} in {environment}; revert it there");
            self.draft.note(Conflict, address, message);
        }

        let (old, current) = (then.rollout.as_deref(), now.rollout.as_deref());
        let started = current.filter(is_own).filter(|_| !is_same_rollout(old, current));
        self.aborts.extend(started.map(|entry| entry.address.clone()));
        if let Some(old) = old.filter(|old| Some(&old.value) != current.map(|new| &new.value)) {
            self.skip_rollout(address, old, current);
        }
        Ok(())
    }

    fn skip_rollout(&mut self, stable: &Address, old: &Entry, current: Option<&Entry>) {
        let message = match is_same_rollout(Some(old), current) {
            true => "the steps of a rollout can't be reverted; use `rollout abort` to end it",
            false => "a rollout that has ended is not restarted; use `rollout start`",
        };
        self.draft.note(Skipped, stable, message);
    }

    fn exposes_secret(&self, address: &Address, old: Option<&Entry>) -> Result<bool> {
        Ok(old.is_some_and(|old| !old.is_secret()) && query::is_secret(self.view, address)?)
    }

    /// Stores `old` at `address` if that is necessary and safe, and returns whether it was.
    fn restore(&mut self, address: &Address, old: Option<&Entry>) -> Result<bool> {
        if is_same(old, self.now.stored(address)?.as_deref()) {
            return Ok(false);
        }
        let why = if old.is_some_and(|old| old.is_erased) {
            "the earlier value was erased"
        } else if self.exposes_secret(address, old)? {
            "it is now a secret, but the earlier value is plaintext"
        } else {
            return self.write(address, old).map(|()| true);
        };
        self.draft.note(Conflict, address, format!("is left as it is: {why}"));
        Ok(false)
    }

    fn write(&mut self, address: &Address, old: Option<&Entry>) -> Result<()> {
        self.draft.copy(old.map_or(Action::Delete, |_| Action::Rollback), address, old);
        if old.is_some_and(Entry::is_secret) {
            self.draft.note(
                Warning,
                address,
                "restores an earlier secret, which may have been revoked",
            );
        }
        let hiding = effects::rollouts_over(self.view, address)?;
        self.aborts.extend(hiding.into_iter().map(|entry| entry.address));
        Ok(())
    }

    fn finish(mut self, permissions: &Permissions) -> Result<Draft> {
        if let Some(address) = self.then.missing().first() {
            let is_readable = can_read(permissions, address);
            return Err(missing_history(if is_readable {
                address.key.as_str()
            } else {
                "an entry"
            }));
        }
        for address in &self.aborts {
            let can_roll_back = permissions.satisfies(&Need::at(Action::Rollback, address));
            let action = if can_roll_back { Action::Rollback } else { Action::Abort };
            self.draft.copy(action, address, None);
        }
        let is_readable = self.draft.reads.iter().all(|need| permissions.satisfies(need));
        match self.draft.notices.first() {
            Some(notice) if self.draft.txn.success.is_empty() && is_readable => {
                let reason = format!("nothing can be reverted: {notice}");
                Err(ServiceError::PlanConflict { reason })
            }
            _ => Ok(self.draft),
        }
    }
}

fn is_same_rollout(one: Option<&Entry>, other: Option<&Entry>) -> bool {
    let id = |entry: &Entry| (entry.address.environment, entry.rollout_id());
    one.map(id) == other.map(id)
}

fn missing_history(of: &str) -> ServiceError {
    let what = format!(
        "cannot revert: the history of {of} doesn't reach back that far; choose a later point, or roll back single entries"
    );
    ServiceError::NotFound { what, revision: None }
}
