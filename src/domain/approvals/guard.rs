//! Decides whether a command is allowed to change a protected value.

use llm_config_values::rollout::Rollout;

use super::{ApprovalPolicy, Approvals, Approved, Clearance, PolicyScope, Review, above};
use crate::access::{Action, Need};
use crate::command::{Command, Operation, Txn};
use crate::effects;
use crate::feature::Feature;
use crate::meta::Meta;
use crate::names::{Address, Environment, Namespace};
use crate::outcome::Rejection;
use crate::policy::current_permissions;
use crate::query::{self, QueryResult};
use crate::rollouts::{Transition, lifecycle, rollout, stable_change, start_review, subject};
use crate::sealed::Value;
use crate::store::Reader;

/// Checks the writes of one command.
pub(crate) struct Guard<'c> {
    command: &'c Command,
    /// The policies for the namespace of the previous write.
    cached: Option<(Namespace, Vec<ApprovalPolicy>)>,
    /// The caller's reason, once the command has bypassed a policy.
    pub(crate) bypassed: Option<&'c str>,
}

/// Returns the protected environment whose value changes if `address` is written, if any.
pub fn affected<R: Reader + ?Sized>(
    reader: &R,
    scope: &PolicyScope,
    address: &Address,
) -> QueryResult<Option<Environment>> {
    if scope.covers(address.environment) {
        return Ok(Some(address.environment));
    }
    let is_reached = match subject(address) {
        // One rollout doesn't shield the environment from another, because aborting needs no approval.
        Some(_) => scope.is_reached_from(address.environment),
        None => effects::reaches(reader, address, scope.environment)?,
    };
    Ok(is_reached.then_some(scope.environment))
}

/// Checks some of a command's writes against the approval policies, before the command is submitted.
pub fn check_ahead<R: Reader + ?Sized>(
    reader: &R,
    command: &Command,
    writes: &[(&Address, Option<&Value>)],
) -> QueryResult<()> {
    let meta = query::meta(reader)?;
    let mut guard = Guard::new(command);
    for &(address, value) in writes {
        guard.check(reader, &meta, address, value)?;
    }
    Ok(())
}

fn bypass_need(address: &Address, environment: Environment) -> Need {
    Need::At { action: Action::Bypass, namespace: address.namespace.clone(), environment }
}

/// Returns the `bypass` permissions that a direct write to `address` requires. The list is empty if
/// the entry is not protected.
pub fn bypass_needs<R: Reader + ?Sized>(reader: &R, address: &Address) -> QueryResult<Vec<Need>> {
    let mut needs = Vec::new();
    for policy in above(reader, &address.namespace)? {
        needs.extend(affected(reader, &policy.scope, address)?.map(|at| bypass_need(address, at)));
    }
    Ok(needs)
}

impl<'c> Guard<'c> {
    pub(crate) fn new(command: &'c Command) -> Self {
        Self { command, cached: None, bypassed: None }
    }

