//! Decides what a write means for a rollout: a start, a step, the end, or an attempt to bring back a
//! rollout that has ended.

use std::collections::BTreeMap;

use llm_config_values::rollout::Rollout;

use super::ended::{Ended, canonical, fingerprint, fingerprint_of};
use super::{
    Lifecycle, PauseKind, RolloutDetails, Transition, lifecycle, plan, rollout, start_review,
    subject,
};
use crate::approvals::Review;
use crate::command::{Command, Operation, Set, Txn, TxnOp};
use crate::entry::Entry;
use crate::feature::Feature;
use crate::meta::Meta;
use crate::names::{Address, InvalidArgument};
use crate::outcome::Rejection;
use crate::overlay::Overlay;
use crate::query::{self, QueryResult};
use crate::sealed::Value;
use crate::step::Step;
use crate::store::Reader;

/// Computes the lifecycles of the versions that one command writes.
pub(crate) struct Lifecycles<'c> {
    operation: &'c Operation,
    is_active: bool,
    keeps_reviews: bool,
    keeps_pause_kinds: bool,
    /// The rollouts that the command promotes, under both their own and their stable address.
    promotions: BTreeMap<Address, Promotion>,
}

#[derive(Clone)]
struct Promotion {
    lifecycle: Lifecycle,
    start_review: Option<Box<Review>>,
}

/// A version that is about to be written.
pub(crate) struct Write<'w> {
    pub(crate) address: &'w Address,
    pub(crate) value: Option<&'w Value>,
    pub(crate) version: u64,
    pub(crate) revision: u64,
    /// See [`Set::rollout_users`].
    pub(crate) users: &'w [String],
    /// See [`Set::rollout_guarded`].
    pub(crate) is_guarded: bool,
    pub(crate) review: Option<&'w Review>,
}

impl<'c> Lifecycles<'c> {
    pub(crate) fn new(command: &'c Command, meta: &Meta) -> Self {
        Self {
            operation: &command.operation,
            is_active: meta.supports(Feature::RolloutLifecycles),
            keeps_reviews: meta.supports(Feature::RolloutReviews),
            keeps_pause_kinds: meta.supports(Feature::GuardedRollouts),
            promotions: BTreeMap::new(),
        }
    }

