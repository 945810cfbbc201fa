//! The rule that reverts and rollbacks share: an environment serves what it served before.
//!
//! Restoring the stored entry is not enough. If the environment inherited the value then, and that
//! value has changed since, deleting the override would serve something that no one chose for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use llm_config_domain::effects::{self, Point, State};
use llm_config_domain::rollouts::rollout;
use llm_config_domain::{Action, Address, Entry, Need, Permissions, ValueOrigin, query};
use llm_config_replica::View;
use llm_config_values::shell_quoted;

use super::can_read;
use super::draft::{Draft, is_same};
use super::notices::NoticeKind::Conflict;
use super::warnings::describe;
use crate::error::{Result, ServiceError, format_timestamp};

pub(super) struct Undo<'v> {
    view: &'v View,
    permissions: &'v Permissions,
    point: Point,
    pub(super) now: State<'v, View>,
    pub(super) then: State<'v, View>,
    pub(super) draft: Draft,
    /// The entries that the draft writes so far, with `None` for a deletion.
    planned: BTreeMap<Address, Option<Arc<Entry>>>,
    /// The rollouts to abort.
    aborts: BTreeSet<Address>,
}

impl<'v> Undo<'v> {
    pub(super) fn new(
        view: &'v View,
        permissions: &'v Permissions,
        point: Point,
        comment: String,
    ) -> Self {
        Self {
            view,
            permissions,
            point,
            now: State::at(view, Point::NOW),
            then: State::at(view, point),
            draft: Draft {
                comment,
                origin: ValueOrigin::Undo,
                allows_conflicts: true,
                ..Draft::default()
            },
            planned: BTreeMap::new(),
            aborts: BTreeSet::new(),
        }
    }

    /// Restores the stable value that was served at `address`, or adds a conflict. Doesn't change the
    /// environments that the address inherits from.
    pub(super) fn serve_again(&mut self, address: &Address) -> Result<()> {
        if let Some(own) = self.then.stored(address)?.filter(|entry| rollout(entry).is_none()) {
            return self.restore(address, Some(own));
        }
        let old = inherited(address, |at| Ok(self.then.stored(at)?))?;
        // The same undo can also restore the inherited entry.
        let new = inherited(address, |at| match self.planned.get(at) {
            Some(planned) => Ok(planned.clone()),
            None => Ok(self.now.stored(at)?),
        })?;
        if is_same(old.as_deref(), new.as_deref()) {
            self.restore(address, None)?;
            return self.note_inherited_rollout(address);
        }
        let problem = match &old {
            None => "was added",
            Some(old) if !can_read(self.permissions, &old.address) => "has changed",
            // A copy of a secret would miss its rotations.
            Some(old) if old.is_secret() || new.as_deref().is_some_and(Entry::is_secret) => {
                "is a secret that changed"
            }
            Some(_) => return self.restore(address, old),
        };
        self.restore(address, None)?;
        if let Some(source) = new.or(old) {
            let environment = source.address.environment;
            let message = format!("is inherited, and {problem} in {environment}; revert it there");
            self.draft.note(Conflict, address, message);
        }
        Ok(())
    }

    /// Adds a conflict if some users would receive a candidate that they didn't receive then.
    fn note_inherited_rollout(&mut self, address: &Address) -> Result<()> {
        let Some(new) = self.now.inherited(address)?.rollout else { return Ok(()) };
        let earlier = self.then.inherited(address)?.rollout;
        if self.aborts.contains(&new.address) || is_same_rollout(earlier.as_deref(), Some(&new)) {
            return Ok(());
        }
        let environment = new.address.environment;
        let notice =
            |rollout| Conflict.at(address, format!("still inherits {rollout}; abort it there"));
        self.draft.notices.push(if can_read(self.permissions, &new.address) {
            notice(describe(&new)).describing(environment)
        } else {
            notice(format!("a rollout in {environment}"))
        });
        Ok(())
    }

    /// Records that the plan, and not the user, chose to restore this key.
    pub(super) fn choose(&mut self, address: &Address) {
        self.draft.chosen.insert(address.key.clone(), self.command(address));
    }

    /// Returns the command that restores one key on purpose.
    pub(super) fn command(&self, address: &Address) -> String {
        let Address { namespace, key, environment } = address;
        let point = match self.point {
            Point::Revision(revision) => revision.to_string(),
            // Rounding to seconds could select another version.
            Point::Time(time_ms) => {
                format_timestamp(time_ms).replace('Z', &format!(".{:03}Z", time_ms % 1_000))
            }
        };
        let name = shell_quoted(key.as_str());
        format!("llm-config revert {namespace} {name} --env {environment} --to {point}")
    }

    pub(super) fn writes(&self, address: &Address) -> bool {
        self.planned.contains_key(address)
    }

    pub(super) fn abort(&mut self, rollout: &Address) {
        self.aborts.insert(rollout.clone());
    }

    /// Stores `old` at `address` if that is necessary and safe.
    fn restore(&mut self, address: &Address, old: Option<Arc<Entry>>) -> Result<()> {
        if is_same(old.as_deref(), self.now.stored(address)?.as_deref()) {
            return Ok(());
        }
        let why = match &old {
            Some(old) if old.is_erased => "the earlier value was erased",
            Some(old) if exposes_secret(self.view, address, old)? => {
                "it is now a secret, but the earlier value is plaintext"
            }
            _ => return self.write(address, old),
        };
        self.draft.note(Conflict, address, format!("is left as it is: {why}"));
        Ok(())
    }

    /// Stores `old` at `address`, and aborts the rollouts that would hide it.
    pub(super) fn write(&mut self, address: &Address, old: Option<Arc<Entry>>) -> Result<()> {
        let action = if old.is_some() { Action::Rollback } else { Action::Delete };
        self.draft.copy(action, address, old.as_deref());
        self.planned.insert(address.clone(), old);
        let hiding = effects::rollouts_over(self.view, address)?;
        self.aborts.extend(hiding.into_iter().map(|entry| entry.address));
        Ok(())
    }

    /// Fails if history is missing, or if there are differences but none can be undone.
    pub(super) fn finish(mut self) -> Result<Draft> {
        let permissions = self.permissions;
        if let Some(address) = self.then.missing().first() {
            let name =
                if can_read(permissions, address) { address.key.as_str() } else { "an entry" };
            return Err(missing_history(name));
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

/// Returns the stable entry that `address` inherits, given what is stored at each address. Unlike
/// [`State::inherited`], this reads no rollouts, whose missing history would fail the undo.
fn inherited(
    address: &Address,
    stored: impl Fn(&Address) -> Result<Option<Arc<Entry>>>,
) -> Result<Option<Arc<Entry>>> {
    for parent in address.lookup_order().skip(1) {
        if let Some(entry) = stored(&parent)?.filter(|entry| rollout(entry).is_none()) {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Returns whether restoring `old` would turn a secret back into plaintext.
pub(super) fn exposes_secret(view: &View, address: &Address, old: &Entry) -> Result<bool> {
    Ok(!old.is_secret() && query::is_secret(view, address)?)
}

pub(super) fn is_same_rollout(one: Option<&Entry>, other: Option<&Entry>) -> bool {
    let id = |entry: &Entry| (entry.address.environment, entry.rollout_id());
    one.map(id) == other.map(id)
}

pub(super) fn missing_history(of: &str) -> ServiceError {
    let what = format!(
        "cannot revert: the history of {of} doesn't reach back that far; choose a later point, or list the keys to revert"
    );
    ServiceError::NotFound { what, revision: None }
}