    /// Returns the author of the proposal that the command applies.
    pub(crate) fn author(&self) -> Option<&'c str> {
        match self.command.clearance()? {
            Clearance::Approved(approved) => Some(&approved.author),
            Clearance::Bypass(_) | Clearance::Scheduled(()) => None,
        }
    }

    /// Returns whether the command is a timed step of a rollout.
    pub(crate) fn is_scheduled(&self) -> bool {
        matches!(self.command.clearance(), Some(Clearance::Scheduled(())))
    }

    /// Returns what to store with a version that passed [`Self::check`].
    pub(crate) fn review(&self, is_bypass: bool) -> Option<Review> {
        match self.command.clearance()? {
            Clearance::Bypass(reason) if is_bypass => {
                Some(Review { bypass: reason.clone(), ..Review::default() })
            }
            Clearance::Approved(approved) if !approved.approvers.is_empty() => {
                let Approved { proposal, author, approvers, .. } = approved.clone();
                Some(Review { proposal, author, approvers, bypass: String::new() })
            }
            _ => None,
        }
    }

    /// Rejects a write that an approval policy forbids. `value` is `None` for a delete. Returns
    /// whether the write bypasses a policy.
    pub(crate) fn check<R: Reader + ?Sized>(
        &mut self,
        reader: &R,
        meta: &Meta,
        address: &Address,
        value: Option<&Value>,
    ) -> QueryResult<bool> {
        let command = self.command;
        let mut is_bypass = false;
        if meta.approval_policies == 0 {
            return Ok(false);
        }
        // Previews and dry runs have no origin, and are never committed.
        let Some(origin) = &command.origin else {
            return Ok(false);
        };
        let (_, policies) = match &mut self.cached {
            Some(cached) if cached.0 == address.namespace => cached,
            cached => {
                cached.insert((address.namespace.clone(), above(reader, &address.namespace)?))
            }
        };
        let is_allowed = |need: &Need| {
            let Some(authority) = &origin.authority else { return QueryResult::Ok(true) };
            let permissions = current_permissions(reader, authority, meta.last_time_ms)?;
            Ok(permissions.is_some_and(|permissions| permissions.satisfies(need)))
        };
        for ApprovalPolicy { scope, required, .. } in policies.iter() {
            let Some(environment) = affected(reader, scope, address)? else { continue };
            let replaces_secret = meta.supports(Feature::Effects)
                && value.is_some_and(Value::is_secret)
                && address.namespace.proposal_target().is_none()
                && query::live_head(reader, address)?.is_some_and(|head| head.secret);
            let is_exempt = if replaces_secret {
                let is_implicit = command.basis().is_some_and(|basis| basis.has_implicit_secret);
                let need = Need::at(Action::Write, &address.in_environment(environment));
                !is_implicit && is_allowed(&need)?
            } else {
                is_exempt(reader, &command.operation, address, value)?
                    || is_approved_step(reader, meta, address, value)?
            };
            if is_exempt {
                continue;
            }
            let resolution = match &origin.clearance {
                Some(Clearance::Scheduled(())) => continue,
                Some(Clearance::Approved(approved)) => {
                    check_approved(reader, approved, required, address, value)?;
                    continue;
                }
                Some(Clearance::Bypass(reason)) => {
                    let need = bypass_need(address, environment);
                    if is_allowed(&need)? {
                        self.bypassed = Some(reason.as_str());
                        is_bypass = true;
                        continue;
                    }
                    format!("{} is missing a permission: {need}", command.actor)
                }
                None if replaces_secret => format!(
                    "it is a secret, so rotate it with `--secret` and the `write` permission in {environment}, or use `--bypass REASON`"
                ),
                None => resolution(&command.operation, address, value).to_owned(),
            };
            let inherited = if environment == address.environment {
                String::new()
            } else {
                format!(", which inherits it from {}", address.environment)
            };
            let Address { namespace, key, .. } = address;
            let reason = format!(
                "{key} in {namespace} is protected by the approval policy for {scope}{inherited}; {resolution}"
            );
            return Err(Rejection::Protected { reason, address: Some(address.clone()) }.into());
        }
        Ok(is_bypass)
    }

    /// Requires a reason for weakening or deleting a policy. Any policy change already requires the
    /// `bypass` permission.
    pub(crate) fn check_weakening(
        &mut self,
        scope: &PolicyScope,
        old: &Approvals,
    ) -> Result<(), Rejection> {
        if let Some(Clearance::Bypass(reason)) = self.command.clearance() {
            self.bypassed = Some(reason);
            return Ok(());
        }
        let reason = format!(
            "the approval policy for {scope} requires {}; to weaken or delete it, use `--bypass REASON`",
            old.items().join(" and ")
        );
        Err(Rejection::Protected { reason, address: scope.need(Action::Bypass).address() })
    }
}

/// Returns whether a write needs no clearance, even though its entry is protected.
fn is_exempt<R: Reader + ?Sized>(
    reader: &R,
    operation: &Operation,
    address: &Address,
    value: Option<&Value>,
) -> QueryResult<bool> {
    if address.namespace.proposal_target().is_some() {
        return Ok(matches!(operation, Operation::Txn(Txn { step: Some(_), .. })));
    }
    let Some(current) = query::get(reader, address)? else { return Ok(false) };
    Ok(match (operation, value) {
        (Operation::Rollback(_), _) => false,
        // Before format 7, every write to a secret counts as a rotation.
        (_, Some(Value::Sealed(_))) => current.is_secret(),
        // Aborting a rollout.
        (_, None) => rollout(&current).is_some(),
        (Operation::Txn(Txn { transition: Some(Transition::Pause(_)), .. }), _) => true,
        // Reviewers expected the rollout to stop if a client can't use the candidate.
        (Operation::Txn(txn), _) if ignores_tokens(txn) => false,
        // Reviewers compared the candidate with the stable value of that time.
        (Operation::Txn(Txn { transition: Some(Transition::Resume), .. }), _) => {
            let resumed_revision = lifecycle(reader, &current)?.resumed_revision;
            let stable = subject(address).ok_or(Rejection::NotFound)?;
            let environments = stable.environment.lookup_order();
            let resumed =
                value.and_then(Value::json).and_then(|json| Rollout::read(json.as_bytes()));
            resumed.map(|plan| plan.from) == rollout(&current).map(|plan| plan.from)
                && !changed_since(reader, &stable, &environments, resumed_revision)?
        }
        _ => false,
    })
}