    fn transition(&self) -> Option<&'c Transition> {
        if let Operation::Txn(txn) = self.operation { txn.transition.as_ref() } else { None }
    }

    fn details(&self) -> Option<&'c RolloutDetails> {
        if let Operation::Txn(txn) = self.operation { txn.rollout_details.as_deref() } else { None }
    }

    /// See [`Transition::keeps_value`].
    pub(crate) fn keeps_value(&self) -> bool {
        self.transition().is_some_and(Transition::keeps_value)
    }

    /// Finds the promotions among a transaction's operations. A promotion deletes a rollout and
    /// writes its candidate value to the stable entry.
    pub(crate) fn find_promotions<R: Reader + ?Sized>(
        &mut self,
        reader: &R,
        meta: &Meta,
        operations: &[TxnOp],
    ) -> QueryResult<()> {
        for operation in operations.iter().filter(|_| self.is_active) {
            let TxnOp::Delete(delete) = operation else { continue };
            let Some(stable) = subject(&delete.address) else { continue };
            let Some(entry) = query::get(reader, &delete.address)? else { continue };
            let written = operations.iter().find_map(|operation| match operation {
                TxnOp::Set(set) if set.address == stable => set.value.json(),
                _ => None,
            });
            if let Some((rollout, written)) = rollout(&entry).zip(written)
                && canonical(rollout.value.get()) == canonical(written.as_str())
            {
                let latest = query::latest_version(reader, &stable)?;
                let current = lifecycle(reader, &entry)?;
                let promoted = Promotion {
                    lifecycle: Lifecycle {
                        promoted_version: meta.version_after(latest),
                        ..self.ended(&current)
                    },
                    start_review: start_review(reader, &entry.address, &current)?,
                };
                self.promotions.insert(stable, promoted.clone());
                self.promotions.insert(entry.address, promoted);
            }
        }
        Ok(())
    }

    /// If a write to `address` is part of a promotion, returns the review that started its rollout.
    pub(crate) fn promoted_review(&self, address: &Address) -> Option<Box<Review>> {
        if !self.keeps_reviews {
            return None;
        }
        self.promotions.get(address)?.start_review.clone()
    }

    /// Returns the lifecycle to store with a new version, or rejects the write.
    pub(crate) fn of<R: Reader + ?Sized>(
        &mut self,
        store: &mut Overlay<'_, R>,
        write: &Write<'_>,
    ) -> QueryResult<Option<Lifecycle>> {
        let Write { address, value, version, revision, users, is_guarded, review } = *write;
        let promoted = self.promotions.remove(address).map(|promotion| promotion.lifecycle);
        if !self.is_active || subject(address).is_none() {
            return Ok(promoted);
        }
        let entry = query::get(&*store, address)?;
        let before = match entry.as_ref().and_then(|entry| Some((entry, fingerprint_of(entry)?))) {
            Some((entry, fingerprint)) => Some((fingerprint, lifecycle(&*store, entry)?)),
            None => None,
        };
        self.check_transition(entry.as_ref(), value)?;
        let after = value.and_then(|value| plan(address, value));
        let after = after.map(|rollout| (fingerprint(&rollout), rollout));
        if let (Some((old, current)), Some((new, _))) = (&before, &after)
            && old == new
        {
            return Ok(Some(self.continued(current.clone(), revision)));
        }

        let mut ended = Ended::load(&*store, address)?;
        if let Some((fingerprint, current)) = &before {
            ended.add(fingerprint.clone(), current.id);
        }
        ended.store(store, address);
        let current = before.map(|(_, current)| current);
        let Some((fingerprint, rollout)) = after else {
            let aborted = current.as_ref().map(|current| self.ended(current));
            return Ok(promoted.or(aborted).filter(|_| value.is_none()));
        };
        if let (Some(current), Some(Transition::Resume)) = (current, self.transition()) {
            return Ok(Some(self.continued(current, revision)));
        }
        let paused = self.check_start(address, &rollout, ended.id_of(&fingerprint))?;
        let has_kind = self.keeps_pause_kinds && !paused.is_empty();
        let pause_kind = if has_kind { PauseKind::Copied } else { PauseKind::Unspecified };
        Ok(Some(Lifecycle {
            id: version,
            started_revision: revision,
            resumed_revision: revision,
            paused,
            pause_kind: pause_kind.into(),
            is_guarded,
            users: users.to_vec(),
            review: if self.keeps_reviews { review.cloned().map(Box::new) } else { None },
            ..Lifecycle::default()
        }))
    }

    /// Checks that a transition applies to a rollout. `abort` must not delete any other entry, and a
    /// pause skips the schema check, so it must not change the value.
    fn check_transition(&self, entry: Option<&Entry>, value: Option<&Value>) -> QueryResult<()> {
        let entry = entry.filter(|entry| rollout(entry).is_some());
        let keeps_value = entry.is_some_and(|entry| entry.value.as_ref() == value);
        let lifecycle = entry.and_then(|entry| entry.rollout.as_deref());
        let is_held = lifecycle.is_some_and(|lifecycle| lifecycle.held_by.is_some());
        let applies = match self.transition() {
            None | Some(Transition::Start) => true,
            Some(Transition::Pause(_) | Transition::Hold { .. }) => keeps_value,
            // Only a user can end any other pause.
            Some(Transition::Release) => keeps_value && is_held,
            Some(Transition::Resume | Transition::Abort) => entry.is_some(),
        };
        if applies { Ok(()) } else { Err(Rejection::NotFound.into()) }
    }

    fn continued(&self, mut current: Lifecycle, revision: u64) -> Lifecycle {
        let details = self.details().cloned().unwrap_or_default();
        current.evidence = details.evidence.or(current.evidence);
        if !details.ignored_tokens.is_empty() {
            current.ignored_tokens = details.ignored_tokens;
        }
        let pause_kind = details.pause_kind;
        match self.transition() {
            Some(Transition::Pause(reason)) => {
                Lifecycle { paused: reason.clone(), pause_kind, held_by: None, ..current }
            }
            Some(Transition::Hold { reason, client }) => {
                let held_by = Some(client.clone());
                Lifecycle { paused: reason.clone(), pause_kind, held_by, ..current }
            }
            Some(Transition::Release) => unpaused(current),
            Some(Transition::Resume) => {
                Lifecycle { resumed_revision: revision, ..unpaused(current) }
            }
            _ => current,
        }
    }

    fn ended(&self, current: &Lifecycle) -> Lifecycle {
        let evidence = self.details().and_then(|details| details.evidence).or(current.evidence);
        Lifecycle { users: Vec::new(), review: None, evidence, ..unpaused(current.clone()) }
    }

    /// Decides whether a write can start a rollout that repeats the one with the ID `repeated`.
    /// Returns the reason that the new rollout starts paused, or an empty string.
    fn check_start(
        &self,
        address: &Address,
        rollout: &Rollout<'_>,
        repeated: Option<u64>,
    ) -> Result<String, Rejection> {
        let reject = |field, what: &str| {
            let reason = format!(
                "{what} has ended and cannot be written back to {}; to try the value again, run \
                `llm-config rollout start`",
                address.key
            );
            Err(InvalidArgument::new(field, reason).into())
        };
        let is_first_step = is_first_step(rollout);
        match (self.operation, repeated) {
            (Operation::Rollback(_), _) => reject("version", "this rollout"),
            // An import of a file that was exported in the middle of a rollout.
            (Operation::Txn(Txn { transition: None, .. }), None)
                if !is_first_step && rollout.steps.contains(&rollout.share) =>
            {
                Ok("it was copied from a rollout that had already advanced".into())
            }
            (_, None) | (Operation::Txn(Txn { transition: Some(Transition::Start), .. }), _) => {
                Ok(String::new())
            }
            (Operation::Txn(Txn { step: Some(Step::Approve), .. }), _) if is_first_step => {
                Ok(String::new())
            }
            // A create-only write may be meant as a new start, so it is paused instead of rejected.
            (Operation::Set(Set { expected_version: Some(0), .. }), Some(id)) if is_first_step => {
                Ok(format!("it repeats rollout {id}, which has ended"))
            }
            (_, Some(id)) => reject("value", &format!("rollout {id}")),
        }
    }
}

fn is_first_step(rollout: &Rollout<'_>) -> bool {
    rollout.steps.first().is_none_or(|first| *first == rollout.share)
}

fn unpaused(current: Lifecycle) -> Lifecycle {
    let pause_kind = PauseKind::Unspecified.into();
    Lifecycle { paused: String::new(), pause_kind, held_by: None, ..current }
}