fn ignores_tokens(txn: &Txn) -> bool {
    txn.rollout_details.as_ref().is_some_and(|details| !details.ignored_tokens.is_empty())
}

/// Returns whether a write takes the next step of a running rollout whose reviewers approved manual
/// steps. Only format 7 records approvers.
fn is_approved_step<R: Reader + ?Sized>(
    reader: &R,
    meta: &Meta,
    address: &Address,
    value: Option<&Value>,
) -> QueryResult<bool> {
    if subject(address).is_none() {
        return Ok(false);
    }
    let json = value.and_then(Value::json);
    let Some(new) = json.and_then(|json| Rollout::read(json.as_bytes())) else { return Ok(false) };
    let Some(current) = query::get(reader, address)? else { return Ok(false) };
    let Some((old, lifecycle)) = rollout(&current).zip(current.rollout.as_deref()) else {
        return Ok(false);
    };
    Ok(start_review(reader, address, lifecycle)?.is_some_and(|review| !review.approvers.is_empty())
        && old.every.is_none()
        && old.next_share() == Some(&new.share)
        && (old.value.get(), old.from, &old.steps, old.every, old.bake, &old.abort_on)
            == (new.value.get(), new.from, &new.steps, new.every, new.bake, &new.abort_on)
        && lifecycle.paused.is_empty()
        && lifecycle.resumed_revision > meta.restored_revision
        && stable_change(reader, &current, lifecycle)?.is_none())
}

/// Returns whether the value that `environments` resolve to was set or deleted after `revision`.
fn changed_since<R: Reader + ?Sized>(
    reader: &R,
    address: &Address,
    environments: &[Environment],
    revision: u64,
) -> QueryResult<bool> {
    for &environment in environments {
        let address = Address { environment, ..address.clone() };
        let Some(head) = query::head(reader, &address)? else { continue };
        let latest = query::referenced_version(reader, &address, head.latest_version)?;
        if latest.revision > revision || head.live {
            return Ok(latest.revision > revision);
        }
    }
    Ok(false)
}

/// Catches a policy, or a value that a delete would expose, that changed after the server counted
/// the approvals. The conflict makes the server evaluate the proposal again.
fn check_approved<R: Reader + ?Sized>(
    reader: &R,
    approved: &Approved,
    required: &Approvals,
    address: &Address,
    value: Option<&Value>,
) -> QueryResult<()> {
    let order = address.environment.lookup_order();
    let exposed = if value.is_none() { &order[1..] } else { &[] };
    if approved.received.satisfy(required)
        && !changed_since(reader, address, exposed, approved.revision)?
    {
        return Ok(());
    }
    let current_version = query::current_version(reader, address)?;
    Err(Rejection::VersionConflict { current_version }.into())
}

fn resolution(operation: &Operation, address: &Address, value: Option<&Value>) -> &'static str {
    match (operation, value) {
        _ if address.namespace.proposal_target().is_some() => {
            "use `llm-config policy` or `llm-config change` instead, or use `--bypass REASON`"
        }
        (_, Some(Value::Sealed(_))) => {
            "propose a new secret with `--secret --propose WHY`, or use `--bypass REASON` in an emergency"
        }
        (Operation::Txn(txn), _) if ignores_tokens(txn) => {
            "to ignore a token's clients, use `--bypass REASON`"
        }
        (Operation::Txn(Txn { transition: Some(Transition::Resume), .. }), _) => {
            "the stable value has changed, so abort the rollout and start a new one with `--propose WHY`"
        }
        _ => "request approval with `--propose WHY`, or use `--bypass REASON` in an emergency",
    }
}
